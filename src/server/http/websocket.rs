//! WebSocket (RFC 6455). This module does the handshake, and tungstenite handles the frames.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use async_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message,
        handshake::derive_accept_key,
        protocol::{
            CloseFrame, Role, WebSocketConfig,
            frame::{
                Frame,
                coding::{CloseCode, Data, OpCode},
            },
        },
    },
};
use futures_lite::{AsyncRead, AsyncWrite, Stream};
use solder_base::budget::Share;

use super::{
    Closed, Exchange, Head, Requester,
    connection::Connection,
    head::{Framing, has_token},
    link::Phase,
    shared::Room,
};

/// Allocated as long as the socket is open, so it is small.
const READ_BUFFER_BYTES: usize = 1024;

/// 16 bytes in base64.
const KEY_BYTES: usize = 24;

/// The subprotocol name that precedes a token in `Sec-WebSocket-Protocol`, as in etcd.
const BEARER: &str = "Bearer";

/// An open WebSocket. Pings are answered by tungstenite.
pub struct WebSocket<'a> {
    stream: Box<WebSocketStream<Wire<'a>>>,
}

impl Exchange<'_> {
    /// Returns true if the client requests a WebSocket upgrade, even if the handshake is invalid.
    pub fn wants_websocket(&self) -> bool {
        self.method() == "GET" && self.requester().wants_websocket()
    }

    /// Performs the handshake, which ends the HTTP exchange. Sends the error response if the handshake is invalid.
    pub async fn websocket(&mut self, message_bytes_max: usize) -> Result<WebSocket<'_>, Closed> {
        match self.accept_key() {
            Ok(key) => {
                let (upgrade, accept) = (("Upgrade", "websocket"), ("Sec-WebSocket-Accept", &*key));
                let headers = [upgrade, accept, ("Sec-WebSocket-Protocol", BEARER)];
                // A browser closes the connection unless the server selects one of the subprotocols it offered.
                let offers_bearer = self.requester().socket_token().is_some();
                self.switch(if offers_bearer { &headers } else { &headers[..2] }).await?;
            }
            Err((status, text)) => {
                let headers = &[("Sec-WebSocket-Version", "13")];
                let head = Head { status, content_type: "text/plain; charset=utf-8", headers };
                self.reply_and_close(head, text).await?;
                return Err(Closed);
            }
        }
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .write_buffer_size(0)
            .max_message_size(Some(message_bytes_max))
            .max_frame_size(Some(message_bytes_max));
        let ahead = self.connection.take_input();
        let wire = Wire { connection: self.connection, waiting: Phase::Waiting, come: 0 };
        let stream = WebSocketStream::from_partially_read(wire, ahead, Role::Server, Some(config)).await;
        Ok(WebSocket { stream: Box::new(stream) })
    }

    /// Validates the handshake and returns `Sec-WebSocket-Accept`. An error holds the status and body to respond with.
    fn accept_key(&self) -> Result<String, (u16, &'static [u8])> {
        if !self.header("connection").is_some_and(|list| has_token(list, "upgrade")) {
            return Err((400, b"a WebSocket needs the header Connection: Upgrade\n"));
        }
        if self.header("sec-websocket-version") != Some(b"13") {
            return Err((426, b"this is WebSocket of version 13\n"));
        }
        if self.head.framing != Framing::Length(0) || self.head.is_http_1_0 {
            return Err((400, b"a WebSocket begins with HTTP/1.1 and without a body\n"));
        }
        match self.header("sec-websocket-key") {
            Some(key) if key.len() == KEY_BYTES && key.ends_with(b"==") => Ok(derive_accept_key(key)),
            _ => Err((400, b"the Sec-WebSocket-Key is not 16 bytes in base64\n")),
        }
    }
}

impl<'a> Requester<'a> {
    fn wants_websocket(&self) -> bool {
        self.header("upgrade").is_some_and(|list| has_token(list, "websocket"))
    }

    /// Returns the token from `Sec-WebSocket-Protocol: Bearer, TOKEN`. Browser scripts cannot set other headers.
    pub fn socket_token(&self) -> Option<&'a [u8]> {
        let list = self.header("sec-websocket-protocol").filter(|_| self.wants_websocket())?;
        let (scheme, token) = list.split_at_checked(list.iter().position(|&byte| byte == b',')?)?;
        (scheme.trim_ascii() == BEARER.as_bytes()).then(|| token[1..].trim_ascii())
    }
}

impl WebSocket<'_> {
    /// The next text or binary message; `None`: the client has closed the socket, or the server stops. Cancel-safe.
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
                    Poll::Ready(Some(Err(Error::ConnectionClosed)) | None) => return Poll::Ready(Ok(None)),
                    Poll::Ready(Some(Err(_))) => return Poll::Ready(Err(Closed)),
                    Poll::Pending if self.stream.get_ref().is_stopping() => return Poll::Ready(Ok(None)),
                    Poll::Pending => return Poll::Pending,
                }
            }
        })
        .await
    }

    pub async fn send(&mut self, text: &str) -> Result<(), Closed> {
        let connection = &self.stream.get_ref().connection;
        let _rest = connection.shared.hold_rest(Some(&connection.link), text.len());
        self.stream.send(Message::text(text)).await.map_err(|_| Closed)
    }

    /// Sends a fragment of a text message (RFC 6455 section 5.4). Nothing else may be sent before its last one.
    pub async fn send_part(&mut self, text: Vec<u8>, is_first: bool, is_last: bool) -> Result<(), Closed> {
        let connection = &self.stream.get_ref().connection;
        let _rest = connection.shared.hold_rest(Some(&connection.link), text.len());
        let kind = OpCode::Data(if is_first { Data::Text } else { Data::Continue });
        self.stream.send(Message::Frame(Frame::message(text, kind, is_last))).await.map_err(|_| Closed)
    }

    /// See [`Exchange::keep`].
    pub(crate) fn keep(&self, share: Option<Share>) {
        self.stream.get_ref().connection.link.keep(share);
    }

    /// Returns true if the server is shutting down and only finishes requests that are in flight.
    pub fn is_stopping(&self) -> bool {
        self.stream.get_ref().is_stopping()
    }

    /// Returns the back-pressure handle. Wait on it before producing a large message.
    pub fn room(&self) -> Room {
        Room(self.stream.get_ref().connection.shared.clone())
    }

    /// Closes the socket, and waits a moment for the client to do the same.
    pub async fn close(&mut self) -> Result<(), Closed> {
        let code = if self.is_stopping() { CloseCode::Away } else { CloseCode::Normal };
        let frame = CloseFrame { code, reason: Default::default() };
        let sent = self.stream.close(Some(frame)).await;
        self.stream.get_mut().last_words();
        // If the client has closed first, there is nothing to wait for.
        if sent.is_ok() {
            while let Ok(Some(_)) = self.receive().await {}
        }
        Ok(())
    }
}

/// Adapts a `Connection` to the I/O traits that tungstenite needs.
struct Wire<'a> {
    connection: &'a mut Connection,
    /// The phase in which to wait while there is nothing to read.
    waiting: Phase,
    /// The bytes received since the last message.
    come: usize,
}

impl Wire<'_> {
    fn is_stopping(&self) -> bool {
        self.connection.shared.is_stopping()
    }

    /// A complete message has arrived, and its bytes now belong to the handler.
    fn begin_message(&mut self) {
        self.come = 0;
        self.connection.release_body();
        self.connection.enter(self.waiting);
    }

    /// The close frame has been sent. From now on, the client has only the linger timeout to respond.
    fn last_words(&mut self) {
        self.waiting = Phase::Linger;
        self.connection.enter(Phase::Linger);
    }

    /// The phase to wait in. A partly received message has the same timeout as a request body.
    fn phase(&self) -> Phase {
        if self.come > 0 && self.waiting == Phase::Waiting { Phase::Body } else { self.waiting }
    }
}

impl AsyncRead for Wire<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            if self.is_stopping() {
                return Poll::Pending;
            }
            match self.connection.link.try_read_slice(buffer) {
                Ok(bytes) => {
                    self.come += bytes;
                    self.connection.shared.received(bytes);
                    self.connection.hold(bytes).map_err(io::Error::other)?;
                    return Poll::Ready(Ok(bytes));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.connection.enter(self.phase());
                    ready!(self.connection.link.poll_readable(cx))?;
                }
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}

impl AsyncWrite for Wire<'_> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            match self.connection.link.try_write(&[IoSlice::new(bytes)]) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.connection.enter(Phase::Write);
                    ready!(self.connection.link.poll_writable(cx))?;
                }
                written => {
                    self.connection.shared.sent(*written.as_ref().unwrap_or(&0));
                    self.connection.enter(self.phase());
                    return Poll::Ready(written);
                }
            }
        }
    }

    /// With TLS, the end of a message stays in the session if the socket was full.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Err(error) = self.connection.link.try_flush() {
            if error.kind() != io::ErrorKind::WouldBlock {
                return Poll::Ready(Err(error));
            }
            self.connection.enter(Phase::Write);
            ready!(self.connection.link.poll_writable(cx))?;
        }
        if self.connection.link.phase() == Phase::Write {
            self.connection.enter(self.phase());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection.link.end_output();
        Poll::Ready(Ok(()))
    }
}
