//! The reading half of a session. It cuts the stream into frames, and handles each frame.
//!
//! Messages go to the *inbox*, the engine's queue of events. So does a `Reminder`, which updates
//! the Raft state (`PeerMemory`) that the peer has reported in its greeting. Reading pauses while
//! the inbox is full. `Bye` or invalid input ends the session.

use futures_lite::future::yield_now;
use futures_lite::io::{AsyncReadExt, ReadHalf};
use solder_replica::PeerMessage;

use super::{InputError, PeerSession, SessionEnd, classify_error};
use crate::link::PeerEvent;
use crate::link::read_buffer::ReadBuffer;
use crate::protocol::{CloseReason, Frame, READ_BYTES};
use crate::tls::PeerStream;

/// How much input is discarded at a time. Every session reserves this space, so it is small.
const DISCARD_BYTES: usize = 1024;

impl PeerSession<'_> {
    /// Reads until the session ends. After invalid input, closes the connection with a warning.
    pub(super) async fn read(&self, mut reader: ReadHalf<PeerStream>) -> SessionEnd {
        let end = self.read_loop(&mut reader).await;
        let SessionEnd::Malformed(problem) = &end else { return end };

        self.peer.counters.borrow_mut().malformed += 1;
        let id = self.peer.id;
        let purpose = self.lane.purpose;
        self.shared.warn_throttled(&format!(
            "member {id} sent {problem}. Closing its {purpose} connection"
        ));
        self.connection.close(CloseReason::Malformed);

        // Discard input until the other side closes, so that this side's `Bye` is not lost in a
        // reset.
        let mut discard = [0; DISCARD_BYTES];
        while reader.read(&mut discard).await.is_ok_and(|bytes| bytes > 0) {
            yield_now().await;
        }
        end
    }

    async fn read_loop(&self, reader: &mut ReadHalf<PeerStream>) -> SessionEnd {
        let bytes_max = self.shared.limits.frame_bytes_max;
        let mut buffer = ReadBuffer::new();

        loop {
            if let Err(end) = self.process_frames(&mut buffer, bytes_max).await {
                return end;
            }
            if let Err(error) = buffer.reserve(bytes_max) {
                return error.into();
            }

            match reader.read(buffer.spare()).await {
                Ok(0) => return SessionEnd::ClosedByPeer,
                Ok(bytes) => {
                    buffer.mark_filled(bytes);
                    self.peer.record_response();
                    // On a slow link, one large message can take longer than the idle timeout.
                    if buffer.unread().len() > READ_BYTES {
                        self.connection.had_traffic.set(true);
                    }
                    self.peer.counters.borrow_mut().bytes_received += bytes as u64;
                }
                Err(error) => return classify_error(error),
            }
        }
    }

    /// Handles each complete frame in the buffer. Pauses while the inbox is full.
    async fn process_frames(
        &self,
        buffer: &mut ReadBuffer,
        bytes_max: u32,
    ) -> Result<(), SessionEnd> {
        while let Some((frame, length)) = Frame::decode(buffer.unread(), bytes_max)? {
            buffer.consume(length);
            self.peer.record_start(self.connection);

            let is_for_inbox =
                matches!(frame, Frame::Message(_) | Frame::Reminder(_) | Frame::History(_));
            self.handle_frame(frame, length as u64)?;
            if is_for_inbox {
                self.shared.inbox.wait_for_space().await;
            }
        }

        // Lets other tasks run, however fast this peer sends.
        yield_now().await;
        Ok(())
    }

    fn handle_frame(&self, frame: Frame, bytes: u64) -> Result<(), SessionEnd> {
        match frame {
            Frame::Message(message) => self.on_message(message, bytes)?,
            Frame::Reminder(memory) => {
                self.on_report(PeerEvent::MemoryReport { by: self.peer.id, memory }, bytes)
            }
            Frame::History(report) => {
                self.on_report(PeerEvent::History { by: self.peer.id, report }, bytes)
            }
            Frame::Ping { number } => self.connection.queue_pong(number),
            Frame::Pong { number } => self.on_pong(number),
            Frame::Bye(reason) => return Err(SessionEnd::Bye(reason)),
            // These frames belong to a handshake or to an `exchange`, never to a session.
            Frame::MemberList(_)
            | Frame::Join(_)
            | Frame::CaKey(_)
            | Frame::CaSignature(_)
            | Frame::Credentials(_)
            | Frame::GuestProof(_)
            | Frame::Certify(_)
            | Frame::CertifyListener(_)
            | Frame::Certificate(_) => return Err(SessionEnd::Malformed(InputError::Misdirected)),
        }
        Ok(())
    }

    fn on_message(&self, message: PeerMessage, bytes: u64) -> Result<(), SessionEnd> {
        if message.endpoints() != (self.peer.id, self.shared.local.id) {
            return Err(SessionEnd::Malformed(InputError::Misdirected));
        }

        // Messages are ignored once this board has ended the connection.
        if !self.connection.is_open() {
            return Ok(());
        }

        self.connection.had_traffic.set(true);
        if let PeerMessage::Raft(envelope) = &message {
            self.peer.record_message(envelope, self.shared.raft.term_start.get());
        }
        self.shared.inbox.push_received(PeerEvent::Received(message), bytes);
        Ok(())
    }

    /// A report counts against the inbox limit like a message, so that a peer cannot exhaust memory
    /// by repeating it.
    fn on_report(&self, event: PeerEvent, bytes: u64) {
        if self.connection.is_open() {
            self.shared.inbox.push_received(event, bytes);
        }
    }

    fn on_pong(&self, number: u64) {
        let round_trip = self.connection.on_pong(number);

        if !self.is_urgent() {
            // Only pings in the bulk lane carry an Append's number.
            self.peer.on_bulk_acked(number);
        } else if let Some(round_trip) = round_trip {
            self.peer.record_round_trip(round_trip);
        }
    }
}
