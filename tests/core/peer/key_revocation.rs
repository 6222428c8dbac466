//! In a cluster that manages its own TLS, a key stops working when its member is removed or gets a
//! new key.
//!
//! A `PeerNode` is the real peer transport of one member. The test sets its *member table*, which
//! lists each peer's key. `keys.member_dir(N)` holds a key and a certificate for member N, and
//! `keys.start(N)` starts a node with them. A `RawTlsConnection` is a fake peer, whose first
//! message is `greeting(from, to)`. A *guest* is a member that is not in the table.

use solder_base::types::NodeId;
use solder_peer::{CloseReason, MemberAddress, PeerRejection, PeerTable};
use test_support::runtime::run;

use super::fixture::{
    ClusterKeys, Dials, RawTlsConnection, RawTlsListener, authenticate, greeting, member_at,
    member_with_key, open_identity, reply_to,
};

#[test]
fn removed_member_is_disconnected_and_stays_rejected() {
    run(async {
        let keys = ClusterKeys::new();
        let node1 = keys.start(1);
        let node2 = keys.start(2);
        let node3 = keys.start(3);
        node1.set_members([keys.table_entry(&node2), keys.table_entry(&node3)]);
        node2.set_members([keys.table_entry(&node1)]);
        node3.set_members([keys.on_demand_table_entry(&node1)]);
        node1.assert_reaches(&node2).await;
        node2.assert_reaches(&node1).await;
        node1.assert_reaches(&node3).await;
        // Removing node 2 must not make node 1 reconnect to node 3.
        let connections_to_node3 = node1.connections_ever_made_with(3);

        node1.peers.set_members(PeerTable {
            members: vec![keys.table_entry(&node3)],
            removed: [node2.id].into(),
            accepts_guests: true,
            ..PeerTable::default()
        });

        node2.wait_until_rejected_by(1, PeerRejection::Removed).await;
        node2.wait_for_failed_dials(Dials { to: 1, count: 3 }).await;
        node1.assert_reaches(&node3).await;
        assert_eq!(node1.connections_ever_made_with(3), connections_to_node3);
        assert!(!node1.is_connected_to(2) && !node2.is_connected_to(1));
    });
}

#[test]
fn removed_member_cannot_return_as_a_guest_with_another_id() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        let removed = [NodeId(2)].into();
        node.peers.set_members(PeerTable { removed, accepts_guests: true, ..PeerTable::default() });

        assert_eq!(
            authenticate(&node, &keys.member_dir(2), NodeId(8)).await,
            Err(PeerRejection::WrongKey)
        );

        // The same holds while the real member 8 is connected.
        let mut member8 = RawTlsConnection::connect_as(&node.url, &keys.member_dir(8)).await;
        assert_eq!(member8.greet(greeting(8, 1)).await, Ok(()));
        assert_eq!(
            authenticate(&node, &keys.member_dir(2), NodeId(8)).await,
            Err(PeerRejection::WrongKey)
        );
    });
}

#[test]
fn new_key_in_the_table_closes_connections_with_the_old_key() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        let old_key_dir = keys.member_dir(2);
        let new_key_dir = keys.named_dir("new key", 2);
        node.set_members([member_with_key(2, &old_key_dir)]);
        let mut connection = RawTlsConnection::connect_as(&node.url, &old_key_dir).await;
        assert_eq!(connection.greet(greeting(2, 1)).await, Ok(()));

        node.set_members([member_with_key(2, &new_key_dir)]);

        assert_eq!(connection.close_reason().await, Some(CloseReason::WrongKey));
        assert_eq!(
            authenticate(&node, &old_key_dir, NodeId(2)).await,
            Err(PeerRejection::WrongKey)
        );
        assert_eq!(authenticate(&node, &new_key_dir, NodeId(2)).await, Ok(()));
    });
}

#[test]
fn new_key_in_the_table_closes_a_connection_that_is_still_greeting() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        let peer = RawTlsListener::bind(&keys.member_dir(2));
        let old_key = keys.identity(2).key_hash();
        let new_key = open_identity(&keys.named_dir("new key", 2)).key_hash();

        // The node has verified the old key when it sends its greeting.
        node.set_members([MemberAddress { key: old_key, ..member_at(2, peer.url()) }]);
        let mut connection = peer.accept().await.unwrap();
        let greeting = connection.read_greeting().await.unwrap();

        node.set_members([MemberAddress { key: new_key, ..member_at(2, peer.url()) }]);
        connection.write(&reply_to(greeting).encode()).await;

        assert_eq!(connection.close_reason().await, Some(CloseReason::WrongKey));
    });
}
