//! Detects a client that has stalled in the middle of a message on one HTTP/2 stream.
//!
//! A large message needs a [share](solder_base::budget) of the server's memory budget. A client
//! that stops in the middle of such a message would keep its share forever. A fixed timeout cannot
//! solve that, because all streams of a connection take turns, and on a slow link a healthy stream
//! may wait for a long time. So a stream is aborted only if both of these hold:
//!
//! - Its memory is *contended*: other requests are waiting for it.
//! - It has *stalled* for `body_timeout`. Either the whole connection has made no progress in that
//!   time, or the stream has made none and was *overtaken*.
//!
//! For example, stream A starts to wait at 0 s, and stream B at 3 s. If B then makes progress and A
//! does not, B has overtaken A: the link works, but the client neglects A. If only streams that
//! began to wait before A make progress, A's turn has yet to come.

use std::cell::Cell;
use std::time::{Duration, Instant};

use async_io::Timer;

use super::Http2Session;
use crate::Closed;
use crate::limits::PROGRESS_BYTES_MIN;

/// The progress of one message.
#[derive(Default)]
pub struct MessageProgress {
    /// When the current wait began. It restarts each time `PROGRESS_BYTES_MIN` bytes have been
    /// transferred.
    waiting_since: Option<Instant>,
    /// The bytes transferred since `waiting_since`.
    bytes: usize,
}

impl MessageProgress {
    /// Returns when the current wait to send began. The first call starts the clock.
    pub(super) fn sending_since(&mut self) -> Instant {
        *self.waiting_since.get_or_insert_with(Instant::now)
    }

    /// Like `sending_since`, but the first call also counts as progress of the connection. Until
    /// then the message may have waited for memory, which is not the client's fault.
    pub(super) fn receiving_since(&mut self, connection: &ConnectionProgress) -> Instant {
        *self.waiting_since.get_or_insert_with(|| connection.record(Instant::now()))
    }

    pub(super) fn record(&mut self, connection: &ConnectionProgress, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= PROGRESS_BYTES_MIN
            && let Some(waiting_since) = self.waiting_since
        {
            self.waiting_since = Some(connection.record(waiting_since));
            self.bytes = 0;
        }
    }
}

/// The progress of a connection in one direction.
pub(super) struct ConnectionProgress {
    last_progress: Cell<Instant>,
    /// The latest start time of any completed wait. A stream that has been waiting since earlier
    /// was overtaken.
    latest_served_wait: Cell<Instant>,
}

impl ConnectionProgress {
    pub(super) fn new() -> ConnectionProgress {
        Self {
            last_progress: Cell::new(Instant::now()),
            latest_served_wait: Cell::new(Instant::now()),
        }
    }

    /// Records that a stream made progress after waiting from `waiting_since`. Returns the current
    /// time.
    fn record(&self, waiting_since: Instant) -> Instant {
        self.latest_served_wait.set(self.latest_served_wait.get().max(waiting_since));
        self.last_progress.set(Instant::now());
        self.last_progress.get()
    }

    /// Fails once a stream has stalled while its memory is contended. It never succeeds, so callers
    /// race it against their I/O.
    pub(super) async fn stalled<T>(
        &self,
        session: &Http2Session,
        waiting_since: Instant,
        is_contended: impl Fn() -> bool,
    ) -> Result<T, Closed> {
        let timeout: Duration = session.shared.limits.body_timeout;
        loop {
            // Nothing signals contention, so poll for it: often at first, and less often as the
            // wait grows.
            Timer::after(waiting_since.elapsed().clamp(timeout / 40, timeout / 10)).await;

            let is_overtaken =
                waiting_since.elapsed() >= timeout && self.latest_served_wait.get() > waiting_since;
            let is_connection_stalled = self.last_progress.get().elapsed() >= timeout;
            if is_contended() && (is_overtaken || is_connection_stalled) {
                let from = session.from;
                let reason = "it has stalled, and other clients need its memory";
                session
                    .shared
                    .warn("stalled", format_args!("aborted a gRPC call from {from}: {reason}"));
                return Err(Closed);
            }
        }
    }
}
