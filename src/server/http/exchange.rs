//! The handler's interface to one HTTP/1.1 request and its response.

use std::{io::IoSlice, net::IpAddr};

use solder_base::budget::Share;

use super::{
    BodyError, Closed, Head,
    answer::{self, Afterwards, Extent},
    connection::Connection,
    guard,
    head::{Framing, RequestHead},
    limits::{BODY_BYTES_FREE, COPIED_BYTES_MAX, DROPPED_BYTES_MAX, Traffic},
    link::Phase,
    requester::{Headers, Requester},
    shared::Room,
};

/// The state of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// Not started yet.
    Owed,
    /// Being sent, in chunks or, for HTTP/1.0, up to the end of the connection.
    Streaming {
        in_chunks: bool,
    },
    Given,
}

/// The state of the request's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Body {
    Unread,
    Read,
    /// The end of the body is unknown, so no other request can follow.
    Lost,
}

/// One request and its response.
pub struct Exchange<'a> {
    pub(super) connection: &'a mut Connection,
    pub(super) head: RequestHead,
    body: Body,
    answer: Answer,
    /// True if the connection closes after this exchange. The response tells the client.
    last: bool,
}

/// The request.
impl<'a> Exchange<'a> {
    pub(super) fn new(connection: &'a mut Connection, head: RequestHead) -> Exchange<'a> {
        let body = if head.framing == Framing::Length(0) { Body::Read } else { Body::Unread };
        Exchange { connection, head, body, answer: Answer::Owed, last: false }
    }

    pub fn method(&self) -> &str {
        self.head.method(self.connection.head_bytes())
    }

    /// The path without the query, still percent-encoded.
    pub fn path(&self) -> &str {
        self.head.path(self.connection.head_bytes())
    }

    /// The text after the question mark, still percent-encoded.
    pub fn query(&self) -> Option<&str> {
        self.head.query(self.connection.head_bytes())
    }

    /// The value of the first header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.head.header(self.connection.head_bytes(), name)
    }

    /// Does the client run on this board?
    pub fn is_from_here(&self) -> bool {
        self.peer().to_canonical().is_loopback() && !self.is_forwarded()
    }

    pub fn requester(&self) -> Requester<'_> {
        let headers = Headers::Http1(&self.head, self.connection.head_bytes());
        Requester { headers, link: &self.connection.link, from: self.peer() }
    }

    /// See [`Requester::is_forwarded`].
    pub fn is_forwarded(&self) -> bool {
        self.requester().is_forwarded()
    }

    /// Returns true unless a web page from another origin sent this request. `--cors` has no effect on the result.
    pub fn is_of_own_page(&self) -> bool {
        let is_own = |origin| guard::is_own(origin, self.header("host"), self.is_tls());
        let site = self.header("sec-fetch-site");
        self.header("origin").is_none_or(is_own)
            && site.is_none_or(|site| [&b"same-origin"[..], b"none"].contains(&site))
    }

    /// The client uses TLS.
    pub fn is_tls(&self) -> bool {
        self.connection.link.is_tls()
    }

    /// The client's address.
    pub fn peer(&self) -> IpAddr {
        self.connection.ends.from
    }

    /// Reads the whole body. Later calls return an empty body. Sends `100 Continue` first if the client expects it.
    /// After an error the handler should still send a response, and then the connection is closed.
    pub async fn body(&mut self, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
        if self.body != Body::Unread {
            return Ok(Vec::new());
        }
        self.body = Body::Lost;
        let body = self.read_body(bytes_max).await?;
        self.body = Body::Read;
        self.connection.enter(Phase::Busy);
        Ok(body)
    }

    async fn read_body(&mut self, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
        let length = match self.head.framing {
            Framing::Length(length) => Some(usize::try_from(length).unwrap_or(usize::MAX)),
            Framing::Chunked => None,
        };
        if length.is_some_and(|length| length > bytes_max) {
            return Err(BodyError::TooLarge { bytes_max });
        }
        if let Some(length) = length.filter(|&length| length > BODY_BYTES_FREE) {
            Box::pin(self.connection.wait_for_body(length)).await?;
        }
        if self.head.expects_continue && self.connection.unread().is_empty() {
            let sent = self.connection.send(&mut [IoSlice::new(answer::CONTINUE)]).await;
            sent.map_err(|Closed| BodyError::Closed)?;
        }
        match length {
            Some(length) => self.connection.read_length(length).await,
            None => self.connection.read_chunked(bytes_max).await,
        }
    }

    /// Returns when the client closes its side or the server stops. Pipelined requests stay buffered. Call this only
    /// after reading the body. Cancel-safe.
    pub async fn closed(&mut self) {
        self.connection.closed().await;
    }

    /// Returns true if the server is shutting down and only finishes requests that are in flight.
    pub fn is_stopping(&self) -> bool {
        self.connection.shared.is_stopping()
    }

    /// The byte counters of this server, which other servers may share.
    pub fn traffic(&self) -> &Traffic {
        &self.connection.shared.traffic
    }

    /// Returns the back-pressure handle. Wait on it before producing a large part of a response that has started.
    pub fn room(&self) -> Room {
        Room(self.connection.shared.clone())
    }

    /// Holds the memory reservation of a large response until the response is sent or `keep` is called again. While
    /// holding a share, the caller must not wait for another one.
    pub(crate) fn keep(&self, share: Option<Share>) {
        self.connection.link.keep(share);
    }
}

/// The response.
impl Exchange<'_> {
    /// Sends a complete response.
    pub async fn reply(&mut self, head: Head<'_>, body: &[u8]) -> Result<(), Closed> {
        assert!(self.answer == Answer::Owed, "{} {} is answered twice", self.method(), self.path());
        let extent = match head.status {
            204 | 304 => Extent::Untold,
            _ => Extent::Length(body.len()),
        };
        let body = if extent == Extent::Untold || self.method() == "HEAD" { b"" } else { body };
        let mut out = self.connection.shared.pool.take();
        answer::write_head(&mut out, &head, extent, self.afterwards());
        self.answer = Answer::Given;
        self.send(out, body, b"").await
    }

    /// Sends `out`, `body` and `end` in that order, then returns `out` to the buffer pool.
    async fn send(&self, mut out: Vec<u8>, body: &[u8], end: &[u8]) -> Result<(), Closed> {
        let sent = if body.len() <= COPIED_BYTES_MAX {
            out.extend_from_slice(body);
            out.extend_from_slice(end);
            self.connection.send(&mut [IoSlice::new(&out)]).await
        } else {
            self.connection.send(&mut [IoSlice::new(&out), IoSlice::new(body), IoSlice::new(end)]).await
        };
        self.connection.shared.pool.give(out);
        sent
    }

    /// Sends a complete response, and closes the connection afterwards.
    pub(super) async fn reply_and_close(&mut self, head: Head<'_>, body: &[u8]) -> Result<(), Closed> {
        self.last = true;
        self.reply(head, body).await
    }

    /// Switches the connection to another protocol.
    pub(super) async fn switch(&mut self, headers: &[(&str, &str)]) -> Result<(), Closed> {
        self.last = true;
        self.answer = Answer::Given;
        let head = Head { status: 101, content_type: "", headers };
        let mut out = self.connection.shared.pool.take();
        answer::write_head(&mut out, &head, Extent::Untold, Afterwards::Upgrade);
        self.send(out, b"", b"").await
    }

    /// Returns true if a response has been started or completed.
    pub fn is_answered(&self) -> bool {
        self.answer != Answer::Owed
    }

    /// Calls [`Exchange::start`] unless the response has already started.
    pub async fn ensure_started(&mut self, head: Head<'_>) -> Result<(), Closed> {
        if self.is_answered() { Ok(()) } else { self.start(head).await }
    }

    /// Begins a chunked response.
    pub async fn start(&mut self, head: Head<'_>) -> Result<(), Closed> {
        assert!(self.answer == Answer::Owed, "{} {} is answered twice", self.method(), self.path());
        let in_chunks = !self.head.is_http_1_0;
        self.last |= !in_chunks;
        let extent = if in_chunks { Extent::Chunked } else { Extent::Untold };
        let mut out = self.connection.shared.pool.take();
        answer::write_head(&mut out, &head, extent, self.afterwards());
        self.answer = Answer::Streaming { in_chunks };
        self.send(out, b"", b"").await
    }

    /// Sends one chunk immediately.
    pub async fn chunk(&mut self, bytes: &[u8]) -> Result<(), Closed> {
        // An empty chunk would end the response.
        if !self.in_chunks() || bytes.is_empty() || self.method() == "HEAD" {
            return self.write(bytes).await;
        }
        let mut out = self.connection.shared.pool.take();
        answer::write_chunk_size(&mut out, bytes.len());
        self.send(out, bytes, b"\r\n").await
    }

    /// Starts a chunk of this size. Send its data with `write`, then call `end_chunk`.
    pub async fn begin_chunk(&mut self, bytes: usize) -> Result<(), Closed> {
        if self.in_chunks() { self.write(format!("{bytes:x}\r\n").as_bytes()).await } else { Ok(()) }
    }

    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Closed> {
        if bytes.is_empty() || self.method() == "HEAD" {
            Ok(())
        } else {
            self.connection.send(&mut [IoSlice::new(bytes)]).await
        }
    }

    pub async fn end_chunk(&mut self) -> Result<(), Closed> {
        if self.in_chunks() { self.write(b"\r\n").await } else { Ok(()) }
    }

    fn in_chunks(&self) -> bool {
        let Answer::Streaming { in_chunks } = self.answer else {
            panic!("{} {} is no stream: {:?}", self.method(), self.path(), self.answer);
        };
        in_chunks
    }

    /// Ends a chunked response.
    pub async fn finish(&mut self) -> Result<(), Closed> {
        let in_chunks = self.in_chunks();
        self.answer = Answer::Given;
        if in_chunks { self.write(b"0\r\n\r\n").await } else { Ok(()) }
    }

    /// Decides whether the connection ends after this exchange, and how to tell the client.
    fn afterwards(&mut self) -> Afterwards {
        self.last |= !self.head.keep_alive || self.connection.shared.is_stopping() || !self.can_go_on();
        match self.last {
            true => Afterwards::Close,
            false if self.head.is_http_1_0 => Afterwards::KeepAlive,
            false => Afterwards::Untold,
        }
    }

    /// Returns true if the start of the next request can be found: the body was read, or the unread rest is certain to
    /// arrive and is not known to be too long to discard.
    fn can_go_on(&self) -> bool {
        match (self.body, self.head.framing) {
            (Body::Read, _) => true,
            (Body::Lost, _) => false,
            (Body::Unread, _) if self.head.expects_continue => false,
            (Body::Unread, Framing::Length(length)) => length <= DROPPED_BYTES_MAX as u64,
            (Body::Unread, Framing::Chunked) => true,
        }
    }

    /// Finishes the exchange after the handler returns. Returns true if another request may follow. Rare cases are
    /// boxed to keep this future small.
    pub(super) async fn end(&mut self) -> bool {
        if self.answer == Answer::Owed && Box::pin(self.confess()).await.is_err() {
            return false;
        }
        // An unfinished response must not look complete, so the connection ends.
        if self.answer != Answer::Given {
            return false;
        }
        if self.body == Body::Unread && !self.last {
            self.last = Box::pin(self.body(DROPPED_BYTES_MAX)).await.is_err();
        }
        if self.last && (self.body != Body::Read || !self.connection.unread().is_empty()) {
            Box::pin(self.connection.linger()).await;
        } else if self.last || self.connection.ended {
            self.connection.link.end_output();
        }
        !self.last && !self.connection.ended
    }

    /// Responds with 500, because the handler has returned without a response.
    async fn confess(&mut self) -> Result<(), Closed> {
        log::error!("{} {} was not answered by its handler", self.method(), self.path());
        self.reply_and_close(Head { status: 500, content_type: "", headers: &[] }, b"").await
    }
}
