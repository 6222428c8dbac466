//! Sends commands to devices of any board, and waits for the result.
//! `solder_control::device::remote` explains the protocol.
//!
//! A command for this board goes to the *agent*, the task that runs its devices. A command for
//! another board is written to the device's key `set`, with the client's name in `asked`. That
//! board *claims* the command by rewriting `set`, acknowledges it in `reason`, and publishes the
//! result in `info`. If the board does not respond, this server withdraws the command by restoring
//! the previous value of `set`.
//!
//! A *free line* is a GPIO line that the config does not name. A command can turn it into a device.
//! A *reserve* is space beyond the store's quota. It lets a command put an output at its *safe
//! level* (its `failsafe` level, or else off) even if the store is full.

mod withdraw;

use std::future::pending;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::{
    AlarmKind, Error, KeyRange, LeaseId, ReservePurpose, Revision, TxnRequest,
};
use solder_control::device::remote::{Confirmation, NextStep, RemoteCommand, Withdrawal};
use solder_control::device::txn::put;
use solder_control::device::{
    Action, Command, DEVICES, DeviceKind, DeviceName, DeviceRegistry, DeviceState, Feature, Health,
    KeyPart, Level, Outcome, Report, StoredCommand, UNKNOWN,
};
use solder_node::member::{WatchStream, into_events};

use self::withdraw::{restore_previous, withdraw_command, withdraw_press};
use super::command_result::{
    CommandError, CommandReply, OfflineError, Rejection, ReplyState, Uncertainty,
};
use super::handle::{CommandSender, LocalCommand};
use super::sync::key_row;
use super::view::View;

/// If its server dies, a command expires after between half of this time and all of it.
const LEASE_TTL: Duration = Duration::from_secs(20);

/// The lease that this server's recent commands share.
#[derive(Clone, Copy)]
pub(super) struct CommandLease {
    id: LeaseId,
    granted_at: Instant,
}

/// What happens to a command if its board is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfOffline {
    /// The command fails.
    Fail,
    /// The command waits until the board is back.
    Wait,
}

/// A command that is about to be written to the keys of another board's device.
struct OutgoingCommand<'a> {
    device: &'a DeviceName,
    payload: Payload,
    /// The client's name.
    by: &'a str,
    delivery: Delivery,
}

/// The key that a command is written to, and its value.
#[derive(Clone, Copy)]
enum Payload {
    Set(StoredCommand),
    Press(Level),
}

/// How a command is written to the keys. This depends on the version of the receiving board.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// On a lease. The board claims and answers the command.
    Claimed,
    /// On a lease, but not claimed. This is for presses, and for early 0.2.0.
    Leased,
    /// Without a lease, and withdrawn if the board does not respond.
    Unleased,
    /// Without a lease, and left for the board if it does not respond.
    Queued,
    /// A command for the safe level while the store is full: without a lease, and never withdrawn.
    Reserved(ReservePurpose),
}

impl Delivery {
    /// Chooses the best delivery that the board's version supports.
    fn choose(
        registry: &DeviceRegistry,
        board: &str,
        command: &Command,
        if_offline: IfOffline,
    ) -> Delivery {
        let may_lease = !matches!(command, Command::Input(_));
        if may_lease && registry.claims_commands(board) {
            return Delivery::Claimed;
        }

        match if_offline {
            // Version 0.1 does not acknowledge. It forgets the level of an output when the lease of
            // its command expires.
            IfOffline::Fail if may_lease && registry.acknowledges(board) => Delivery::Leased,
            IfOffline::Fail => Delivery::Unleased,
            IfOffline::Wait => Delivery::Queued,
        }
    }
}

impl OutgoingCommand<'_> {
    /// A board that claims commands answers them explicitly. Otherwise the result is inferred from
    /// the reported state.
    fn confirmation(&self) -> Confirmation {
        if self.delivery == Delivery::Claimed {
            return Confirmation::Answer;
        }

        match self.payload {
            Payload::Set(StoredCommand::Action(Action::Level(level))) => Confirmation::Level(level),
            Payload::Set(_) | Payload::Press(_) => Confirmation::KnownState,
        }
    }

    /// Returns the transaction that writes the command.
    fn request(&self, lease: LeaseId) -> TxnRequest {
        let put_part = |part, value: &str| put(self.device.key(&part), value, lease);
        let success = match self.payload {
            Payload::Set(command) => {
                vec![
                    put_part(KeyPart::Asked, self.by),
                    put_part(KeyPart::Set, &command.to_string()),
                ]
            }
            Payload::Press(level) => vec![put_part(KeyPart::Press, &level.to_string())],
        };
        TxnRequest { success, ..TxnRequest::default() }
    }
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

        let wanted = registry.state(device).and_then(|state| state.wanted);
        if !wanted.is_some_and(|wanted| wanted.waits) {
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

    /// Reads the keys of a device's board. Also returns the revision of the device's `set`.
    async fn read_board(&self, device: &DeviceName) -> Result<(DeviceRegistry, Revision), Error> {
        self.cluster().read_barrier().await?;

        let list_key = format!("{DEVICES}{}", device.board);
        let list_range = KeyRange::single(list_key.as_bytes());
        let device_range = KeyRange::prefix(format!("{list_key}/").as_bytes());
        let set_key = device.key(&KeyPart::Set);

        let mut registry = DeviceRegistry::new(None);
        let mut set_revision = Revision(0);
        for range in [list_range, device_range] {
            let (records, _) = self.cluster().read_local(range).await?;
            for record in records {
                let row = key_row(record);
                registry.apply(&row);
                if row.key == set_key {
                    set_revision = row.rev.main;
                }
            }
        }
        Ok((registry, set_revision))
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

    /// Writes a command and waits for its result.
    async fn send(&self, outgoing: &OutgoingCommand<'_>) -> Result<CommandReply, CommandError> {
        let mut result = self.try_send(outgoing).await;
        // `Late` means that the board has dropped the command as possibly too old, for example
        // just after an outage. It has not executed the command, so a second attempt is safe.
        if matches!(result, Ok((Outcome::Late, _))) {
            result = self.try_send(outgoing).await;
        }

        let (outcome, reply) = result?;
        reply.with_outcome(outcome)
    }

    /// Makes one attempt: writes the command, and then does what `RemoteCommand` decides. Returns
    /// the outcome of the command with the reply for a success.
    async fn try_send(
        &self,
        outgoing: &OutgoingCommand<'_>,
    ) -> Result<(Outcome, CommandReply), CommandError> {
        let OutgoingCommand { device, payload, delivery, .. } = *outgoing;
        let board = device.board.clone();
        let revision = self.write_command(outgoing).await?;

        let (mut command, mut step) = match delivery {
            Delivery::Reserved(_) => RemoteCommand::safe(revision),
            _ => RemoteCommand::new(revision, outgoing.confirmation()),
        };
        let report_key = KeyRange::single(device.key(&KeyPart::Info));
        let mut reports = self.cluster().watch_after(report_key, revision).ok();

        loop {
            step = match step {
                NextStep::Wait(timeout) => {
                    let answer = within(timeout, next_outcome(&command, &mut reports)).await;
                    if let Some(answer) = answer {
                        return Ok(answer);
                    }
                    command.timed_out()
                }
                NextStep::Withdraw => {
                    let withdrawal = match payload {
                        Payload::Set(command) if delivery == Delivery::Queued => {
                            return Ok((Outcome::Done, CommandReply::waiting(command, board)));
                        }
                        Payload::Set(_) => withdraw_command(self.cluster(), device, revision).await,
                        Payload::Press(_) => withdraw_press(self.cluster(), device, revision).await,
                    };
                    command.withdrawn(withdrawal.unwrap_or(Withdrawal::Failed))
                }
                NextStep::ReportWithdrawn => return Err(OfflineError::Withdrawn { board }.into()),
                NextStep::ReportUnconfirmed => return Err(Uncertainty::NoAnswer { board }.into()),
            }
        }
    }

    /// Writes a command to the device's keys, and returns its revision.
    async fn write_command(
        &self,
        outgoing: &OutgoingCommand<'_>,
    ) -> Result<Revision, CommandError> {
        let lease = match outgoing.delivery {
            Delivery::Claimed | Delivery::Leased => self.shared_lease().await?,
            Delivery::Unleased | Delivery::Queued | Delivery::Reserved(_) => LeaseId::NONE,
        };

        let request = outgoing.request(lease);
        let result = match outgoing.delivery {
            Delivery::Reserved(purpose) => self.cluster().txn_with_reserve(request, purpose).await,
            _ => self.cluster().txn(request).await,
        };

        match result {
            Ok(committed) => Ok(committed.revision),
            Err(
                error @ (Error::Timeout | Error::LeaderChanged | Error::NoLeader | Error::NotReady),
            ) => Err(Uncertainty::UnconfirmedWrite(error).into()),
            Err(error) => {
                // The lease may be the cause, so the next command gets a new lease.
                self.0.command_lease.set(None);
                Err(error.into())
            }
        }
    }

    /// Commands that follow each other share a lease, because granting one is a write on every
    /// board.
    async fn shared_lease(&self) -> Result<LeaseId, Error> {
        if let Some(lease) = self.0.command_lease.get()
            && lease.granted_at.elapsed() < LEASE_TTL / 2
        {
            return Ok(lease.id);
        }

        let id = self.cluster().ensure_lease(None, LEASE_TTL).await?;
        self.0.command_lease.set(Some(CommandLease { id, granted_at: Instant::now() }));
        Ok(id)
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

/// Waits for the report that answers a command. It waits forever if the watch has failed, so the
/// command times out.
async fn next_outcome(
    command: &RemoteCommand,
    reports: &mut Option<WatchStream>,
) -> (Outcome, CommandReply) {
    while let Some(watch) = reports {
        let Ok(message) = watch.next().await else { break };
        let Some(events) = into_events(message.payload) else { break };

        for event in &events {
            if let Some(report) = Report::parse(&event.record.value)
                && let Some(outcome) = command.outcome_in(&report)
            {
                let state = ReplyState::Reported(report.state);
                let reply = CommandReply { state, is_replicated: true, control: report.control };
                return (outcome, reply);
            }
        }
    }

    *reports = None;
    pending().await
}
