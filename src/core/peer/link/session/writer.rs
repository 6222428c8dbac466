//! The writing half of a session. It combines the frames that are due into one write:
//!
//! ```text
//!   Pong | Reminder | History | messages from the lane's queue | Ping
//! ```
//!
//! Each part is optional. A `Reminder` updates the Raft state (`PeerMemory`) that this board has
//! reported in the handshake. Once the connection is closing, a new batch holds only `Bye`.

use futures_lite::future;
use futures_lite::io::{AsyncWriteExt, WriteHalf};

use super::{PeerSession, SessionEnd, classify_error};
use crate::protocol::{Frame, Purpose, SEND_BUFFER_BYTES, WRITE_BYTES};
use crate::tls::PeerStream;
use crate::tls::stream::send;

impl PeerSession<'_> {
    pub(super) async fn write_loop(&self, mut writer: WriteHalf<PeerStream>) -> SessionEnd {
        let mut out = Vec::new();
        loop {
            let messages = self.fill_batch(&mut out);
            if out.is_empty() {
                // An idle connection holds no buffer.
                out = Vec::new();
                self.connection.wake_writer.notified().await;
                continue;
            }

            // On a slow link, one large message can take longer than the idle timeout.
            for piece in out.chunks(SEND_BUFFER_BYTES) {
                if let Err(error) = send(&mut writer, piece).await {
                    return classify_error(error);
                }
                if messages > 0 {
                    self.connection.had_traffic.set(true);
                }
            }
            self.record_write(out.len(), messages);
            out.clear();

            if !self.connection.is_open() {
                return self.close(writer).await;
            }
        }
    }

    /// Collects what is to be written next. Returns the number of messages in it.
    fn fill_batch(&self, out: &mut Vec<u8>) -> u64 {
        if let Some(reason) = self.connection.close_reason() {
            self.encode(&Frame::Bye(reason), out);
            return 0;
        }

        if let Some(number) = self.connection.pings.queued_pong.take() {
            self.encode(&Frame::Pong { number }, out);
        }

        let memory = self.shared.memory_of(self.peer.id);
        if self.is_urgent() && self.connection.needs_reminder(&memory) {
            self.connection.record_reminder(&memory);
            self.encode(&Frame::Reminder(memory), out);
        }
        self.batch_history(out);

        let messages =
            if self.lane.sends_on(self.connection.id) { self.batch_messages(out) } else { 0 };

        // The ping goes last, so that its pong confirms the messages before it.
        if let Some(number) = self.connection.take_ping() {
            self.encode(&Frame::Ping { number }, out);
        }
        messages
    }

    /// Both lanes carry the history, because either may deliver the next message first.
    fn batch_history(&self, out: &mut Vec<u8>) {
        let history = self.shared.raft.history.borrow();
        let mut sent = self.connection.sent_history.borrow_mut();
        if history.supersedes(&sent) {
            sent.clone_from(&history);
            self.encode(&Frame::History(history.clone()), out);
        }
    }

    /// Moves queued messages to `out` until it holds enough for one write. Returns their number.
    fn batch_messages(&self, out: &mut Vec<u8>) -> u64 {
        let mut queue = self.lane.queue.borrow_mut();
        let mut messages = 0;
        while out.len() < WRITE_BYTES {
            let Some(message) = queue.pop() else { break };
            let is_encoded = self.encode(&Frame::Message(message), out);
            if is_encoded {
                messages += 1;
            }
        }

        if messages > 0 && queue.is_empty() && self.lane.purpose == Purpose::Bulk {
            self.peer.on_bulk_drained(self.connection);
        }
        messages
    }

    /// Appends a frame to `out`. Returns false if the frame is too large for the peer, and was
    /// dropped.
    fn encode(&self, frame: &Frame, out: &mut Vec<u8>) -> bool {
        match frame.encode(out, self.connection.frame_bytes_max) {
            Ok(()) => true,
            Err(error) => {
                self.peer.counters.borrow_mut().dropped += 1;
                log::error!("cannot send a message to member {}: {error}", self.peer.id);
                false
            }
        }
    }

    fn record_write(&self, bytes: usize, messages: u64) {
        let mut counters = self.peer.counters.borrow_mut();
        counters.bytes_sent += bytes as u64;
        counters.writes += 1;
        counters.messages_sent += messages;
    }

    /// Shuts down the write half and waits. The session ends when the reader sees the other side
    /// close, or through `close_timeout`.
    async fn close(&self, mut writer: WriteHalf<PeerStream>) -> SessionEnd {
        match writer.close().await {
            Ok(()) => future::pending().await,
            Err(error) => classify_error(error),
        }
    }
}
