//! Which clients may use HTTPS, and with which TLS versions and cipher suites.
//!
//! `https_status` returns `None` if the server rejects the TLS handshake. In flags, `DIR` stands
//! for the directory with the test's certificates.
//!
//! `Pki::new(NAMES)` creates a temporary directory with a certificate authority (CA) in `ca.crt`,
//! and with `NAME.crt` and `NAME.key`, signed by that CA, for each name. `pki.create` adds a
//! certificate that is self-signed, or signed by its last argument. `pki.start_server` starts a
//! server whose address accepts both HTTP and HTTPS. `https_status` requests `/metrics`, with the
//! given client certificate or with none.

use std::fs;
use std::net::TcpStream;

use rcgen::{ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, date_time_ymd};
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, SupportedProtocolVersion};
use solder_base::tls::{Trust, read_certificates};
use test_support::server::{Server, free_address};
use test_support::wait::{TIMEOUT, until_ok};

use super::pki::{Pki, ca_params, leaf_params};
use super::requests::{get_status, https_status, with_tls};

const SERVER_CERT: &str = "--cert-file=DIR/server.crt --key-file=DIR/server.key";
const TRUSTED_CA: &str = "--trusted-ca-file=DIR/ca.crt";

#[test]
fn revocations_apply_to_the_next_connection_on_every_listener() {
    let pki = Pki::new(&["server", "alice", "bob"]);
    pki.write("crl", pki.revocation_list(&["bob"]).der());
    let metrics = free_address();
    let server = pki.start_server(&format!(
        "{SERVER_CERT} {TRUSTED_CA} --client-crl-file=DIR/crl \
         --listen-metrics-urls=https://{metrics}"
    ));

    // Bob is revoked. With a revocation list, a client without a certificate is rejected too.
    for address in [server.address(), metrics] {
        assert_eq!(https_status(address, Some(pki.identity("alice"))), Some(200));
        assert_eq!(https_status(address, Some(pki.identity("bob"))), None);
        assert_eq!(https_status(address, None), None);
    }

    // The server rereads the file, which may hold several lists in PEM. If the file is damaged, the
    // previous lists stay in effect.
    let lists =
        [pki.revocation_list(&[]).pem().unwrap(), pki.revocation_list(&["alice"]).pem().unwrap()];
    for content in [&lists.concat(), "damaged"] {
        pki.write("crl", content);
        assert_eq!(https_status(server.address(), Some(pki.identity("alice"))), None);
        assert_eq!(https_status(server.address(), Some(pki.identity("bob"))), Some(200));
    }
}

#[test]
fn only_certificates_for_allowed_hosts_connect() {
    let pki = Pki::new(&["server", "alice", "bob", "10.0.0.5"]);
    let address = free_address();
    let _server = pki.start_server(&format!(
        "{SERVER_CERT} {TRUSTED_CA} --client-cert-allowed-hostname=alice,10.0.0.5 \
         --listen-client-http-urls=https://{address}"
    ));

    for (name, status) in [("alice", Some(200)), ("10.0.0.5", Some(200)), ("bob", None)] {
        assert_eq!(https_status(address, Some(pki.identity(name))), status, "{name}");
    }
    assert_eq!(https_status(address, None), None);
}

#[test]
fn a_self_signed_certificate_in_the_ca_file_connects() {
    let pki = Pki::new(&["server"]);

    // `openssl req -x509` marks its certificates as CAs. The second one has the same subject, but
    // is not in the file.
    pki.create("openssl", ca_params("openssl"), None);
    pki.create("unlisted", ca_params("openssl"), None);

    // A listed certificate that is not a CA must not vouch for others.
    let leaf = pki.create("leaf", leaf_params("leaf"), None);
    pki.create("signed-by-leaf", leaf_params("root"), Some(&leaf));

    // A listed certificate must still be valid now, and for use by a client.
    let mut expired = ca_params("expired");
    expired.not_after = date_time_ymd(2020, 1, 1);
    pki.create("expired", expired, None);

    let mut server_only = ca_params("server-only");
    server_only.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    pki.create("server-only", server_only, None);

    let listed = ["openssl.crt", "leaf.crt", "expired.crt", "server-only.crt"];
    pki.write("ca.crt", listed.map(|file| fs::read(pki.path(file)).unwrap()).concat());
    let server = pki.start_server(&format!("{SERVER_CERT} {TRUSTED_CA} --client-cert-auth"));

    for name in ["openssl", "leaf"] {
        assert_eq!(https_status(server.address(), Some(pki.identity(name))), Some(200), "{name}");
    }
    for name in ["unlisted", "signed-by-leaf", "expired", "server-only"] {
        assert_eq!(https_status(server.address(), Some(pki.identity(name))), None, "{name}");
    }
}

#[test]
fn a_ca_needs_no_basic_constraints_but_must_not_deny_being_a_ca() {
    // Alice's signer may sign certificates, and Bob's has no extensions at all. Carol's signer
    // states that it is not a CA.
    let mut with_usage = leaf_params("usage");
    with_usage.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let mut bare = leaf_params("bare");
    bare.subject_alt_names.clear();
    let mut denied = leaf_params("denied");
    denied.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    denied.is_ca = IsCa::ExplicitNoCa;

    let pki = Pki::new(&["server"]);
    let mut listed = Vec::new();
    for (client, signer) in [("alice", with_usage), ("bob", bare), ("carol", denied)] {
        let signer = pki.create("signer", signer, None);
        pki.create(client, leaf_params(client), Some(&signer));
        listed.extend(fs::read(pki.path("signer.crt")).unwrap());
    }
    pki.write("ca.crt", listed);
    let server = pki.start_server(&format!("{SERVER_CERT} {TRUSTED_CA}"));

    for (name, status) in [("alice", Some(200)), ("bob", Some(200)), ("carol", None)] {
        assert_eq!(https_status(server.address(), Some(pki.identity(name))), status, "{name}");
    }

    // The server warns about the certificate that it ignores.
    server.wait_for_log(r#"certificate 3 (CN="denied")"#);
}

/// The board cannot join its cluster, because the only other member is offline.
#[test]
fn a_board_that_is_waiting_to_join_enforces_https() {
    let pki = Pki::new(&["server", "alice"]);
    let address = free_address();
    let own_peer = free_address();
    let offline_peer = free_address();
    let flags = pki.flags(&format!(
        "{SERVER_CERT} {TRUSTED_CA} --client-cert-auth --name=a \
         --listen-client-http-urls=https://{address} \
         --listen-peer-urls=http://{own_peer} --initial-advertise-peer-urls=http://{own_peer} \
         --initial-cluster=a=http://{own_peer},b=http://{offline_peer} \
         --initial-cluster-state=existing"
    ));
    let mut server = Server::new().args(flags);
    server.spawn();

    // Plain HTTP and a client without a certificate are rejected.
    let plain = until_ok(TIMEOUT, || TcpStream::connect(address));
    assert_eq!(get_status(plain, "/health", ""), Some(400));
    assert_eq!(https_status(address, None), None);

    // A valid client learns that the board is not ready.
    let config = Trust::Any.config(Some(pki.identity("alice"))).unwrap();
    assert_eq!(
        get_status(with_tls(TcpStream::connect(address).unwrap(), config), "/health", ""),
        Some(503)
    );
}

#[test]
fn https_metrics_need_no_token_but_the_client_port_does() {
    let pki = Pki::new(&["server"]);
    let metrics = free_address();
    let server =
        pki.start_server(&format!("{SERVER_CERT} --listen-metrics-urls=https://{metrics}"));

    // The metrics port needs no credential, but rejects plain HTTP (400). The client port responds
    // with 401, because HTTPS needs an access token there.
    assert_eq!(https_status(metrics, None), Some(200));
    assert_eq!(get_status(TcpStream::connect(metrics).unwrap(), "/metrics", ""), Some(400));
    assert_eq!(https_status(server.address(), None), Some(401));
}

/// `--auto-tls` makes the server create a self-signed certificate in its data directory. Unlike
/// with `--cert-file`, clients then need no access token.
#[test]
fn auto_tls_keeps_its_certificate_while_it_is_usable() {
    let mut server = Server::new().args(["--auto-tls"]).started();
    let dir = server.data_dir().join("fixtures/client");
    let trust = Trust::Authorities(read_certificates(&dir.join("cert.pem")).unwrap());

    // A client that trusts only the first certificate can connect after a restart.
    server.kill();
    server.start();
    let stream =
        with_tls(TcpStream::connect(server.address()).unwrap(), trust.config(None).unwrap());
    // Status 404 for a missing key shows that the request was admitted.
    assert_eq!(get_status(stream, "/kv/missing", ""), Some(404));

    // A key that does not match, as after a power cut during a renewal, causes a new certificate.
    server.kill();
    fs::write(dir.join("key.pem"), rcgen::KeyPair::generate().unwrap().serialize_pem()).unwrap();
    server.start();
    assert_eq!(https_status(server.address(), None), Some(200));
}

#[test]
fn auto_tls_enforces_a_ca_file() {
    let pki = Pki::new(&["alice"]);
    let server = pki.start_server(&format!("--auto-tls {TRUSTED_CA}"));

    assert_eq!(https_status(server.address(), Some(pki.identity("alice"))), Some(200));
    // With a CA file, a client needs a certificate or an access token, even with `--auto-tls`.
    assert_eq!(https_status(server.address(), None), Some(401));
}

type Versions = &'static [&'static SupportedProtocolVersion];

/// Connects with one of these TLS versions. Returns `None` if the handshake fails.
/// The client accepts any server certificate (`Trust::Any`), and has none of its own (`None`).
fn negotiated_suite(server: &Server, versions: Versions) -> Option<CipherSuite> {
    let config = Trust::Any.config_with(None, versions).unwrap();
    let mut stream = with_tls(TcpStream::connect(server.address()).unwrap(), config);
    get_status(&mut stream, "/version", "")?;
    Some(stream.conn.negotiated_cipher_suite()?.suite())
}

#[test]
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
