//! The byte stream to a broker, with or without TLS. Also classifies the errors of the TLS library,
//! so that each message can suggest a fix.
//!
//! The broker's certificate must list the host as a `subjectAltName`, unless `mqtt-ca` contains
//! that certificate itself. A board connects even if its clock is not set yet.

use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use async_io::Async;
use futures_lite::{AsyncRead, AsyncWrite};
use futures_rustls::TlsConnector;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error};
use solder_base::blocking::unblock;
use solder_base::logging::format_utc;
use solder_base::tls::{self, Clock, TlsFileError, Trust};

use super::{Broker, Tls};

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// The stream that a session reads from and writes to.
pub(super) type Transport = Box<dyn Stream>;

/// Performs the TLS handshake, if TLS is configured.
pub(super) async fn maybe_tls(
    socket: Async<TcpStream>,
    broker: &Broker,
) -> Result<Transport, TransportError> {
    if broker.tls == Tls::Off {
        return Ok(Box::new(socket));
    }

    let tls = broker.tls.clone();
    // The file is read for each connection, so a new CA needs no restart.
    let config = unblock(move || client_config(&tls)).await?;
    let name = ServerName::try_from(broker.host.clone())
        .map_err(|_| TransportError::InvalidHost { host: broker.host.clone() })?;

    match TlsConnector::from(Arc::new(config)).connect(name, socket).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => Err(TransportError::from_handshake(error, broker)),
    }
}

/// Builds the TLS configuration. This blocks while it reads the trusted certificates.
fn client_config(tls: &Tls) -> Result<ClientConfig, TransportError> {
    let trusted = match tls {
        Tls::Ca(file) => tls::read_certificates(file).map_err(TransportError::CaFile)?,
        Tls::Off | Tls::SystemCas => {
            tls::system_authorities().map_err(TransportError::SystemCas)?
        }
    };

    Trust::Listed(trusted).config(None).map_err(|reason| TransportError::Config { reason })
}

/// A failure of the TLS handshake or of the established stream.
#[derive(Debug, thiserror::Error)]
pub(super) enum TransportError {
    #[error("mqtt-ca: {0}")]
    CaFile(#[source] TlsFileError),
    #[error("{0}, or set `mqtt-ca` to the broker's CA certificate")]
    SystemCas(#[source] TlsFileError),
    /// The TLS library has rejected the configuration.
    #[error("{reason}")]
    Config { reason: String },
    #[error("{host:?} is not a valid name for a certificate. Use a host name or an IP address")]
    InvalidHost { host: String },
    #[error("port {port} does not use TLS. Brokers usually serve TLS on port 8883")]
    NotTls { port: u16 },
    #[error(
        "the broker closed the connection during the TLS handshake. Check that port {port} uses \
         TLS. Brokers usually serve TLS on port 8883"
    )]
    ClosedDuringHandshake { port: u16 },
    #[error(
        "the broker supports neither TLS 1.3 nor TLS 1.2 with ECDHE. Update the broker, or change \
         its settings"
    )]
    Incompatible,
    #[error("the broker's certificate {0}")]
    Certificate(CertificateProblem),
    #[error("the TLS handshake failed: {0}")]
    Handshake(#[source] io::Error),
    #[error(
        "the broker requires a client certificate, which Solder does not support for MQTT. \
         Configure the broker to accept a user and password (mosquitto: require_certificate false)"
    )]
    ClientCertificateRequired,
    #[error(transparent)]
    Io(io::Error),
}

impl TransportError {
    /// Classifies an error on an established connection.
    pub(super) fn from_io(error: io::Error) -> TransportError {
        match tls_error(&error) {
            // In TLS 1.3, a broker rejects a client only after the client's handshake has finished.
            Some(Error::AlertReceived(AlertDescription::CertificateRequired)) => {
                Self::ClientCertificateRequired
            }
            _ => Self::Io(error),
        }
    }

    fn from_handshake(error: io::Error, broker: &Broker) -> TransportError {
        use AlertDescription::{HandshakeFailure, ProtocolVersion};
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

        match tls_error(&error) {
            Some(Error::InvalidCertificate(error)) => {
                Self::Certificate(CertificateProblem::classify(error, broker))
            }
            Some(Error::InvalidMessage(_)) => Self::NotTls { port: broker.port },
            Some(
                Error::PeerIncompatible(_)
                | Error::AlertReceived(ProtocolVersion | HandshakeFailure),
            ) => Self::Incompatible,
            // Mosquitto closes the connection if the port does not use TLS.
            None if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) => {
                Self::ClosedDuringHandshake { port: broker.port }
            }
            _ => Self::Handshake(error),
        }
    }
}

/// Returns the TLS library's error, if the I/O error wraps one.
fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref().and_then(|error| error.downcast_ref())
}

/// Why the broker's certificate was rejected. Each text follows "the broker's certificate".
#[derive(Debug, thiserror::Error)]
pub(super) enum CertificateProblem {
    #[error(
        "is not signed by the CA in {}. Put the broker's CA certificate in that file",
        ca_file.display()
    )]
    WrongCa { ca_file: PathBuf },
    #[error(
        "is not signed by a CA that this system trusts. Set `mqtt-ca` to the broker's CA \
         certificate"
    )]
    UnknownCa,
    #[error(
        "names no host (the Common Name is ignored). Create a certificate with subjectAltName \
         {host}"
    )]
    NoNames { host: String },
    #[error(
        "is for {}, not for {host}. Use a name from the certificate in `mqtt`",
        names.join(", ")
    )]
    WrongNames { names: Vec<String>, host: String },
    #[error(
        "expired on {}, and this board's date is {}. Renew the certificate, or set the clock if it \
         is wrong",
        date(*not_after),
        date(*now)
    )]
    Expired { not_after: UnixTime, now: UnixTime },
    /// If the clock is earlier than this version's release date, `tls` uses that date instead.
    #[error(
        "expired on {}, before this version of Solder was released. Renew the certificate. This \
         board's clock is not set, but that is not the cause",
        date(*not_after)
    )]
    ExpiredBeforeRelease { not_after: UnixTime },
    #[error(
        "uses X.509 version 1, which names no host. Create a certificate with a subjectAltName \
         (openssl x509 -extfile)"
    )]
    Version1,
    #[error("is self-signed. Copy it to this board, and set `mqtt-ca` to that file")]
    SelfSigned,
    #[error("is invalid: {0}")]
    Invalid(CertificateError),
}

impl CertificateProblem {
    fn classify(error: &CertificateError, broker: &Broker) -> CertificateProblem {
        let host = broker.host.clone();
        // Some webpki errors have no variant in `CertificateError`, which only wraps them.
        let wraps = |variant: &str| format!("{error:?}").contains(variant);

        match error {
            // `BadSignature` means that a trusted CA has the same name but a different key.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => match &broker.tls {
                Tls::Ca(file) => Self::WrongCa { ca_file: file.clone() },
                Tls::Off | Tls::SystemCas => Self::UnknownCa,
            },
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
                Self::NoNames { host }
            }
            CertificateError::NotValidForNameContext { presented, .. } => {
                let names = presented.iter().map(|name| bare_name(name)).collect();
                Self::WrongNames { names, host }
            }
            &CertificateError::ExpiredContext { time, not_after } => {
                match Clock(SystemTime::now).plausible_time() {
                    Some(_) => Self::Expired { not_after, now: time },
                    None => Self::ExpiredBeforeRelease { not_after },
                }
            }
            _ if wraps("UnsupportedCertVersion") => Self::Version1,
            _ if wraps("CaUsedAsEndEntity") => Self::SelfSigned,
            other => Self::Invalid(other.clone()),
        }
    }
}

/// Extracts the name from webpki's format, such as `DnsName("broker")`.
fn bare_name(presented: &str) -> String {
    let inner = presented.split_once('(').map_or(presented, |(_, inner)| inner);
    inner.trim_matches(['(', ')', '"']).to_owned()
}

fn date(time: UnixTime) -> String {
    format_utc(time.as_secs())[.."YYYY-MM-DD".len()].to_owned()
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::time::Duration;
    use std::{fs, thread};

    use futures_lite::AsyncReadExt as _;
    use rcgen::{
        BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType, date_time_ymd,
    };
    use rustls::pki_types::PrivateKeyDer;
    use rustls::{ServerConnection, StreamOwned};
    use tempfile::TempDir;

    use super::*;

    struct Ca {
        issuer: Issuer<'static, KeyPair>,
        pem: String,
    }

    impl Ca {
        fn new() -> Ca {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let key = KeyPair::generate().expect("a key");
            let pem = params.self_signed(&key).expect("a certificate").pem();
            Ca { issuer: Issuer::new(params, key), pem }
        }
    }

    /// Connects to a broker that presents this certificate and sends one byte.
    fn connect(
        certificate: &rcgen::Certificate,
        key: &KeyPair,
        tls: Tls,
    ) -> Result<(), TransportError> {
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        let settings = tls::ServerTlsSettings {
            chain: vec![certificate.der().clone()],
            key,
            client_authorities: vec![],
            policy: Default::default(),
        };
        let config = settings.config(Clock(SystemTime::now)).expect("a matching key");

        serve(tls, move |socket| {
            let session = ServerConnection::new(config).expect("a session");
            let mut stream = StreamOwned::new(session, socket);
            let _ = stream.write_all(b"!").and_then(|()| stream.read(&mut [0]));
        })
    }

    /// Runs `broker` on a thread, connects to it, and reads one byte.
    fn serve(
        tls: Tls,
        broker: impl FnOnce(TcpStream) + Send + 'static,
    ) -> Result<(), TransportError> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address");
        let serving = thread::spawn(move || {
            let (socket, _) = listener.accept().expect("a client");
            broker(socket);
        });

        let settings = Broker { host: "127.0.0.1".into(), port: address.port(), user: None, tls };
        let result = smol::block_on(async {
            let socket = Async::<TcpStream>::connect(address).await.expect("the broker listens");
            let mut stream = maybe_tls(socket, &settings).await?;
            stream.read_exact(&mut [0]).await.map_err(TransportError::from_io)
        });

        serving.join().expect("the broker does not panic");
        result
    }

    fn refusal(certificate: &rcgen::Certificate, key: &KeyPair, tls: Tls) -> String {
        connect(certificate, key, tls).expect_err("the broker is not trusted").to_string()
    }

    #[test]
    fn accepts_trusted_certificates_and_explains_rejections() {
        let dir = TempDir::new().expect("a temporary directory");
        let trust_file = |name: &str, pem: &str| {
            fs::write(dir.path().join(name), pem).expect("a writable directory");
            Tls::Ca(dir.path().join(name))
        };
        let ours = Ca::new();
        let ca = trust_file("ca", &ours.pem);
        let wrong = trust_file("other", &Ca::new().pem);

        let key = KeyPair::generate().expect("a key");
        let sign = |params: &CertificateParams| {
            params.signed_by(&key, &ours.issuer).expect("a certificate")
        };
        let good = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");

        connect(&sign(&good), &key, ca.clone()).unwrap();

        let refused = refusal(&sign(&good), &key, wrong);
        assert!(refused.contains("is not signed by the CA in"), "{refused}");

        let refused = refusal(&sign(&good), &key, Tls::SystemCas);
        assert!(refused.contains("`mqtt-ca`"), "{refused}");

        let refused = refusal(&sign(&good), &key, Tls::Ca(dir.path().join("none")));
        assert!(refused.contains("mqtt-ca: ") && refused.contains("No such file"), "{refused}");

        let named = CertificateParams::new(["broker.local".to_owned()]).expect("a name");
        let refused = refusal(&sign(&named), &key, ca.clone());
        assert!(refused.contains("is for broker.local, not for 127.0.0.1"), "{refused}");

        let refused = refusal(&sign(&CertificateParams::default()), &key, ca.clone());
        assert!(
            refused.contains("Create a certificate with subjectAltName 127.0.0.1"),
            "{refused}"
        );

        let mut old = good.clone();
        old.not_after = date_time_ymd(2025, 3, 1);
        let refused = refusal(&sign(&old), &key, ca.clone());
        assert!(refused.contains("expired on 2025-03-01, and"), "{refused}");

        // As if the clock of this board were behind.
        let mut new = good;
        new.not_before = date_time_ymd(2090, 1, 1);
        connect(&sign(&new), &key, ca).unwrap();
    }

    /// `openssl req -x509` makes such a certificate.
    #[test]
    fn trusts_a_self_signed_certificate_only_from_the_ca_file() {
        let dir = TempDir::new().expect("a temporary directory");
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.subject_alt_names = vec![SanType::DnsName("elsewhere".try_into().expect("a name"))];
        let own = params.self_signed(&key).expect("a certificate");

        let file = dir.path().join("broker.crt");
        fs::write(&file, own.pem()).expect("a writable directory");

        connect(&own, &key, Tls::Ca(file)).unwrap();

        let refused = refusal(&own, &key, Tls::SystemCas);
        assert!(refused.contains("`mqtt-ca`"), "{refused}");
    }

    #[test]
    fn detects_a_port_without_tls() {
        let refused = serve(Tls::SystemCas, |mut socket| {
            if socket.read(&mut [0; 1024]).is_ok() {
                let _ = socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
            }
        });
        assert!(matches!(refused, Err(TransportError::NotTls { .. })), "{refused:?}");

        let refused = serve(Tls::SystemCas, |mut socket| {
            let _ = socket.read(&mut [0; 1024]);
        });
        assert!(
            matches!(refused, Err(TransportError::ClosedDuringHandshake { .. })),
            "{refused:?}"
        );
    }

    #[test]
    fn explains_expiry_when_the_clock_is_not_set() {
        let not_after = UnixTime::since_unix_epoch(Duration::ZERO);

        let text = CertificateProblem::ExpiredBeforeRelease { not_after }.to_string();
        assert!(text.contains("1970-01-01, before this version"), "{text}");
    }
}
