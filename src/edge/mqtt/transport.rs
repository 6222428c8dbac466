//! The byte stream to a broker, with or without TLS. Also turns TLS errors into messages that
//! suggest a fix.

use std::io;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::SystemTime;

use async_io::Async;
use futures_lite::{AsyncRead, AsyncWrite};
use futures_rustls::TlsConnector;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error};
use solder_base::logging::format_utc;
use solder_base::tls::{self, Clock, Trust};

use super::{Broker, Tls};

/// The message for a handshake that finds no common version or cipher.
const TOO_OLD: &str = "the broker supports neither TLS 1.3 nor TLS 1.2 with ECDHE. Update the broker, or change its settings";

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// The stream that a session reads from and writes to.
pub(super) type Transport = Box<dyn Stream>;

/// Performs the TLS handshake, if TLS is configured. The error is a message for the user.
pub(super) async fn maybe_tls(
    socket: Async<TcpStream>,
    broker: &Broker,
) -> Result<Transport, String> {
    if broker.tls == Tls::Off {
        return Ok(Box::new(socket));
    }
    let tls = broker.tls.clone();
    // The file is read for each connection, so a new CA needs no restart.
    let config = smol::unblock(move || config(&tls)).await?;
    let name = ServerName::try_from(broker.host.clone()).map_err(|_| {
        format!(
            "{:?} is not a valid name for a certificate. Use a host name or an IP address",
            broker.host
        )
    })?;
    let connected = TlsConnector::from(Arc::new(config)).connect(name, socket).await;
    Ok(Box::new(connected.map_err(|error| handshake_error(&error, broker))?))
}

fn config(tls: &Tls) -> Result<ClientConfig, String> {
    let trusted = match tls {
        Tls::Ca(file) => {
            tls::read_certificates(file).map_err(|error| format!("mqtt-ca: {error}"))?
        }
        Tls::Off | Tls::SystemCas => tls::system_authorities()
            .map_err(|error| format!("{error}, or set `mqtt-ca` to the broker's CA certificate"))?,
    };
    Trust::Listed(trusted).config(None)
}

/// Describes an error on an established connection.
pub(super) fn describe_error(error: &io::Error) -> String {
    match tls_error(error) {
        // In TLS 1.3, a broker rejects a client only after the client has finished the handshake.
        Some(Error::AlertReceived(AlertDescription::CertificateRequired)) => {
            "the broker requires a client certificate, which Solder does not support for MQTT. Configure \
             the broker to accept a user and password (mosquitto: require_certificate false)"
                .to_owned()
        }
        _ => error.to_string(),
    }
}

fn handshake_error(error: &io::Error, broker: &Broker) -> String {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    match tls_error(error) {
        Some(Error::InvalidCertificate(error)) => certificate_error(error, broker),
        Some(Error::InvalidMessage(_)) => {
            format!("port {} does not use TLS. Brokers usually serve TLS on port 8883", broker.port)
        }
        Some(
            Error::PeerIncompatible(_)
            | Error::AlertReceived(
                AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure,
            ),
        ) => TOO_OLD.to_owned(),
        // Mosquitto closes the connection if the port does not use TLS.
        None if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) => {
            format!(
                "the broker closed the connection during the TLS handshake. Check that port {} uses TLS. \
                 Brokers usually serve TLS on port 8883",
                broker.port
            )
        }
        _ => format!("the TLS handshake failed: {error}"),
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref().and_then(|error| error.downcast_ref())
}

/// Explains why the broker's certificate was rejected, and how to fix that.
fn certificate_error(error: &CertificateError, broker: &Broker) -> String {
    match error {
        // `BadSignature` means that a trusted CA has the same name but a different key.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => match &broker.tls {
            Tls::Ca(file) => format!(
                "the broker's certificate is not signed by the CA in {}. Put the broker's CA certificate in \
                 that file",
                file.display()
            ),
            _ => "the broker's certificate is not signed by a CA that this system trusts. Set `mqtt-ca` to \
                 the broker's CA certificate"
                .to_owned(),
        },
        CertificateError::NotValidForNameContext { presented, .. } => name_mismatch(presented, &broker.host),
        CertificateError::ExpiredContext { time, not_after } => {
            expired(*time, *not_after, Clock(SystemTime::now).plausible_time().is_some())
        }
        // These webpki errors have no variant in `CertificateError`.
        other if has_variant(other, "UnsupportedCertVersion") => {
            "the broker's certificate uses X.509 version 1, which names no host. Create a certificate with \
             a subjectAltName (openssl x509 -extfile)"
                .to_owned()
        }
        other if has_variant(other, "CaUsedAsEndEntity") => {
            "the broker's certificate is self-signed. Copy it to this board, and set `mqtt-ca` to that file"
                .to_owned()
        }
        other => format!("the broker's certificate is invalid: {other}"),
    }
}

fn has_variant(error: &CertificateError, name: &str) -> bool {
    format!("{error:?}").contains(name)
}

/// `presented` holds the certificate's names in webpki's format, such as `DnsName("broker")`.
fn name_mismatch(presented: &[String], host: &str) -> String {
    let unwrap_name = |name: &String| {
        let inner = name.split_once('(').map_or(&**name, |(_, inner)| inner);
        inner.trim_matches(['(', ')', '"']).to_owned()
    };
    match presented {
        [] => format!(
            "the broker's certificate names no host (the Common Name is ignored). Create a certificate with \
             subjectAltName {host}"
        ),
        names => {
            let names = names.iter().map(unwrap_name).collect::<Vec<_>>().join(", ");
            format!(
                "the broker's certificate is for {names}, not for {host}. Use a name from the certificate \
                 in `mqtt`"
            )
        }
    }
}

/// Describes an expired certificate. If the clock is earlier than this version's release date,
/// `tls` uses that date instead.
fn expired(now: UnixTime, end: UnixTime, is_clock_set: bool) -> String {
    let day = |time: UnixTime| format_utc(time.as_secs())[..10].to_owned();
    let (now, end) = (day(now), day(end));
    if is_clock_set {
        format!(
            "the broker's certificate expired on {end}, and this board's date is {now}. Renew the \
             certificate, or set the clock if it is wrong"
        )
    } else {
        format!(
            "the broker's certificate expired on {end}, before this version of Solder was released. Renew \
             the certificate. This board's clock is not set, but that is not the cause"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::thread;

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
    fn connect(certificate: &rcgen::Certificate, key: &KeyPair, tls: Tls) -> Result<(), String> {
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        let shown = tls::ServerTlsSettings {
            chain: vec![certificate.der().clone()],
            key,
            client_authorities: vec![],
            policy: Default::default(),
        };
        let config = shown.config(Clock(SystemTime::now)).expect("they fit");
        serve(tls, move |socket| {
            let session = ServerConnection::new(config).expect("a session");
            let mut stream = StreamOwned::new(session, socket);
            let _ = stream.write_all(b"!").and_then(|()| stream.read(&mut [0]));
        })
    }

    fn serve(tls: Tls, broker: impl FnOnce(TcpStream) + Send + 'static) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address");
        let broker = thread::spawn(move || broker(listener.accept().expect("a client").0));
        let wanted = Broker { host: "127.0.0.1".into(), port: address.port(), user: None, tls };
        let ended = smol::block_on(async {
            let socket = Async::<TcpStream>::connect(address).await.expect("it listens");
            let mut stream = maybe_tls(socket, &wanted).await?;
            futures_lite::AsyncReadExt::read_exact(&mut stream, &mut [0])
                .await
                .map_err(|error| describe_error(&error))
        });
        broker.join().expect("it does not panic");
        ended
    }

    fn refusal(certificate: &rcgen::Certificate, key: &KeyPair, tls: Tls) -> String {
        connect(certificate, key, tls).expect_err("the broker is not trusted")
    }

    #[test]
    fn brokers_of_a_known_ca_are_trusted_and_others_are_refused_with_the_reason() {
        let dir = TempDir::new().expect("room");
        let (ours, other) = (Ca::new(), Ca::new());
        let file = |name: &str, pem: &str| {
            std::fs::write(dir.path().join(name), pem).expect("room");
            Tls::Ca(dir.path().join(name))
        };
        let (ca, wrong) = (file("ca", &ours.pem), file("other", &other.pem));
        let key = KeyPair::generate().expect("a key");
        let sign = |params: &CertificateParams| {
            params.signed_by(&key, &ours.issuer).expect("a certificate")
        };
        let good = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");

        assert_eq!(connect(&sign(&good), &key, ca.clone()), Ok(()));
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
        assert_eq!(connect(&sign(&new), &key, ca), Ok(()));
    }

    /// `openssl req -x509` makes such a certificate.
    #[test]
    fn a_certificate_that_nothing_else_signed_is_trusted_if_it_is_named() {
        let dir = TempDir::new().expect("room");
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.subject_alt_names = vec![SanType::DnsName("elsewhere".try_into().expect("a name"))];
        let own = params.self_signed(&key).expect("a certificate");
        let file = dir.path().join("broker.crt");
        std::fs::write(&file, own.pem()).expect("room");
        assert_eq!(connect(&own, &key, Tls::Ca(file)), Ok(()));
        let refused = refusal(&own, &key, Tls::SystemCas);
        assert!(refused.contains("`mqtt-ca`"), "{refused}");
    }

    #[test]
    fn a_port_without_tls_is_named() {
        let refused = serve(Tls::SystemCas, |mut socket| {
            let _ = socket
                .read(&mut [0; 1024])
                .and_then(|_| socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n"));
        });
        assert!(refused.is_err_and(|error| error.contains("does not use TLS")));
        let refused = serve(Tls::SystemCas, |mut socket| drop(socket.read(&mut [0; 1024])));
        assert!(refused.is_err_and(|error| error.contains("during the TLS handshake")));
    }

    #[test]
    fn expiry_by_a_clock_that_is_not_set() {
        let (now, end) = (UnixTime::since_unix_epoch, std::time::Duration::from_secs);
        let text = expired(now(end(86_400)), now(end(0)), false);
        assert!(text.contains("1970-01-01, before this version"), "{text}");
    }
}
