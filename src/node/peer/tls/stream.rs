//! A peer connection's byte stream, either plain TCP or TLS.

use std::{
    io,
    net::{Shutdown, TcpStream},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use async_io::Async;
use futures_lite::{
    future::yield_now,
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
};
use futures_rustls::TlsStream;
use rustix::net::sockopt;
use solder_base::types::NodeId;

use super::{Shown, handshake::Secured, identity, verifier::JOIN_BY_SIGNATURE};
use crate::peer::protocol::{BYE_TIMEOUT, SEND_BUFFER_BYTES, in_time};

pub(crate) enum Stream {
    Plain(Async<TcpStream>),
    Tls(Box<Secured>),
}

impl Stream {
    /// `None`: the connection is not encrypted.
    fn secured(&self) -> Option<&Secured> {
        match self {
            Stream::Plain(_) => None,
            Stream::Tls(secured) => Some(secured),
        }
    }

    /// The key that the other side has proven to hold, and its predecessors.
    pub(crate) fn shown(&self) -> Option<&Shown> {
        self.secured()?.shown.as_ref()
    }

    /// Tells whether the other side's certificate is for this member.
    pub(crate) fn is_of(&self, member: NodeId) -> bool {
        let chain = self.secured().and_then(|secured| secured.session.get_ref().1.peer_certificates());
        chain.and_then(|chain| chain.first()).is_some_and(|certificate| identity::is_of(certificate, member))
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.secured().is_some()
    }

    /// Tells whether both sides support proving the secret by a signature.
    pub(crate) fn joins_by_signature(&self) -> bool {
        let protocol = self.secured().and_then(|secured| secured.session.get_ref().1.alpn_protocol());
        protocol == Some(JOIN_BY_SIGNATURE)
    }

    /// Exports TLS keying material, which only the two ends of this connection know. It differs for each label.
    pub(crate) fn exporter(&self, label: &[u8]) -> io::Result<[u8; 32]> {
        let secured = self.secured().ok_or_else(|| io::Error::other("a plain connection has no keys"))?;
        let exported = match &secured.session {
            TlsStream::Client(session) => session.get_ref().1.export_keying_material([0; 32], label, None),
            TlsStream::Server(session) => session.get_ref().1.export_keying_material([0; 32], label, None),
        };
        exported.map_err(io::Error::other)
    }
}

/// Sets the socket's options; see `limits`. Frames are collected before a write, so Nagle's delay would gain nothing.
pub(crate) fn tune(socket: &Async<TcpStream>, silence: Duration) -> io::Result<()> {
    sockopt::set_tcp_nodelay(socket, true)?;
    sockopt::set_tcp_user_timeout(socket, u32::try_from(silence.as_millis()).unwrap_or(u32::MAX))?;
    Ok(sockopt::set_socket_send_buffer_size(socket, SEND_BUFFER_BYTES)?)
}

/// Closes the connection cleanly without a response, so that the other side logs no warning.
pub(crate) async fn leave(mut stream: Stream) {
    // Errors of closing do not matter.
    let _ = in_time(BYE_TIMEOUT, stream.close()).await;
}

pub(crate) async fn send(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Sends the last bytes of this side, and waits until the other side closes.
pub(crate) async fn finish(mut stream: Stream, bytes: &[u8]) {
    if send(&mut stream, bytes).await.is_ok() {
        close(stream).await;
    }
}

/// Waits until the other side closes, so that what was sent is not lost in a reset.
pub(crate) async fn close(mut stream: Stream) {
    if stream.close().await.is_err() {
        return;
    }
    let mut rest = [0; 256];
    while stream.read(&mut rest).await.is_ok_and(|bytes| bytes > 0) {
        yield_now().await;
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            Stream::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Stream::Tls(secured) => Pin::new(&mut secured.session).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            Stream::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            Stream::Tls(secured) => Pin::new(&mut secured.session).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Stream::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Stream::Tls(secured) => Pin::new(&mut secured.session).poll_flush(cx),
        }
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            // The socket's own `poll_close` only flushes, so shut it down explicitly. TLS sends `close_notify` itself.
            Stream::Plain(socket) => Poll::Ready(socket.get_ref().shutdown(Shutdown::Write)),
            Stream::Tls(secured) => Pin::new(&mut secured.session).poll_close(cx),
        }
    }
}
