//! Runs a rustls client session over an async socket.
//!
//! A write only encrypts into the session's bounded buffer. The next write or a flush sends it.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_lite::{AsyncRead, AsyncWrite};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection};

pub(super) struct TlsStream<S> {
    socket: S,
    session: ClientConnection,
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream<S> {
    /// Performs the handshake. If TLS fails, the error wraps a `rustls::Error`.
    pub(super) async fn connect(
        socket: S,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<TlsStream<S>> {
        let session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        let mut stream = TlsStream { socket, session };

        loop {
            poll_fn(|context| stream.poll_send(context)).await?;
            if !stream.session.is_handshaking() {
                return Ok(stream);
            }
            if poll_fn(|context| stream.poll_receive(context)).await? == 0 {
                return Err(io::Error::new(ErrorKind::UnexpectedEof, "tls handshake eof"));
            }
        }
    }

    pub(super) fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        self.session.peer_certificates().unwrap_or_default()
    }

    /// Sends all records that the session has queued.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = NonBlocking { socket: &mut self.socket, context };
        while self.session.wants_write() {
            if ready!(to_poll(self.session.write_tls(&mut socket)))? == 0 {
                return Poll::Ready(Err(ErrorKind::WriteZero.into()));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Reads from the socket once, and decrypts. Returns 0 if the server has closed the connection.
    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut socket = NonBlocking { socket: &mut self.socket, context };
        let bytes = ready!(to_poll(self.session.read_tls(&mut socket)))?;

        if let Err(error) = self.session.process_new_packets() {
            // The session has queued an alert that tells the server why. It is not worth a wait.
            let _ = self.poll_send(context);
            return Poll::Ready(Err(io::Error::new(ErrorKind::InvalidData, error)));
        }
        Poll::Ready(Ok(bytes))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    /// Fails with `UnexpectedEof` if the connection ends without TLS's closing message.
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            if let Poll::Ready(result) = to_poll(self.session.reader().read(buffer)) {
                return Poll::Ready(result);
            }
            ready!(self.poll_receive(context))?;
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(context))?;
        Poll::Ready(self.session.writer().write(bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.session.send_close_notify();
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.socket).poll_close(context)
    }
}

/// An async socket with the I/O traits that rustls needs. After `WouldBlock`, the task is woken
/// when the socket is ready.
struct NonBlocking<'a, 'b, S> {
    socket: &'a mut S,
    context: &'a mut Context<'b>,
}

impl<S: AsyncRead + Unpin> Read for NonBlocking<'_, '_, S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        from_poll(Pin::new(&mut self.socket).poll_read(self.context, buffer))
    }
}

impl<S: AsyncWrite + Unpin> Write for NonBlocking<'_, '_, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        from_poll(Pin::new(&mut self.socket).poll_write(self.context, bytes))
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        from_poll(Pin::new(&mut self.socket).poll_write_vectored(self.context, slices))
    }

    fn flush(&mut self) -> io::Result<()> {
        from_poll(Pin::new(&mut self.socket).poll_flush(self.context))
    }
}

fn from_poll<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

fn to_poll<T>(result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;
    use std::thread;

    use async_io::{Async, block_on};
    use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _};
    use rustls::{CertificateError, ServerConfig, ServerConnection, StreamOwned};
    use solder_common::tls::Trust;

    use super::*;

    type Server = StreamOwned<ServerConnection, UnixStream>;

    /// Connects to a server that runs `serve` on another thread.
    fn connect<T: Send + 'static>(
        trust: Trust,
        serve: impl FnOnce(Server) -> T + Send + 'static,
    ) -> (io::Result<TlsStream<Async<UnixStream>>>, thread::JoinHandle<T>) {
        let identity = rcgen::generate_simple_self_signed(["board".to_owned()]).unwrap();
        let key = identity.signing_key.serialize_der().try_into().unwrap();
        let builder =
            ServerConfig::builder_with_provider(solder_common::tls::crypto_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = builder.with_single_cert(vec![identity.cert.der().clone()], key).unwrap();

        let (near, far) = UnixStream::pair().unwrap();
        let session = ServerConnection::new(config.into()).unwrap();
        let server = thread::spawn(|| serve(StreamOwned::new(session, far)));

        let (config, name) = (trust.config(None).unwrap(), "board".try_into().unwrap());
        (block_on(TlsStream::connect(Async::new(near).unwrap(), config.into(), name)), server)
    }

    #[test]
    fn transfers_more_than_the_buffers_hold_and_detects_truncation() {
        for is_closed_properly in [true, false] {
            let (stream, server) = connect(Trust::Any, move |mut server| {
                let mut request = Vec::new();
                server.read_to_end(&mut request).unwrap();
                server.write_all(&request).unwrap();
                if is_closed_properly {
                    server.conn.send_close_notify();
                }
                server.flush().unwrap();
            });

            let mut stream = stream.unwrap();
            let request: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
            block_on(stream.write_all(&request)).unwrap();
            block_on(stream.close()).unwrap();

            let mut response = Vec::new();
            let error = block_on(stream.read_to_end(&mut response)).err().map(|error| error.kind());
            assert!(response == request);
            assert_eq!(error, (!is_closed_properly).then_some(ErrorKind::UnexpectedEof));
            server.join().unwrap();
        }
    }

    #[test]
    fn both_sides_learn_why_a_handshake_failed() {
        let (stream, server) = connect(Trust::Pinned([0; 32]), |mut server| server.read(&mut [0]));

        let error = stream.err().unwrap().downcast::<rustls::Error>().unwrap();
        assert_eq!(error, CertificateError::UnknownIssuer.into());
        let error = server.join().unwrap().unwrap_err().downcast::<rustls::Error>().unwrap();
        assert_eq!(error, rustls::Error::AlertReceived(rustls::AlertDescription::UnknownCA));
    }

    #[test]
    fn a_handshake_fails_if_the_server_hangs_up() {
        let (stream, _) = connect(Trust::Any, |mut server| server.conn.read_tls(&mut server.sock));

        assert_eq!(stream.err().unwrap().kind(), ErrorKind::UnexpectedEof);
    }
}
