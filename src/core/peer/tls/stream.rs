//! A peer connection's byte stream, either plain TCP or TLS.
//!
//! `PeerStream` also exposes what the TLS handshake established about the other side. The functions
//! below it configure a socket, and close a stream without losing the last bytes that were sent.

use std::io;
use std::net::{IpAddr, Shutdown, TcpStream};
use std::os::fd::AsRawFd as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use async_io::Async;
use futures_lite::future::yield_now;
use futures_lite::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use futures_rustls::TlsStream;
use rustix::net::sockopt;
use rustls::CommonState;
use rustls::pki_types::CertificateDer;
use solder_base::types::NodeId;

use super::{PresentedKeys, identity};
use crate::protocol::{BYE_TIMEOUT, SEND_BUFFER_BYTES, with_timeout};

/// How much input is discarded at a time while closing. Little or none is expected.
const DISCARD_BYTES: usize = 256;

pub(crate) enum PeerStream {
    Plain(Async<TcpStream>),
    Tls(Box<TlsSession>),
}

/// A session after its handshake.
pub(crate) struct TlsSession {
    pub(crate) session: TlsStream<Async<TcpStream>>,
    /// The keys that the other side presented, if any.
    pub(crate) peer_keys: Option<PresentedKeys>,
}

impl PeerStream {
    /// `None`: the connection is not encrypted.
    fn tls(&self) -> Option<&TlsSession> {
        match self {
            PeerStream::Plain(_) => None,
            PeerStream::Tls(tls) => Some(tls),
        }
    }

    /// What the TLS handshake negotiated, or `None` if the connection is not encrypted.
    fn tls_state(&self) -> Option<&CommonState> {
        let (_socket, state) = self.tls()?.session.get_ref();
        Some(state)
    }

    /// The hashes of the key that the other side has proven to hold, and of the keys that it had
    /// before key renewals.
    pub(crate) fn peer_keys(&self) -> Option<&PresentedKeys> {
        self.tls()?.peer_keys.as_ref()
    }

    /// Tells whether the other side's certificate is for this member.
    pub(crate) fn has_certificate_for(&self, member: NodeId) -> bool {
        match self.tls_state().and_then(CommonState::peer_certificates) {
            Some([leaf, ..]) => identity::is_for_member(leaf, member),
            _ => false,
        }
    }

    /// The certificates that the other side presented.
    pub(crate) fn peer_chain(&self) -> &[CertificateDer<'static>] {
        self.tls_state().and_then(CommonState::peer_certificates).unwrap_or_default()
    }

    /// The last certificate that the other side presented, which should be its CA's. It is not
    /// verified.
    pub(crate) fn presented_ca(&self) -> Option<CertificateDer<'static>> {
        self.peer_chain().last().cloned()
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls().is_some()
    }

    pub(crate) fn remote_ip(&self) -> Option<IpAddr> {
        let socket = match self {
            PeerStream::Plain(socket) => socket,
            PeerStream::Tls(tls) => tls.session.get_ref().0,
        };
        Some(socket.get_ref().peer_addr().ok()?.ip().to_canonical())
    }

    /// Exports TLS keying material, which only the two ends of this connection know. It differs for
    /// each label.
    pub(crate) fn exporter(&self, label: &[u8]) -> io::Result<[u8; 32]> {
        let Some(tls) = self.tls() else {
            return Err(io::Error::other("the connection does not use TLS, so it has no keys"));
        };

        let exported = match &tls.session {
            TlsStream::Client(session) => {
                let (_socket, connection) = session.get_ref();
                connection.export_keying_material([0; 32], label, None)
            }
            TlsStream::Server(session) => {
                let (_socket, connection) = session.get_ref();
                connection.export_keying_material([0; 32], label, None)
            }
        };
        exported.map_err(io::Error::other)
    }
}

/// Makes the connection fail if sent data is not acknowledged within `ack_timeout`, and limits the
/// send buffer, in which heartbeats would be delayed. Frames are collected before a write, so
/// Nagle's delay would gain nothing.
pub(crate) fn configure_socket(socket: &Async<TcpStream>, ack_timeout: Duration) -> io::Result<()> {
    let ack_timeout_ms = u32::try_from(ack_timeout.as_millis()).unwrap_or(u32::MAX);

    sockopt::set_tcp_nodelay(socket, true)?;
    sockopt::set_tcp_user_timeout(socket, ack_timeout_ms)?;
    sockopt::set_socket_send_buffer_size(socket, SEND_BUFFER_BYTES)?;
    limit_retransmission_delay(socket);
    Ok(())
}

/// Makes TCP retransmit at least once a second. It normally doubles the delay each time, so a Wi-Fi
/// gap of 3 s can stall a connection for 6 s, which is long enough for a board's lease to expire.
#[allow(unsafe_code)]
fn limit_retransmission_delay(socket: &Async<TcpStream>) {
    // From linux/tcp.h. Kernels before 6.15 reject the option, and keep their default.
    const TCP_RTO_MAX_MS: libc::c_int = 44;

    let delay_ms: libc::c_int = 1000;
    let pointer = (&raw const delay_ms).cast::<libc::c_void>();
    let size = size_of_val(&delay_ms) as libc::socklen_t;

    // SAFETY: the socket is open, and the kernel reads `size` bytes of `delay_ms`.
    unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, TCP_RTO_MAX_MS, pointer, size);
    }
}

/// Closes the connection cleanly without a response, so that the other side logs no warning.
pub(crate) async fn close_quietly(mut stream: PeerStream) {
    // The connection is abandoned anyway, so errors do not matter.
    let _ = with_timeout(BYE_TIMEOUT, stream.close()).await;
}

pub(crate) async fn send(writer: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

/// Sends the last bytes of this side, and waits until the other side closes.
pub(crate) async fn send_and_close(mut stream: PeerStream, bytes: &[u8]) {
    if send(&mut stream, bytes).await.is_ok() {
        close_and_drain(stream).await;
    }
}

/// Closes this side, and discards input until the other side closes. Dropping a socket with unread
/// input resets the connection, which can lose what was sent. This function has no timeout.
pub(crate) async fn close_and_drain(mut stream: PeerStream) {
    if stream.close().await.is_err() {
        return;
    }

    let mut discard = [0; DISCARD_BYTES];
    while stream.read(&mut discard).await.is_ok_and(|bytes| bytes > 0) {
        yield_now().await;
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            PeerStream::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            PeerStream::Tls(tls) => Pin::new(&mut tls.session).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            PeerStream::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            PeerStream::Tls(tls) => Pin::new(&mut tls.session).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            PeerStream::Plain(socket) => Pin::new(socket).poll_flush(cx),
            PeerStream::Tls(tls) => Pin::new(&mut tls.session).poll_flush(cx),
        }
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            // The socket's own `poll_close` only flushes, so shut it down explicitly. TLS sends
            // `close_notify` itself.
            PeerStream::Plain(socket) => Poll::Ready(socket.get_ref().shutdown(Shutdown::Write)),
            PeerStream::Tls(tls) => Pin::new(&mut tls.session).poll_close(cx),
        }
    }
}
