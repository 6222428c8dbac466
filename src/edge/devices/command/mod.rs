//! Sends commands to devices of any board, and waits for the result.
//! `solder_control::device::remote` explains the protocol.
//!
//! This file checks a command and chooses its route:
//!
//! - A command for this board goes to the *agent*, the task that runs its devices.
//! - A command for another board goes through the store (`send_within_quota`).
//! - If the store is full, only a command for the safe level is sent (`send_from_reserve`).
//!
//! `delivery` carries out the last two.
//!
//! A *free line* is a GPIO line that the config does not name. A command can turn it into a device.
//! A *reserve* is space beyond the store's quota. It lets a command put an output at its *safe
//! level* (its `failsafe` level, or else off) even if the store is full.

mod delivery;
mod withdraw;

use std::time::Duration;

use async_io::Timer;
use solder_base::types::{AlarmKind, Error, ReservePurpose, Revision};
use solder_control::device::{
    Action, Command, DeviceKind, DeviceName, DeviceRegistry, DeviceState, Feature, Health, KeyPart,
    Level, StoredCommand, UNKNOWN,
};

pub(super) use self::delivery::CommandLease;
use self::delivery::{Delivery, OutgoingCommand, Payload};
use self::withdraw::restore_previous;
use super::command_result::{
    CommandError, CommandReply, OfflineError, Rejection, ReplyState, Uncertainty,
};
use super::handle::{CommandSender, LocalCommand};
use super::sync::key_row;
use super::view::View;

/// What happens to a command if its board is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfOffline {
    /// The command fails.
    Fail,
    /// The command waits until the board is back.
    Wait,
}

impl View {
    /// Executes a command and waits for its result. This is the entry point for the API, the web UI
    /// and MQTT.
    ///
    /// A command for a device of this board goes directly to the agent, so it needs no quorum.
    pub async fn command(
        &self,
        device: &DeviceName,
        command: &Command,
        by: &CommandSender,
        if_offline: IfOffline,
    ) -> Result<CommandReply, CommandError> {
        let agent = match self.agent() {
            Some(agent) if device.board == self.cluster().name() => agent,
            _ => return self.send_through_cluster(device, command, &by.name, if_offline).await,
        };

        let name = &device.name;
        match command {
            Command::Action(action) => agent.execute(name, LocalCommand::Action(*action), by).await,
            Command::Toggle => agent.execute(name, LocalCommand::Toggle, by).await,
            Command::Press(duration) => {
                agent.execute(name, LocalCommand::Press(true), by).await?;
                Timer::after(*duration).await;
                agent.execute(name, LocalCommand::Press(false), by).await
            }
            // After a restart, the board reads a free line's direction from `set`. So `Input`
            // always goes through the cluster.
            Command::Input(_) => {
                self.send_through_cluster(device, command, &by.name, if_offline).await
            }
        }
    }

    /// Withdraws a command that its board has not seen yet. Returns false if there is none.
    pub async fn cancel(&self, device: &DeviceName) -> Result<bool, CommandError> {
        let (registry, set_revision) = self.read_board(device).await?;
        if !registry.has_pending_command(device) {
            return Ok(false);
        }

        Ok(restore_previous(self.cluster(), device, set_revision).await?)
    }

    /// Returns the reserve that a command may use while the store is full, if it is known to be a
    /// command for the safe level.
    pub async fn reserve_for(&self, device: &DeviceName, action: Action) -> Option<ReservePurpose> {
        let (registry, _) = self.read_board(device).await.ok()?;
        let (_, purpose) = safe_action(&registry, device, &Command::Action(action))?;
        Some(purpose)
    }

    /// Sends a command through the keys. If the store is full, only the safe level is accepted.
    async fn send_through_cluster(
        &self,
        device: &DeviceName,
        command: &Command,
        by: &str,
        if_offline: IfOffline,
    ) -> Result<CommandReply, CommandError> {
        // Otherwise the client would wait for a quorum that this server has already lost.
        if !self.cluster().is_current() {
            return Err(Error::NoLeader.into());
        }
        let (registry, _) = self.read_board(device).await?;

        if self.cluster().alarm() != Some(AlarmKind::NoSpace) {
            match self.send_within_quota(&registry, device, command, by, if_offline).await {
                Err(CommandError::Cluster(Error::NoSpace)) => {}
                result => return result,
            }
        }

        self.send_from_reserve(&registry, device, command, by).await
    }

    /// Checks that the board can take the command, chooses a delivery that its version supports,
    /// and sends the command. With `IfOffline::Wait`, a command for a board that is offline or does
    /// not respond is left in `set`.
    async fn send_within_quota(
        &self,
        registry: &DeviceRegistry,
        device: &DeviceName,
        command: &Command,
        by: &str,
        if_offline: IfOffline,
    ) -> Result<CommandReply, CommandError> {
        let board = &device.board;
        let state = registry.state(device);
        let is_offline = match &state {
            Some(state) => state.health == Health::Away,
            // A free line has no state, so judge by the board's devices, if it has any.
            None => registry.devices().next().is_some() && !registry.is_online(board),
        };
        if is_offline && if_offline == IfOffline::Fail {
            return Err(OfflineError::NotSent { board: board.clone() }.into());
        }

        let stored = match command {
            Command::Press(duration) => return self.send_press(device, *duration, by).await,
            _ if !self.board_exists(registry, board) => {
                return Err(Rejection::NoSuchBoard { board: board.clone() }.into());
            }
            Command::Action(action) => {
                check_action(*action, registry, board, state.as_ref(), if_offline)?;
                StoredCommand::Action(*action)
            }
            Command::Toggle => {
                let action = state.as_ref().and_then(toggle_action);
                StoredCommand::Action(action.ok_or(Rejection::ToggleOfUnknownState)?)
            }
            Command::Input(bias) => StoredCommand::Input(*bias),
        };

        let delivery = Delivery::choose(registry, board, command, if_offline);
        let outgoing = OutgoingCommand { device, payload: Payload::Set(stored), by, delivery };
        if !is_offline {
            match self.send(&outgoing).await {
                Err(CommandError::Offline(_)) if if_offline == IfOffline::Wait => {}
                result => return result,
            }
        }

        self.write_command(&OutgoingCommand { delivery: Delivery::Queued, ..outgoing }).await?;
        Ok(CommandReply::waiting(stored, board.clone()))
    }

    /// Sends a command although the store is full. Fails unless it is for the safe level.
    async fn send_from_reserve(
        &self,
        registry: &DeviceRegistry,
        device: &DeviceName,
        command: &Command,
        by: &str,
    ) -> Result<CommandReply, CommandError> {
        let (action, purpose) = safe_action(registry, device, command).ok_or(Error::NoSpace)?;
        let payload = Payload::Set(StoredCommand::Action(action));
        let outgoing =
            OutgoingCommand { device, payload, by, delivery: Delivery::Reserved(purpose) };
        let mut reply = self.send(&outgoing).await?;

        // A full store grants no leases. A board that has no lease for its reports confirms the
        // command, but does not publish the output's state.
        if let ReplyState::Reported(state) = &mut reply.state
            && state == UNKNOWN
        {
            *state = action.level().to_string();
        }
        Ok(reply)
    }

    /// Reads the keys of a device's board. Also returns the revision of the device's `set`.
    async fn read_board(&self, device: &DeviceName) -> Result<(DeviceRegistry, Revision), Error> {
        self.cluster().read_barrier().await?;

        let set_key = device.key(&KeyPart::Set);
        let mut registry = DeviceRegistry::new(None);
        let mut set_revision = Revision(0);
        for record in self.read_board_keys(&device.board).await? {
            let row = key_row(record);
            registry.apply(&row);
            if row.key == set_key {
                set_revision = row.rev.main;
            }
        }
        Ok((registry, set_revision))
    }

    /// Returns whether `board` has keys or is a member. `registry` has only the keys of that board.
    fn board_exists(&self, registry: &DeviceRegistry, board: &str) -> bool {
        registry.boards().next().is_some()
            || self.cluster().named_members().values().any(|name| name == board)
    }

    /// Presses a simulated input of another board, and releases it after `duration`.
    async fn send_press(
        &self,
        device: &DeviceName,
        duration: Duration,
        by: &str,
    ) -> Result<CommandReply, CommandError> {
        let press = OutgoingCommand {
            device,
            payload: Payload::Press(Level::ON),
            by,
            delivery: Delivery::Leased,
        };
        self.send(&press).await?;
        Timer::after(duration).await;

        // The press has taken effect. Report any failure of the release as an unknown outcome,
        // because a client would repeat the whole press after an error of the cluster.
        let release = OutgoingCommand { payload: Payload::Press(Level::OFF), ..press };
        self.send(&release).await.map_err(|_| Uncertainty::UnconfirmedRelease.into())
    }
}

/// Rejects an action that the board's version lacks, and a pulse that could be executed much later.
fn check_action(
    action: Action,
    registry: &DeviceRegistry,
    board: &str,
    state: Option<&DeviceState>,
    if_offline: IfOffline,
) -> Result<(), Rejection> {
    check_support(action, registry, board)?;

    let is_momentary = state.is_some_and(|state| state.momentary);
    let is_pulse = action == Action::Pulse || (is_momentary && action.level().is_on());
    if is_pulse && if_offline == IfOffline::Wait {
        return Err(Rejection::PulseCannotWait);
    }

    Ok(())
}

/// Rejects an action that the board's version lacks.
fn check_support(action: Action, registry: &DeviceRegistry, board: &str) -> Result<(), Rejection> {
    match action {
        Action::Timed(..) | Action::Pulse if !registry.claims_commands(board) => {
            Err(Rejection::TimersUnsupported { board: board.to_owned() })
        }
        Action::Keep(_) | Action::Auto if !registry.supports(board, Feature::Overrides) => {
            Err(Rejection::OverridesUnsupported { board: board.to_owned() })
        }
        _ => Ok(()),
    }
}

/// Returns the action that toggles a device, or `None` if its state is unknown.
fn toggle_action(state: &DeviceState) -> Option<Action> {
    let is_on = state.is_wanted_on()?;
    Some(Action::Level(Level::from(!is_on)))
}

/// Returns the action of a command that puts an output at its safe level, and the reserve to use.
fn safe_action(
    registry: &DeviceRegistry,
    device: &DeviceName,
    command: &Command,
) -> Option<(Action, ReservePurpose)> {
    let state = registry.state(device).filter(|state| state.kind == DeviceKind::Output)?;
    let action = match command {
        Command::Action(action) => *action,
        Command::Toggle => toggle_action(&state)?,
        Command::Input(_) | Command::Press(_) => return None,
    };
    check_support(action, registry, &device.board).ok()?;
    if !action.is_safe(registry.safe_level(device)) {
        return None;
    }

    // Commands that change nothing have their own reserve, so that a cron job cannot use up the
    // space for commands that matter.
    let is_repeated = state.health == Health::Healthy && state.level() == Some(action.level());
    let purpose =
        if is_repeated { ReservePurpose::RepeatedCommand } else { ReservePurpose::SafeCommand };
    Some((action, purpose))
}
