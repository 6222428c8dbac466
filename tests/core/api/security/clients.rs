//! Which clients may use HTTPS, depending on their certificates.
//!
//! In flags, `DIR` is the test's directory. It has a certificate authority (CA) in `ca.crt`, and
//! each other certificate in `NAME.crt` and `NAME.key`.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::TcpStream;

use rcgen::{ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, date_time_ymd};
use solder_base::tls::{Trust, read_certificates};
use test_support::server::{Server, free_address};
use test_support::wait::{TIMEOUT, until_ok};

use super::pki::{Pki, ca_params, leaf_params};
use super::requests::Outcome::{Disconnected, Status};
use super::requests::{get, https_get_anonymously, https_get_as, with_tls};

const SERVER_CERT: &str = "--cert-file=DIR/server.crt --key-file=DIR/server.key";
const TRUSTED_CA: &str = "--trusted-ca-file=DIR/ca.crt";

#[test]
#[ignore = "slow"]
fn revocations_apply_to_the_next_connection_on_every_listener() {
    let pki = Pki::with_certificates(&["server", "alice", "bob"]);
    pki.write("crl", pki.revocation_list(&["bob"]).der());
    let metrics = free_address();
    let server = pki.start_server(&format!(
        "{SERVER_CERT} {TRUSTED_CA} --client-crl-file=DIR/crl \
         --listen-metrics-urls=https://{metrics}"
    ));

    // Bob is revoked. With a revocation list, a client without a certificate is rejected too.
    for address in [server.address(), metrics] {
        assert_eq!(https_get_as(address, pki.identity("alice")), Status(200));
        assert_eq!(https_get_as(address, pki.identity("bob")), Disconnected);
        assert_eq!(https_get_anonymously(address), Disconnected);
    }

    // The server rereads the file, which may hold several lists in PEM. If the file is damaged, the
    // previous lists stay in effect.
    let lists =
        [pki.revocation_list(&[]).pem().unwrap(), pki.revocation_list(&["alice"]).pem().unwrap()];
    for content in [&lists.concat(), "damaged"] {
        pki.write("crl", content);
        assert_eq!(https_get_as(server.address(), pki.identity("alice")), Disconnected);
        assert_eq!(https_get_as(server.address(), pki.identity("bob")), Status(200));
    }
}

#[test]
fn a_revocation_closes_only_the_connections_of_that_certificate() {
    let pki = Pki::with_certificates(&["server", "alice", "bob"]);
    pki.write("crl", pki.revocation_list(&[]).der());
    let address = free_address();
    let _server = pki.start_server(&format!(
        "{SERVER_CERT} {TRUSTED_CA} --client-crl-file=DIR/crl \
         --listen-client-http-urls=https://{address}"
    ));
    let [mut alice, mut bob] = ["alice", "bob"].map(|name| {
        let config = Trust::Any.config(Some(pki.identity(name))).unwrap();
        let mut stream = with_tls(TcpStream::connect(address).unwrap(), config);
        stream.sock.set_read_timeout(Some(TIMEOUT)).unwrap();
        assert_eq!(get(&mut stream, "/version"), Status(200));
        stream
    });

    pki.write("crl", pki.revocation_list(&["bob"]).der());

    let end = io::copy(&mut bob, &mut io::sink()).unwrap_err();
    assert_eq!(end.kind(), ErrorKind::UnexpectedEof);
    assert_eq!(get(&mut alice, "/version"), Status(200));
}

#[test]
fn only_certificates_for_allowed_hosts_connect() {
    let pki = Pki::with_certificates(&["server", "alice", "bob", "10.0.0.5"]);
    let address = free_address();
    let _server = pki.start_server(&format!(
        "{SERVER_CERT} {TRUSTED_CA} --client-cert-allowed-hostname=alice,10.0.0.5 \
         --listen-client-http-urls=https://{address}"
    ));

    for (name, status) in [("alice", Status(200)), ("10.0.0.5", Status(200)), ("bob", Disconnected)]
    {
        assert_eq!(https_get_as(address, pki.identity(name)), status, "{name}");
    }
    assert_eq!(https_get_anonymously(address), Disconnected);
}

#[test]
fn a_self_signed_certificate_in_the_ca_file_connects() {
    let pki = Pki::with_certificates(&["server"]);

    // `openssl req -x509` marks its certificates as CAs. The second one has the same subject, but
    // is not in the file.
    pki.self_sign("openssl", ca_params("openssl"));
    pki.self_sign("unlisted", ca_params("openssl"));

    // A listed certificate that is not a CA must not vouch for others.
    let leaf = pki.self_sign("leaf", leaf_params("leaf"));
    pki.sign_with(&leaf, "signed-by-leaf", leaf_params("root"));

    // A listed certificate must still be valid now, and for use by a client.
    let mut expired = ca_params("expired");
    expired.not_after = date_time_ymd(2020, 1, 1);
    pki.self_sign("expired", expired);

    let mut server_only = ca_params("server-only");
    server_only.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    pki.self_sign("server-only", server_only);

    let listed = ["openssl.crt", "leaf.crt", "expired.crt", "server-only.crt"];
    pki.write("ca.crt", listed.map(|file| fs::read(pki.path(file)).unwrap()).concat());
    let server = pki.start_server(&format!("{SERVER_CERT} {TRUSTED_CA} --client-cert-auth"));

    for name in ["openssl", "leaf"] {
        assert_eq!(https_get_as(server.address(), pki.identity(name)), Status(200), "{name}");
    }
    for name in ["unlisted", "signed-by-leaf", "expired", "server-only"] {
        assert_eq!(https_get_as(server.address(), pki.identity(name)), Disconnected, "{name}");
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

    let pki = Pki::with_certificates(&["server"]);
    let mut listed = Vec::new();
    for (client, signer) in [("alice", with_usage), ("bob", bare), ("carol", denied)] {
        let signer = pki.self_sign("signer", signer);
        pki.sign_with(&signer, client, leaf_params(client));
        listed.extend(fs::read(pki.path("signer.crt")).unwrap());
    }
    pki.write("ca.crt", listed);
    let server = pki.start_server(&format!("{SERVER_CERT} {TRUSTED_CA}"));

    for (name, status) in [("alice", Status(200)), ("bob", Status(200)), ("carol", Disconnected)] {
        assert_eq!(https_get_as(server.address(), pki.identity(name)), status, "{name}");
    }

    // The server warns about the certificate that it ignores.
    server.wait_for_log(r#"certificate 3 (CN="denied")"#);
}

/// The board cannot join its cluster, because the only other member is offline.
#[test]
fn a_board_that_is_waiting_to_join_enforces_https() {
    let pki = Pki::with_certificates(&["server", "alice"]);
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
    assert_eq!(get(plain, "/health"), Status(400));
    assert_eq!(https_get_anonymously(address), Disconnected);

    // A valid client learns that the board is not ready.
    let config = Trust::Any.config(Some(pki.identity("alice"))).unwrap();
    assert_eq!(get(with_tls(TcpStream::connect(address).unwrap(), config), "/health"), Status(503));
}

#[test]
fn https_metrics_need_no_token_but_the_client_port_does() {
    let pki = Pki::with_certificates(&["server"]);
    let metrics = free_address();
    let server =
        pki.start_server(&format!("{SERVER_CERT} --listen-metrics-urls=https://{metrics}"));

    // The metrics port needs no credential, but rejects plain HTTP (400). The client port responds
    // with 401, because HTTPS needs an access token there.
    assert_eq!(https_get_anonymously(metrics), Status(200));
    assert_eq!(get(TcpStream::connect(metrics).unwrap(), "/metrics"), Status(400));
    assert_eq!(https_get_anonymously(server.address()), Status(401));
}

/// `--auto-tls` makes the server create a self-signed certificate in its data directory. Unlike
/// with `--cert-file`, clients then need no access token.
#[test]
#[ignore = "slow"]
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
    assert_eq!(get(stream, "/kv/missing"), Status(404));

    // A key that does not match, as after a power cut during a renewal, causes a new certificate.
    server.kill();
    fs::write(dir.join("key.pem"), rcgen::KeyPair::generate().unwrap().serialize_pem()).unwrap();
    server.start();
    assert_eq!(https_get_anonymously(server.address()), Status(200));
}

#[test]
fn auto_tls_enforces_a_ca_file() {
    let pki = Pki::with_certificates(&["alice"]);
    let server = pki.start_server(&format!("--auto-tls {TRUSTED_CA}"));

    assert_eq!(https_get_as(server.address(), pki.identity("alice")), Status(200));
    // With a CA file, a client needs a certificate or an access token, even with `--auto-tls`.
    assert_eq!(https_get_anonymously(server.address()), Status(401));
}
