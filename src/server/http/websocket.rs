//! WebSocket (RFC 6455). This module does the handshake, and tungstenite handles the frames.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use async_tungstenite::WebSocketStream;
use async_tungstenite::tungstenite::handshake::derive_accept_key;
use async_tungstenite::tungstenite::protocol::frame::Frame;
use async_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use async_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use async_tungstenite::tungstenite::{Error, Message};
use futures_lite::{AsyncRead, AsyncWrite, Stream};
use solder_base::budget::BudgetPermit;

use super::connection::Connection;
use super::head::{Framing, has_token};
use super::shared::Backpressure;
use super::socket::Phase;
use super::{Closed, Exchange, Requester, ResponseHead};

/// Allocated as long as the socket is open, so it is small.
const READ_BUFFER_BYTES: usize = 1024;

/// 16 bytes in base64.
const KEY_BYTES: usize = 24;

/// The subprotocol name that precedes a token in `Sec-WebSocket-Protocol`, as in etcd.
const BEARER: &str = "Bearer";

/// An open WebSocket. Pings are answered by tungstenite.
pub struct WebSocket<'a> {
    stream: Box<WebSocketStream<WebSocketIo<'a>>>,
}

impl Exchange<'_> {
    /// Returns true if the client requests a WebSocket upgrade, even if the handshake is invalid.
    pub fn wants_websocket(&self) -> bool {
        self.method() == "GET" && self.requester().wants_websocket()
    }

    /// Performs the handshake, which ends the HTTP exchange. Sends the error response if the
    /// handshake is invalid.
    pub async fn websocket(&mut self, message_bytes_max: usize) -> Result<WebSocket<'_>, Closed> {
        match self.accept_key() {
            Ok(key) => {
                let (upgrade, accept) = (("Upgrade", "websocket"), ("Sec-WebSocket-Accept", &*key));
                let headers = [upgrade, accept, ("Sec-WebSocket-Protocol", BEARER)];
                // A browser closes the connection unless the server selects one of the subprotocols
                // it offered.
                let offers_bearer = self.requester().websocket_token().is_some();
                self.switch_protocol(if offers_bearer { &headers } else { &headers[..2] }).await?;
            }
            Err((status, text)) => {
                let headers = &[("Sec-WebSocket-Version", "13")];
                let head =
                    ResponseHead { status, content_type: "text/plain; charset=utf-8", headers };
                self.reply_last(head, text).await?;
                return Err(Closed);
            }
        }
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .write_buffer_size(0)
            .max_message_size(Some(message_bytes_max))
            .max_frame_size(Some(message_bytes_max));
        let buffered = self.connection.take_input();
        let io =
            WebSocketIo { connection: self.connection, idle_phase: Phase::Waiting, received: 0 };
        let stream =
            WebSocketStream::from_partially_read(io, buffered, Role::Server, Some(config)).await;
        Ok(WebSocket { stream: Box::new(stream) })
    }

    /// Validates the handshake and returns `Sec-WebSocket-Accept`. An error holds the status and
    /// body to respond with.
    fn accept_key(&self) -> Result<String, (u16, &'static [u8])> {
        if !self.header("connection").is_some_and(|list| has_token(list, "upgrade")) {
            return Err((400, b"a WebSocket needs the header Connection: Upgrade\n"));
        }
        if self.header("sec-websocket-version") != Some(b"13") {
            return Err((426, b"only WebSocket version 13 is supported\n"));
        }
        if self.head.framing != Framing::Length(0) || self.head.is_http_1_0 {
            return Err((400, b"a WebSocket handshake must use HTTP/1.1 and have no body\n"));
        }
        match self.header("sec-websocket-key") {
            Some(key) if key.len() == KEY_BYTES && key.ends_with(b"==") => {
                Ok(derive_accept_key(key))
            }
            _ => Err((400, b"the Sec-WebSocket-Key is not 16 bytes in base64\n")),
        }
    }
}

impl<'a> Requester<'a> {
    fn wants_websocket(&self) -> bool {
        self.header("upgrade").is_some_and(|list| has_token(list, "websocket"))
    }

    /// Returns the token from `Sec-WebSocket-Protocol: Bearer, TOKEN`. Browser scripts cannot set
    /// other headers.
    pub fn websocket_token(&self) -> Option<&'a [u8]> {
        let list = self.header("sec-websocket-protocol").filter(|_| self.wants_websocket())?;
        let (scheme, token) = list.split_at_checked(list.iter().position(|&byte| byte == b',')?)?;
        (scheme.trim_ascii() == BEARER.as_bytes()).then(|| token[1..].trim_ascii())
    }
}

impl WebSocket<'_> {
    /// The next text or binary message; `None`: the client has closed the socket, or the server
    /// stops. Cancel-safe.
    pub async fn receive(&mut self) -> Result<Option<Vec<u8>>, Closed> {
        poll_fn(|cx| {
            loop {
                match pin!(&mut *self.stream).poll_next(cx) {
                    Poll::Ready(Some(Ok(message))) => {
                        self.stream.get_mut().begin_message();
                        if message.is_text() || message.is_binary() {
                            return Poll::Ready(Ok(Some(message.into_data().into())));
                        }
                    }
                    Poll::Ready(Some(Err(Error::ConnectionClosed)) | None) => {
                        return Poll::Ready(Ok(None));
                    }
                    Poll::Ready(Some(Err(_))) => return Poll::Ready(Err(Closed)),
                    Poll::Pending if self.stream.get_ref().is_stopping() => {
                        return Poll::Ready(Ok(None));
                    }
                    Poll::Pending => return Poll::Pending,
                }
            }
        })
        .await
    }

    pub async fn send(&mut self, text: &str) -> Result<(), Closed> {
        self.send_fragment(text.into(), true, true).await
    }

    /// Sends a fragment of a text message (RFC 6455 section 5.4). Nothing else may be sent before
    /// its last one.
    pub async fn send_fragment(
        &mut self,
        text: Vec<u8>,
        first: bool,
        last: bool,
    ) -> Result<(), Closed> {
        let connection = &self.stream.get_ref().connection;
        let _unsent = connection.shared.track_unsent(Some(&connection.socket), text.len());
        let kind = OpCode::Data(if first { Data::Text } else { Data::Continue });
        self.stream.send(Message::Frame(Frame::message(text, kind, last))).await.map_err(|_| Closed)
    }

    /// See [`Exchange::hold_memory`].
    pub(crate) fn hold_memory(&self, share: Option<BudgetPermit>) {
        self.stream.get_ref().connection.socket.hold_memory(share);
    }

    /// Returns true if the server is shutting down and only finishes requests that are in flight.
    pub fn is_stopping(&self) -> bool {
        self.stream.get_ref().is_stopping()
    }

    /// Returns the back-pressure handle. Wait on it before producing a large message.
    pub fn backpressure(&self) -> Backpressure {
        Backpressure(self.stream.get_ref().connection.shared.clone())
    }

    /// Closes the socket, and waits a moment for the client to do the same.
    pub async fn close(&mut self) -> Result<(), Closed> {
        let code = if self.is_stopping() { CloseCode::Away } else { CloseCode::Normal };
        let frame = CloseFrame { code, reason: Default::default() };
        let sent = self.stream.close(Some(frame)).await;
        // From now on, the client has only the linger timeout to respond.
        let io = self.stream.get_mut();
        io.idle_phase = Phase::Linger;
        io.connection.set_phase(Phase::Linger);
        // If the client has closed first, there is nothing to wait for.
        if sent.is_ok() {
            while let Ok(Some(_)) = self.receive().await {}
        }
        Ok(())
    }
}

/// Adapts a `Connection` to the I/O traits that tungstenite needs.
struct WebSocketIo<'a> {
    connection: &'a mut Connection,
    /// The phase in which to wait while there is nothing to read.
    idle_phase: Phase,
    /// The bytes received since the last message.
    received: usize,
}

impl WebSocketIo<'_> {
    fn is_stopping(&self) -> bool {
        self.connection.shared.is_stopping()
    }

    /// A complete message has arrived, and its bytes now belong to the handler.
    fn begin_message(&mut self) {
        self.received = 0;
        self.connection.release_body();
        self.connection.set_phase(self.idle_phase);
    }

    /// The phase to wait in. A partly received message has the same timeout as a request body.
    fn phase(&self) -> Phase {
        if self.received > 0 && self.idle_phase == Phase::Waiting {
            Phase::Body
        } else {
            self.idle_phase
        }
    }
}

impl AsyncRead for WebSocketIo<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            if self.is_stopping() {
                return Poll::Pending;
            }
            match self.connection.socket.try_read_slice(buf) {
                Ok(bytes) => {
                    self.received += bytes;
                    self.connection.shared.count_received(bytes);
                    self.connection.reserve_message(bytes).map_err(io::Error::other)?;
                    return Poll::Ready(Ok(bytes));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.connection.set_phase(self.phase());
                    ready!(self.connection.socket.poll_readable(cx))?;
                }
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}

impl AsyncWrite for WebSocketIo<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Connection { socket, shared, .. } = &*self.connection;
        let written =
            ready!(shared.poll_output(socket, cx, || socket.try_write(&[IoSlice::new(bytes)])));
        shared.count_sent(*written.as_ref().unwrap_or(&0));
        self.connection.set_phase(self.phase());
        Poll::Ready(written)
    }

    /// With TLS, the end of a message stays in the session if the socket was full.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Connection { socket, shared, .. } = &*self.connection;
        ready!(shared.poll_output(socket, cx, || socket.try_flush()))?;
        if socket.phase() == Phase::Write {
            self.connection.set_phase(self.phase());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection.socket.shutdown_write();
        Poll::Ready(Ok(()))
    }
}
