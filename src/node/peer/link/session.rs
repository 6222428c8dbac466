//! Runs an established connection after the greetings, reading and writing frames concurrently.
//!
//! ```text
//!   lane's queue --batch---> one write of many frames --> stream
//!   pings, pongs, bye --^
//!   stream --> buffer --> frames --> inbox, pongs, the peer's bye
//! ```
//!
//! To close a connection, a side sends `Bye` with a reason, shuts down its write half, and briefly
//! waits for the other side to close. Otherwise a TCP reset could discard data that it has sent.
//!
//! The *greeting* is the first message that each side of a connection sends. A peer has two
//! *lanes*, each with its own queue and connections: *urgent* for small messages such as
//! heartbeats, and *bulk* for large ones. The *inbox* is the queue of events for the engine. Its
//! size limit counts only received frames.
//!
//! Each side tells the other what it remembers about it (`PeerMemory`), so that a board can detect
//! that its own storage was rolled back. The greeting carries this first, and a `Reminder` frame
//! carries changes.

use std::io;
use std::rc::Rc;
use std::time::Instant;

use async_io::Timer;
use futures_lite::future::{self, or, yield_now};
use futures_lite::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use solder_core::raft::PeerMemory;
use solder_core::replica::PeerMessage;

use super::connection::Connection;
use super::lane::Lane;
use super::read_buffer::ReadBuffer;
use super::{Greetings, Peer, PeerEvent, Shared};
use crate::peer::protocol::{
    BYE_TIMEOUT, CloseReason, Frame, FrameError, Greeting, PeerRejection, Purpose, WRITE_BYTES,
    compat,
};
use crate::peer::tls::PeerStream;
use crate::peer::tls::stream::send;

/// How much input is discarded at a time. Every session reserves this space, so it is small.
const DISCARD_BYTES: usize = 1024;

/// Invalid input from a peer.
#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error(transparent)]
    Frame(FrameError),
    #[error("a message with the wrong sender or recipient")]
    Misdirected,
}

/// Why a session ended.
enum SessionEnd {
    /// This board ended it.
    ClosedLocally,
    /// The other side closed it, or its process ended.
    ClosedByPeer,
    /// The other side sent `Bye`.
    Bye(CloseReason),
    /// The peer sent invalid input.
    Malformed(InputError),
    /// The link failed.
    Io(io::Error),
}

impl From<FrameError> for SessionEnd {
    fn from(error: FrameError) -> SessionEnd {
        SessionEnd::Malformed(InputError::Frame(error))
    }
}

/// The state that the reading and the writing half of a session share.
struct PeerSession<'a> {
    shared: &'a Shared,
    peer: &'a Rc<Peer>,
    lane: &'a Lane,
    connection: &'a Rc<Connection>,
}

/// Serves a connection until it ends.
pub(crate) async fn run(
    shared: Rc<Shared>,
    peer: Rc<Peer>,
    stream: PeerStream,
    is_outbound: bool,
    greetings: Greetings,
) {
    let id = shared.next_connection_id();
    let peer_keys = stream.peer_keys().cloned();
    let connection = Rc::new(Connection::new(id, is_outbound, &greetings, peer_keys));

    let theirs = greetings.theirs;
    let lane = peer.lane(theirs.purpose);
    let session = PeerSession { shared: &shared, peer: &peer, lane, connection: &connection };
    session.start(&theirs);

    // The session ends as soon as one of these three does.
    let (reader, writer) = split(stream);
    let end =
        or(session.read(reader), or(session.write_loop(writer), session.close_timeout())).await;

    session.finish(end);
}

impl PeerSession<'_> {
    /// Adds the connection to its lane, and closes it if the peer is no longer acceptable. If it
    /// stays open, notifies the engine.
    fn start(&self, theirs: &Greeting) {
        if !self.peer.check_incarnation(theirs.incarnation) {
            self.connection.close(CloseReason::NotMember);
        }

        let was_connected = self.lane.is_connected();
        self.lane.add(self.connection.clone());
        self.peer.counters.borrow_mut().connections[self.lane.purpose as usize] += 1;
        self.shared.on_accepted(self.peer.id);
        if self.is_urgent() {
            self.mark_peer_active(was_connected);
        }

        if let Some(reason) = self.reason_to_close() {
            self.connection.close(reason);
        }
        if self.connection.is_open() {
            self.report_start(theirs.memory, was_connected);
        }
    }

    fn is_urgent(&self) -> bool {
        self.lane.purpose == Purpose::Urgent
    }

    /// Records a new urgent connection, and measures its round trip.
    fn mark_peer_active(&self, was_connected: bool) {
        let liveness = &self.peer.liveness;
        liveness.reported_lost.set(false);
        self.peer.record_response();
        self.peer.ping(self.connection);

        if !was_connected {
            liveness.active_since.set(Some(Instant::now()));
            liveness.inactive_since.set(None);
            log::info!("connected with member {}", self.peer.id);
        }
    }

    /// Reports the peer's memory to the engine, and then `Connected` if the urgent lane had no
    /// connection before.
    fn report_start(&self, memory: PeerMemory, was_connected: bool) {
        // The engine must check the peer's memory before it handles the peer's messages. The urgent
        // lane normally delivers it. But if the peer has not seen this run of this process yet, a
        // bulk connection may be the first, so it delivers the memory too.
        let remembers_other_run = memory.start != self.shared.local.start;
        if self.is_urgent() || remembers_other_run {
            self.shared.inbox.push(PeerEvent::MemoryReport { by: self.peer.id, memory });
        }

        if self.is_urgent() && !was_connected {
            self.shared.inbox.push(PeerEvent::Connected(self.peer.id));
        }
    }

    /// Returns a reason to close the session immediately. Since the greeting, the member table may
    /// have changed or shutdown may have begun.
    fn reason_to_close(&self) -> Option<CloseReason> {
        if self.shared.is_stopping.get() {
            Some(CloseReason::Stopping)
        } else if self.shared.table.removed.borrow().contains(&self.peer.id) {
            Some(CloseReason::Removed)
        } else if !self.shared.is_current(self.peer) {
            Some(CloseReason::NotMember)
        } else if !self.peer.key_matches(self.connection.peer_keys.as_ref()) {
            Some(CloseReason::WrongKey)
        } else {
            None
        }
    }

    /// Removes the connection from its lane and reports the end. If this board began the close,
    /// that counts as the cause, unless it closed because of invalid input.
    fn finish(&self, end: SessionEnd) {
        let is_last = self.lane.remove(self.connection);
        if self.lane.purpose == Purpose::Bulk {
            self.peer.on_bulk_lost();
        }

        let end = match self.connection.close_reason() {
            None | Some(CloseReason::Malformed) => end,
            Some(_) => SessionEnd::ClosedLocally,
        };
        self.report_end(&end);
        if self.is_urgent() && is_last {
            self.mark_peer_inactive(&end);
        }

        self.shared.remove_idle_guest(self.peer);
    }

    /// Logs why the session ended, or notifies the engine if the peer has rejected this board.
    fn report_end(&self, end: &SessionEnd) {
        let id = self.peer.id;
        let purpose = self.lane.purpose;

        match end {
            SessionEnd::Bye(CloseReason::Removed) => {
                self.shared.on_rejected(id, PeerRejection::Removed)
            }
            SessionEnd::Bye(CloseReason::NotMember) => {
                self.shared.on_rejected(id, PeerRejection::NotMember)
            }
            SessionEnd::Io(error) => log::debug!("{purpose} connection with member {id}: {error}"),
            SessionEnd::Bye(CloseReason::Replaced) => self.shared.warn_throttled(&format!(
                "member {id} has a newer {purpose} connection from member {}. Check whether \
                 another board uses this ID",
                self.shared.local.id
            )),
            SessionEnd::Bye(reason) => {
                log::debug!("member {id} closed the {purpose} connection: {reason:?}")
            }
            SessionEnd::ClosedByPeer | SessionEnd::ClosedLocally | SessionEnd::Malformed(_) => {}
        }
    }

    /// Records the end of the last urgent connection. The engine gets `Disconnected` only if the
    /// peer closed it or is stopping. A network failure does not show that the peer's process has
    /// exited.
    fn mark_peer_inactive(&self, end: &SessionEnd) {
        let id = self.peer.id;
        let liveness = &self.peer.liveness;

        let inactive_since = self.peer.unresponsive_since().unwrap_or_else(Instant::now);
        liveness.active_since.set(None);
        liveness.inactive_since.set(Some(inactive_since));
        if !matches!(end, SessionEnd::ClosedLocally) {
            log::info!("connection with member {id} lost");
        }

        let has_exited =
            matches!(end, SessionEnd::ClosedByPeer | SessionEnd::Bye(CloseReason::Stopping));
        if has_exited && !liveness.reported_lost.get() {
            liveness.reported_lost.set(true);
            self.shared.inbox.push(PeerEvent::Disconnected(id));
        }
    }

    /// Ends the session if a graceful close takes longer than `BYE_TIMEOUT`.
    async fn close_timeout(&self) -> SessionEnd {
        self.connection.closing.notified().await;
        Timer::after(BYE_TIMEOUT).await;
        SessionEnd::ClosedLocally
    }

    async fn write_loop(&self, mut writer: WriteHalf<PeerStream>) -> SessionEnd {
        let mut out = Vec::new();
        loop {
            let messages = self.fill_batch(&mut out);
            if out.is_empty() {
                // An idle connection holds no buffer.
                out = Vec::new();
                self.connection.wake_writer.notified().await;
                continue;
            }

            if let Err(error) = send(&mut writer, &out).await {
                return classify_error(error);
            }
            self.record_write(out.len(), messages);
            out.clear();

            if !self.connection.is_open() {
                return self.close(writer).await;
            }
        }
    }

    /// Shuts down the write half and waits. The session ends when the reader sees the other side
    /// close, or through `close_timeout`.
    async fn close(&self, mut writer: WriteHalf<PeerStream>) -> SessionEnd {
        match writer.close().await {
            Ok(()) => future::pending().await,
            Err(error) => classify_error(error),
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

        let messages =
            if self.lane.sends_on(self.connection.id) { self.batch_messages(out) } else { 0 };

        // The ping goes last, so that its pong confirms the messages before it.
        if let Some(number) = self.connection.take_ping() {
            self.encode(&Frame::Ping { number }, out);
        }
        messages
    }

    /// Moves queued messages to `out` until it holds enough for one write. Returns their number.
    fn batch_messages(&self, out: &mut Vec<u8>) -> u64 {
        let mut queue = self.lane.queue.borrow_mut();
        let mut messages = 0;
        while out.len() < WRITE_BYTES {
            let Some(message) = queue.pop() else { break };

            // This is checked here because the peer may have restarted with an older version since
            // the message was queued.
            if !self.connection.capabilities.supports(&message) {
                if let Some(reply) = compat::fallback_reply(&message) {
                    self.shared.inbox.push(PeerEvent::Received(reply));
                }
                continue;
            }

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

        if messages > 0 {
            self.connection.had_traffic.set(true);
        }
    }

    /// Reads until the session ends. After invalid input, closes the connection with a warning.
    async fn read(&self, mut reader: ReadHalf<PeerStream>) -> SessionEnd {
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
        let mut has_message = false;
        while let Some((frame, length)) = Frame::decode(buffer.unread(), bytes_max)? {
            buffer.consume(length);
            self.peer.record_start(self.connection);

            let is_for_inbox = matches!(frame, Frame::Message(_) | Frame::Reminder(_));
            self.handle_frame(frame, length as u64)?;
            if is_for_inbox {
                has_message = true;
                self.shared.inbox.wait_for_space().await;
            }
        }

        // Lets other tasks run, however fast this peer sends.
        if has_message {
            yield_now().await;
        }
        Ok(())
    }

    /// Handles a `Reminder`. It counts against the inbox limit like a message, so that a peer
    /// cannot exhaust memory by repeating it.
    fn on_reminder(&self, memory: PeerMemory, bytes: u64) {
        if self.connection.is_open() {
            // A `Reminder` does not say whether the peer can relay entries, so keep the value from
            // its greeting.
            let memory = PeerMemory { relays: self.connection.capabilities.relay, ..memory };
            let event = PeerEvent::MemoryReport { by: self.peer.id, memory };
            self.shared.inbox.push_received(event, bytes);
        }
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

    fn on_pong(&self, number: u64) {
        let round_trip = self.connection.on_pong(number);

        if !self.is_urgent() {
            // Only pings in the bulk lane carry an Append's number.
            self.peer.on_bulk_acked(number);
        } else if let Some(round_trip) = round_trip {
            self.peer.record_round_trip(round_trip);
        }
    }

    fn handle_frame(&self, frame: Frame, bytes: u64) -> Result<(), SessionEnd> {
        match frame {
            Frame::Message(message) => self.on_message(message, bytes)?,
            Frame::Reminder(memory) => self.on_reminder(memory, bytes),
            Frame::Ping { number } => self.connection.queue_pong(number),
            Frame::Pong { number } => self.on_pong(number),
            Frame::Bye(reason) => return Err(SessionEnd::Bye(reason)),
            // These frames belong on the short-lived connections of `exchange`, never on a lane.
            Frame::MemberList(_)
            | Frame::Join(_)
            | Frame::CaKey(_)
            | Frame::Certify(_)
            | Frame::CertifyListener(_)
            | Frame::Certificate(_) => return Err(SessionEnd::Malformed(InputError::Misdirected)),
        }
        Ok(())
    }
}

/// Classifies an I/O error. A process that dies resets its connections or closes them without a TLS
/// `close_notify`. All other errors are network failures.
fn classify_error(error: io::Error) -> SessionEnd {
    match error.kind() {
        io::ErrorKind::ConnectionReset
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::BrokenPipe
        | io::ErrorKind::UnexpectedEof => SessionEnd::ClosedByPeer,
        _ => SessionEnd::Io(error),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use async_io::Async;
    use smol::LocalExecutor;
    use solder_base::types::{ClusterId, NodeId, ProcessStart};

    use super::*;
    use crate::peer::link::{LocalMember, dial};
    use crate::peer::protocol::Limits;

    /// Measures most of an idle connection's memory. Excludes its buffer, TLS and kernel memory.
    #[test]
    fn an_idle_connection_is_small() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let socket = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let stream = PeerStream::Plain(Async::new(socket).expect("a socket"));

        let rng = fastrand::Rng::with_seed(1);
        let local = LocalMember {
            cluster: ClusterId(1),
            id: NodeId(1),
            incarnation: 1,
            former_incarnations: Default::default(),
            start: ProcessStart::NONE,
        };
        let executor = Rc::new(LocalExecutor::new());
        let shared = Rc::new(Shared::new(local, Limits::default(), None, executor, rng));
        let peer = shared.get_or_add_peer(NodeId(2));
        let theirs = shared.greeting(NodeId(1), Purpose::Urgent, None);
        let greetings = Greetings { ours: theirs, theirs };

        let dialling = size_of_val(&dial::maintain(shared.clone(), peer.clone(), Purpose::Urgent));
        let session = size_of_val(&run(shared, peer, stream, true, greetings));

        println!("a session {session} bytes, dialling {dialling}, a peer {}", size_of::<Peer>());
        assert!(session <= 4096, "a session takes {session} bytes");
        assert!(dialling <= 4096, "a dial task takes {dialling} bytes");
    }
}
