//! The part of a connection that other tasks use while its session runs.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use solder_base::{signal::Signal, types::Start};
use solder_core::raft::Memory;

use crate::peer::{
    protocol::{Bye, Greeting, compat::Capabilities},
    tls::Shown,
};

/// The greetings of both sides.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Greetings {
    pub(crate) mine: Greeting,
    pub(crate) theirs: Greeting,
}

/// A handle to a running session. Other tasks use it to wake the writer, queue pings and close the connection.
#[derive(Debug, Default)]
pub(crate) struct Connection {
    pub(crate) number: u64,
    pub(crate) is_dialled: bool,
    /// The keys that the other side presented in the TLS handshake.
    pub(crate) shown: Option<Shown>,
    /// Identifies the current run of the other side's process.
    pub(crate) start: Start,
    /// The longest payload that the other side accepts.
    pub(crate) frame_bytes_max: u32,
    pub(super) capabilities: Capabilities,
    /// The other side has sent a ping since the last tick.
    pub(crate) was_pinged: Cell<bool>,
    /// Raised when there is something to write.
    pub(crate) work: Signal,
    pub(super) ending: Signal,
    bye: Cell<Option<Bye>>,
    queued_ping: Cell<Option<u64>>,
    pub(super) pong: Cell<Option<u64>>,
    /// The number of the last ping that was sent, and when.
    asked: Cell<Option<(u64, Instant)>>,
    pings: Cell<u64>,
    /// A message was sent or received since the last tick.
    pub(super) has_moved: Cell<bool>,
    idle_beats: Cell<u32>,
    /// The values of `Memory::is_of_two` and `Memory::is_old` that the other side was last sent.
    told: Cell<(bool, bool)>,
}

impl Connection {
    pub(super) fn new(
        number: u64,
        is_dialled: bool,
        greetings: &Greetings,
        shown: Option<Shown>,
    ) -> Connection {
        let Greetings { mine, theirs } = greetings;
        Connection {
            number,
            is_dialled,
            shown,
            start: theirs.start,
            frame_bytes_max: theirs.frame_bytes_max,
            capabilities: Capabilities::new(theirs),
            told: Cell::new((mine.memory.is_of_two, mine.memory.is_old)),
            ..Connection::default()
        }
    }

    /// Closes the connection and sends the reason to the other side. Only the first call has an effect.
    pub(crate) fn end(&self, why: Bye) {
        if self.bye.get().is_none() {
            self.bye.set(Some(why));
            self.work.raise();
            self.ending.raise();
        }
    }

    pub(super) fn bye(&self) -> Option<Bye> {
        self.bye.get()
    }

    /// Queues a ping for the next write. It replaces any ping that is still queued.
    pub(crate) fn ask(&self, number: u64) {
        self.queued_ping.set(Some(number));
        self.work.raise();
    }

    /// Measures the round trip. Each ping has its own number, so that a late pong is not mistaken for a fast one.
    pub(crate) fn ping(&self) {
        self.pings.set(self.pings.get() + 1);
        self.ask(self.pings.get());
    }

    pub(crate) fn answer(&self, number: u64) {
        self.was_pinged.set(true);
        self.pong.set(Some(number));
        self.work.raise();
    }

    pub(super) fn take_ping(&self) -> Option<u64> {
        let number = self.queued_ping.take()?;
        self.asked.set(Some((number, Instant::now())));
        Some(number)
    }

    /// Handles a pong. Returns the round-trip time if the pong matches the latest ping.
    pub(crate) fn answered(&self, number: u64) -> Option<Duration> {
        let (asked, at) = self.asked.get()?;
        (asked == number).then(|| {
            self.asked.set(None);
            at.elapsed()
        })
    }

    /// Whether a `Reminder` must be sent because these flags changed, and records them as sent. Always false if the
    /// peer cannot decode that frame.
    pub(super) fn is_news(&self, memory: &Memory) -> bool {
        let news = (memory.is_of_two, memory.is_old);
        self.capabilities.reminders && self.told.replace(news) != news
    }

    /// Counts a timer tick, and returns the number of consecutive ticks without a message.
    pub(crate) fn beat(&self) -> u32 {
        let idle = if self.has_moved.take() { 0 } else { self.idle_beats.get() + 1 };
        self.idle_beats.set(idle);
        idle
    }
}
