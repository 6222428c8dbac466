//! Adjusts a connection's flow control, so that requests that wait for memory cannot block others.
//!
//! A client may send only as much unread data as two flow-control *windows* allow: the stream's,
//! and the connection's, which all streams share. A large request is not read until it has a permit
//! for its memory. The data that arrives in the meantime is *held*.
//!
//! Held data could cause a deadlock. Suppose that request A has the memory, and four requests wait
//! for it with 64 KiB each. They fill the connection's window of 256 KiB, so the rest of A never
//! arrives. `adjust_windows` therefore enlarges that window by the held bytes. To keep those bytes
//! few, it switches streams to a *narrow* window when the server holds too many.

use super::transport::Http2Transport;
use super::{Chunk, Http2Session};

/// Flow-control windows in bytes: per connection, per stream, and per stream while memory is short.
const CONNECTION_WINDOW: u32 = 256 << 10;
pub(super) const STREAM_WINDOW: u32 = 64 << 10;
const NARROW_WINDOW: u32 = 8 << 10;

/// The window of a connection without large buffers. One unread stream must not fill it.
const SMALL_CONNECTION_WINDOW: u32 = STREAM_WINDOW + NARROW_WINDOW;

/// Windows become narrow once the waiting requests of all connections hold this much.
const NARROW_THRESHOLD_BYTES: usize = 1 << 20;

/// The most held data by which a connection's window grows. A window must stay below 2 GiB.
const HELD_BYTES_MAX: usize = 1 << 30;

/// The window of each stream of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamWindow {
    Normal,
    Narrow,
}

impl StreamWindow {
    fn bytes(self) -> u32 {
        match self {
            StreamWindow::Normal => STREAM_WINDOW,
            StreamWindow::Narrow => NARROW_WINDOW,
        }
    }
}

impl Http2Session {
    /// The connection's window while no data is held.
    pub(super) fn connection_window(&self) -> u32 {
        if self.large_buffers.is_some() { CONNECTION_WINDOW } else { SMALL_CONNECTION_WINDOW }
    }

    /// Records that a waiting request now holds `now` bytes instead of `before`, and wakes the
    /// connection's task to adjust the windows.
    pub(super) fn update_held(&self, before: usize, now: usize) {
        for held in [&self.held, &self.shared.http2.held] {
            held.set(held.get() + now - before);
        }
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Adapts both windows to the held data. `announced` is what the client was last told.
    pub(super) fn adjust_windows(
        &self,
        h2: &mut h2::server::Connection<Http2Transport, Chunk>,
        announced: &mut StreamWindow,
    ) {
        let wanted = self.wanted_window(*announced);
        // This fails until the client has acknowledged the previous settings.
        if wanted != *announced && h2.set_initial_window_size(wanted.bytes()).is_ok() {
            *announced = wanted;
        }

        // Each enlargement lets more data be held, so it must stop while the stream windows do not
        // limit that data: before the narrowing is applied, or if the client ignores it.
        let is_narrowing_pending = wanted == StreamWindow::Narrow && *announced != wanted;
        if !is_narrowing_pending && !self.is_held_data_excessive() {
            h2.set_target_window_size(self.connection_window() + self.held.get() as u32);
        }
    }

    fn wanted_window(&self, announced: StreamWindow) -> StreamWindow {
        if self.held.get() == 0 {
            StreamWindow::Normal
        } else if self.shared.http2.held.get() > NARROW_THRESHOLD_BYTES {
            StreamWindow::Narrow
        } else {
            // A narrow window stays narrow, so that it does not flip with every request.
            announced
        }
    }

    /// A narrow window is twice `STREAM_BYTES`, so all streams together should hold at most twice
    /// the capacity of `streams`.
    fn is_held_data_excessive(&self) -> bool {
        let budgets = &self.shared.http2;
        budgets.held.get() / 2 > budgets.streams.capacity() || self.held.get() > HELD_BYTES_MAX
    }
}
