//! The gateway takes the commands of all interfaces to their devices, and waits for the results.
//!
//! ```text
//!   CLI, HTTP, web UI --.               .--> this board: the agent, without the store
//!   MQTT ---------------+--> Gateway ---+--> another board: `caller` --> its `callee` --> its agent
//!   pigpio -------------'               '--> the key `set`: `stored`, `delivery`, `withdraw`
//! ```
//!
//! The gateway only chooses the route. The device's board decides what a command does, and in which
//! order. `ticket` explains how it recognizes a delayed command.
//!
//! A command for another board needs a quorum, so that it follows every write that was
//! acknowledged before it. But a call writes nothing before the output has switched.

mod admission;
mod callee;
mod caller;
mod delivery;
mod request;
mod stored;
mod ticket;
mod withdraw;

use std::time::Duration;

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::{AlarmKind, Error, LeaseId, ReservePurpose};
use solder_device_logic::{Command, DeviceName, DeviceRegistry, Failure, StoredCommand};
use solder_member::Cluster;

pub(super) use self::callee::Calls;
pub use self::request::{CommandRequest, CommandSender, IfOffline};
pub use self::ticket::Ticket;
use self::withdraw::withdraw_unconfirmed;
pub(super) use self::withdraw::{Previous, restore_previous};
use super::command_result::{CommandError, CommandReply, OfflineError, Rejection};
use super::handle::{AgentHandle, CommandTimes, LocalCommand};
use super::view::View;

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
        if request.ticket.is_some_and(|ticket| ticket.issued_at.is_none()) {
            return Err(Rejection::Overtaken.into());
        }
        let agent = self.view.agent().filter(|_| request.device.board == self.cluster().name());

        let (local, stored) = match (request.command, agent) {
            (Command::Action(it), _) => (LocalCommand::Action(it), StoredCommand::Action(it)),
            (Command::Toggle, _) => (LocalCommand::Toggle, StoredCommand::Toggle),
            (Command::Number(it), _) => (LocalCommand::Number(it), StoredCommand::Number(it)),
            (Command::Press(duration), Some(agent)) => {
                execute_here(agent, request, LocalCommand::Press(true)).await?;
                Timer::after(duration).await;
                return execute_here(agent, request, LocalCommand::Press(false)).await;
            }
            (Command::Press(_) | Command::Input(_), _) => {
                return Box::pin(self.send_in_turn(request)).await;
            }
        };
        match agent {
            Some(agent) => execute_here(agent, request, local).await,
            None => Box::pin(self.execute_remotely(request, stored)).await,
        }
    }

    /// Calls the device's board. Uses the key `set` if the command must wait for that board, or if
    /// the board takes no calls.
    async fn execute_remotely(
        &self,
        request: &CommandRequest,
        command: StoredCommand,
    ) -> CommandResult {
        let registry = self.read_current(&request.device).await?;
        let device = &request.device;
        let is_offline = admission::is_offline(&registry, device);
        if is_offline && request.if_offline == IfOffline::Wait {
            return self.send_in_turn(request).await;
        }

        admission::check(&registry, request, self.is_member(&device.board))?;
        match self.check_no_alarm() {
            Ok(()) if is_offline => return Err(not_sent(&registry, device).into()),
            // Other boards might never learn that the output is on.
            Err(alarm) if admission::safe_action(&registry, device, request.command).is_none() => {
                return Err(alarm.into());
            }
            // During an alarm, a board that cannot publish its devices only seems offline.
            Ok(()) | Err(_) => {}
        }

        match self.call(&registry, request, command).await {
            Some(Err(CommandError::Offline(_))) if request.if_offline == IfOffline::Wait => {
                self.queue(&registry, request, command, request.ticket).await
            }
            Some(result) => result,
            None => self.send_in_turn(request).await,
        }
    }

    /// Checks that a command could be written to the key `set` now, without writing it.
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

    /// Checks that a command may be written to the key `set`.
    fn admit(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
    ) -> Result<(), CommandError> {
        let device = &request.device;
        self.check_no_alarm()?;
        admission::check(registry, request, self.is_member(&device.board))?;
        if request.if_offline == IfOffline::Fail && admission::is_offline(registry, device) {
            return Err(not_sent(registry, device).into());
        }

        // The write checks the ticket too, but a write that fails still costs a WAL block.
        let revision = registry.command_revision(device);
        if request.ticket.is_some_and(|ticket| revision > ticket.revision) {
            return Err(Rejection::Overtaken.into());
        }
        Ok(())
    }

    fn check_no_alarm(&self) -> Result<(), Error> {
        match self.cluster().alarm() {
            Some(AlarmKind::NoSpace) => Err(Error::NoSpace),
            Some(AlarmKind::Corrupt) => Err(Error::Corrupt),
            None => Ok(()),
        }
    }

    fn is_member(&self, board: &str) -> bool {
        self.cluster().named_members().values().any(|name| name == board)
    }
}

/// A user whose "off" has failed must know that an earlier "on" is still going to run.
fn not_sent(registry: &DeviceRegistry, device: &DeviceName) -> OfflineError {
    match registry.waiting_command(device) {
        Some(_) => OfflineError::EarlierCommandWaits { device: device.clone() },
        None => OfflineError::NotSent { board: device.board.clone() },
    }
}

/// Executes one step of a command for a device of this board.
async fn execute_here(
    agent: &AgentHandle,
    request: &CommandRequest,
    command: LocalCommand,
) -> CommandResult {
    let issued_at = request.ticket.and_then(|ticket| ticket.issued_at);
    let times = CommandTimes {
        given_at: issued_at.unwrap_or(request.received_at),
        has_ticket: issued_at.is_some(),
        received_at: request.received_at,
        expires_at: request.expires_at(),
    };
    agent.execute(request.device.name.clone(), command, request.sender.clone(), times).await
}
