//! Which greetings a node rejects, and which rejections the connecting node reports.
//!
//! A greeting is the first message in each direction. A guest is a member of the same cluster that
//! is not in the node's member table.
//!
//! A `PeerNode` is the real peer transport of one member, and supports protocol versions 1 and 2.
//! `try_greeting` sends it `greeting(from, to)` on a new connection, and returns its verdict.
//! `rejections` lists the peers that have rejected a node's own connections, with their reasons.

use solder_base::types::{ClusterId, NodeId};
use solder_peer::{Greeting, MemberAddress, Options, PeerRejection, PeerTable};
use test_support::runtime::run;
use test_support::wait::until_async;

use super::fixture::{
    Dials, PeerNode, RawConnection, RawListener, greeting, limits, member_at, options, reply_to,
    try_greeting,
};

/// Returns a table in which 2 is a member, and 9 was removed.
fn member_table() -> PeerTable {
    let member = MemberAddress { id: NodeId(2), ..MemberAddress::default() };
    PeerTable { members: vec![member], removed: [NodeId(9)].into(), ..PeerTable::default() }
}

#[test]
fn rejects_each_kind_of_wrong_greeting() {
    run(async {
        let node = PeerNode::start(1);
        node.peers.set_members(member_table());
        let valid = greeting(2, 1);
        assert_eq!(try_greeting(&node, valid).await, Ok(()));

        for (invalid, reason) in [
            (Greeting { min_version: 4, max_version: 7, ..valid }, PeerRejection::VersionMismatch),
            (Greeting { cluster: ClusterId(7), ..valid }, PeerRejection::OtherCluster),
            (Greeting { to: NodeId(3), ..valid }, PeerRejection::WrongMember),
            (Greeting { from: NodeId(1), ..valid }, PeerRejection::DuplicateId),
            (Greeting { from: NodeId(9), ..valid }, PeerRejection::Removed),
            (Greeting { from: NodeId(4), ..valid }, PeerRejection::NotMember),
        ] {
            assert_eq!(try_greeting(&node, invalid).await, Err(reason));
        }
        assert_eq!(node.accept_metrics().refused, 6);

        // A newer peer is accepted if it still supports this node's protocol version.
        let newer = Greeting { min_version: 1, max_version: 7, ..valid };
        assert_eq!(try_greeting(&node, newer).await, Ok(()));
    });
}

#[test]
fn removed_member_is_not_accepted_as_a_guest() {
    run(async {
        let node = PeerNode::start(1);
        node.peers.set_members(PeerTable { accepts_guests: true, ..member_table() });

        assert_eq!(try_greeting(&node, greeting(4, 1)).await, Ok(()));
        assert_eq!(try_greeting(&node, greeting(9, 1)).await, Err(PeerRejection::Removed));
    });
}

#[test]
fn limits_the_number_of_guests() {
    run(async {
        let node = PeerNode::start(1);
        node.accept_guests();
        let guests_max = limits().guests_max;
        let mut guests = Vec::new();
        for id in 2..2 + guests_max as u64 {
            guests.push(RawConnection::establish(&node.url, greeting(id, 1)).await);
        }

        assert_eq!(try_greeting(&node, greeting(99, 1)).await, Err(PeerRejection::Busy));

        guests.pop();
        until_async("one guest has left", || node.peer_count() == guests_max - 1).await;
        assert_eq!(try_greeting(&node, greeting(99, 1)).await, Ok(()));
    });
}

#[test]
fn reports_a_rejection_by_another_cluster_once() {
    run(async {
        let node = PeerNode::start(1);
        let foreign = PeerNode::start_with(Options { cluster: ClusterId(7), ..options(2) });

        node.keep_connected_to(&[&foreign]);
        foreign.connect_on_demand_to(&[&node]);

        node.wait_until_rejected_by(2, PeerRejection::OtherCluster).await;
        node.wait_for_failed_dials(Dials { to: 2, count: 4 }).await;
        assert_eq!(node.rejections().len(), 1);
        assert!(foreign.messages().is_empty());
        assert!(!foreign.is_connected_to(1));
    });
}

/// Such a rejection says nothing about this member, and the URL may be corrected soon.
#[test]
fn does_not_report_a_url_that_leads_to_the_wrong_member() {
    run(async {
        let node1 = PeerNode::start(1);
        let node2 = PeerNode::start(2);

        node1.set_members([member_at(3, node2.url.clone())]);

        node1.wait_for_failed_dials(Dials { to: 3, count: 2 }).await;
        assert!(node2.accept_metrics().refused > 0);
        assert!(!node1.is_connected_to(3));
        assert_eq!(node1.rejections(), []);
    });
}

#[test]
fn connecting_node_detects_an_incompatible_version_in_the_reply() {
    run(async {
        let node = PeerNode::start(1);
        let peer = RawListener::bind();
        node.set_members([member_at(2, peer.url())]);

        let (mut connection, greeting) = peer.accept_without_reply().await;
        let reply = Greeting { min_version: 4, max_version: 4, ..reply_to(greeting) };
        connection.write(&reply.encode()).await;

        node.wait_until_rejected_by(2, PeerRejection::VersionMismatch).await;
    });
}
