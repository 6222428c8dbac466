//! How a node's connections follow changes of its *member table*, which lists the other members
//! with their URLs, and the IDs of removed members.
//!
//! A `PeerNode` is the real peer transport of one member, without Raft, so each test sets the table
//! itself. `keep_connected_to` replaces the table with the given nodes, and connects to them
//! immediately. `connect_on_demand_to` does the same, but connects only when there is a message to
//! send.

use solder_peer::{PeerRejection, PeerTable};
use test_support::runtime::run;

use super::fixture::{ConnectionCounts, Dials, PeerNode};

#[test]
fn removed_member_is_notified_once_and_stays_rejected() {
    run(async {
        let node1 = PeerNode::start(1);
        let node2 = PeerNode::start(2);
        let node3 = PeerNode::start(3);
        node1.keep_connected_to(&[&node2, &node3]);
        node2.keep_connected_to(&[&node1]);
        node3.connect_on_demand_to(&[&node1]);
        node1.assert_reaches(&node2).await;
        node2.assert_reaches(&node1).await;
        node1.assert_reaches(&node3).await;
        let connections_to_node3 = node1.connections_ever_made_with(3);

        // Remove node 2. It must be rejected even though node 1 accepts unlisted members (guests).
        node1.peers.set_members(PeerTable {
            members: vec![node3.table_entry()],
            removed: [node2.id].into(),
            accepts_guests: true,
            ..PeerTable::default()
        });
        node1.send_heartbeat_to(2);

        node2.wait_until_rejected_by(1, PeerRejection::Removed).await;
        // Neither node mistakes the closed connection for the end of its peer's process.
        assert!(node1.lost_peers().is_empty() && node2.lost_peers().is_empty());

        node2.wait_for_failed_dials(Dials { to: 1, count: 3 }).await;
        assert!(node1.accept_metrics().refused >= 3);
        // Node 2 was rejected on each attempt, but reports that only once.
        assert_eq!(node2.rejections().len(), 1);

        // Node 3 is not affected, and keeps its connection.
        node1.assert_reaches(&node3).await;
        assert_eq!(node1.connections_ever_made_with(3), connections_to_node3);
    });
}

#[test]
fn member_is_rejected_while_it_is_not_in_the_table() {
    run(async {
        let node1 = PeerNode::start(1);
        let node2 = PeerNode::start(2);
        node1.connect_on_demand_to(&[&node2]);
        node2.keep_connected_to(&[&node1]);
        node1.assert_reaches(&node2).await;

        node1.set_members([]);
        node2.wait_until_rejected_by(1, PeerRejection::NotMember).await;

        node1.connect_on_demand_to(&[&node2]);
        node1.assert_reaches(&node2).await;
        node2.assert_reaches(&node1).await;
    });
}

#[test]
fn new_url_is_used_after_the_old_connection_closes() {
    run(async {
        let node1 = PeerNode::start(1);
        let old_node2 = PeerNode::start(2);
        let new_node2 = PeerNode::start(2);
        node1.keep_connected_to(&[&old_node2]);
        node1.assert_reaches(&old_node2).await;
        let connections = node1.connections_ever_made_with(2);

        // A changed URL does not close a working connection, so the old process still gets
        // messages.
        node1.keep_connected_to(&[&new_node2]);
        node1.assert_reaches(&old_node2).await;
        assert_eq!(node1.connections_ever_made_with(2), connections);

        old_node2.peers.stop().await;
        node1.assert_reaches(&new_node2).await;
    });
}

/// A *guest* is a member of the same cluster that is not in the table. A follower accepts guests,
/// because its table may not list a new leader yet.
#[test]
fn guest_gets_messages_on_the_connection_that_it_opened() {
    run(async {
        let host = PeerNode::start(1);
        let guest = PeerNode::start(2);
        host.accept_guests();
        guest.keep_connected_to(&[&host]);

        guest.assert_reaches(&host).await;
        host.assert_reaches(&guest).await;
        assert_eq!(host.peer_count(), 1);

        // The connection stays when the guest is added to the table. Heartbeats use the "urgent"
        // connection, and only large messages would open a second one ("bulk").
        host.keep_connected_to(&[&guest]);
        host.assert_reaches(&guest).await;
        assert_eq!(host.connections_ever_made_with(2), ConnectionCounts { urgent: 1, bulk: 0 });

        // The connection ends when the host neither lists it nor accepts guests.
        host.set_members([]);
        guest.wait_until_rejected_by(1, PeerRejection::NotMember).await;
    });
}
