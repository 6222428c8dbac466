//! The Raft status (`PeerMemory`) that a node reports to each peer, when they connect and when it
//! changes.
//!
//! The status lets a member detect that its storage was *rolled back*, for example to an old SD
//! card image, and decide whether it may still vote. These tests check only that the status
//! arrives. A `PeerNode` is the real peer transport of one member, without Raft, so each test sets
//! the status itself.

use solder_base::types::{EntryId, Index, NodeId, ProcessStart, Term};
use solder_peer::Options;
use solder_raft::{Envelope, Message, PeerMemory};
use solder_replica::PeerMessage;
use test_support::runtime::run;
use test_support::wait::until_async;

use super::fixture::{PeerNode, options};

const TERM: u64 = 3;

/// What a node tells its peers about itself.
struct OwnStatus {
    last_log_entry: EntryId,
    /// The cluster's voters, if there are exactly two.
    two_voters: Option<[NodeId; 2]>,
    is_rolled_back: bool,
}

fn set_status(node: &PeerNode, status: OwnStatus) {
    node.peers.set_raft_status(status.last_log_entry, status.two_voters, status.is_rolled_back);
}

/// Waits until the latest status that `receiver` has from `sender` matches, and returns it.
async fn wait_for_status(
    receiver: &PeerNode,
    sender: &PeerNode,
    matches: fn(PeerMemory) -> bool,
) -> PeerMemory {
    let latest = || receiver.last_raft_status_from(sender.id.0);
    until_async("the status has arrived", || latest().is_some_and(matches)).await;
    latest().unwrap()
}

/// Starts a node for the first time. In a real node, `mark` is a random ID of that start.
fn start_first_process(id: u64) -> PeerNode {
    let start = ProcessStart { number: 1, mark: id };
    PeerNode::start_with(Options { start, ..options(id) })
}

#[test]
fn changed_raft_status_is_sent_on_the_existing_connection() {
    run(async {
        let node1 = start_first_process(1);
        let node2 = start_first_process(2);
        node1.keep_connected_to(&[&node2]);
        node2.keep_connected_to(&[&node1]);
        node1.wait_until_connected_to(2).await;
        node2.wait_until_connected_to(1).await;
        wait_for_status(&node2, &node1, |status| !status.is_one_of_two && !status.is_rolled_back)
            .await;

        // Node 2 learns that it is one of only two voters, and where node 1's log ends.
        let last_log_entry = EntryId::new(TERM, 7);
        let two_voters = Some([node1.id, node2.id]);
        set_status(&node1, OwnStatus { last_log_entry, two_voters, is_rolled_back: false });
        let status = wait_for_status(&node2, &node1, |status| status.is_one_of_two).await;
        assert!(!status.is_rolled_back);
        assert_eq!(status.last, last_log_entry);

        // The voters change again, and node 1 finds that its storage was rolled back.
        set_status(&node1, OwnStatus { last_log_entry, two_voters: None, is_rolled_back: true });
        wait_for_status(&node2, &node1, |status| !status.is_one_of_two && status.is_rolled_back)
            .await;

        assert_eq!(
            node1.connections_ever_made_with(2).urgent,
            node2.connections_ever_made_with(1).urgent
        );
    });
}

/// Sends the follower's acknowledgement of the log entry at `index`, until the leader has it.
async fn acknowledge(follower: &PeerNode, leader: &PeerNode, index: Index) {
    let message = Message::AppendAccepted { matched: index };
    let envelope = Envelope { from: follower.id, to: leader.id, term: Term(TERM), message };
    until_async("the leader has the acknowledgement", || {
        follower.peers.send(PeerMessage::Raft(envelope.clone()));
        !leader.messages().is_empty()
    })
    .await;
}

/// When a follower reconnects, the leader reminds it of the last entry that it acknowledged. If the
/// follower's log lacks that entry, it was rolled back. The follower can compare the entry's term,
/// and not only its index, if the leader says that the entry is from the leader's own term.
#[test]
fn greeting_reports_whether_the_acknowledged_entry_is_from_the_leaders_term() {
    const FIRST_INDEX_OF_TERM: u64 = 5;
    for acknowledged in [FIRST_INDEX_OF_TERM - 1, FIRST_INDEX_OF_TERM] {
        run(async {
            let leader = PeerNode::start(1);
            let follower = PeerNode::start(2);
            leader.connect_on_demand_to(&[&follower]);
            follower.keep_connected_to(&[&leader]);
            leader.peers.set_term_start(EntryId::new(TERM, FIRST_INDEX_OF_TERM));
            acknowledge(&follower, &leader, Index(acknowledged)).await;

            drop(follower);
            let restarted_follower = PeerNode::start(2);
            restarted_follower.keep_connected_to(&[&leader]);

            let status = wait_for_status(&restarted_follower, &leader, |_any| true).await;
            assert_eq!(status.index, Index(acknowledged));
            assert_eq!(status.is_entry_of_term, acknowledged >= FIRST_INDEX_OF_TERM);
        });
    }
}
