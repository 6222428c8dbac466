//! The handler's interface to one HTTP/1.1 request and its response.
//!
//! A handler may read the body, and then responds in one of two ways: with `reply`, or with
//! `start`, any number of chunks and `finish`. Afterwards the connection calls `end`, which decides
//! whether another request may follow.

use std::io::IoSlice;
use std::net::IpAddr;
use std::time::Duration;

use solder_base::budget::BudgetPermit;

use super::connection::Connection;
use super::head::{Framing, RequestHead};
use super::limits::{BODY_BYTES_EXEMPT, COPIED_BYTES_MAX, DISCARDED_BYTES_MAX, Traffic};
use super::requester::{Headers, Requester};
use super::response::{self, ConnectionHeader, ResponseFraming};
use super::shared::Backpressure;
use super::socket::Phase;
use super::{BodyError, Closed, ResponseHead, guard};

/// The state of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResponseState {
    /// Not started yet.
    NotStarted,
    /// Being sent, in chunks, with a known length or, for HTTP/1.0, up to the end of the
    /// connection.
    Streaming {
        is_chunked: bool,
    },
    Complete,
}

/// The state of the request's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyState {
    Unread,
    Read,
    /// The end of the body is unknown, so no other request can follow.
    Failed,
}

/// One request and its response.
pub struct Exchange<'a> {
    pub(super) connection: &'a mut Connection,
    pub(super) head: RequestHead,
    body: BodyState,
    response: ResponseState,
    /// True if the connection closes after this exchange. The response tells the client.
    pub(super) is_last: bool,
    /// An extra header of the response, whichever code sends it.
    pub late_header: Option<LateHeader>,
}

/// Returns a header's name and value at the moment when the response starts. It receives the
/// response's status.
type LateHeader = Box<dyn FnOnce(u16) -> (&'static str, String)>;

/// The request.
impl<'a> Exchange<'a> {
    pub(super) fn new(connection: &'a mut Connection, head: RequestHead) -> Exchange<'a> {
        let body =
            if head.framing == Framing::Length(0) { BodyState::Read } else { BodyState::Unread };
        Exchange {
            connection,
            head,
            body,
            response: ResponseState::NotStarted,
            is_last: false,
            late_header: None,
        }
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

    /// Returns true if the client connects over loopback, and not through a proxy that identifies
    /// itself or through a health check.
    pub fn is_local(&self) -> bool {
        let is_indirect = self.is_forwarded() || self.requester().is_health_check();
        self.peer().to_canonical().is_loopback() && !is_indirect
    }

    pub fn requester(&self) -> Requester<'_> {
        let headers = Headers::Http1(&self.head, self.connection.head_bytes());
        Requester { headers, socket: &self.connection.socket, from: self.peer() }
    }

    /// Returns true if a header shows that a proxy forwarded the request, in which case the real
    /// client may be anywhere.
    pub fn is_forwarded(&self) -> bool {
        self.requester().is_forwarded()
    }

    /// Returns true unless a web page from another origin sent this request. `--cors` has no effect
    /// on the result.
    pub fn is_same_origin(&self) -> bool {
        if let Some(origin) = self.header("origin")
            && !guard::is_same_origin(origin, self.header("host"), self.is_tls())
        {
            return false;
        }
        matches!(self.header("sec-fetch-site"), None | Some(b"same-origin" | b"none"))
    }

    /// The client uses TLS.
    pub fn is_tls(&self) -> bool {
        self.connection.socket.is_tls()
    }

    /// The client's address.
    pub fn peer(&self) -> IpAddr {
        self.connection.addresses.peer
    }

    /// Reads the whole body. Later calls return an empty body. Sends `100 Continue` first if the
    /// client expects it. After an error the handler should still send a response, and then the
    /// connection is closed.
    pub async fn body(&mut self, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
        if self.body != BodyState::Unread {
            return Ok(Vec::new());
        }

        // This state remains if the read fails or is cancelled.
        self.body = BodyState::Failed;
        let body = self.read_body(bytes_max).await?;
        self.body = BodyState::Read;
        // Stop the body timeout. No timeout applies to the connection while the handler works.
        self.connection.set_phase(Phase::Busy);
        Ok(body)
    }

    /// Checks the announced length, waits for memory if the body is large, and then reads it.
    async fn read_body(&mut self, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
        let length = match self.head.framing {
            Framing::Length(length) => Some(usize::try_from(length).unwrap_or(usize::MAX)),
            Framing::Chunked => None,
        };

        if let Some(length) = length {
            if length > bytes_max {
                return Err(BodyError::TooLarge { bytes_max });
            }
            if length > BODY_BYTES_EXEMPT {
                Box::pin(self.connection.reserve_body(length)).await?;
            }
        }

        if self.head.expects_continue && self.connection.unread().is_empty() {
            let sent = self.connection.send(&mut [IoSlice::new(response::CONTINUE)]).await;
            sent.map_err(|Closed| BodyError::Closed)?;
        }

        match length {
            Some(length) => self.connection.read_sized(length).await,
            None => self.connection.read_chunked(bytes_max).await,
        }
    }

    /// Returns when the client closes its side or the server stops. Pipelined requests stay
    /// buffered. Call this only after reading the body. Cancel-safe.
    pub async fn closed(&mut self) {
        self.connection.closed().await;
    }

    /// Returns true if the request has waited for this server, and its client has hung up since.
    pub fn is_abandoned(&self) -> bool {
        self.connection.socket.receive_delay().is_abandoned
    }

    /// Returns how long the request has waited for this server. Less than a second counts as zero.
    pub fn waited(&self) -> Duration {
        self.connection.socket.receive_delay().waited
    }

    /// Returns true if the server is shutting down and only finishes requests that are in flight.
    pub fn is_stopping(&self) -> bool {
        self.connection.shared.is_stopping()
    }

    /// The byte counters of this server, which other servers may share.
    pub fn traffic(&self) -> &Traffic {
        &self.connection.shared.traffic
    }

    /// Returns the back-pressure handle. Wait on it before producing a large part of a response
    /// that has started.
    pub fn backpressure(&self) -> Backpressure {
        Backpressure(self.connection.shared.clone())
    }

    /// Holds the memory reservation of a large response until the response is sent or `hold_memory`
    /// is called again. While holding a reservation, the caller must not wait for another one.
    pub fn hold_memory(&self, share: Option<BudgetPermit>) {
        self.connection.socket.hold_memory(share);
    }
}

/// The response.
impl Exchange<'_> {
    /// Sends a complete response.
    pub async fn reply(&mut self, head: ResponseHead<'_>, body: &[u8]) -> Result<(), Closed> {
        assert!(!self.has_responded(), "{} {} got two responses", self.method(), self.path());

        let framing = match head.status {
            204 | 304 => ResponseFraming::Implicit,
            _ => ResponseFraming::Length(body.len()),
        };
        let has_body = framing != ResponseFraming::Implicit && self.method() != "HEAD";
        let body = if has_body { body } else { b"" };

        let mut out = self.connection.shared.pool.take();
        self.write_head(&mut out, &head, framing);
        self.response = ResponseState::Complete;
        self.send(out, body, b"").await
    }

    fn write_head(&mut self, out: &mut Vec<u8>, head: &ResponseHead<'_>, framing: ResponseFraming) {
        let Some(late_header) = self.late_header.take() else {
            return response::write_head(out, head, framing, self.connection_header());
        };

        let (name, value) = late_header(head.status);
        let mut headers = head.headers.to_vec();
        headers.push((name, &value));
        let head = ResponseHead { headers: &headers, ..*head };
        response::write_head(out, &head, framing, self.connection_header());
    }

    /// Sends `out`, `body` and `end` in that order, then returns `out` to the buffer pool.
    async fn send(&self, mut out: Vec<u8>, body: &[u8], end: &[u8]) -> Result<(), Closed> {
        let sent = if body.len() <= COPIED_BYTES_MAX {
            out.extend_from_slice(body);
            out.extend_from_slice(end);
            self.connection.send(&mut [IoSlice::new(&out)]).await
        } else {
            let mut parts = [IoSlice::new(&out), IoSlice::new(body), IoSlice::new(end)];
            self.connection.send(&mut parts).await
        };

        self.connection.shared.pool.put_back(out);
        sent
    }

    /// Sends a complete response, and closes the connection afterwards.
    pub(super) async fn reply_last(
        &mut self,
        head: ResponseHead<'_>,
        body: &[u8],
    ) -> Result<(), Closed> {
        self.is_last = true;
        self.reply(head, body).await
    }

    /// Switches the connection to another protocol.
    pub(super) async fn switch_protocol(&mut self, headers: &[(&str, &str)]) -> Result<(), Closed> {
        self.is_last = true;
        self.response = ResponseState::Complete;

        let head = ResponseHead { status: 101, content_type: "", headers };
        let mut out = self.connection.shared.pool.take();
        response::write_head(&mut out, &head, ResponseFraming::Implicit, ConnectionHeader::Upgrade);
        self.send(out, b"", b"").await
    }

    /// Returns true if a response has been started or completed.
    pub fn has_responded(&self) -> bool {
        self.response != ResponseState::NotStarted
    }

    /// Calls [`Exchange::start`] unless the response has already started.
    pub async fn ensure_started(&mut self, head: ResponseHead<'_>) -> Result<(), Closed> {
        if self.has_responded() { Ok(()) } else { self.start(head).await }
    }

    /// Begins a chunked response.
    pub async fn start(&mut self, head: ResponseHead<'_>) -> Result<(), Closed> {
        // HTTP/1.0 has no chunks, so the end of the connection marks the end of the response.
        let is_chunked = !self.head.is_http_1_0;
        self.is_last |= !is_chunked;
        let framing = if is_chunked { ResponseFraming::Chunked } else { ResponseFraming::Implicit };
        self.start_with(head, framing).await
    }

    /// Like [`Exchange::start`], for a body whose chunks will add up to exactly `bytes`.
    pub async fn start_sized(
        &mut self,
        head: ResponseHead<'_>,
        bytes: usize,
    ) -> Result<(), Closed> {
        self.start_with(head, ResponseFraming::Length(bytes)).await
    }

    async fn start_with(
        &mut self,
        head: ResponseHead<'_>,
        framing: ResponseFraming,
    ) -> Result<(), Closed> {
        assert!(!self.has_responded(), "{} {} got two responses", self.method(), self.path());

        let is_chunked = framing == ResponseFraming::Chunked;
        let mut out = self.connection.shared.pool.take();
        self.write_head(&mut out, &head, framing);
        self.response = ResponseState::Streaming { is_chunked };
        self.send(out, b"", b"").await
    }

    /// Sends one chunk immediately.
    pub async fn chunk(&mut self, bytes: &[u8]) -> Result<(), Closed> {
        // An empty chunk would end the response.
        if !self.is_chunked() || bytes.is_empty() || self.method() == "HEAD" {
            return self.write(bytes).await;
        }

        let mut out = self.connection.shared.pool.take();
        response::write_line(&mut out, format_args!("{:x}\r\n", bytes.len()));
        self.send(out, bytes, b"\r\n").await
    }

    /// Starts a chunk of this size, which must not be 0. Send its data with `write`, then call
    /// `end_chunk`.
    pub async fn begin_chunk(&mut self, bytes: usize) -> Result<(), Closed> {
        if self.is_chunked() {
            self.write(format!("{bytes:x}\r\n").as_bytes()).await
        } else {
            Ok(())
        }
    }

    /// Sends bytes without chunk framing. Sends nothing in response to a HEAD request.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Closed> {
        if bytes.is_empty() || self.method() == "HEAD" {
            Ok(())
        } else {
            self.connection.send(&mut [IoSlice::new(bytes)]).await
        }
    }

    pub async fn end_chunk(&mut self) -> Result<(), Closed> {
        if self.is_chunked() { self.write(b"\r\n").await } else { Ok(()) }
    }

    fn is_chunked(&self) -> bool {
        let ResponseState::Streaming { is_chunked } = self.response else {
            panic!("{} {} is not a stream: {:?}", self.method(), self.path(), self.response);
        };
        is_chunked
    }

    /// Ends a chunked response.
    pub async fn finish(&mut self) -> Result<(), Closed> {
        let is_chunked = self.is_chunked();
        self.response = ResponseState::Complete;
        if is_chunked { self.write(b"0\r\n\r\n").await } else { Ok(()) }
    }

    /// Decides whether the connection ends after this exchange, and how to tell the client.
    fn connection_header(&mut self) -> ConnectionHeader {
        if !self.head.keep_alive || self.is_stopping() || !self.can_reuse() {
            self.is_last = true;
        }

        if self.is_last {
            ConnectionHeader::Close
        } else if self.head.is_http_1_0 {
            ConnectionHeader::KeepAlive
        } else {
            ConnectionHeader::Omit
        }
    }

    /// Returns true if the start of the next request can be found: the body was read, or the unread
    /// rest is certain to arrive and is not known to be too long to discard.
    fn can_reuse(&self) -> bool {
        match (self.body, self.head.framing) {
            (BodyState::Read, _) => true,
            (BodyState::Failed, _) => false,
            (BodyState::Unread, _) if self.head.expects_continue => false,
            (BodyState::Unread, Framing::Length(length)) => length <= DISCARDED_BYTES_MAX as u64,
            (BodyState::Unread, Framing::Chunked) => true,
        }
    }

    /// Finishes the exchange after the handler returns. Returns true if another request may follow.
    /// Rare cases are boxed to keep this future small.
    pub(super) async fn end(&mut self) -> bool {
        if self.response == ResponseState::NotStarted
            && Box::pin(self.reply_unhandled()).await.is_err()
        {
            return false;
        }

        // An unfinished response must not look complete, so the connection ends.
        if self.response != ResponseState::Complete {
            return false;
        }

        // Discard a body that the handler has not read, to find the start of the next request.
        if self.body == BodyState::Unread && !self.is_last {
            self.is_last = Box::pin(self.body(DISCARDED_BYTES_MAX)).await.is_err();
        }

        // Closing with unread input would reset the connection, and the client could lose the
        // response. So if the client may still be sending, `linger` discards its input for a short
        // time first.
        let may_be_sending = self.body != BodyState::Read || !self.connection.unread().is_empty();
        if self.is_last && may_be_sending {
            Box::pin(self.connection.linger()).await;
        } else if self.is_last || self.connection.is_eof {
            self.connection.socket.shutdown_write();
        }

        !self.is_last && !self.connection.is_eof
    }

    /// Responds with 500, because the handler has returned without a response.
    async fn reply_unhandled(&mut self) -> Result<(), Closed> {
        log::error!("{} {} was not answered by its handler", self.method(), self.path());
        self.reply_last(ResponseHead { status: 500, content_type: "", headers: &[] }, b"").await
    }
}
