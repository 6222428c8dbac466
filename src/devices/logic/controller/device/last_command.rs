//! Keeps a delayed command from undoing a later one.
//!
//! A device records when its last command has started, whatever the source: a client of any board,
//! the key `set`, a button or pigpio. A command that was given before that time is *overtaken*.
//! Rules, timers and limits are not commands.
//!
//! | A command | Is dropped as overtaken |
//! |---|---|
//! | With a ticket | Always. Also if the ticket is older than the record, which a restart loses |
//! | Without a ticket, or a press on another board | If it has taken over a second to arrive, unless it only makes the output safe |
//!
//! A client without a ticket may not send its command again. So commands that merely overlap all
//! run, in the order of their arrival.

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

impl Device {
    pub(crate) fn record_command(&mut self, now: Duration) {
        self.commanded_at = Some(now);
        self.mailbox.overtake_claim();
    }

    /// Tells whether a command has started at this time or later.
    pub(crate) fn has_command_since(&self, time: Duration) -> bool {
        self.commanded_at >= Some(time)
    }

    /// Tells whether a command without a ticket is both delayed and overtaken.
    pub(crate) fn has_overtaken_delayed(&self, now: Duration, age: Duration) -> bool {
        age > TRANSIT_MAX && self.has_command_since(now.saturating_sub(age))
    }
}
