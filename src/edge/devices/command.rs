//! Sends commands to devices of any board, and waits for the result. `device::remote` explains the
//! protocol.
//!
//! A command for this board goes to the *agent*, the task that runs its devices. A command for
//! another board is written to the device's key `set`, with the client's name in `asked`. That
//! board *claims* the command by rewriting `set`, acknowledges it in `reason`, and publishes the
//! result in `info`. If the board does not respond, this server withdraws the command by restoring
//! the previous value of `set`.
//!
//! A *free line* is a GPIO line that the config does not name. A command can turn it into a device.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::{
    AlarmKind, Bytes, Error, KeyRange, LeaseId, ReservePurpose, Revision, TxnOp, TxnRequest,
};
use solder_control::device::remote::{Confirmation, NextStep, RemoteCommand, Withdrawal};
use solder_control::device::txn::{delete, if_unchanged, put};
use solder_control::device::{
    Action, Command, DEVICES, DeviceKind, DeviceName, DeviceRegistry, Health, KeyPart, Level,
    Outcome, Report, StoredCommand, UNKNOWN,
};
use solder_core::store::RevRecord;
use solder_node::member::{WatchStream, into_events};

use super::command_result::{
    CommandError, CommandReply, OfflineError, Rejection, ReplyState, Uncertainty,
};
use super::handle::{CommandSender, LocalCommand};
use super::sync::key_row;
use super::view::View;

/// If its server dies, a command expires after between half of this time and all of it.
const LEASE_TTL: Duration = Duration::from_secs(20);

/// How many leased commands in a row are skipped to find the command before them.
const LOOKBACK_MAX: usize = 8;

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

impl OutgoingCommand<'_> {
    /// A board that claims commands answers them explicitly. Otherwise the result is inferred from
    /// the reported state.
    fn confirmation(&self) -> Confirmation {
        match self.payload {
            _ if self.delivery == Delivery::Claimed => Confirmation::Answer,
            Payload::Set(StoredCommand::Action(Action::Level(level))) => Confirmation::Level(level),
            Payload::Set(_) | Payload::Press(_) => Confirmation::KnownState,
        }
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
        let agent = self.agent().filter(|_| device.board == self.cluster().name());
        let (agent, step) = match (agent, command) {
            // After a restart, the board reads a free line's direction from `set`. So `Input`
            // always goes through the cluster.
            (None, _) | (_, Command::Input(_)) => {
                return self.send_through_cluster(device, command, &by.name, if_offline).await;
            }
            (Some(agent), Command::Action(action)) => (agent, LocalCommand::Action(*action)),
            (Some(agent), Command::Toggle) => (agent, LocalCommand::Toggle),
            (Some(agent), Command::Press(duration)) => {
                agent.execute(&device.name, LocalCommand::Press(true), by).await?;
                Timer::after(*duration).await;
                (agent, LocalCommand::Press(false))
            }
        };
        agent.execute(&device.name, step, by).await
    }

    /// Withdraws a command that its board has not seen yet. Returns false if there is none.
    pub async fn cancel(&self, device: &DeviceName) -> Result<bool, CommandError> {
        let (registry, set) = self.read_board(device).await?;
        let waits = registry
            .state(device)
            .and_then(|state| state.wanted)
            .is_some_and(|wanted| wanted.waits);
        Ok(waits && self.restore_previous(device, set).await?)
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
        let (mut registry, mut set) = (DeviceRegistry::new(None), Revision(0));
        let key = format!("{DEVICES}{}", device.board);
        for range in
            [KeyRange::single(key.as_bytes()), KeyRange::prefix(format!("{key}/").as_bytes())]
        {
            for row in self.cluster().read_local(range).await?.0 {
                let row = key_row(row);
                registry.apply(&row);
                if row.key == device.key(&KeyPart::Set) {
                    set = row.rev.main;
                }
            }
        }
        Ok((registry, set))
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

        let (action, purpose) = safe_action(&registry, device, command).ok_or(Error::NoSpace)?;
        let payload = Payload::Set(StoredCommand::Action(action));
        let outgoing =
            OutgoingCommand { device, payload, by, delivery: Delivery::Reserved(purpose) };
        let mut reply = self.send(&outgoing).await?;
        // A board without a lease confirms the command, but does not publish the output's state.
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
        let (board, state) = (&device.board, registry.state(device));
        let is_offline = match &state {
            Some(state) => state.health == Health::Away,
            // A free line.
            None => registry.devices().next().is_some() && !registry.is_online(board),
        };
        if is_offline && if_offline == IfOffline::Fail {
            return Err(OfflineError::NotSent { board: board.clone() }.into());
        }
        let is_momentary = state.as_ref().is_some_and(|state| state.momentary);
        let is_pulse =
            |action: &Action| *action == Action::Pulse || is_momentary && action.level().is_on();
        let is_member = || self.cluster().named_members().values().any(|name| name == board);
        let claims = registry.claims_commands(board);

        let stored = match command {
            Command::Press(duration) => return self.send_press(device, *duration, by).await,
            _ if registry.boards().next().is_none() && !is_member() => {
                return Err(Rejection::NoSuchBoard { board: board.clone() }.into());
            }
            Command::Action(Action::Timed(..) | Action::Pulse) if !claims => {
                return Err(Rejection::TimersUnsupported { board: board.clone() }.into());
            }
            Command::Action(action) if if_offline == IfOffline::Wait && is_pulse(action) => {
                return Err(Rejection::PulseCannotWait.into());
            }
            Command::Action(action) => StoredCommand::Action(*action),
            Command::Toggle => match state.and_then(|state| state.is_wanted_on()) {
                Some(is_on) => StoredCommand::Action(Action::Level(Level::from(!is_on))),
                None => return Err(Rejection::ToggleOfUnknownState.into()),
            },
            Command::Input(bias) => StoredCommand::Input(*bias),
        };

        let may_lease = !matches!(command, Command::Input(_));
        let delivery = match if_offline {
            _ if may_lease && claims => Delivery::Claimed,
            // Version 0.1 does not acknowledge. It forgets the level of an output when the lease of
            // its command expires.
            IfOffline::Fail if may_lease && registry.acknowledges(board) => Delivery::Leased,
            IfOffline::Fail => Delivery::Unleased,
            IfOffline::Wait => Delivery::Queued,
        };

        let outgoing = OutgoingCommand { device, payload: Payload::Set(stored), by, delivery };
        if !is_offline {
            match self.send(&outgoing).await {
                Err(CommandError::Offline(_)) if if_offline == IfOffline::Wait => {}
                result => return result,
            }
        }
        self.write_command(&OutgoingCommand { delivery: Delivery::Queued, ..outgoing }).await?;
        let state = ReplyState::Waiting { command: stored, board: board.clone() };
        Ok(CommandReply { state, is_replicated: true })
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

        // A client would repeat the whole press after an error of the cluster.
        let release = OutgoingCommand { payload: Payload::Press(Level::OFF), ..press };
        self.send(&release).await.map_err(|_| Uncertainty::UnconfirmedRelease.into())
    }

    /// Writes a command and waits for its result.
    async fn send(&self, outgoing: &OutgoingCommand<'_>) -> Result<CommandReply, CommandError> {
        let mut result = self.try_send(outgoing).await;
        // The board was just coming back. It has certainly not executed the command.
        if matches!(result, Ok((Outcome::Late, _))) {
            result = self.try_send(outgoing).await;
        }
        let (outcome, state) = result?;
        CommandReply { state, is_replicated: true }.with_outcome(outcome)
    }

    /// Returns the outcome of the command with the state of the device.
    async fn try_send(
        &self,
        outgoing: &OutgoingCommand<'_>,
    ) -> Result<(Outcome, ReplyState), CommandError> {
        let OutgoingCommand { device, payload, delivery, .. } = *outgoing;
        let board = device.board.clone();
        let revision = self.write_command(outgoing).await?;

        let (mut command, mut step) = match delivery {
            Delivery::Reserved(_) => RemoteCommand::safe(revision),
            _ => RemoteCommand::new(revision, outgoing.confirmation()),
        };
        let mut reports =
            self.cluster().watch_after(KeyRange::single(device.key(&KeyPart::Info)), revision).ok();
        loop {
            step = match step {
                NextStep::Wait(time) => {
                    match within(time, next_outcome(&command, &mut reports)).await {
                        Some((outcome, state)) => {
                            return Ok((outcome, ReplyState::Reported(state)));
                        }
                        None => command.timed_out(),
                    }
                }
                NextStep::Withdraw => {
                    if let (Delivery::Queued, Payload::Set(command)) = (delivery, payload) {
                        return Ok((Outcome::Done, ReplyState::Waiting { command, board }));
                    }
                    let withdrawal = self.withdraw(outgoing, revision).await;
                    command.withdrawn(withdrawal.unwrap_or(Withdrawal::Failed))
                }
                NextStep::ReportWithdrawn => return Err(OfflineError::Withdrawn { board }.into()),
                NextStep::ReportUnconfirmed => return Err(Uncertainty::NoAnswer { board }.into()),
            }
        }
    }

    /// Returns the revision of the command.
    async fn write_command(
        &self,
        &OutgoingCommand { device, payload, by, delivery }: &OutgoingCommand<'_>,
    ) -> Result<Revision, CommandError> {
        let is_plain =
            matches!(delivery, Delivery::Unleased | Delivery::Queued | Delivery::Reserved(_));
        let lease = if is_plain { LeaseId::NONE } else { self.shared_lease().await? };
        let put = |part, value: &str| put(device.key(&part), value, lease);
        let success = match payload {
            Payload::Set(command) => {
                vec![put(KeyPart::Asked, by), put(KeyPart::Set, &command.to_string())]
            }
            Payload::Press(level) => vec![put(KeyPart::Press, &level.to_string())],
        };
        let request = TxnRequest { success, ..TxnRequest::default() };
        let result = match delivery {
            Delivery::Reserved(purpose) => self.cluster().txn_with_reserve(request, purpose).await,
            _ => self.cluster().txn(request).await,
        };
        match result {
            Ok(committed) => Ok(committed.revision),
            Err(
                error @ (Error::Timeout | Error::LeaderChanged | Error::NoLeader | Error::NotReady),
            ) => Err(Uncertainty::UnconfirmedWrite(error).into()),
            Err(error) => {
                self.0.command_lease.set(None);
                Err(error.into())
            }
        }
    }

    /// Commands that follow each other share a lease, because granting one is a write on every
    /// board.
    async fn shared_lease(&self) -> Result<LeaseId, Error> {
        if let Some((lease, _)) =
            self.0.command_lease.get().filter(|(_, at)| at.elapsed() < LEASE_TTL / 2)
        {
            return Ok(lease);
        }
        let lease = self.cluster().ensure_lease(None, LEASE_TTL).await?;
        self.0.command_lease.set(Some((lease, Instant::now())));
        Ok(lease)
    }

    /// Takes back the command of this revision, and tells whether the board may have claimed it
    /// first.
    async fn withdraw(
        &self,
        command: &OutgoingCommand<'_>,
        revision: Revision,
    ) -> Result<Withdrawal, Error> {
        let (device, key) = (command.device, command.device.key(&KeyPart::Press));
        if let Payload::Press(_) = command.payload {
            self.txn_if_unchanged(&key, revision, vec![delete(KeyRange::single(key.clone()))])
                .await?;
            return Ok(Withdrawal::Unclaimed);
        }
        if self.restore_previous(device, revision).await? {
            return Ok(Withdrawal::Unclaimed);
        }
        let (reason, _) =
            self.cluster().read_local(KeyRange::single(device.key(&KeyPart::Reason))).await?;
        let is_claimed = reason.iter().any(|row| row.rev.main > revision);
        Ok(if is_claimed { Withdrawal::TooLate } else { Withdrawal::Unclaimed })
    }

    /// Replaces the command of this revision with the one before it. Returns false if `set` has
    /// changed since.
    async fn restore_previous(
        &self,
        device: &DeviceName,
        revision: Revision,
    ) -> Result<bool, Error> {
        let previous = self.previous_command(device, revision).await?;
        let operation = |part: &KeyPart| match (previous.get(part), part) {
            (Some(value), _) => Some(put(device.key(part), value.clone(), LeaseId::NONE)),
            (None, KeyPart::Reason) => None,
            (None, _) => Some(delete(KeyRange::single(device.key(part)))),
        };
        // `reason` is written too, and first, so that the board does not mistake an executed
        // command for a new one.
        let ops =
            [KeyPart::Reason, KeyPart::Asked, KeyPart::Set].iter().filter_map(operation).collect();
        self.txn_if_unchanged(&device.key(&KeyPart::Set), revision, ops).await
    }

    /// Returns the keys of the last unleased command before this revision. They include `reason` if
    /// the board acknowledged it.
    async fn previous_command(
        &self,
        device: &DeviceName,
        revision: Revision,
    ) -> Result<BTreeMap<KeyPart, Bytes>, Error> {
        let mut at = revision;
        for _ in 0..LOOKBACK_MAX {
            let range = KeyRange::prefix(&[&device.key(&KeyPart::State)[..], b"/"].concat());
            let rows = match self.cluster().read_matching(range, Revision(at.0 - 1), |_| true).await
            {
                Err(Error::Compacted(_)) => break,
                read => read?.0,
            };
            let Some(set) = rows.iter().find(|row| row.key == device.key(&KeyPart::Set)) else {
                break;
            };
            at = set.rev.main;
            if set.lease.is_none() {
                let value =
                    |row: &RevRecord| Some((DeviceName::from_key(&row.key)?.1, row.value.clone()));
                return Ok(rows
                    .iter()
                    .filter(|row| row.rev.main >= at)
                    .filter_map(value)
                    .collect());
            }
        }
        Ok(BTreeMap::new())
    }

    async fn txn_if_unchanged(
        &self,
        key: &Bytes,
        rev: Revision,
        ops: Vec<TxnOp>,
    ) -> Result<bool, Error> {
        let request = if_unchanged(key.clone(), rev, ops);
        Ok(self.cluster().txn_with_reserve(request, ReservePurpose::SafeCommand).await?.succeeded)
    }
}

/// Returns the action of a command that puts an output at its safe level, and the reserve to use.
fn safe_action(
    registry: &DeviceRegistry,
    device: &DeviceName,
    command: &Command,
) -> Option<(Action, ReservePurpose)> {
    let state = registry.state(device).filter(|state| state.kind == DeviceKind::Output)?;
    let action = match command {
        Command::Action(Action::Timed(..)) if !registry.claims_commands(&device.board) => {
            return None;
        }
        Command::Action(action) => *action,
        Command::Toggle => Action::Level(Level::from(!state.is_wanted_on()?)),
        Command::Input(_) | Command::Press(_) => return None,
    };

    let is_repeated = state.health == Health::Healthy && state.level() == Some(action.level());
    let purpose =
        if is_repeated { ReservePurpose::RepeatedCommand } else { ReservePurpose::SafeCommand };
    action.is_safe(registry.safe_level(device)).then_some((action, purpose))
}

/// Waits for the report that answers a command. It waits forever if the watch has failed, so the
/// command times out.
async fn next_outcome(
    command: &RemoteCommand,
    reports: &mut Option<WatchStream>,
) -> (Outcome, String) {
    while let Some(watch) = reports {
        let Some(events) = watch.next().await.ok().and_then(|next| into_events(next.payload))
        else {
            break;
        };
        let mut reports = events.iter().filter_map(|event| Report::parse(&event.record.value));
        if let Some(outcome) =
            reports.find_map(|report| Some((command.outcome_in(&report)?, report.state)))
        {
            return outcome;
        }
    }
    *reports = None;
    std::future::pending().await
}
