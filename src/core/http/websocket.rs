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

/// An open WebSocket. tungstenite responds to pings.
pub struct WebSocket<'a> {
    stream: Box<WebSocketStream<WebSocketIo<'a>>>,
}

/// The position of a part in a message that is sent in several parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartPosition {
    pub is_first: bool,
    pub is_last: bool,
}

impl PartPosition {
    /// The part is the whole message.
    pub const WHOLE: PartPosition = PartPosition { is_first: true, is_last: true };
}

/// Why a handshake is rejected. The message is the body of the response.
#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error("a WebSocket needs the header Connection: Upgrade")]
    NoUpgrade,
    #[error("only WebSocket version 13 is supported")]
    Version,
    #[error("a WebSocket handshake must use HTTP/1.1 and have no body")]
    Framing,
    #[error("the Sec-WebSocket-Key is not 16 bytes in base64")]
    Key,
}

impl HandshakeError {
    fn status(&self) -> u16 {
        match self {
            HandshakeError::Version => 426,
            HandshakeError::NoUpgrade | HandshakeError::Framing | HandshakeError::Key => 400,
        }
    }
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
            Ok(key) => self.accept_handshake(&key).await?,
            Err(error) => {
                self.reject_handshake(error).await?;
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

    async fn accept_handshake(&mut self, accept_key: &str) -> Result<(), Closed> {
        let mut headers = vec![("Upgrade", "websocket"), ("Sec-WebSocket-Accept", accept_key)];
        // A browser closes the connection unless the server selects one of the subprotocols it
        // offered.
        if self.requester().websocket_token().is_some() {
            headers.push(("Sec-WebSocket-Protocol", BEARER));
        }
        self.switch_protocol(&headers).await
    }

    async fn reject_handshake(&mut self, error: HandshakeError) -> Result<(), Closed> {
        let head = ResponseHead {
            status: error.status(),
            content_type: "text/plain; charset=utf-8",
            headers: &[("Sec-WebSocket-Version", "13")],
        };
        self.reply_last(head, format!("{error}\n").as_bytes()).await
    }

    /// Validates the handshake and returns `Sec-WebSocket-Accept`.
    fn accept_key(&self) -> Result<String, HandshakeError> {
        if !self.header("connection").is_some_and(|list| has_token(list, "upgrade")) {
            return Err(HandshakeError::NoUpgrade);
        }
        if self.header("sec-websocket-version") != Some(b"13") {
            return Err(HandshakeError::Version);
        }
        if self.head.framing != Framing::Length(0) || self.head.is_http_1_0 {
            return Err(HandshakeError::Framing);
        }

        match self.header("sec-websocket-key") {
            Some(key) if key.len() == KEY_BYTES && key.ends_with(b"==") => {
                Ok(derive_accept_key(key))
            }
            _ => Err(HandshakeError::Key),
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
        let list = self.header("sec-websocket-protocol")?;
        if !self.wants_websocket() {
            return None;
        }

        let comma = list.iter().position(|&byte| byte == b',')?;
        let scheme = list[..comma].trim_ascii();
        let token = list[comma + 1..].trim_ascii();
        (scheme == BEARER.as_bytes()).then_some(token)
    }
}

impl WebSocket<'_> {
    /// The next text or binary message; `None`: the client has closed the socket, or the server
    /// stops. Cancel-safe.
    pub async fn receive(&mut self) -> Result<Option<Vec<u8>>, Closed> {
        poll_fn(|cx| self.poll_receive(cx)).await
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Vec<u8>>, Closed>> {
        loop {
            let polled = pin!(&mut *self.stream).poll_next(cx);
            if polled.is_pending() && self.is_stopping() {
                return Poll::Ready(Ok(None));
            }

            let message = match ready!(polled) {
                Some(Ok(message)) => message,
                Some(Err(Error::ConnectionClosed)) | None => return Poll::Ready(Ok(None)),
                Some(Err(_)) => return Poll::Ready(Err(Closed)),
            };

            self.stream.get_mut().begin_message();
            if message.is_text() || message.is_binary() {
                return Poll::Ready(Ok(Some(message.into_data().into())));
            }
        }
    }

    pub async fn send(&mut self, text: &str) -> Result<(), Closed> {
        self.send_fragment(text.into(), PartPosition::WHOLE).await
    }

    /// Sends a fragment of a text message (RFC 6455 section 5.4). Nothing else may be sent before
    /// its last one.
    pub async fn send_fragment(
        &mut self,
        text: Vec<u8>,
        position: PartPosition,
    ) -> Result<(), Closed> {
        let connection = &self.stream.get_ref().connection;
        let _unsent = connection.shared.track_unsent(Some(&connection.socket), text.len());

        let kind = if position.is_first { Data::Text } else { Data::Continue };
        let frame = Frame::message(text, OpCode::Data(kind), position.is_last);
        self.stream.send(Message::Frame(frame)).await.map_err(|_| Closed)
    }

    /// Keeps `share`, a reservation in a memory budget, in place of the previous one. While it is
    /// held, the caller must not wait for another reservation.
    pub fn hold_memory(&self, share: Option<BudgetPermit>) {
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
    /// The connection's phase while there is nothing to read, which selects its timeout. `Waiting`
    /// has no timeout. `Linger` limits how long the client may take to close its side.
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
        self.connection.socket.hold_memory(None);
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
                // `poll_receive` turns this into the end of the stream, so no waker is needed.
                return Poll::Pending;
            }

            match self.connection.socket.try_read_slice(buf) {
                Ok(bytes) => {
                    self.received += bytes;
                    self.connection.shared.count_received(bytes);
                    let received = self.received;
                    self.connection.reserve_message(received).map_err(io::Error::other)?;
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

        if let Ok(bytes) = written {
            shared.count_sent(bytes);
        }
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
