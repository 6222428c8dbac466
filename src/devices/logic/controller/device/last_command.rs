//! Keeps a delayed command from undoing a later one.
//!
//! A device records the time of its last command, whatever the source: a client of any board, the
//! key `set`, a button or pigpio. A command that was given before that time is *overtaken*. So is a
//! command that would switch an output on after a later command for its interlock.
//! Rules, timers and limits are not commands.
//!
//! | A command | Is dropped as overtaken |
//! |---|---|
//! | With a ticket | Always. Also if the ticket is older than the record, which a restart loses |
//! | Without a ticket, or a press on another board | If it has taken over a second to arrive, unless it only makes the output safe |
//!
//! A client without a ticket may not send its command again. So commands that merely overlap all
//! run, in the order of their arrival.
//!
//! A client's command is dated at its receipt by the client's board, and not at its start. Otherwise
//! the first of two delayed commands to arrive would overtake the other, even if it was older.

use std::time::Duration;

use super::Device;

/// A command without a ticket that takes longer than this to arrive is *delayed*.
const TRANSIT_MAX: Duration = Duration::from_secs(1);

/// When a command was given, at the earliest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Given {
    /// The time of its ticket. `None`: the ticket is older than this process.
    Ticket(Option<Duration>),
    /// The command may be older than this process, so it has an age instead of a time.
    WithoutTicket { age: Duration },
}

/// The time of a device's last command.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastCommand {
    at: Option<Duration>,
    /// The time without the command that has started last.
    before: Option<Duration>,
}

impl Device {
    pub(crate) fn record_command(&mut self, now: Duration) {
        self.last_command = LastCommand { at: Some(now), before: self.last_command.at };
        self.mailbox.overtake_claim();
    }

    pub(crate) fn backdate_last_command(&mut self, received_at: Duration) {
        self.last_command.at = self.last_command.before.max(Some(received_at));
    }

    /// Tells whether the device has had a command at this time or later.
    pub(crate) fn has_command_since(&self, time: Duration) -> bool {
        self.last_command.at >= Some(time)
    }

    /// Tells whether a command without a ticket is both delayed and overtaken.
    pub(crate) fn has_overtaken_delayed(&self, now: Duration, age: Duration) -> bool {
        age > TRANSIT_MAX && self.has_command_since(now.saturating_sub(age))
    }
}
