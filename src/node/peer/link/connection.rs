//! The part of a connection that other tasks use while its session runs.
//!
//! The *session* is the task that reads and writes the socket. The *greeting* is the first message
//! that each side of a connection sends. A `Reminder` frame updates two flags of the greeting: that
//! the receiver is one of only two voters, and that the sender's storage was rolled back.

use std::cell::Cell;
use std::time::{Duration, Instant};

use solder_base::signal::Signal;
use solder_base::types::ProcessStart;
use solder_core::raft::PeerMemory;

use crate::peer::protocol::compat::Capabilities;
use crate::peer::protocol::{CloseReason, Greeting};
use crate::peer::tls::PresentedKeys;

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
    pub(crate) is_outbound: bool,
    /// The keys that the other side presented in the TLS handshake.
    pub(crate) peer_keys: Option<PresentedKeys>,
    /// Identifies the current run of the other side's process.
    pub(crate) peer_start: ProcessStart,
    /// The longest payload that the other side accepts.
    pub(crate) frame_bytes_max: u32,
    pub(super) capabilities: Capabilities,
    pub(crate) pings: Pings,
    /// Raised when there is something to write.
    pub(crate) wake_writer: Signal,
    pub(super) closing: Signal,
    close_reason: Cell<Option<CloseReason>>,
    /// A message was sent or received since the last tick.
    pub(super) had_traffic: Cell<bool>,
    idle_ticks: Cell<u32>,
    /// The values of `PeerMemory::is_one_of_two` and `PeerMemory::is_rolled_back` that the other
    /// side was last sent.
    sent_flags: Cell<(bool, bool)>,
}

/// The pings and pongs of a connection.
#[derive(Debug, Default)]
pub(crate) struct Pings {
    /// The other side has sent a ping since the last tick.
    pub(crate) was_pinged: Cell<bool>,
    queued: Cell<Option<u64>>,
    pub(super) queued_pong: Cell<Option<u64>>,
    /// The number of the last ping that was sent, and when.
    sent: Cell<Option<(u64, Instant)>>,
    count: Cell<u64>,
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
            capabilities: Capabilities::new(theirs),
            sent_flags: Cell::new((ours.memory.is_one_of_two, ours.memory.is_rolled_back)),
            ..Connection::default()
        }
    }

    /// Closes the connection and sends the reason to the other side. Only the first call has an
    /// effect.
    pub(crate) fn close(&self, reason: CloseReason) {
        if self.close_reason.get().is_none() {
            self.close_reason.set(Some(reason));
            self.wake_writer.notify();
            self.closing.notify();
        }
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
        self.pings.count.set(self.pings.count.get() + 1);
        self.queue_ping(self.pings.count.get());
    }

    pub(crate) fn queue_pong(&self, number: u64) {
        self.pings.was_pinged.set(true);
        self.pings.queued_pong.set(Some(number));
        self.wake_writer.notify();
    }

    pub(super) fn take_ping(&self) -> Option<u64> {
        let number = self.pings.queued.take()?;
        self.pings.sent.set(Some((number, Instant::now())));
        Some(number)
    }

    /// Handles a pong. Returns the round-trip time if the pong matches the latest ping.
    pub(crate) fn on_pong(&self, number: u64) -> Option<Duration> {
        let (sent, at) = self.pings.sent.get()?;
        (sent == number).then(|| {
            self.pings.sent.set(None);
            at.elapsed()
        })
    }

    /// Whether a `Reminder` must be sent because these flags changed, and records them as sent.
    /// Always false if the peer cannot decode that frame.
    pub(super) fn needs_reminder(&self, memory: &PeerMemory) -> bool {
        let flags = (memory.is_one_of_two, memory.is_rolled_back);
        self.capabilities.reminders && self.sent_flags.replace(flags) != flags
    }

    /// Counts a timer tick, and returns the number of consecutive ticks without a message.
    pub(crate) fn tick(&self) -> u32 {
        let idle = if self.had_traffic.take() { 0 } else { self.idle_ticks.get() + 1 };
        self.idle_ticks.set(idle);
        idle
    }
}
