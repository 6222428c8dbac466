//! A command as an interface hands it to the gateway, and how long it stays valid.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_device_logic::{Command, DeviceName, DeviceRegistry, Failure};

use super::Ticket;
use crate::Rejection;

/// A command that has not reached its board after this time is dropped, because
/// switching so late would surprise people.
const COMMAND_AGE_MAX: Duration = Duration::from_secs(10);

/// What happens to a command if its board is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfOffline {
    /// The command fails.
    Fail,
    /// The command waits until the board is back.
    Wait,
}

#[derive(Clone)]
pub struct CommandRequest {
    pub device: DeviceName,
    pub command: Command,
    pub sender: CommandSender,
    pub if_offline: IfOffline,
    /// The earliest time at which the client may have given the command.
    pub given_at: Instant,
    /// When the command has reached this machine.
    pub received_at: Instant,
    /// The client has given up, so the command counts as expired.
    pub is_abandoned: bool,
    pub ticket: Option<Ticket>,
    /// Set this to keep the command from overtaking a newer one. It has no effect on a command
    /// that has already been sent.
    pub is_replaced: Rc<Cell<bool>>,
}

impl CommandRequest {
    /// Returns a command that was given just now, and that fails if its board is offline.
    pub fn new(device: DeviceName, command: Command, sender: CommandSender) -> CommandRequest {
        CommandRequest {
            device,
            command,
            sender,
            if_offline: IfOffline::Fail,
            given_at: Instant::now(),
            received_at: Instant::now(),
            is_abandoned: false,
            ticket: None,
            is_replaced: Rc::default(),
        }
    }

    /// Dates back a command that has waited in its socket.
    pub fn after_waiting(self, waited: Duration) -> CommandRequest {
        let received_at = self.received_at - waited;
        CommandRequest { given_at: received_at, received_at, ..self }
    }

    pub(crate) fn expires_at(&self) -> Instant {
        let issued_at = self.ticket.and_then(|ticket| ticket.issued_at);
        let given_at = issued_at.map_or(self.given_at, |at| at.min(self.given_at));
        if self.is_abandoned { given_at } else { given_at + COMMAND_AGE_MAX }
    }

    /// When a command for another board expires. `None`: it may arrive late.
    pub(super) fn deadline(&self, registry: &DeviceRegistry) -> Option<Instant> {
        let may_be_late = self.if_offline == IfOffline::Wait
            || self.command.makes_safe(registry.safe_level(&self.device));
        (!may_be_late).then(|| self.expires_at())
    }

    /// Call this just before the command is sent, because each earlier step can stall.
    pub(super) fn check_still_wanted(&self, deadline: Option<Instant>) -> Result<(), Rejection> {
        if self.is_replaced.get() {
            return Err(Failure::Replaced.into());
        }
        if deadline.is_some_and(|at| Instant::now() >= at) {
            return Err(Rejection::Late);
        }
        Ok(())
    }
}

/// The sender of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandSender {
    /// The name that users see as the cause of the device's state (`DeviceState::by`).
    pub name: String,
    /// The client runs on this board, so `when-cut-off = "wires-only"` does not reject it.
    pub is_local: bool,
}

impl CommandSender {
    /// Any pigpio client. It may run on another machine.
    pub(crate) fn pigpio() -> CommandSender {
        CommandSender { name: "a program, by pigpio's protocol".to_owned(), is_local: false }
    }
}
