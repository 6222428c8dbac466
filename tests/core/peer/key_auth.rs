//! Authentication in a cluster that manages its own TLS.
//!
//! A peer needs a certificate from the cluster's CA. If the node's *member table* lists a key for
//! the ID that the peer claims, the peer must have that key. Otherwise, its certificate must name
//! that ID. Clocks and host names play no part. A *guest* is a member that is not in the table.
//!
//! A `PeerNode` is the real peer transport of one member. `keys.member_dir(N)` holds a key and a
//! certificate for member N, and `keys.start(N)` starts a node with them. The `Raw` types are fake
//! peers, whose first message is `greeting(from, to)`. `authenticate` connects such a peer with the
//! given key and claimed ID, and returns the node's verdict.

use std::fs;
use std::time::SystemTime;

use solder_base::types::{Bytes, NodeId};
use solder_peer::{
    Greeting, MemberAddress, Options, PeerListener, PeerRejection, PeerTable, PeerUrl, Purpose, Tls,
};
use test_support::runtime::run;
use test_support::wait::{TIMEOUT, until_async, until_ok};
use test_support::{assert_contains, golden};

use super::fixture::{
    ClusterKeys, Dials, IncarnationMismatch, PeerNode, RawConnection, RawTlsConnection,
    authenticate, clock_in_1970, clock_in_2090, greeting, member_with_key, non_member_greeting,
    options, start_error, try_greeting, unused_url,
};

/// Starts a node that claims to be member 2, but has the key and certificate of member 9.
fn start_impostor(keys: &ClusterKeys) -> PeerNode {
    PeerNode::start_with(Options { tls: Some(Tls::Board(keys.member_dir(9))), ..options(2) })
}

fn start_with_clock(keys: &ClusterKeys, id: u64, wall_clock: fn() -> SystemTime) -> PeerNode {
    PeerNode::start_with(Options { wall_clock, ..keys.options(id) })
}

#[test]
fn members_connect_whatever_their_clocks_show() {
    run(async {
        let keys = ClusterKeys::new();
        let past = start_with_clock(&keys, 1, clock_in_1970);
        let present = start_with_clock(&keys, 2, SystemTime::now);
        let future = start_with_clock(&keys, 3, clock_in_2090);

        keys.connect_all(&[&past, &present, &future]);

        for (from, to) in [(&past, &present), (&present, &future), (&future, &past)] {
            from.assert_reaches(to).await;
            to.assert_reaches(from).await;
        }
    });
}

#[test]
fn wrong_clock_does_not_admit_a_member_of_another_cluster() {
    run(async {
        let keys = ClusterKeys::new();
        let other_keys = ClusterKeys::new();
        let node = start_with_clock(&keys, 1, clock_in_1970);
        let foreign = start_with_clock(&other_keys, 4, clock_in_1970);

        node.set_members([other_keys.table_entry(&foreign)]);
        foreign.set_members([keys.table_entry(&node)]);

        node.wait_for_failed_dials(Dials { to: 4, count: 3 }).await;
        foreign.wait_for_failed_dials(Dials { to: 1, count: 3 }).await;
        // The TLS handshake fails, so there is not even a rejection.
        assert_eq!(foreign.rejections(), []);
        assert!(foreign.messages().is_empty());
    });
}

#[test]
fn member_is_identified_by_the_key_in_the_table() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        let impostor = start_impostor(&keys);

        // Node 1 expects the real key of member 2 at the impostor's URL.
        node.set_members([keys.table_entry(&impostor)]);
        impostor.set_members([keys.table_entry(&node)]);
        impostor.wait_until_rejected_by(1, PeerRejection::WrongKey).await;
        node.wait_for_failed_dials(Dials { to: 2, count: 3 }).await;
        assert!(node.messages().is_empty() && impostor.messages().is_empty());
        assert!(!node.is_connected_to(2));
        assert_eq!(node.rejections(), []);

        // The key in the table counts, even though its certificate names another member.
        let key = keys.identity(9).key_hash();
        node.set_members([MemberAddress { key, ..impostor.table_entry() }]);
        node.assert_reaches(&impostor).await;
        impostor.assert_reaches(&node).await;
    });
}

#[test]
fn member_without_a_key_in_the_table_is_identified_by_its_certificate() {
    run(async {
        let keys = ClusterKeys::new();
        let node1 = keys.start(1);
        let node2 = keys.start(2);
        let node3 = keys.start(3);

        // These entries have no keys, like those of members that have not published a key yet.
        node1.keep_connected_to(&[&node2, &node3]);
        node2.keep_connected_to(&[&node1]);

        node1.assert_reaches(&node2).await;
        node2.assert_reaches(&node1).await;
        assert_eq!(
            authenticate(&node1, &keys.member_dir(2), NodeId(3)).await,
            Err(PeerRejection::WrongKey)
        );
        assert_eq!(authenticate(&node1, &keys.member_dir(2), NodeId(2)).await, Ok(()));
    });
}

/// A member exits if a peer reports that the member has lost its data, so this must not be forged.
#[test]
fn only_an_authenticated_member_can_report_a_wiped_disk() {
    // An incarnation is the ID of a data directory. Node 1 has incarnation 1, so a peer that
    // expects 77 tells node 1 that its data directory was replaced.
    let report = |from| Greeting { your_incarnation: 77, has_leader: true, ..greeting(from, 1) };
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        let members = vec![member_with_key(2, &keys.member_dir(2))];
        node.peers.set_members(PeerTable { members, accepts_guests: true, ..PeerTable::default() });

        let mut anonymous = RawTlsConnection::connect_anonymously(&node.url).await;
        assert!(anonymous.greet(report(2)).await.is_err());
        // Member 9 has neither the listed key of member 2, nor a certificate for guest 8.
        for claimed_id in [2, 8] {
            let mut impostor = RawTlsConnection::connect_as(&node.url, &keys.member_dir(9)).await;
            assert!(impostor.greet(report(claimed_id)).await.is_err());
        }
        assert_eq!(node.incarnation_mismatches(), []);

        let mut member = RawTlsConnection::connect_as(&node.url, &keys.member_dir(2)).await;
        member.exchange_greetings(report(2)).await.unwrap();
        let expected = [IncarnationMismatch { by: 2, has_leader: true }];
        until_async("the mismatch is reported", || node.incarnation_mismatches() == expected).await;
    });
}

/// A member exits if a peer reports that the member was removed, so this must not be forged.
#[test]
fn only_an_authenticated_member_can_report_a_removal() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        let impostor = start_impostor(&keys);
        // The impostor rejects each connection of node 1 with `Removed`. Node 1 must only report
        // that rejection if it comes from the real member 2.
        impostor.peers.set_members(PeerTable { removed: [node.id].into(), ..PeerTable::default() });

        // The impostor does not have the key in the table.
        node.set_members([keys.table_entry(&impostor)]);
        node.wait_for_failed_dials(Dials { to: 2, count: 4 }).await;
        assert_eq!(node.rejections(), []);

        // The table has no key, and the impostor's certificate is not for member 2.
        let failed_before = node.metrics_for_peer(2).dials_failed;
        node.set_members([MemberAddress { key: Bytes::new(), ..keys.table_entry(&impostor) }]);
        node.wait_for_failed_dials(Dials { to: 2, count: failed_before + 3 }).await;
        assert_eq!(node.rejections(), []);

        // With its key in the table, it is the real member 2.
        let key = keys.identity(9).key_hash();
        node.set_members([MemberAddress { key, ..keys.table_entry(&impostor) }]);
        node.wait_until_rejected_by(2, PeerRejection::Removed).await;
    });
}

#[test]
fn client_without_a_certificate_can_only_join() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        node.accept_guests();

        for request in [
            Greeting { purpose: Purpose::Urgent, ..greeting(2, 1) },
            Greeting { purpose: Purpose::Bulk, ..greeting(2, 1) },
            Greeting { purpose: Purpose::CaKey, ..greeting(2, 1) },
            Greeting { purpose: Purpose::Certificate, ..greeting(2, 1) },
            non_member_greeting(Purpose::MemberList),
        ] {
            let mut client = RawTlsConnection::connect_anonymously(&node.url).await;
            let result = client.greet(request).await;
            assert_eq!(result, Err(PeerRejection::NoCertificate), "{}", request.purpose);
            client.assert_closed().await;
        }

        let mut client = RawTlsConnection::connect_anonymously(&node.url).await;
        assert_eq!(client.greet(non_member_greeting(Purpose::Join)).await, Ok(()));
        assert_eq!(node.peer_count(), 0);
    });
}

#[test]
fn client_with_a_certificate_of_another_cluster_gets_no_greeting() {
    run(async {
        let keys = ClusterKeys::new();
        let other_keys = ClusterKeys::new();
        let node = keys.start(1);
        node.accept_guests();

        let mut client = RawTlsConnection::connect_as(&node.url, &other_keys.member_dir(1)).await;

        assert_eq!(client.exchange_greetings(non_member_greeting(Purpose::Join)).await, None);
        assert_eq!(node.peer_count(), 0);
    });
}

#[test]
fn client_with_a_certificate_of_the_cluster_is_accepted_as_a_guest() {
    run(async {
        let keys = ClusterKeys::new();
        let node1 = keys.start(1);
        let node2 = keys.start(2);
        node1.accept_guests();
        node2.accept_guests();

        assert_eq!(authenticate(&node1, &keys.member_dir(2), NodeId(2)).await, Ok(()));
        // The founder creates its certificate before it has an ID, so any ID matches.
        assert_eq!(authenticate(&node2, &keys.member_dir(1), NodeId(77)).await, Ok(()));
    });
}

/// A node with a key identifies its peers by their certificates, so it cannot accept a peer without
/// TLS, even on an `http` URL.
#[test]
fn node_with_a_key_does_not_talk_to_peers_over_plain_tcp() {
    run(async {
        let keys = ClusterKeys::new();
        let node = PeerNode::start_at(keys.options(1), unused_url("http"));
        node.accept_guests();

        // Incoming.
        assert_eq!(try_greeting(&node, greeting(2, 1)).await, Err(PeerRejection::NoCertificate));

        // Outgoing. The plain node gets no greeting that it could accept or reject.
        let plain_node = PeerNode::start(2);
        node.keep_connected_to(&[&plain_node]);
        node.wait_for_failed_dials(Dials { to: 2, count: 2 }).await;
        assert_eq!(plain_node.accept_metrics().refused, 0);
        assert_eq!(plain_node.peer_count(), 0);
    });
}

/// A board that ran alone without TLS switches to TLS when it invites the first other board.
#[test]
fn node_switches_to_tls_without_a_restart() {
    run(async {
        let keys = ClusterKeys::new();
        let node = PeerNode::start(1);
        node.accept_guests();
        let mut existing = RawConnection::establish(&node.url, greeting(7, 1)).await;

        let https_url = PeerUrl { is_tls: true, ..node.url.clone() };
        switch_to_tls(&node, &keys).await;

        let mut tls_peer = RawTlsConnection::connect_as(&https_url, &keys.member_dir(2)).await;
        assert_eq!(tls_peer.greet(greeting(2, 1)).await, Ok(()));
        // The plain connection from before the switch still works.
        assert_eq!(existing.ping(77).await, 77);

        let mut plain_peer = RawConnection::connect(&https_url).await;
        plain_peer.write(&greeting(3, 1).encode()).await;
        until_async("plain TCP is rejected", || node.accept_metrics().handshakes_failed > 0).await;

        // Outgoing connections use TLS too.
        let node3 = keys.start(3);
        node.connect_on_demand_to(&[&node3]);
        node3.connect_on_demand_to(&[&node]);
        node.assert_reaches(&node3).await;
    });
}

/// Replaces the node's listener with a TLS listener on the same port, but on all addresses.
async fn switch_to_tls(node: &PeerNode, keys: &ClusterKeys) {
    let url = PeerUrl::parse(&format!("https://0.0.0.0:{}", node.url.port)).unwrap();
    let error = PeerListener::bind(&url).err().unwrap().to_string();
    golden::assert_message("port in use", &error.replace(&url.port.to_string(), "<port>"));
    node.peers.close_listeners().await;

    // A failed attempt must not prevent the next one.
    let listener = until_ok(TIMEOUT, || PeerListener::bind(&url));
    assert!(node.peers.listen(vec![listener], Some(Tls::Board(keys.path("missing")))).is_err());

    let listener = until_ok(TIMEOUT, || PeerListener::bind(&url));
    node.peers.listen(vec![listener], Some(Tls::Board(keys.member_dir(1)))).unwrap();
}

#[test]
fn start_fails_without_the_member_key() {
    run(async {
        let keys = ClusterKeys::new();
        let options = keys.options(1);
        fs::remove_file(keys.path("1/member.key")).unwrap();

        assert_contains(&start_error(options), "member.key");
    });
}
