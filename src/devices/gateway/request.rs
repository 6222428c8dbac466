//! A command as an interface hands it to the gateway, and how long it stays valid.

use std::cell::Cell;
use std::time::{Duration, Instant};

use solder_device_logic::{Command, DeviceName};

use crate::CommandSender;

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
            is_replaced: Cell::new(false),
        }
    }

    pub(crate) fn expires_at(&self) -> Instant {
        self.given_at + COMMAND_AGE_MAX
    }
}
