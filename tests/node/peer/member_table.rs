//! How connections follow changes of the member table, and the Raft status that nodes exchange.
//!
//! The member table lists each member's URLs, and the IDs of removed members. A guest is a member
//! of the same cluster that is not in the table. A follower accepts guests, because its table may
//! not list a new leader yet. A leader's table is always current, so a leader rejects them.
//!
//! A `PeerNode` is the real peer transport of one member, without Raft. `keep_connected_to`
//! replaces its table with the given nodes and connects immediately. `connect_on_demand_to`
//! replaces the table too, but connects only when there is a message to send.
//!
//! Two peers use an *urgent* connection for small messages, and a *bulk* connection for large
//! messages. `connections_made` counts all connections ever made with a peer, from either side. The
//! *greeting* is the handshake at the start of a connection.
//!
//! The Raft status, also called a memory report, is a `PeerMemory`. It says what the sender
//! remembers about the receiver, so that the receiver can detect that its storage was rolled back,
//! for example to an old SD card image. A rolled-back member stops voting until it has recovered,
//! unless it is one of only two voters: the other voter then has every committed entry. Its own
//! member list may be outdated, so the sender tells it that in `is_one_of_two`.

use solder_base::types::{EntryId, Index, NodeId, ProcessStart, Term};
use solder_core::raft::{Envelope, Message, PeerMemory};
use solder_core::replica::PeerMessage;
use solder_node::peer::{Options, PeerRejection, PeerTable};
use test_support::wait::until_async;

use super::fixture::{ConnectionCounts, PeerNode, options};
use crate::runtime::run;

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
        let connections_to_node3 = node1.connections_made(3);

        node1.peers.set_members(PeerTable {
            members: vec![node3.address()],
            removed: [node2.id].into(),
            accepts_guests: true,
            ..PeerTable::default()
        });
        // Try to send to the removed node 2. The 1 is an arbitrary heartbeat number.
        node1.send_heartbeat(2, 1);

        node2.wait_for_rejection(1, PeerRejection::Removed).await;
        // Neither node mistakes the closed connection for the end of its peer's process.
        assert!(node1.lost_peers().is_empty() && node2.lost_peers().is_empty());

        node2.wait_for_failed_dials(1, 3).await;
        assert!(node1.accept_metrics().refused >= 3);
        // Node 2 was rejected on each attempt, but reports that only once.
        assert_eq!(node2.rejections().len(), 1);

        node1.assert_reaches(&node3).await;
        assert_eq!(node1.connections_made(3), connections_to_node3);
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
        node2.wait_for_rejection(1, PeerRejection::NotMember).await;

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
        let connections = node1.connections_made(2);

        // A changed URL does not close a working connection, so the old process still gets
        // messages.
        node1.keep_connected_to(&[&new_node2]);
        node1.assert_reaches(&old_node2).await;
        assert_eq!(node1.connections_made(2), connections);

        old_node2.peers.stop().await;
        node1.assert_reaches(&new_node2).await;
    });
}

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

        // The connection stays when the guest is added to the table.
        host.keep_connected_to(&[&guest]);
        host.assert_reaches(&guest).await;
        assert_eq!(host.connections_made(2), ConnectionCounts { urgent: 1, bulk: 0 });

        // The connection ends when the host neither lists it nor accepts guests.
        host.set_members([]);
        guest.wait_for_rejection(1, PeerRejection::NotMember).await;
    });
}

/// Waits until the latest Raft status that `node` has from node 1 matches, and returns it.
async fn wait_for_status(node: &PeerNode, matches: fn(PeerMemory) -> bool) -> PeerMemory {
    until_async("the status has arrived", || node.last_memory_report(1).is_some_and(matches)).await;
    node.last_memory_report(1).unwrap()
}

#[test]
fn changed_raft_status_is_sent_on_the_existing_connection() {
    run(async {
        // A `ProcessStart` identifies one run of a node's process, by a sequence number and a mark
        // that is normally random.
        let start = |id| ProcessStart { number: 1, mark: id };
        let node1 = PeerNode::start_with(Options { start: start(1), ..options(1) });
        let node2 = PeerNode::start_with(Options { start: start(2), ..options(2) });
        node1.keep_connected_to(&[&node2]);
        node2.keep_connected_to(&[&node1]);
        node1.wait_until_connected(2).await;
        node2.wait_until_connected(1).await;
        wait_for_status(&node2, |status| !status.is_one_of_two && !status.is_rolled_back).await;

        // The cluster now has exactly two voters.
        let last_entry = EntryId::new(3, 7);
        // The arguments are the last log entry, the voters if there are exactly two, and whether
        // this node was rolled back.
        node1.peers.set_raft_status(last_entry, Some([NodeId(1), NodeId(2)]), false);
        let status = wait_for_status(&node2, |status| status.is_one_of_two).await;
        assert!(!status.is_rolled_back);
        // `last` is the end of the sender's log.
        assert_eq!(status.last, last_entry);

        // The voters change again, and node 1 finds that its storage was rolled back.
        node1.peers.set_raft_status(last_entry, None, true);
        wait_for_status(&node2, |status| !status.is_one_of_two && status.is_rolled_back).await;
        assert_eq!(node1.connections_made(2).urgent, node2.connections_made(1).urgent);
    });
}

/// The leader reminds a restarted follower of the last entry that the follower acknowledged
/// (`index`). A shorter log has lost entries. A log that is long enough may still lack that entry,
/// because it ends with uncommitted entries of an older term. The follower can be sure of that only
/// if the acknowledged entry is from the leader's term (`is_entry_of_term`).
#[test]
fn greeting_reports_whether_the_acknowledged_entry_is_from_the_leaders_term() {
    const FIRST_INDEX_OF_TERM: u64 = 5;
    for (acknowledged, is_entry_of_term) in [(4, false), (5, true)] {
        run(async {
            let leader = PeerNode::start(1);
            let follower = PeerNode::start(2);
            leader.connect_on_demand_to(&[&follower]);
            follower.keep_connected_to(&[&leader]);
            // The leader's term is 3.
            leader.peers.set_term_start(EntryId::new(3, FIRST_INDEX_OF_TERM));

            let message = Message::AppendAccepted { matched: Index(acknowledged) };
            let envelope = Envelope { from: follower.id, to: leader.id, term: Term(3), message };
            until_async("the leader has the acknowledgement", || {
                follower.peers.send(PeerMessage::Raft(envelope.clone()));
                !leader.messages().is_empty()
            })
            .await;

            drop(follower);
            let restarted = PeerNode::start(2);
            restarted.keep_connected_to(&[&leader]);

            let status = wait_for_status(&restarted, |_| true).await;
            assert_eq!(status.index, Index(acknowledged));
            assert_eq!(status.is_entry_of_term, is_entry_of_term);
        });
    }
}
