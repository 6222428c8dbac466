//! The client's transport, with or without TLS, and its HTTPS settings.

use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::{fmt, io};

use futures_lite::{AsyncRead, AsyncWrite};
use futures_rustls::TlsConnector;
use futures_rustls::client::TlsStream;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, OtherError};
use solder_client_base::secret::Secret;
use solder_client_base::tls::{ClientCertificate, Trust, UnknownBoard, Unsupported};

/// Why a connection to a server of another cluster fails.
pub(super) const ANOTHER_CA: &str = "the server's certificate is from another CA, so this is a \
                                     different server or cluster. After a recovery, log in with a \
                                     new token";

/// A client's HTTPS settings: which servers it trusts, and which credentials it sends.
pub struct Security {
    config: Arc<ClientConfig>,
    /// The value of the `Authorization` header.
    authorization: Option<Secret>,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The TLS configuration is long, and has the client's key.
        f.write_str("Security")
    }
}

impl Security {
    /// `authorization` is sent only over HTTPS. Fails if the client certificate does not match its
    /// key.
    pub fn new(
        trust: &Trust,
        client_cert: Option<ClientCertificate>,
        authorization: Option<String>,
    ) -> Result<Security, String> {
        let config = Arc::new(trust.config(client_cert)?);
        Ok(Security { config, authorization: authorization.map(Secret::new) })
    }

    pub(super) fn authorization(&self) -> Option<&str> {
        self.authorization.as_ref().map(|header| header.expose().as_str())
    }
}

/// A connected socket, with or without TLS.
pub(super) enum Transport {
    Plain(Box<dyn Socket>),
    Tls(Box<TlsStream<Box<dyn Socket>>>),
}

/// The I/O traits that plain and TLS streams have in common.
pub(super) trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for T {}

/// A TCP or unix socket.
pub(super) trait Socket: ReadWrite + AsFd + Sync {}

impl<T: ReadWrite + AsFd + Sync> Socket for T {}

impl Transport {
    /// Returns the byte stream to read from and write to.
    pub(super) fn stream(&mut self) -> &mut dyn ReadWrite {
        match self {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => stream,
        }
    }

    /// Performs the TLS handshake with the server `host` on a connected socket.
    pub(super) async fn connect_tls(
        socket: Box<dyn Socket>,
        host: &str,
        security: &Security,
    ) -> io::Result<Transport> {
        // The zone of an IPv6 address, as in `fe80::1%eth0`, is not part of the server's name.
        let host = host.split('%').next().unwrap_or_default();
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;

        let handshake = TlsConnector::from(security.config.clone()).connect(name, socket);
        let stream = handshake.await.map_err(explain_tls_error)?;
        Ok(Transport::Tls(Box::new(stream)))
    }

    /// The certificate chain that the server presented, in DER. Empty if there is none.
    pub(super) fn peer_certificates(&self) -> Vec<Vec<u8>> {
        let Transport::Tls(stream) = self else { return Vec::new() };

        let (_socket, session) = stream.get_ref();
        session.peer_certificates().unwrap_or_default().iter().map(|der| der.to_vec()).collect()
    }

    /// Returns true if no data is waiting and the server has not closed the connection. With TLS, a
    /// false result may have consumed a byte, so the connection must not be reused.
    pub(super) fn is_idle(&mut self) -> bool {
        match self {
            Transport::Plain(socket) => {
                let peeked = recv(&*socket, &mut [0_u8; 1], RecvFlags::PEEK);
                peeked.is_err_and(|error| error == Errno::WOULDBLOCK)
            }
            // TLS control messages do not count as data, so read through the TLS layer.
            Transport::Tls(stream) => {
                let mut context = Context::from_waker(Waker::noop());
                Pin::new(stream).poll_read(&mut context, &mut [0]).is_pending()
            }
        }
    }
}

/// Replaces common TLS handshake errors with a plain explanation. `ErrorKind` classifies these
/// texts by the phrases "from another CA", "certificate" and "matches no board".
fn explain_tls_error(error: io::Error) -> io::Error {
    let tls_error = error.get_ref().and_then(|source| source.downcast_ref());
    let explanation = match tls_error {
        // `BadSignature` means that a CA with the same name but a different key signed it.
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => ANOTHER_CA,
        Some(rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => "the server's certificate has expired, or the local clock is wrong",
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => "the server's certificate is for another name. Use a name or address that it lists",
        Some(rustls::Error::InvalidCertificate(cause))
            if let Some(kind) = Unsupported::from_error(cause) =>
        {
            &format!("the server's certificate {}", kind.description())
        }
        Some(rustls::Error::Other(OtherError(source))) if source.is::<UnknownBoard>() => {
            "the server's key matches no board that this login knows, so no secret was sent. If \
             boards were restored or replaced while this machine was offline, run \
             `solder login --forget-boards`"
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            "the server does not use https on this port. Put http:// before its address"
        }
        _ => return error,
    };

    io::Error::new(error.kind(), explanation)
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _, Write as _};
    use std::os::unix::net::UnixStream;
    use std::thread;

    use async_io::{Async, block_on};
    use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _};
    use rustls::{ServerConfig, ServerConnection, StreamOwned};

    use super::*;

    type Server = StreamOwned<ServerConnection, UnixStream>;

    /// Connects to a server that runs `serve` on another thread.
    fn connect<T: Send + 'static>(
        trust: Trust,
        serve: impl FnOnce(Server) -> T + Send + 'static,
    ) -> (io::Result<Transport>, thread::JoinHandle<T>) {
        let identity = rcgen::generate_simple_self_signed(["board".to_owned()]).unwrap();
        let key = identity.signing_key.serialize_der().try_into().unwrap();
        let builder =
            ServerConfig::builder_with_provider(solder_client_base::tls::crypto_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = builder.with_single_cert(vec![identity.cert.der().clone()], key).unwrap();

        let (near, far) = UnixStream::pair().unwrap();
        let session = ServerConnection::new(config.into()).unwrap();
        let server = thread::spawn(|| serve(StreamOwned::new(session, far)));

        let security = Security::new(&trust, None, None).unwrap();
        let socket = Box::new(Async::new(near).unwrap());
        (block_on(Transport::connect_tls(socket, "board", &security)), server)
    }

    #[test]
    fn transfers_more_than_the_buffers_hold_and_detects_truncation() {
        for is_closed_properly in [true, false] {
            let (transport, server) = connect(Trust::Any, move |mut server| {
                let mut request = Vec::new();
                server.read_to_end(&mut request).unwrap();
                server.write_all(&request).unwrap();
                if is_closed_properly {
                    server.conn.send_close_notify();
                }
                server.flush().unwrap();
            });

            let mut transport = transport.unwrap();
            let stream = transport.stream();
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
        let (transport, server) =
            connect(Trust::Pinned([0; 32]), |mut server| server.read(&mut [0]));

        assert_eq!(transport.err().unwrap().to_string(), ANOTHER_CA);
        let error = server.join().unwrap().unwrap_err().downcast::<rustls::Error>().unwrap();
        assert_eq!(error, rustls::Error::AlertReceived(rustls::AlertDescription::UnknownCA));
    }

    #[test]
    fn a_handshake_fails_if_the_server_hangs_up() {
        let (transport, _) =
            connect(Trust::Any, |mut server| server.conn.read_tls(&mut server.sock));

        assert_eq!(transport.err().unwrap().kind(), ErrorKind::UnexpectedEof);
    }

    #[test]
    fn only_an_open_connection_without_data_is_idle() {
        let endings: [fn(&mut Server); 3] = [
            |server| server.conn.writer().write_all(b"x").unwrap(),
            |server| server.conn.send_close_notify(),
            |server| server.sock.shutdown(std::net::Shutdown::Write).unwrap(),
        ];

        for end in endings {
            let (transport, server) = connect(Trust::Any, |mut server| {
                // This also sends session tickets, which are not data.
                server.flush().unwrap();
                server
            });
            let (mut transport, mut server) = (transport.unwrap(), server.join().unwrap());
            assert!(transport.is_idle());

            end(&mut server);
            server.flush().unwrap();
            assert!(!transport.is_idle());
        }
    }
}
