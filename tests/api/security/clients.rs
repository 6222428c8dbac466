//! Which clients may use HTTPS, and with which versions and cipher suites.

use std::fs;
use std::net::TcpStream;

use rcgen::{ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, date_time_ymd};
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, SupportedProtocolVersion};
use solder_base::tls::{Trust, read_certificates};
use test_support::server::{Server, free_address};
use test_support::wait::{TIMEOUT, until_ok};

use super::pki::{Pki, ca_params, params};
use super::requests::{get, https_status, tls};
use super::wait_for_log;

const CERT: &str = "--cert-file=DIR/server.crt --key-file=DIR/server.key";
const CA: &str = "--trusted-ca-file=DIR/ca.crt";

#[test]
fn revocations_apply_to_the_next_connection_on_every_listener() {
    let pki = Pki::new(&["server", "alice", "bob"]);
    pki.write("crl", pki.revoke(&["bob"]).der());
    let metrics = free_address();
    let server = pki.serve(&format!(
        "{CERT} {CA} --client-crl-file=DIR/crl --listen-metrics-urls=https://{metrics}"
    ));

    for address in [server.address(), metrics] {
        assert_eq!(https_status(address, Some(pki.identity("alice"))), Some(200));
        assert_eq!(https_status(address, Some(pki.identity("bob"))), None);
        assert_eq!(https_status(address, None), None);
    }

    let lists = [pki.revoke(&[]).pem().unwrap(), pki.revoke(&["alice"]).pem().unwrap()];
    for content in [&lists.concat(), "a damaged file keeps the previous list"] {
        pki.write("crl", content);
        assert_eq!(https_status(server.address(), Some(pki.identity("alice"))), None);
        assert_eq!(https_status(server.address(), Some(pki.identity("bob"))), Some(200));
    }
}

#[test]
fn only_certificates_for_allowed_hosts_connect() {
    let pki = Pki::new(&["server", "alice", "bob", "10.0.0.5"]);
    let address = free_address();
    let _server = pki.serve(&format!(
        "{CERT} {CA} --client-cert-allowed-hostname=alice,10.0.0.5 \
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
    // `openssl req -x509` marks its certificates as CAs.
    pki.create("openssl", ca_params("openssl"), None);
    pki.create("unlisted", ca_params("openssl"), None);
    let leaf = pki.create("leaf", params("leaf"), None);
    pki.create("signed-by-leaf", params("root"), Some(&leaf));

    let mut expired = ca_params("expired");
    expired.not_after = date_time_ymd(2020, 1, 1);
    pki.create("expired", expired, None);

    let mut server_only = ca_params("server-only");
    server_only.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    pki.create("server-only", server_only, None);

    let listed = ["openssl.crt", "leaf.crt", "expired.crt", "server-only.crt"];
    pki.write("ca.crt", listed.map(|file| fs::read(pki.path(file)).unwrap()).concat());
    let server = pki.serve(&format!("{CERT} {CA} --client-cert-auth"));

    for name in ["openssl", "leaf"] {
        assert_eq!(https_status(server.address(), Some(pki.identity(name))), Some(200), "{name}");
    }
    for name in ["unlisted", "signed-by-leaf", "expired", "server-only"] {
        assert_eq!(https_status(server.address(), Some(pki.identity(name))), None, "{name}");
    }
}

#[test]
fn a_ca_needs_no_basic_constraints_but_must_not_deny_being_a_ca() {
    let mut with_usage = params("usage");
    with_usage.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let mut bare = params("bare");
    bare.subject_alt_names.clear();
    let mut denied = params("denied");
    denied.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    denied.is_ca = IsCa::ExplicitNoCa;

    let pki = Pki::new(&["server"]);
    let mut listed = Vec::new();
    for (client, signer) in [("alice", with_usage), ("bob", bare), ("carol", denied)] {
        let signer = pki.create("signer", signer, None);
        pki.create(client, params(client), Some(&signer));
        listed.extend(fs::read(pki.path("signer.crt")).unwrap());
    }
    pki.write("ca.crt", listed);
    let server = pki.serve(&format!("{CERT} {CA}"));

    for (name, status) in [("alice", Some(200)), ("bob", Some(200)), ("carol", None)] {
        assert_eq!(https_status(server.address(), Some(pki.identity(name))), status, "{name}");
    }
    wait_for_log(&server, r#"certificate 3 (CN="denied") is not a CA"#);
}

#[test]
fn a_waiting_board_enforces_https() {
    let pki = Pki::new(&["server", "alice"]);
    let address = free_address();
    let own = free_address();
    let offline = free_address();
    let flags = pki.flags(&format!(
        "{CERT} {CA} --client-cert-auth --listen-client-http-urls=https://{address} --name=a \
         --listen-peer-urls=http://{own} --initial-advertise-peer-urls=http://{own} \
         --initial-cluster=a=http://{own},b=http://{offline} --initial-cluster-state=existing"
    ));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut server = Server::in_dir(&pki.path("")).args(&flags);
    server.spawn();

    let plain = until_ok(TIMEOUT, || TcpStream::connect(address));
    assert_eq!(get(plain, "/health", ""), Some(400));
    assert_eq!(https_status(address, None), None);

    let config = Trust::Any.config(Some(pki.identity("alice"))).unwrap();
    assert_eq!(get(tls(TcpStream::connect(address).unwrap(), config), "/health", ""), Some(503));
}

#[test]
fn https_metrics_need_no_token_but_the_client_port_does() {
    let pki = Pki::new(&["server"]);
    let metrics = free_address();
    let server = pki.serve(&format!("{CERT} --listen-metrics-urls=https://{metrics}"));

    assert_eq!(https_status(metrics, None), Some(200));
    assert_eq!(get(TcpStream::connect(metrics).unwrap(), "/metrics", ""), Some(400));
    assert_eq!(https_status(server.address(), None), Some(401));
}

#[test]
fn auto_tls_keeps_its_certificate_while_it_is_usable() {
    let mut server = Server::new().args(["--auto-tls"]).started();
    let dir = server.data_dir().join("fixtures/client");
    let trust = Trust::Authorities(read_certificates(&dir.join("cert.pem")).unwrap());

    server.kill();
    server.start();
    let stream = tls(TcpStream::connect(server.address()).unwrap(), trust.config(None).unwrap());
    assert_eq!(get(stream, "/kv/missing", ""), Some(404));

    // A power cut has interrupted a renewal.
    server.kill();
    fs::write(dir.join("key.pem"), rcgen::KeyPair::generate().unwrap().serialize_pem()).unwrap();
    server.start();
    assert_eq!(https_status(server.address(), None), Some(200));
}

#[test]
fn auto_tls_enforces_a_ca_file() {
    let pki = Pki::new(&["alice"]);
    let server = pki.serve(&format!("--auto-tls {CA}"));

    assert_eq!(https_status(server.address(), Some(pki.identity("alice"))), Some(200));
    assert_eq!(https_status(server.address(), None), Some(401));
}

type Versions = &'static [&'static SupportedProtocolVersion];

fn negotiated_suite(server: &Server, versions: Versions) -> Option<CipherSuite> {
    let config = Trust::Any.config_with(None, versions).unwrap();
    let mut stream = tls(TcpStream::connect(server.address()).unwrap(), config);
    get(&mut stream, "/version", "")?;
    Some(stream.conn.negotiated_cipher_suite()?.suite())
}

#[test]
fn versions_and_cipher_suites_are_restricted() {
    const ONLY_TLS12: Versions = &[&TLS12];
    const ONLY_TLS13: Versions = &[&TLS13];

    let suites = "--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_RC4_128_SHA";
    let chacha = Some(CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256);

    let server = Server::new().args(["--auto-tls", suites]).started();
    assert_eq!(negotiated_suite(&server, ONLY_TLS12), chacha);
    assert!(negotiated_suite(&server, ONLY_TLS13).is_some());

    let server = Server::new().args(["--auto-tls", suites, "--tls-max-version=TLS1.2"]).started();
    assert_eq!(negotiated_suite(&server, rustls::ALL_VERSIONS), chacha);
    assert_eq!(negotiated_suite(&server, ONLY_TLS13), None);

    let server =
        Server::new().args(["--auto-tls", "--cipher-suites=TLS_AES_128_GCM_SHA256"]).started();
    assert_eq!(negotiated_suite(&server, ONLY_TLS12), None);
    assert_eq!(negotiated_suite(&server, ONLY_TLS13), Some(CipherSuite::TLS13_AES_128_GCM_SHA256));
}
