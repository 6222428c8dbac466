//! Peer TLS with certificates that the operator provides (`--peer-cert-file` and related flags).
//!
//! Both sides present a certificate from a CA that the other side trusts. Many boards have no
//! real-time clock, so verification must also work with a clock that is far behind.
//!
//! A `PeerNode` is the real peer transport of one member, at 127.0.0.1. Until a test sets its list
//! of peers, it accepts any member with a valid certificate. `assert_reaches` sends heartbeats
//! until one arrives. A greeting is the first message after the TLS handshake, and starts with
//! `SolderPe`.

use std::fs;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_lite::io::{AsyncReadExt as _, AsyncWriteExt as _};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use solder_peer::{Options, Tls, TlsFiles};
use tempfile::{TempDir, tempdir};
use test_support::golden;
use test_support::runtime::run;
use test_support::wait::until_async;

use super::fixture::{
    Append, ConnectionCounts, PeerNode, RawConnection, RawTlsConnection, clock_in_1970, greeting,
    options, start_error,
};

use solder_base::tls::crypto_provider;

const VALID_YEARS: Range<i32> = 2020..2060;

/// A CA that writes the files of each member to its own temporary directory.
struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    dir: TempDir,
}

impl TestCa {
    fn new() -> TestCa {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        TestCa { issuer: Issuer::new(params, key), pem, dir: tempdir().unwrap() }
    }

    /// Writes the files of a member that has a valid certificate and trusts this CA.
    fn issue(&self, id: u64) -> TlsFiles {
        self.issue_for(id, "127.0.0.1", VALID_YEARS)
    }

    fn issue_for(&self, id: u64, host: &str, years: Range<i32>) -> TlsFiles {
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        params.not_before = date_time_ymd(years.start, 1, 1);
        params.not_after = date_time_ymd(years.end, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();

        let path = |kind: &str| self.dir.path().join(format!("{id}.{kind}.pem"));
        let files = TlsFiles {
            cert: path("cert"),
            key: path("key"),
            trusted_ca: path("ca"),
            ..TlsFiles::default()
        };
        fs::write(&files.cert, certificate.pem()).unwrap();
        fs::write(&files.key, key.serialize_pem()).unwrap();
        fs::write(&files.trusted_ca, &self.pem).unwrap();
        files
    }

    fn start(&self, id: u64) -> PeerNode {
        PeerNode::start_with(tls_options(id, self.issue(id)))
    }

    /// Returns a client config that trusts this CA, but has no certificate.
    fn anonymous_client_config(&self) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.pem.as_bytes()).unwrap()).unwrap();
        ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth()
    }
}

fn tls_options(id: u64, files: TlsFiles) -> Options {
    Options { tls: Some(Tls::Files(files)), ..options(id) }
}

/// Checks that two more attempts to connect fail, and that no message arrives.
async fn assert_cannot_reach(from: &PeerNode, to: &PeerNode) {
    let failed_before = from.metrics_for_peer(to.id.0).dials_failed;
    let messages_before = to.messages().len();

    until_async("two attempts to connect have failed", || {
        from.send_heartbeat_to(to.id.0);
        from.metrics_for_peer(to.id.0).dials_failed >= failed_before + 2
    })
    .await;

    assert!(!from.is_connected_to(to.id.0) && !to.is_connected_to(from.id.0));
    assert_eq!(to.messages().len(), messages_before);
}

#[test]
fn exchanges_messages_and_reconnects_over_tls() {
    run(async {
        let ca = TestCa::new();
        let node1 = ca.start(1);
        let node2 = ca.start(2);
        // Both calls set a node's list of peers. Node 1 keeps a connection open, as voters do. Node
        // 2 connects only when it has a message to send.
        node1.keep_connected_to(&[&node2]);
        node2.connect_on_demand_to(&[&node1]);
        node1.assert_reaches(&node2).await;
        node2.assert_reaches(&node1).await;

        // This message spans many TLS records.
        node1.send_append(Append { to: 2, number: 0, bytes: 1_400_000 });
        until_async("the append arrives", || node2.messages().contains(&"append 0".into())).await;

        let url2 = node2.url.clone();
        drop(node2);
        until_async("node 2 is reported as lost", || node1.lost_peers() == [2]).await;

        let restarted = PeerNode::start_at(tls_options(2, ca.issue(2)), url2);
        restarted.connect_on_demand_to(&[&node1]);
        node1.assert_reaches(&restarted).await;
    });
}

#[test]
fn rejects_a_certificate_from_another_ca() {
    run(async {
        let ca = TestCa::new();
        let other_ca = TestCa::new();
        let node1 = ca.start(1);
        let node2 = other_ca.start(2);
        node1.connect_on_demand_to(&[&node2]);
        node2.connect_on_demand_to(&[&node1]);

        assert_cannot_reach(&node1, &node2).await;
        assert_cannot_reach(&node2, &node1).await;
        assert!(node2.accept_metrics().handshakes_failed > 0);
    });
}

#[test]
fn checks_the_host_name_only_in_the_server_certificate() {
    run(async {
        let ca = TestCa::new();
        let node1 = ca.start(1);
        let wrong_host = ca.issue_for(2, "elsewhere.example", VALID_YEARS);
        let node2 = PeerNode::start_with(tls_options(2, wrong_host));
        node1.connect_on_demand_to(&[&node2]);
        node2.connect_on_demand_to(&[&node1]);

        assert_cannot_reach(&node1, &node2).await;

        // Node 2 can connect as the client. That connection then serves both directions.
        node2.assert_reaches(&node1).await;
        node1.assert_reaches(&node2).await;
    });
}

#[test]
fn rejects_a_client_without_a_certificate() {
    run(async {
        let ca = TestCa::new();
        let node = ca.start(1);
        // Guests are members that are not in the list of peers. The node accepts them, so only the
        // missing certificate can cause the rejection.
        node.accept_guests();

        // In TLS 1.3, the client's handshake succeeds before the server checks the certificate.
        let mut client = RawTlsConnection::handshake(&node.url, ca.anonymous_client_config()).await;
        let _ = client.stream.write_all(&greeting(2, 1).encode()).await;

        let mut reply = Vec::new();
        assert!(client.stream.read_to_end(&mut reply).await.is_err());
        assert!(reply.is_empty());
        until_async("the failure is counted", || node.accept_metrics().handshakes_failed == 1)
            .await;
        assert_eq!(node.peer_count(), 0);
    });
}

#[test]
fn rejects_a_client_without_tls() {
    run(async {
        let ca = TestCa::new();
        let node = ca.start(1);
        node.accept_guests();

        let mut client = RawConnection::connect(&node.url).await;
        client.write(&greeting(2, 1).encode()).await;

        assert!(!client.read_to_end().await.starts_with(b"SolderPe"), "the node sent a greeting");
        until_async("the failure is counted", || node.accept_metrics().handshakes_failed == 1)
            .await;
        assert_eq!(node.peer_count(), 0);
    });
}

#[test]
fn node_without_tls_cannot_reach_an_https_peer() {
    run(async {
        let ca = TestCa::new();
        let plain_node = PeerNode::start(1);
        let tls_node = ca.start(2);

        plain_node.connect_on_demand_to(&[&tls_node]);

        assert_cannot_reach(&plain_node, &tls_node).await;
    });
}

#[test]
fn https_listener_needs_valid_files() {
    run(async {
        // `start_error` listens on an `https` URL, and these options have no TLS files at all.
        test_support::assert_contains(&start_error(options(1)), "--peer-cert-file");

        let ca = TestCa::new();
        let valid = ca.issue(1);
        let missing = ca.dir.path().join("missing.pem");
        let empty = ca.dir.path().join("empty.pem");
        fs::write(&empty, "").unwrap();
        for (case, files) in [
            ("missing certificate", TlsFiles { cert: missing, ..valid.clone() }),
            ("empty certificate", TlsFiles { cert: empty.clone(), ..valid.clone() }),
            ("empty key", TlsFiles { key: empty.clone(), ..valid.clone() }),
            ("empty CA", TlsFiles { trusted_ca: empty, ..valid.clone() }),
            ("key as CA", TlsFiles { trusted_ca: valid.key.clone(), ..valid.clone() }),
            ("another member's key", TlsFiles { key: ca.issue(2).key, ..valid.clone() }),
        ] {
            golden::assert_message(case, &start_error(tls_options(1, files)));
        }
    });
}

#[test]
fn reloads_changed_files_without_a_restart() {
    run(async {
        let old_ca = TestCa::new();
        let new_ca = TestCa::new();
        let files = old_ca.issue(1);
        let node = PeerNode::start_with(tls_options(1, files.clone()));
        let new_peer = new_ca.start(2);
        let old_peer = old_ca.start(3);
        node.connect_on_demand_to(&[&new_peer, &old_peer]);
        node.assert_reaches(&old_peer).await;
        assert_cannot_reach(&node, &new_peer).await;
        let connections_before = node.connections_ever_made_with(3).urgent;

        // While a file is half written, new connections still use the old certificate.
        fs::write(&files.cert, "-----BEGIN CERTIFICATE-----\nMIIB").unwrap();
        let url = old_peer.url.clone();
        drop(old_peer);
        until_async("the old peer is reported as lost", || node.lost_peers() == [3]).await;
        let old_peer = PeerNode::start_at(tls_options(3, old_ca.issue(3)), url);
        node.assert_reaches(&old_peer).await;
        assert_eq!(node.connections_ever_made_with(3).urgent, connections_before + 1);

        // New connections use the new files, and the existing connection stays.
        let new_files = new_ca.issue(1);
        fs::copy(new_files.cert, files.cert).unwrap();
        fs::copy(new_files.key, files.key).unwrap();
        fs::copy(new_files.trusted_ca, files.trusted_ca).unwrap();
        node.assert_reaches(&new_peer).await;
        node.assert_reaches(&old_peer).await;
        assert_eq!(node.connections_ever_made_with(3).urgent, connections_before + 1);
    });
}

#[test]
fn clock_in_1970_accepts_future_certificates_but_not_expired_or_foreign_ones() {
    run(async {
        let ca = TestCa::new();
        // A clock that is obviously behind cannot tell whether a certificate is valid yet, so the
        // node does not reject one for that reason.
        let start_in_1970 = |id, years| {
            let options = tls_options(id, ca.issue_for(id, "127.0.0.1", years));
            PeerNode::start_with(Options { wall_clock: clock_in_1970, ..options })
        };
        let current = start_in_1970(1, VALID_YEARS);
        let future = start_in_1970(2, 2080..2090);
        let expired = start_in_1970(3, 2010..2020);
        current.connect_on_demand_to(&[&future, &expired]);
        future.connect_on_demand_to(&[&current, &expired]);
        expired.connect_on_demand_to(&[&current]);

        current.assert_reaches(&future).await;
        future.assert_reaches(&current).await;

        // Whatever its clock shows, a node knows that it is later than its own release date.
        assert_cannot_reach(&current, &expired).await;
        assert_cannot_reach(&expired, &current).await;

        let other_ca = TestCa::new();
        let foreign = other_ca.start(4);
        foreign.connect_on_demand_to(&[&current]);
        assert_cannot_reach(&foreign, &current).await;
    });
}

#[test]
fn clock_jump_affects_only_new_connections() {
    // This is a static because the `wall_clock` option is a function pointer.
    static YEAR: AtomicU64 = AtomicU64::new(2027);
    fn wall_clock() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs((YEAR.load(Ordering::Relaxed) - 1970) * 365 * 86_400)
    }

    run(async {
        let ca = TestCa::new();
        let node1 = PeerNode::start_with(Options { wall_clock, ..tls_options(1, ca.issue(1)) });
        let node2 = ca.start(2);
        let node3 = ca.start(3);
        node1.connect_on_demand_to(&[&node2, &node3]);
        node1.assert_reaches(&node2).await;

        // All certificates appear to have expired.
        YEAR.store(2077, Ordering::Relaxed);
        assert_cannot_reach(&node1, &node3).await;
        node1.assert_reaches(&node2).await;
        assert_eq!(node1.connections_ever_made_with(2), ConnectionCounts { urgent: 1, bulk: 0 });

        YEAR.store(1970, Ordering::Relaxed);
        node1.assert_reaches(&node3).await;
        node1.assert_reaches(&node2).await;
    });
}

#[test]
fn flood_of_unfinished_handshakes_blocks_no_peer() {
    /// The start of a TLS record with a ClientHello of 16 KB.
    const CLIENT_HELLO_HEADER: [u8; 9] = [0x16, 3, 1, 0x40, 0, 1, 0, 0x3f, 0xfc];
    run(async {
        let ca = TestCa::new();
        let node1 = ca.start(1);
        let node2 = ca.start(2);
        node1.connect_on_demand_to(&[&node2]);
        node2.connect_on_demand_to(&[&node1]);

        let mut stalled = Vec::new();
        for number in 0..200 {
            let mut connection = RawConnection::connect(&node1.url).await;
            let partial_hello = [&CLIENT_HELLO_HEADER[..], &vec![3; number * 20]].concat();
            // The node may already have evicted this connection.
            let _ = connection.stream.write_all(&partial_hello).await;
            stalled.push(connection);
        }

        node2.assert_reaches(&node1).await;
        node1.assert_reaches(&node2).await;
        until_async("all are accepted", || node1.accept_metrics().accepted >= 200).await;
        // The node keeps at most 32 unfinished connections, and evicts one for each further
        // connection.
        assert!(node1.accept_metrics().evicted > 100);
    });
}
