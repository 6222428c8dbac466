//! Runs an established connection after the greetings, reading and writing frames concurrently.
//!
//! ```text
//!   lane's queue --batch---> one write of many frames --> stream
//!   pings, pongs, bye --^
//!   stream --> buffer --> frames --> inbox, pongs, the peer's bye
//! ```
//!
//! To close a connection, a side sends `Bye` with a reason, shuts down its write half, and briefly waits for the other
//! side to close. Otherwise a TCP reset could discard data that it has sent.

use std::{io, rc::Rc, time::Instant};

use async_io::Timer;
use futures_lite::{
    future::{self, or, yield_now},
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split},
};
use solder_core::{raft::Memory, replica::PeerMessage};

use super::{Greetings, Peer, PeerEvent, Shared, connection::Connection, lane::Lane};
use crate::peer::{
    protocol::{
        BYE_TIMEOUT, BadFrame, Bye, Frame, Greeting, Purpose, READ_BYTES, READ_BYTES_KEPT, Refusal,
        WRITE_BYTES, compat,
    },
    tls::{Stream, stream::send},
};

/// Why a session ended.
#[derive(Debug)]
enum End {
    /// This board ended it.
    Ours,
    /// The other side closed it, or its process ended.
    Closed,
    /// The other side sent `Bye`.
    Said(Bye),
    Malformed(BadFrame),
    /// A message that does not belong on this connection.
    Foreign,
    /// The link failed.
    Broken(io::Error),
}

struct Session<'a> {
    shared: &'a Shared,
    peer: &'a Rc<Peer>,
    lane: &'a Lane,
    connection: &'a Rc<Connection>,
}

/// Serves a connection until it ends.
pub(crate) async fn run(
    shared: Rc<Shared>,
    peer: Rc<Peer>,
    stream: Stream,
    is_dialled: bool,
    greetings: Greetings,
) {
    let connection = shared.connection(is_dialled, &greetings, stream.shown().cloned());
    let theirs = greetings.theirs;
    let lane = peer.lane(theirs.purpose);
    let session = Session { shared: &shared, peer: &peer, lane, connection: &connection };
    session.begin(&theirs);
    let (reader, writer) = split(stream);
    let end = or(session.read(reader), or(session.write(writer), session.give_up())).await;
    session.end(end);
}

impl Session<'_> {
    fn begin(&self, theirs: &Greeting) {
        if !self.peer.is_incarnation(theirs.incarnation) {
            self.connection.end(Bye::NotMember);
        }
        let was_connected = self.lane.is_connected();
        self.lane.add(self.connection.clone());
        self.peer.counted.borrow_mut().connections[self.lane.purpose as usize] += 1;
        self.shared.welcomed_by(self.peer.id);
        if self.lane.purpose == Purpose::Urgent {
            self.peer.is_lost.set(false);
            self.connection.ping();
            if !was_connected {
                self.peer.active_since.set(Some(Instant::now()));
                log::info!("connected with member {}", self.peer.id);
            }
        }
        if let Some(why) = self.is_too_late() {
            self.connection.end(why);
        }
        let is_good = self.connection.bye().is_none();
        // After this board restarts, the first connection in either lane reports what the peer remembers of earlier
        // runs.
        let is_first = theirs.memory.start != self.shared.start;
        if (self.lane.purpose == Purpose::Urgent || is_first) && is_good {
            let (by, memory) = (self.peer.id, theirs.memory);
            self.shared.inbox.push(PeerEvent::Greeted { by, memory }, 0);
        }
        if self.lane.purpose == Purpose::Urgent && !was_connected && is_good {
            self.shared.inbox.push(PeerEvent::Met(self.peer.id), 0);
        }
    }

    /// Returns a reason to close the session immediately. Since the greeting, the member table may have changed or
    /// shutdown may have begun.
    fn is_too_late(&self) -> Option<Bye> {
        match () {
            () if self.shared.is_stopping.get() => Some(Bye::Stopping),
            () if self.shared.removed.borrow().contains(&self.peer.id) => Some(Bye::Removed),
            () if !self.shared.is_current(self.peer) => Some(Bye::NotMember),
            () if !self.peer.is_key(self.connection.shown.as_ref()) => Some(Bye::WrongKey),
            () => None,
        }
    }

    fn end(&self, end: End) {
        let is_last = self.lane.remove(self.connection);
        if self.lane.purpose == Purpose::Bulk {
            self.peer.bulk_lost();
        }
        let end =
            if self.connection.bye().is_some_and(|bye| bye != Bye::Malformed) { End::Ours } else { end };
        self.tell(&end, is_last);
        self.shared.forget(self.peer);
    }

    /// Logs why the session ended, and notifies the engine. `is_last`: the lane has no other connection.
    fn tell(&self, end: &End, is_last: bool) {
        let (id, purpose) = (self.peer.id, self.lane.purpose);
        match end {
            End::Said(Bye::Removed) => self.shared.refused_by(id, Refusal::Removed),
            End::Said(Bye::NotMember) => self.shared.refused_by(id, Refusal::NotMember),
            End::Broken(error) => log::debug!("{purpose} connection with member {id}: {error}"),
            End::Said(Bye::Replaced) => self.shared.warn(&format!(
                "member {id} has a newer {purpose} connection from member {}: is there another board with this id?",
                self.shared.me
            )),
            End::Said(why) => log::debug!("{purpose} connection with member {id}: it says {why:?}"),
            End::Closed | End::Ours | End::Malformed(_) | End::Foreign => {}
        }
        if purpose != Purpose::Urgent || !is_last {
            return;
        }
        self.peer.active_since.set(None);
        self.peer.inactive_since.set(Instant::now());
        if !matches!(end, End::Ours) {
            log::info!("connection with member {id} lost");
        }
        let has_gone = matches!(end, End::Closed | End::Said(Bye::Stopping));
        if has_gone && !self.peer.is_lost.replace(true) {
            self.shared.inbox.push(PeerEvent::Lost(id), 0);
        }
    }

    /// Ends the session if a graceful close takes longer than `BYE_TIMEOUT`.
    async fn give_up(&self) -> End {
        self.connection.ending.raised().await;
        Timer::after(BYE_TIMEOUT).await;
        End::Ours
    }

    async fn write(&self, mut writer: WriteHalf<Stream>) -> End {
        let mut out = Vec::new();
        loop {
            let messages = self.gather(&mut out);
            if out.is_empty() {
                // An idle connection holds no buffer.
                out = Vec::new();
                self.connection.work.raised().await;
                continue;
            }
            if let Err(error) = send(&mut writer, &out).await {
                return ended(error);
            }
            self.written(out.len(), messages);
            out.clear();
            if self.connection.bye().is_some() {
                return self.close(writer).await;
            }
        }
    }

    /// Shuts down the write half and waits. The session ends when the reader sees the other side close, or through
    /// `give_up`.
    async fn close(&self, mut writer: WriteHalf<Stream>) -> End {
        match writer.close().await {
            Ok(()) => future::pending().await,
            Err(error) => ended(error),
        }
    }

    /// Collects what is to be written next. Returns the number of messages in it.
    fn gather(&self, out: &mut Vec<u8>) -> u64 {
        if let Some(why) = self.connection.bye() {
            self.put(&Frame::Bye(why), out);
            return 0;
        }
        if let Some(number) = self.connection.pong.take() {
            self.put(&Frame::Pong { number }, out);
        }
        let memory = self.shared.memory_of(self.peer.id);
        if self.lane.purpose == Purpose::Urgent && self.connection.is_news(&memory) {
            self.put(&Frame::Reminder(memory), out);
        }
        let messages = if self.lane.sends_on(self.connection.number) { self.gather_messages(out) } else { 0 };
        if let Some(number) = self.connection.take_ping() {
            self.put(&Frame::Ping { number }, out);
        }
        messages
    }

    fn gather_messages(&self, out: &mut Vec<u8>) -> u64 {
        let mut queue = self.lane.queue.borrow_mut();
        let mut messages = 0;
        while out.len() < WRITE_BYTES {
            let Some(message) = queue.pop() else { break };
            // This is checked here because the peer may have restarted with an older version since the message was queued.
            if !self.connection.capabilities.supports(&message) {
                if let Some(reply) = compat::fallback_reply(&message) {
                    self.shared.inbox.push(PeerEvent::Received(reply), 0);
                }
                continue;
            }
            messages += u64::from(self.put(&Frame::Message(message), out));
        }
        if messages > 0 && queue.is_empty() && self.lane.purpose == Purpose::Bulk {
            self.peer.bulk_written(self.connection);
        }
        messages
    }

    /// Appends a frame to `out`. Returns false if the frame is too large for the peer, and was dropped.
    fn put(&self, frame: &Frame, out: &mut Vec<u8>) -> bool {
        match frame.encode(out, self.connection.frame_bytes_max) {
            Ok(()) => true,
            Err(error) => {
                self.peer.counted.borrow_mut().dropped += 1;
                log::error!("a message to member {} was not sent: {error}", self.peer.id);
                false
            }
        }
    }

    fn written(&self, bytes: usize, messages: u64) {
        let mut counted = self.peer.counted.borrow_mut();
        counted.bytes_sent += bytes as u64;
        counted.writes += 1;
        counted.messages_sent += messages;
        if messages > 0 {
            self.connection.has_moved.set(true);
        }
    }

    async fn read(&self, mut reader: ReadHalf<Stream>) -> End {
        let mut input = Input::new();
        let end = self.read_on(&mut reader, &mut input).await;
        let what = match &end {
            End::Malformed(error) => error.to_string(),
            End::Foreign => "a message from or for another member".to_owned(),
            _ => return end,
        };
        self.peer.counted.borrow_mut().malformed += 1;
        let (id, purpose) = (self.peer.id, self.lane.purpose);
        self.shared.warn(&format!("member {id} sent {what}: its {purpose} connection is closed"));
        self.connection.end(Bye::Malformed);
        drop(input);
        // Discard input until the other side closes, so that this side's `Bye` is not lost in a reset.
        let mut rest = [0; 1024];
        while reader.read(&mut rest).await.is_ok_and(|bytes| bytes > 0) {
            yield_now().await;
        }
        end
    }

    async fn read_on(&self, reader: &mut ReadHalf<Stream>, input: &mut Input) -> End {
        let bytes_max = self.shared.limits.frame_bytes_max;
        loop {
            if let Err(end) = self.take_frames(input, bytes_max).await {
                return end;
            }
            if let Err(error) = input.make_room(bytes_max) {
                return End::Malformed(error);
            }
            match reader.read(input.room()).await {
                Ok(0) => return End::Closed,
                Ok(bytes) => {
                    input.filled += bytes;
                    self.peer.counted.borrow_mut().bytes_received += bytes as u64;
                }
                Err(error) => return ended(error),
            }
        }
    }

    async fn take_frames(&self, input: &mut Input, bytes_max: u32) -> Result<(), End> {
        let mut has_message = false;
        while let Some((frame, length)) = Frame::decode(input.unread(), bytes_max).map_err(End::Malformed)? {
            input.taken += length;
            self.peer.knows_greeting(self.connection);
            let is_for_inbox = matches!(frame, Frame::Message(_) | Frame::Reminder(_));
            self.handle_frame(frame, length as u64)?;
            if is_for_inbox {
                has_message = true;
                self.shared.inbox.room().await;
            }
        }
        // Lets other tasks run, however fast this peer sends.
        if has_message {
            yield_now().await;
        }
        Ok(())
    }

    /// Handles a `Reminder`. It counts against the inbox limit like a message, so that a peer cannot exhaust memory by
    /// repeating it.
    fn reminded(&self, memory: Memory, bytes: u64) {
        if self.connection.bye().is_none() {
            let memory = Memory { relays: self.connection.capabilities.relay, ..memory };
            self.shared.inbox.push(PeerEvent::Greeted { by: self.peer.id, memory }, bytes);
        }
    }

    fn received(&self, message: PeerMessage, bytes: u64) -> Result<(), End> {
        if message.ends() != (self.peer.id, self.shared.me) {
            return Err(End::Foreign);
        }
        // Messages are ignored once this board has ended the connection.
        if self.connection.bye().is_none() {
            self.peer.counted.borrow_mut().messages_received += 1;
            self.connection.has_moved.set(true);
            if let PeerMessage::Raft(envelope) = &message {
                self.peer.has_said(envelope, self.shared.term_start.get());
            }
            self.shared.inbox.push(PeerEvent::Received(message), bytes);
        }
        Ok(())
    }

    fn handle_frame(&self, frame: Frame, bytes: u64) -> Result<(), End> {
        match frame {
            Frame::Message(message) => self.received(message, bytes)?,
            Frame::Reminder(memory) => self.reminded(memory, bytes),
            Frame::Ping { number } => self.connection.answer(number),
            Frame::Pong { number } => match (self.lane.purpose, self.connection.answered(number)) {
                (Purpose::Urgent, Some(round_trip)) => self.peer.ping_answered(round_trip),
                (Purpose::Urgent, None) => {}
                // Only pings in the bulk lane carry an Append's number.
                _ => self.peer.bulk_arrived(number),
            },
            Frame::Bye(why) => return Err(End::Said(why)),
            // These frames belong on `exchange` connections.
            Frame::MemberList(_)
            | Frame::Join(_)
            | Frame::CaKey(_)
            | Frame::Certify(_)
            | Frame::CertifyListener(_)
            | Frame::Certificate(_) => return Err(End::Foreign),
        }
        Ok(())
    }
}

/// Classifies an I/O error. A process that dies resets its connections or closes them without a TLS `close_notify`. All
/// other errors are network failures.
fn ended(error: io::Error) -> End {
    match error.kind() {
        io::ErrorKind::ConnectionReset
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::BrokenPipe
        | io::ErrorKind::UnexpectedEof => End::Closed,
        _ => End::Broken(error),
    }
}

/// The read buffer. It grows with the bytes that actually arrive, not with the length that a header claims.
struct Input {
    bytes: Vec<u8>,
    taken: usize,
    filled: usize,
}

impl Input {
    fn new() -> Input {
        Input { bytes: vec![0; READ_BYTES], taken: 0, filled: 0 }
    }

    fn unread(&self) -> &[u8] {
        &self.bytes[self.taken..self.filled]
    }

    /// Returns the free part of the buffer, which is never empty after `make_room`.
    fn room(&mut self) -> &mut [u8] {
        &mut self.bytes[self.filled..]
    }

    fn make_room(&mut self, bytes_max: u32) -> Result<(), BadFrame> {
        self.bytes.copy_within(self.taken..self.filled, 0);
        self.filled -= self.taken;
        self.taken = 0;
        let wanted = Frame::length(self.unread(), bytes_max)?.unwrap_or(READ_BYTES).max(READ_BYTES);
        if self.bytes.len() > READ_BYTES_KEPT && wanted <= READ_BYTES_KEPT && self.filled <= READ_BYTES {
            self.bytes.truncate(READ_BYTES);
            self.bytes.shrink_to_fit();
        }
        if self.filled == self.bytes.len() {
            let bytes = wanted.min(2 * self.bytes.len());
            assert!(bytes > self.filled, "{} bytes hold a frame of {wanted}", self.filled);
            self.bytes.resize(bytes, 0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use async_io::Async;
    use smol::LocalExecutor;

    use super::*;
    use crate::peer::{link::dial, protocol::Limits};
    use solder_base::types::{ClusterId, NodeId, Start};

    /// Measures most of an idle connection's memory. Excludes its buffer, TLS and kernel memory.
    #[test]
    fn an_idle_connection_is_small() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let socket = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let stream = Stream::Plain(Async::new(socket).expect("a socket"));
        let rng = fastrand::Rng::with_seed(1);
        let ids = (ClusterId(1), NodeId(1), 1, Start::NONE);
        let shared = Rc::new(Shared::new(ids, Limits::default(), None, Rc::new(LocalExecutor::new()), rng));
        let peer = shared.welcome(NodeId(2));
        let theirs = shared.greeting(NodeId(1), Purpose::Urgent, None);
        let greetings = Greetings { mine: theirs, theirs };
        let dialling = size_of_val(&dial::keep(shared.clone(), peer.clone(), Purpose::Urgent));
        let session = size_of_val(&run(shared, peer, stream, true, greetings));
        println!("a session {session} bytes, dialling {dialling}, a peer {}", size_of::<Peer>());
        assert!(session <= 4096 && dialling <= 4096, "a session {session} bytes, dialling {dialling}");
    }

    #[test]
    fn the_input_buffer_grows_with_received_bytes_and_shrinks_again() {
        const MAX: u32 = 4 << 20;
        let mut input = Input::new();
        input.bytes[..4].copy_from_slice(&MAX.to_le_bytes());
        input.filled = 4;
        input.make_room(MAX).expect("allowed");
        assert_eq!(input.bytes.len(), READ_BYTES, "a promise costs nothing");
        while input.filled < MAX as usize + 8 {
            input.make_room(MAX).expect("allowed");
            input.filled += input.room().len();
            assert!(input.bytes.len() <= 2 * input.filled);
        }
        assert_eq!(input.bytes.len(), MAX as usize + 8, "the frame and not a byte more");
        input.taken = input.filled;
        input.make_room(MAX).expect("allowed");
        assert_eq!((input.bytes.len(), input.bytes.capacity()), (READ_BYTES, READ_BYTES));
    }
}
