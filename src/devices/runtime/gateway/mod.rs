//! The gateway takes the commands of all interfaces to their devices, and waits for the results.
//!
//! ```text
//!   CLI, HTTP, web UI --.               .--> this board: the agent, without the store
//!   MQTT ---------------+--> Gateway ---+
//!   pigpio -------------'               '--> another board: `admission`, `delivery`, `withdraw`
//! ```
//!
//! The gateway only chooses the route. The device's board decides what a command does.
//! `solder_device_logic::remote` explains the protocol between the two boards, and `ticket` how a
//! delayed command is kept from undoing a later one.
//!
//! A [reserve](solder_device_logic::reserves) lets a command put an output at its safe level
//! even if the store is full.

mod admission;
mod delivery;
mod request;
mod ticket;
mod withdraw;

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::{AlarmKind, Backoff, Error, LeaseId, ReservePurpose};
use solder_device_logic::{
    Command, DeviceName, DeviceRegistry, Failure, Level, StoredCommand, UNKNOWN,
};
use solder_member::Cluster;

pub(super) use self::delivery::CommandLease;
use self::delivery::{Delivery, OutgoingCommand, Payload};
pub use self::request::{CommandRequest, CommandSender, IfOffline};
pub use self::ticket::Ticket;
pub(super) use self::ticket::TicketIssuer;
use self::withdraw::withdraw_unconfirmed;
pub(super) use self::withdraw::{Previous, restore_previous};
use super::command_result::{CommandError, CommandReply, Rejection, ReplyState, Uncertainty};
use super::handle::LocalCommand;
use super::view::View;

/// The pauses of a toggle that waits until the board has taken an earlier command.
const TOGGLE_RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

/// The disk that has stalled a write may stall a read too, and the withdrawal must not wait for it.
const STALLED_READ_TIMEOUT: Duration = Duration::from_millis(1500);

type CommandResult = Result<CommandReply, CommandError>;

/// The entry point for commands, whichever board their device is on.
#[derive(Clone, Copy)]
pub struct Gateway<'a> {
    view: &'a View,
}

impl View {
    pub fn gateway(&self) -> Gateway<'_> {
        Gateway { view: self }
    }
}

impl Gateway<'_> {
    /// Executes a command and waits for its result.
    ///
    /// A command for a device of this board needs neither a quorum nor the store.
    pub async fn execute(&self, request: &CommandRequest) -> CommandResult {
        if request.is_replaced.get() {
            return Err(Rejection::Device(Failure::Replaced).into());
        }
        // Only the store can tell whether the ticket of another process is still good.
        let has_foreign_ticket = request.ticket.is_some_and(|ticket| ticket.issued_at.is_none());
        let is_local = request.device.board == self.cluster().name() && !has_foreign_ticket;
        let agent = match self.view.agent() {
            Some(agent) if is_local => agent,
            _ => return self.send_in_turn(request).await,
        };

        match request.command {
            Command::Action(action) => agent.execute(request, LocalCommand::Action(action)).await,
            Command::Toggle => agent.execute(request, LocalCommand::Toggle).await,
            Command::Number(value) => agent.execute(request, LocalCommand::Number(value)).await,
            Command::Press(duration) => {
                agent.execute(request, LocalCommand::Press(true)).await?;
                Timer::after(duration).await;
                agent.execute(request, LocalCommand::Press(false)).await
            }
            // After a restart, the board reads a free line's direction from `set`. So `Input`
            // always goes through the cluster.
            Command::Input(_) => self.send_in_turn(request).await,
        }
    }

    pub fn issue_ticket(&self) -> String {
        self.view.0.tickets.issue(self.cluster().revision())
    }

    pub fn parse_ticket(&self, text: &str) -> Option<Ticket> {
        self.view.0.tickets.parse(text)
    }

    /// Checks that a command for another board could be sent now, without sending it.
    pub async fn check(&self, request: &CommandRequest) -> Result<(), CommandError> {
        let registry = self.read_current(&request.device).await?;
        self.admit(&registry, request)
    }

    /// Withdraws a command that waits for its board. Returns false if there is none.
    pub async fn cancel(&self, device: &DeviceName) -> Result<bool, CommandError> {
        self.cluster().read_barrier().await?;
        let registry = self.view.read_device(device).await?;
        if registry.waiting_command(device).is_none() {
            return Ok(false);
        }
        Ok(self.cancel_waiting(&registry, device).await?)
    }

    /// Withdraws the command that waits according to `registry`. Returns false if its board has
    /// accepted it since, or if another command has replaced it.
    pub async fn cancel_waiting(
        &self,
        registry: &DeviceRegistry,
        device: &DeviceName,
    ) -> Result<bool, Error> {
        let previous = if registry.has_acknowledgements(&device.board) {
            Previous::Acknowledged
        } else {
            Previous::Any
        };
        let revision = registry.command_revision(device);
        restore_previous(self.cluster(), device, revision, previous).await
    }

    /// Call this if a client's own write of a command has timed out. That write can be committed
    /// much later. A level or a set point may wait for its board, but a pulse, a toggle or a
    /// reading may not. `text` is the value that the client has written.
    pub async fn cancel_if_time_critical(&self, device: &DeviceName, text: &str) {
        let read = within(STALLED_READ_TIMEOUT, self.view.read_device(device));
        let registry = read.await.and_then(Result::ok).unwrap_or_default();

        let is_event = StoredCommand::parse(text).is_ok_and(|command| {
            command == StoredCommand::Toggle
                || admission::is_pulse(&registry, device, command.into())
        });
        if is_event || admission::is_reading(&registry, device) {
            withdraw_unconfirmed(self.cluster(), device, text, LeaseId::NONE).await;
        }
    }

    /// Returns the reserve that a write to `set` may use while the store is full, if it is known to
    /// be a command for the safe level.
    pub async fn reserve_for(
        &self,
        device: &DeviceName,
        command: StoredCommand,
    ) -> Option<ReservePurpose> {
        let StoredCommand::Action(_) = command else { return None };
        let registry = self.read_current(device).await.ok()?;
        let (_, purpose) = admission::safe_action(&registry, device, command.into())?;
        Some(purpose)
    }

    fn cluster(&self) -> &Cluster {
        self.view.cluster()
    }

    /// Reads the keys of a device linearizably.
    async fn read_current(&self, device: &DeviceName) -> Result<DeviceRegistry, Error> {
        // Otherwise the client would wait for a quorum that this server has already lost.
        if !self.cluster().is_current() {
            return Err(Error::NoLeader);
        }

        self.cluster().read_barrier().await?;
        self.view.read_device(device).await
    }

    fn admit(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
    ) -> Result<(), CommandError> {
        match self.cluster().alarm() {
            Some(AlarmKind::NoSpace) => return Err(Error::NoSpace.into()),
            Some(AlarmKind::Corrupt) => return Err(Error::Corrupt.into()),
            None => {}
        }

        let members = self.cluster().named_members();
        let is_member = members.values().any(|name| *name == request.device.board);
        admission::check(registry, request, is_member)
    }

    /// Sends a command through the store. The key `set` holds only one command. Most commands
    /// replace a command that still waits there, but a toggle depends on it, and so waits its turn.
    async fn send_in_turn(&self, request: &CommandRequest) -> CommandResult {
        let mut backoff = TOGGLE_RETRY;
        loop {
            let registry = self.read_current(&request.device).await?;
            let mut result = self.send_within_quota(&registry, request).await;
            if matches!(result, Err(CommandError::Cluster(Error::NoSpace))) {
                result = self.send_from_reserve(&registry, request).await;
            }

            let is_busy = matches!(result, Err(CommandError::Rejected(Rejection::Busy)));
            if !is_busy || Instant::now() >= request.expires_at() {
                return result;
            }
            Timer::after(backoff.next_pause()).await;
        }
    }

    /// Sends a command without using a reserve. With `IfOffline::Wait`, a command for a board that
    /// is offline or does not respond is left in `set`.
    async fn send_within_quota(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
    ) -> CommandResult {
        self.admit(registry, request)?;

        let device = &request.device;
        let stored = match request.command {
            Command::Press(duration) => return self.send_press(registry, request, duration).await,
            Command::Action(action) => StoredCommand::Action(action),
            Command::Toggle => admission::stored_toggle(registry, request)?,
            Command::Input(bias) => StoredCommand::Input(bias),
            Command::Number(value) => StoredCommand::Number(value),
        };

        let mut ticket = request.ticket;
        if !admission::is_offline(registry, device) {
            let delivery = Delivery::choose(request);
            let outgoing = OutgoingCommand::new(registry, request, Payload::Set(stored), delivery);
            match self.send(outgoing).await {
                // The withdrawal has changed `set`, so the ticket is no longer good.
                Err(CommandError::Offline(_)) if request.if_offline == IfOffline::Wait => {
                    ticket = None;
                }
                result => return result,
            }
        }

        // A board drops a toggle of unknown age, so a toggle waits as a level.
        let stored = match stored {
            StoredCommand::Toggle => {
                StoredCommand::Action(admission::toggle_action(registry, device)?)
            }
            stored => stored,
        };
        let queued =
            OutgoingCommand::new(registry, request, Payload::Set(stored), Delivery::Queued);
        self.write_command(&OutgoingCommand { follows: None, ticket, ..queued }).await?;
        Ok(CommandReply::waiting(stored, device.board.clone()))
    }

    /// Sends a command although the store is full. Fails unless it is for the safe level.
    async fn send_from_reserve(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
    ) -> CommandResult {
        let (action, purpose) = admission::safe_action(registry, &request.device, request.command)
            .ok_or(Error::NoSpace)?;
        let payload = Payload::Set(StoredCommand::Action(action));
        let outgoing =
            OutgoingCommand::new(registry, request, payload, Delivery::Reserved(purpose));
        let mut reply = self.send(outgoing).await?;

        // A full store grants no leases. A board that has no lease for its reports confirms the
        // command, but does not publish the output's state.
        if let ReplyState::Reported(state) = &mut reply.state
            && state == UNKNOWN
        {
            *state = action.level().to_string();
        }
        Ok(reply)
    }

    /// Presses a simulated input of another board, and releases it after `duration`.
    async fn send_press(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
        duration: Duration,
    ) -> CommandResult {
        let press =
            OutgoingCommand::new(registry, request, Payload::Press(Level::ON), Delivery::Leased);
        self.send(press).await?;
        Timer::after(duration).await;

        // The press has taken effect. Report any failure of the release as an unknown outcome,
        // because a client would repeat the whole press after an error of the cluster.
        let release =
            OutgoingCommand { payload: Payload::Press(Level::OFF), expires_at: None, ..press };
        self.send(release).await.map_err(|_| Uncertainty::UnconfirmedRelease.into())
    }
}
