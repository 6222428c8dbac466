//! The buffered input, the output and the memory reservations of one client connection. `http1`
//! uses them to serve requests.
//!
//! ```text
//!   input:   processed | head | processed part of the body | unread: rest of the body, next requests
//!                      ^head  ^                   cursor: --^
//! ```
//!
//! A connection holds no buffer between requests. During a request the head (request line and
//! headers) stays in the input buffer, so that the handler can borrow from it.
//!
//! This module sets no timers. `set_phase` records what the connection is waiting for, and the
//! sweeper task closes a connection that exceeds the timeout of that phase.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::ops::Range;
use std::rc::Rc;

use super::head::RequestHead;
use super::limits::{BUFFER_BYTES, LINGER_BYTES_MAX, PIPELINED_BYTES_MAX};
use super::shared::ServerState;
use super::socket::{ClientSocket, Phase};
use super::tls::SEND_BUFFER_BYTES;
use super::{BodyError, Closed};

/// One client connection and its input buffer.
pub(super) struct Connection {
    pub shared: Rc<ServerState>,
    pub socket: Rc<ClientSocket>,
    pub id: u64,
    input: Vec<u8>,
    head: Range<usize>,
    cursor: usize,
    /// The bytes reserved for the largest WebSocket message so far.
    message_bytes: usize,
    /// The client has closed its side.
    pub is_eof: bool,
    pub addresses: ConnectionAddresses,
    /// Plain HTTP is refused.
    pub needs_tls: bool,
}

/// The two addresses of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionAddresses {
    /// This board's address to which the client has connected.
    pub local: IpAddr,
    /// The client's address.
    pub peer: IpAddr,
}

impl Connection {
    pub(super) fn new(
        shared: Rc<ServerState>,
        socket: ClientSocket,
        addresses: ConnectionAddresses,
        needs_tls: bool,
    ) -> Self {
        let socket = Rc::new(socket);
        let id = shared.register(&socket);
        shared.set_phase(&socket, Phase::Head);

        Self {
            shared,
            socket,
            id,
            input: Vec::new(),
            head: 0..0,
            cursor: 0,
            message_bytes: 0,
            is_eof: false,
            addresses,
            needs_tls,
        }
    }

    /// Makes a spare connection a regular connection if possible. Returns whether it is regular.
    pub(super) fn try_make_regular(&self) -> bool {
        if self.shared.is_full() {
            return !self.shared.reserve.contains(self.id);
        }

        self.shared.reserve.release(self.id);
        true
    }

    pub(super) fn set_phase(&self, phase: Phase) {
        self.shared.set_phase(&self.socket, phase);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.release_body();
        self.shared.unregister(self.id);
    }
}

/// Input.
impl Connection {
    /// Marks the start of the unread input as the head of the current request.
    pub(super) fn begin_request(&mut self, head: RequestHead) -> RequestHead {
        self.set_phase(Phase::Busy);
        self.head = self.cursor..self.cursor + head.length();
        self.cursor = self.head.end;
        head
    }

    /// Marks the previous request's head as processed.
    pub(super) fn discard_head(&mut self) {
        self.head = self.cursor..self.cursor;
    }

    /// The bytes of the current request's head.
    pub(super) fn head_bytes(&self) -> &[u8] {
        &self.input[self.head.clone()]
    }

    /// The received bytes that are not processed yet.
    pub(super) fn unread(&self) -> &[u8] {
        &self.input[self.cursor..]
    }

    pub(super) fn consume(&mut self, bytes: usize) {
        self.cursor += bytes;
        assert!(
            self.cursor <= self.input.len(),
            "consumed {} bytes of {}",
            self.cursor,
            self.input.len()
        );
    }

    /// Puts bytes that were read past the end of a body back into the input buffer.
    pub(super) fn put_back(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Returns the unread input and releases the buffer. Used when switching to another protocol.
    pub(super) fn take_input(&mut self) -> Vec<u8> {
        let buffered = self.unread().to_vec();
        self.release_input();
        buffered
    }

    /// Discards all input, and returns the buffer to the pool.
    fn release_input(&mut self) {
        self.shared.pool.put_back(std::mem::take(&mut self.input));
        self.head = 0..0;
        self.cursor = 0;
    }

    /// Releases the input buffer, and waits until the socket is readable.
    pub(super) async fn wait_idle(&mut self) -> Result<(), Closed> {
        if self.is_eof || self.shared.is_stopping() {
            return Err(Closed);
        }

        self.release_input();

        // A new connection stays in `Head`, so that the head timeout applies to its first request.
        if self.socket.phase() != Phase::Head {
            self.set_phase(Phase::Idle);
        }
        self.socket.readable().await.map_err(|_| Closed)
    }

    /// Reads more input, waiting under the current phase's timeout if needed. Returns 0 at the end
    /// of input.
    pub(super) async fn fill(&mut self) -> io::Result<usize> {
        loop {
            match self.try_fill() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.socket.readable().await?
                }
                other => return other,
            }
        }
    }

    fn try_fill(&mut self) -> io::Result<usize> {
        if self.input.len() == self.input.capacity() {
            self.grow_input();
        }

        let bytes = self.socket.try_read(&mut self.input)?;
        self.shared.count_received(bytes);
        self.is_eof |= bytes == 0;
        Ok(bytes)
    }

    fn grow_input(&mut self) {
        self.compact();
        if self.input.capacity() == 0 {
            self.input = self.shared.pool.take();
        } else if self.input.len() == self.input.capacity() {
            self.input.reserve(BUFFER_BYTES);
        }
    }

    /// Drops processed input. The current request's head is kept.
    fn compact(&mut self) {
        self.input.drain(self.head.end..self.cursor);
        self.input.drain(..self.head.start);
        self.head = 0..self.head.len();
        self.cursor = self.head.end;
    }

    /// Before a long wait, copies the head and unread input to a small allocation and returns the
    /// buffer to the pool.
    fn shrink_input(&mut self) {
        if self.input.capacity() >= BUFFER_BYTES {
            self.compact();
            let small = self.input.as_slice().into();
            self.shared.pool.put_back(std::mem::replace(&mut self.input, small));
        }
    }

    /// Returns when the client disconnects, closes its side or pipelines more than
    /// `PIPELINED_BYTES_MAX`, or when the server stops.
    pub(super) async fn closed(&mut self) {
        self.set_phase(Phase::Waiting);
        loop {
            self.shrink_input();
            if self.is_eof || self.shared.is_stopping() || self.socket.readable().await.is_err() {
                return;
            }

            match self.try_fill() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Ok(1..) if self.unread().len() <= PIPELINED_BYTES_MAX => {}
                _ => return,
            }
        }
    }
}

/// Output.
impl Connection {
    /// Sends all parts. Returns once the kernel has accepted them.
    pub(super) async fn send(&self, mut parts: &mut [IoSlice<'_>]) -> Result<(), Closed> {
        let phase = self.socket.phase();
        // Once the socket is full, this guard counts the rest against the server's limit on unsent
        // data.
        let mut unsent_guard = None;

        while !parts.is_empty() {
            match self.socket.try_write(parts) {
                Ok(bytes) => {
                    self.shared.count_sent(bytes);
                    IoSlice::advance_slices(&mut parts, bytes);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.set_phase(Phase::Write);
                    unsent_guard.get_or_insert_with(|| {
                        let bytes = parts.iter().map(|part| part.len()).sum();
                        self.shared.track_unsent(Some(&self.socket), bytes)
                    });
                    self.socket.writable().await.map_err(|_| Closed)?;
                }
                Err(_) => return Err(Closed),
            }
        }

        // With TLS, the session may still hold encrypted bytes.
        while let Err(error) = self.socket.try_flush() {
            if error.kind() != io::ErrorKind::WouldBlock {
                return Err(Closed);
            }
            self.set_phase(Phase::Write);
            unsent_guard.get_or_insert_with(|| {
                self.shared.track_unsent(Some(&self.socket), SEND_BUFFER_BYTES)
            });
            self.socket.writable().await.map_err(|_| Closed)?;
        }

        self.set_phase(phase);
        Ok(())
    }

    /// Discards input for a short time before closing. Closing a socket with unread input resets
    /// the connection, and the client could then lose the response.
    pub(super) async fn linger(&self) {
        self.socket.shutdown_write();
        self.set_phase(Phase::Linger);

        let mut remaining = LINGER_BYTES_MAX;
        let mut buffer = self.shared.pool.take();
        while remaining > 0 && !self.shared.is_stopping() {
            buffer.clear();
            match self.socket.try_read(&mut buffer) {
                Ok(bytes @ 1..) => remaining = remaining.saturating_sub(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if self.socket.readable().await.is_err() {
                        break;
                    }
                }
                _ => break,
            }
        }

        self.shared.pool.put_back(buffer);
    }
}

/// Memory reservations.
impl Connection {
    /// Waits until memory is reserved for a body of this size and for the values decoded from it.
    pub(super) async fn reserve_body(&mut self, bytes: usize) -> Result<(), BodyError> {
        self.socket.hold_memory(self.shared.reserve_body(bytes).await?);
        Ok(())
    }

    /// Grows the WebSocket's reservation to cover a message of this size. It never shrinks while
    /// the socket is open, because tungstenite keeps the buffer of its largest message.
    pub(super) fn reserve_message(&mut self, bytes: usize) -> Result<(), BodyError> {
        let before = counted_bytes(self.message_bytes);
        let after = counted_bytes(bytes);
        if after > before && !self.shared.reserve_message(after - before, before) {
            return Err(BodyError::Busy);
        }

        self.message_bytes = self.message_bytes.max(bytes);
        Ok(())
    }

    /// Releases the memory reservations of the current request or WebSocket.
    pub(super) fn release_body(&mut self) {
        self.socket.hold_memory(None);
        let message_bytes = std::mem::take(&mut self.message_bytes);
        self.shared.release_message(counted_bytes(message_bytes));
    }
}

/// The part of a WebSocket message that counts against the server-wide limit. Small messages are
/// exempt, because the connection limit bounds their total size.
fn counted_bytes(held: usize) -> usize {
    held.saturating_sub(BUFFER_BYTES)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use async_io::Async;

    use super::*;
    use crate::http1::run;
    use crate::{Exchange, Handler, Options, ResponseHead};

    struct EmptyHandler;

    impl Handler for EmptyHandler {
        async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
            exchange.reply(ResponseHead { status: 200, content_type: "", headers: &[] }, b"").await
        }
    }

    /// There can be thousands of idle connections. This measures most of their memory cost outside
    /// the kernel.
    #[test]
    fn a_waiting_connection_is_small() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let socket = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let socket = ClientSocket::new(Async::new(socket.into()).expect("a socket"));
        let shared = Rc::new(ServerState::new(Options::default()));
        let localhost = IpAddr::from([127, 0, 0, 1]);
        let addresses = ConnectionAddresses { local: localhost, peer: localhost };
        let connection = Connection::new(shared, socket, addresses, false);
        assert_eq!(connection.input.capacity(), 0);

        let future = run(connection, Rc::new(EmptyHandler));
        let socket_bytes = size_of::<ClientSocket>();
        let bytes = socket_bytes + size_of_val(&future);
        assert!(
            bytes <= 1024,
            "a socket has {socket_bytes} bytes, the future of a connection {}",
            size_of_val(&future)
        );
        println!("{bytes} bytes a connection, {socket_bytes} of them its socket");
    }
}
