//! A command as an interface hands it to the gateway, and how long it stays valid.

use std::cell::Cell;
use std::time::{Duration, Instant};

use solder_device_logic::{Command, DeviceName};

use super::Ticket;

/// A command that has not reached the store or the agent after this time is dropped, because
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

pub struct CommandRequest {
    pub device: DeviceName,
    pub command: Command,
    pub sender: CommandSender,
    pub if_offline: IfOffline,
    /// The earliest time at which the client may have given the command.
    pub given_at: Instant,
    /// The client has given up, so the command counts as expired.
    pub is_abandoned: bool,
    pub ticket: Option<Ticket>,
    /// Set this to keep the command from overtaking a newer one. It has no effect on a command
    /// that has already been sent.
    pub is_replaced: Cell<bool>,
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
            is_abandoned: false,
            ticket: None,
            is_replaced: Cell::new(false),
        }
    }

    pub(crate) fn expires_at(&self) -> Instant {
        let given_at = self.ticket.and_then(|ticket| ticket.issued_at).unwrap_or(self.given_at);
        if self.is_abandoned { given_at } else { given_at + COMMAND_AGE_MAX }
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
