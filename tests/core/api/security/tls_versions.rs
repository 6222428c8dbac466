//! The flags that restrict TLS versions and cipher suites. With `--auto-tls`, each server creates
//! its own certificate.

use std::net::TcpStream;

use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, SupportedProtocolVersion};
use solder_base::tls::Trust;
use test_support::server::Server;

use super::requests::Outcome::Disconnected;
use super::requests::{get, with_tls};

type Versions = &'static [&'static SupportedProtocolVersion];

/// Connects with one of these TLS versions. Returns `None` if the handshake fails.
/// The client accepts any server certificate, and has none of its own.
fn negotiated_suite(server: &Server, versions: Versions) -> Option<CipherSuite> {
    let config = Trust::Any.config_with(None, versions).unwrap();
    let mut stream = with_tls(TcpStream::connect(server.address()).unwrap(), config);
    if get(&mut stream, "/version") == Disconnected {
        return None;
    }
    Some(stream.conn.negotiated_cipher_suite()?.suite())
}

#[test]
#[ignore = "slow"]
fn versions_and_cipher_suites_are_restricted() {
    const ONLY_TLS12: Versions = &[&TLS12];
    const ONLY_TLS13: Versions = &[&TLS13];

    // Solder does not implement the RC4 suite, so only ChaCha20 remains.
    let suites = "--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_RC4_128_SHA";
    let chacha = Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256);

    // A list of TLS 1.2 suites does not restrict TLS 1.3.
    let server = Server::new().args(["--auto-tls", suites]).started();
    assert_eq!(negotiated_suite(&server, ONLY_TLS12), chacha);
    assert!(negotiated_suite(&server, ONLY_TLS13).is_some());

    let server = Server::new().args(["--auto-tls", suites, "--tls-max-version=TLS1.2"]).started();
    assert_eq!(negotiated_suite(&server, rustls::ALL_VERSIONS), chacha);
    assert_eq!(negotiated_suite(&server, ONLY_TLS13), None);

    // A list with only a TLS 1.3 suite turns off TLS 1.2.
    let server =
        Server::new().args(["--auto-tls", "--cipher-suites=TLS_AES_128_GCM_SHA256"]).started();
    assert_eq!(negotiated_suite(&server, ONLY_TLS12), None);
    assert_eq!(negotiated_suite(&server, ONLY_TLS13), Some(CipherSuite::TLS13_AES_128_GCM_SHA256));
}
