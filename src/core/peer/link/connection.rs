//! The part of a peer connection that other tasks use while its session runs.
//!
//! Only the connection's [session](super::session) reads and writes the socket. Another task that
//! wants to send a ping or close the connection sets a field here and raises `wake_writer`. All
//! tasks run on one thread, so the fields are `Cell`s.
//!
//! The [`Greeting`] includes a `PeerMemory`: the Raft state with which boards detect and handle
//! storage that was rolled back to an older state. Two of its flags can change while the connection
//! is open. This file tracks what was last sent, so that the session can send changes in a
//! `Reminder` frame.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use solder_base::signal::Signal;
use solder_base::types::ProcessStart;
use solder_raft::{HistoryReport, PeerMemory};

use crate::protocol::{CloseReason, Greeting};
use crate::tls::PresentedKeys;

/// The greetings of both sides.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Greetings {
    pub(crate) ours: Greeting,
    pub(crate) theirs: Greeting,
}

/// A handle to a running session. Other tasks use it to wake the writer, queue pings and close the
/// connection.
#[derive(Debug, Default)]
pub(crate) struct Connection {
    pub(crate) id: u64,
    /// This board dialled the connection.
    pub(crate) is_outbound: bool,
    /// The keys that the other side presented in the TLS handshake.
    pub(crate) peer_keys: Option<PresentedKeys>,
    /// Identifies the current run of the other side's process.
    pub(crate) peer_start: ProcessStart,
    /// The longest payload that the other side accepts.
    pub(crate) frame_bytes_max: u32,
    pub(crate) pings: Pings,
    /// Raised when there is something to write.
    pub(crate) wake_writer: Signal,
    /// Raised when this board begins to close the connection.
    pub(super) closing: Signal,
    close_reason: Cell<Option<CloseReason>>,
    /// A message was sent or received since the last tick.
    pub(super) had_traffic: Cell<bool>,
    idle_ticks: Cell<u32>,
    /// The flags that the other side was last sent.
    sent_flags: Cell<ReminderFlags>,
    pub(super) sent_history: RefCell<HistoryReport>,
}

/// The parts of `PeerMemory` whose changes are sent in a `Reminder`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ReminderFlags {
    /// The receiver is one of only two voters.
    is_one_of_two: bool,
    /// The sender's storage was rolled back, so it does not vote.
    is_rolled_back: bool,
}

impl ReminderFlags {
    fn new(memory: &PeerMemory) -> ReminderFlags {
        ReminderFlags { is_one_of_two: memory.is_one_of_two, is_rolled_back: memory.is_rolled_back }
    }
}

/// The pings and pongs of a connection.
#[derive(Debug, Default)]
pub(crate) struct Pings {
    /// The other side has sent a ping since the last tick.
    pub(crate) was_pinged: Cell<bool>,
    /// The number of the ping to send with the next write.
    queued: Cell<Option<u64>>,
    /// The number of the pong to send with the next write.
    pub(super) queued_pong: Cell<Option<u64>>,
    /// The last ping that was sent, until its pong arrives.
    sent: Cell<Option<SentPing>>,
    /// The number that `Connection::ping` used last.
    last_number: Cell<u64>,
}

#[derive(Clone, Copy, Debug)]
struct SentPing {
    number: u64,
    sent_at: Instant,
}

impl Connection {
    pub(super) fn new(
        id: u64,
        is_outbound: bool,
        greetings: &Greetings,
        peer_keys: Option<PresentedKeys>,
    ) -> Connection {
        let Greetings { ours, theirs } = greetings;
        Connection {
            id,
            is_outbound,
            peer_keys,
            peer_start: theirs.start,
            frame_bytes_max: theirs.frame_bytes_max,
            sent_flags: Cell::new(ReminderFlags::new(&ours.memory)),
            ..Connection::default()
        }
    }

    /// Closes the connection and sends the reason to the other side. Only the first call has an
    /// effect.
    pub(crate) fn close(&self, reason: CloseReason) {
        if self.is_open() {
            self.close_reason.set(Some(reason));
            self.wake_writer.notify();
            self.closing.notify();
        }
    }

    /// Whether this board has not begun to close the connection.
    pub(super) fn is_open(&self) -> bool {
        self.close_reason.get().is_none()
    }

    pub(super) fn close_reason(&self) -> Option<CloseReason> {
        self.close_reason.get()
    }

    /// Queues a ping for the next write. It replaces any ping that is still queued.
    pub(crate) fn queue_ping(&self, number: u64) {
        self.pings.queued.set(Some(number));
        self.wake_writer.notify();
    }

    /// Measures the round trip. Each ping has its own number, so that a late pong is not mistaken
    /// for a fast one.
    pub(crate) fn ping(&self) {
        let number = self.pings.last_number.get() + 1;
        self.pings.last_number.set(number);
        self.queue_ping(number);
    }

    pub(crate) fn queue_pong(&self, number: u64) {
        self.pings.was_pinged.set(true);
        self.pings.queued_pong.set(Some(number));
        self.wake_writer.notify();
    }

    /// Takes the number of the queued ping, and starts timing its round trip.
    pub(super) fn take_ping(&self) -> Option<u64> {
        let number = self.pings.queued.take()?;
        self.pings.sent.set(Some(SentPing { number, sent_at: Instant::now() }));
        Some(number)
    }

    /// Handles a pong. Returns the round-trip time if the pong matches the latest ping.
    pub(crate) fn on_pong(&self, number: u64) -> Option<Duration> {
        let ping = self.pings.sent.get()?;
        if ping.number != number {
            return None;
        }

        self.pings.sent.set(None);
        Some(ping.sent_at.elapsed())
    }

    /// Whether a `Reminder` must be sent because the flags in `memory` have changed.
    pub(super) fn needs_reminder(&self, memory: &PeerMemory) -> bool {
        self.sent_flags.get() != ReminderFlags::new(memory)
    }

    /// Records the flags in `memory` as sent.
    pub(super) fn record_reminder(&self, memory: &PeerMemory) {
        self.sent_flags.set(ReminderFlags::new(memory));
    }

    /// Counts a timer tick, and returns the number of consecutive ticks without a message.
    pub(crate) fn tick(&self) -> u32 {
        let had_traffic = self.had_traffic.take();
        let idle_ticks = if had_traffic { 0 } else { self.idle_ticks.get() + 1 };
        self.idle_ticks.set(idle_ticks);
        idle_ticks
    }
}
