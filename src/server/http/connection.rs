//! The server side of an HTTP/1.1 connection. It buffers input, and serves the requests one after another.
//!
//! ```text
//!   input:   processed | head | processed part of the body | unread: rest of the body, next requests
//!                      ^head  ^                   cursor: --^
//! ```
//!
//! A connection holds no buffer between requests. During a request the head (request line and headers) stays in the
//! input buffer, so that the handler can borrow from it.

use std::{
    io::{self, IoSlice},
    net::IpAddr,
    ops::Range,
    rc::Rc,
};

use solder_base::system::{host_name, is_own_address};

use super::{
    BodyError, Closed, Handler, Head, answer,
    exchange::Exchange,
    guard::{Caller, Own, Refusal},
    head::{HeadError, RequestHead, parse_head},
    limits::{AHEAD_BYTES_MAX, BUFFER_BYTES, LINGER_BYTES_MAX},
    link::{Link, Phase},
    shared::{Room, Shared},
    tls::{HANDSHAKE, SEND_BUFFER_BYTES},
};

/// One client connection and its input buffer.
pub(super) struct Connection {
    pub shared: Rc<Shared>,
    pub link: Rc<Link>,
    id: u64,
    input: Vec<u8>,
    head: Range<usize>,
    at: usize,
    /// The bytes reserved for the WebSocket message that is being received.
    held: usize,
    /// The client has closed its side.
    pub ended: bool,
    pub ends: Ends,
    /// Plain HTTP is refused.
    needs_tls: bool,
}

/// The two addresses of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ends {
    /// This board's address to which the client has connected.
    pub to: IpAddr,
    /// The client's address.
    pub from: IpAddr,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.release_body();
        self.shared.remove(self.id);
    }
}

/// Looks up the board's addresses and host name on every use, because they can appear or change after startup.
struct ThisBoard<'h, H>(&'h H);

impl<H: Handler> Own for ThisBoard<'_, H> {
    fn has_address(&self, address: IpAddr) -> bool {
        is_own_address(address)
    }

    fn names(&self) -> Vec<String> {
        let host = host_name();
        let first = host.split('.').next().unwrap_or_default().to_owned();
        [host, first].into_iter().chain(self.0.names()).collect()
    }
}

const EMPTY: Head<'static> = Head { status: 200, content_type: "", headers: &[] };

/// Extra request headers that web pages may send to `/kv/`. Browsers merge this line with the one in every response.
const CONDITIONS: (&str, &str) = ("Access-Control-Allow-Headers", "if-match, if-none-match, last-event-id");

/// Builds the response to a CORS preflight request. Without `Access-Control-Request-Headers` it is identical to etcd's.
fn preflight(exchange: &Exchange<'_>) -> Head<'static> {
    match exchange.header("Access-Control-Request-Headers") {
        Some(_) => Head { headers: &[CONDITIONS], ..EMPTY },
        None => EMPTY,
    }
}

/// Serves a connection until it ends. If the client speaks HTTP/2, returns the connection to the caller instead.
pub(super) async fn run<H: Handler>(mut connection: Connection, handler: Rc<H>) -> Option<Connection> {
    // The handshake future is boxed, so that its memory is freed once it completes.
    if connection.may_use_tls() {
        Box::pin(connection.meet()).await?;
    }
    while let Some(head) = connection.next_request().await {
        if !serve(&mut connection, head, &*handler).await {
            return None;
        }
        connection.release_body();
    }
    if connection.begins_http2() {
        return Some(connection);
    }
    // With TLS this sends close_notify, so the client knows that nothing was truncated.
    connection.link.end_output();
    None
}

/// Returns whether another request may follow.
async fn serve<H: Handler>(connection: &mut Connection, head: RequestHead, handler: &H) -> bool {
    if let Err(refusal) = connection.check(&head, handler) {
        Box::pin(connection.refuse(refusal.status(), &refusal.to_string())).await;
        return false;
    }
    Room(connection.shared.clone()).wait_if_exhausted().await;
    let mut exchange = Exchange::new(connection, head);
    let outcome = match exchange.method() {
        // These futures are boxed, so that an idle connection does not reserve memory for the largest response.
        "OPTIONS" => Box::pin(exchange.reply(preflight(&exchange), b"")).await,
        _ => Box::pin(handler.handle(&mut exchange)).await,
    };
    match outcome {
        Ok(()) => exchange.end().await,
        Err(Closed) => false,
    }
}

impl Connection {
    pub(super) fn new(shared: Rc<Shared>, link: Link, ends: Ends, needs_tls: bool) -> Connection {
        let link = Rc::new(link);
        let id = shared.add(&link);
        shared.enter(&link, Phase::Head);
        let (input, head) = (Vec::new(), 0..0);
        Connection { shared, link, id, input, head, at: 0, held: 0, ended: false, ends, needs_tls }
    }

    /// Returns true if the first byte must be inspected for TLS: there is a certificate, or this address requires TLS.
    fn may_use_tls(&self) -> bool {
        let handshakes = self.shared.handshakes.as_ref();
        handshakes.is_some_and(|handshakes| self.needs_tls || handshakes.config().is_some())
    }

    /// Performs the TLS handshake if the client starts one. Returns `None` if the connection must be closed.
    async fn meet(&mut self) -> Option<()> {
        let handshakes = self.shared.handshakes.as_ref()?;
        match self.link.first_byte().await.ok()?? {
            HANDSHAKE if handshakes.config().is_some() => {
                self.link.secure(handshakes).await.inspect_err(|error| self.tell_failure(error)).ok()
            }
            _ if self.needs_tls => {
                self.refuse(400, "this address is for https: write https:// in place of http://").await;
                None
            }
            _ => Some(()),
        }
    }

    fn tell_failure(&self, error: &io::Error) {
        let from = self.ends.from;
        match super::tls::rejection(error) {
            Some(why) => self.shared.warn("tls", format_args!("rejected the TLS client at {from}: {why}")),
            None => log::debug!("no TLS with the client at {from}: {error}"),
        }
    }

    pub(super) fn enter(&self, phase: Phase) {
        self.shared.enter(&self.link, phase);
    }

    /// The bytes of the current request's head.
    pub(super) fn head_bytes(&self) -> &[u8] {
        &self.input[self.head.clone()]
    }

    /// The received bytes that are not processed yet.
    pub(super) fn unread(&self) -> &[u8] {
        &self.input[self.at..]
    }

    pub(super) fn consume(&mut self, bytes: usize) {
        self.at += bytes;
        assert!(self.at <= self.input.len(), "consumed {} bytes of {}", self.at, self.input.len());
    }

    /// Puts bytes that were read past the end of a body back into the input buffer.
    pub(super) fn put_back(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Returns the unread input and releases the buffer. Used when switching to another protocol.
    pub(super) fn take_input(&mut self) -> Vec<u8> {
        let ahead = self.unread().to_vec();
        self.shared.pool.give(std::mem::take(&mut self.input));
        (self.head, self.at) = (0..0, 0);
        ahead
    }

    /// Reads the next request head. Returns `None` if the connection ends or switches to HTTP/2.
    async fn next_request(&mut self) -> Option<RequestHead> {
        self.head = self.at..self.at;
        let mut parsed_at = 0;
        loop {
            if self.unread().is_empty() {
                self.wait_for_more().await?;
            } else if self.is_worth_parsing(parsed_at) {
                parsed_at = self.unread().len();
                match parse_head(self.unread(), self.shared.limits.head_bytes_max) {
                    Ok(Some(head)) => return Some(self.begin(head)),
                    Ok(None) => {}
                    Err(HeadError::Version) if self.begins_http2() => return None,
                    Err(error) => {
                        let (status, text) = explain(error);
                        Box::pin(self.refuse(status, text)).await;
                        return None;
                    }
                }
            }
            if !self.unread().is_empty() {
                self.enter(Phase::Head);
            }
            self.fill().await.ok().filter(|&bytes| bytes > 0)?;
        }
    }

    /// Returns true if the input starts with the HTTP/2 connection preface, which resembles a request line.
    fn begins_http2(&self) -> bool {
        cfg!(feature = "grpc") && self.unread().starts_with(b"PRI * HTTP/2.0\r\n\r\n")
    }

    fn begin(&mut self, head: RequestHead) -> RequestHead {
        self.enter(Phase::Busy);
        self.head = self.at..self.at + head.length();
        self.at = self.head.end;
        head
    }

    /// Returns true after an empty line, or when the input has doubled since the last parse. This keeps parsing cheap
    /// when a head arrives byte by byte, and still rejects a malformed head early.
    fn is_worth_parsing(&self, parsed_at: usize) -> bool {
        let unread = self.unread();
        let new = &unread[parsed_at.saturating_sub(2)..];
        unread.len() >= 2 * parsed_at || new.windows(2).any(|pair| pair == b"\n\n" || pair == b"\n\r")
    }

    /// Releases the input buffer, and waits until the socket is readable.
    async fn wait_for_more(&mut self) -> Option<()> {
        if self.ended || self.shared.is_stopping() {
            return None;
        }
        self.shared.pool.give(std::mem::take(&mut self.input));
        (self.head, self.at) = (0..0, 0);
        if self.link.phase() != Phase::Head {
            self.enter(Phase::Idle);
        }
        self.link.readable().await.ok()
    }

    /// Reads more input, waiting under the current phase's timeout if needed. Returns 0 at the end of input.
    pub(super) async fn fill(&mut self) -> io::Result<usize> {
        loop {
            match self.try_fill() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.link.readable().await?,
                other => return other,
            }
        }
    }

    fn try_fill(&mut self) -> io::Result<usize> {
        if self.input.len() == self.input.capacity() {
            self.make_room();
        }
        let bytes = self.link.try_read(&mut self.input)?;
        self.shared.received(bytes);
        self.ended |= bytes == 0;
        Ok(bytes)
    }

    fn make_room(&mut self) {
        self.compact();
        if self.input.capacity() == 0 {
            self.input = self.shared.pool.take();
        } else if self.input.len() == self.input.capacity() {
            self.input.reserve(BUFFER_BYTES);
        }
    }

    /// Drops processed input. The current request's head is kept.
    fn compact(&mut self) {
        self.input.drain(self.head.end..self.at);
        self.input.drain(..self.head.start);
        self.head = 0..self.head.len();
        self.at = self.head.end;
    }

    /// Before a long wait, copies the head and unread input to a small allocation and returns the buffer to the pool.
    fn keep_little(&mut self) {
        if self.input.capacity() >= BUFFER_BYTES {
            self.compact();
            let little = self.input.as_slice().into();
            self.shared.pool.give(std::mem::replace(&mut self.input, little));
        }
    }

    /// Returns when the client disconnects, closes its side or pipelines more than `AHEAD_BYTES_MAX`, or when the
    /// server stops.
    pub(super) async fn closed(&mut self) {
        self.enter(Phase::Waiting);
        loop {
            self.keep_little();
            if self.ended || self.shared.is_stopping() || self.link.readable().await.is_err() {
                return;
            }
            match self.try_fill() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Ok(1..) if self.unread().len() <= AHEAD_BYTES_MAX => {}
                _ => return,
            }
        }
    }

    /// Waits until memory is reserved for a body of this size and for the values decoded from it.
    pub(super) async fn wait_for_body(&mut self, bytes: usize) -> Result<(), BodyError> {
        self.link.keep(self.shared.share_for_body(bytes).await?);
        Ok(())
    }

    /// Reserves memory for this many bytes of a WebSocket message.
    pub(super) fn hold(&mut self, bytes: usize) -> Result<(), BodyError> {
        let (before, after) = (shared_part(self.held), shared_part(self.held + bytes));
        if after > before && !self.shared.hold(after - before, before) {
            return Err(BodyError::Busy);
        }
        self.held += bytes;
        Ok(())
    }

    pub(super) fn release_body(&mut self) {
        self.link.keep(None);
        self.shared.release(shared_part(std::mem::take(&mut self.held)));
    }

    /// Sends all parts. Returns once the kernel has accepted them.
    pub(super) async fn send(&self, mut parts: &mut [IoSlice<'_>]) -> Result<(), Closed> {
        let phase = self.link.phase();
        let mut rest = None;
        while !parts.is_empty() {
            match self.link.try_write(parts) {
                Ok(bytes) => {
                    self.shared.sent(bytes);
                    IoSlice::advance_slices(&mut parts, bytes);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.enter(Phase::Write);
                    let bytes = || parts.iter().map(|part| part.len()).sum();
                    rest.get_or_insert_with(|| self.shared.hold_rest(Some(&self.link), bytes()));
                    self.link.writable().await.map_err(|_| Closed)?;
                }
                Err(_) => return Err(Closed),
            }
        }
        while let Err(error) = self.link.try_flush() {
            if error.kind() != io::ErrorKind::WouldBlock {
                return Err(Closed);
            }
            self.enter(Phase::Write);
            rest.get_or_insert_with(|| self.shared.hold_rest(Some(&self.link), SEND_BUFFER_BYTES));
            self.link.writable().await.map_err(|_| Closed)?;
        }
        self.enter(phase);
        Ok(())
    }

    fn check<H: Handler>(&self, head: &RequestHead, handler: &H) -> Result<(), Refusal> {
        let header = |name| head.header(self.head_bytes(), name);
        let (host, origin, user_agent) = (header("host"), header("origin"), header("user-agent"));
        let caller = Caller { to: self.ends.to, is_tls: self.link.is_tls(), host, origin, user_agent };
        self.shared.guard.check(&caller, &ThisBoard(handler))
    }

    /// Sends a plain-text error response, and closes the connection.
    async fn refuse(&self, status: u16, text: &str) {
        let mut out = self.shared.pool.take();
        answer::write_error(&mut out, status, &[("X-Content-Type-Options", "nosniff")], text);
        let sent = self.send(&mut [IoSlice::new(&out)]).await;
        self.shared.pool.give(out);
        if sent.is_ok() {
            self.linger().await;
        }
    }

    /// Discards input for a short time before closing. Closing a socket with unread input resets the connection, and
    /// the client could then lose the response.
    pub(super) async fn linger(&self) {
        self.link.end_output();
        self.enter(Phase::Linger);
        let mut rest = LINGER_BYTES_MAX;
        let mut buffer = self.shared.pool.take();
        while rest > 0 && !self.shared.is_stopping() {
            buffer.clear();
            match self.link.try_read(&mut buffer) {
                Ok(bytes @ 1..) => rest = rest.saturating_sub(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if self.link.readable().await.is_err() {
                        break;
                    }
                }
                _ => break,
            }
        }
        self.shared.pool.give(buffer);
    }
}

/// The part of a WebSocket message that counts against the server-wide limit. Small messages are exempt, because the
/// connection limit bounds their total size.
fn shared_part(held: usize) -> usize {
    held.saturating_sub(BUFFER_BYTES)
}

fn explain(error: HeadError) -> (u16, &'static str) {
    match error {
        HeadError::Malformed(reason) => (400, reason),
        HeadError::TooLarge => (431, "the request's head is too large"),
        HeadError::Version => {
            (505, "this is HTTP/1.1: gRPC clients such as etcdctl are not served by this build")
        }
        HeadError::Expectation => (417, "nothing but 100-continue can be expected"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::Options;
    use async_io::Async;
    use std::net::{TcpListener, TcpStream};

    struct Nothing;

    impl Handler for Nothing {
        async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
            exchange.reply(Head { status: 200, content_type: "", headers: &[] }, b"").await
        }
    }

    /// There can be thousands of idle connections. This measures most of their memory cost outside the kernel.
    #[test]
    fn a_waiting_connection_is_small() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let socket = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let link = Link::new(Async::new(socket).expect("a socket"));
        let shared = Rc::new(Shared::new(Options::default()));
        let connection = Connection::new(
            shared,
            link,
            Ends { to: std::net::Ipv4Addr::LOCALHOST.into(), from: std::net::Ipv4Addr::LOCALHOST.into() },
            false,
        );
        assert_eq!(connection.input.capacity(), 0);
        let (link_bytes, future) = (size_of::<Link>(), run(connection, Rc::new(Nothing)));
        let bytes = link_bytes + size_of_val(&future);
        assert!(
            bytes <= 1024,
            "a link has {link_bytes} bytes, the future of a connection {}",
            size_of_val(&future)
        );
        println!("{bytes} bytes a connection, {link_bytes} of them its link");
    }
}
