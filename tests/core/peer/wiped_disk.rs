//! Detecting a member that has lost its data but kept its ID. Such a member must not take part in
//! Raft, because it has forgotten its votes and its log.
//!
//! Each data directory has a random ID, the incarnation. The first message on a connection, the
//! greeting, carries the sender's incarnation and the one that it expects of the receiver.
//!
//! A `PeerNode` is the real peer transport of one member, and its incarnation equals its ID.
//! `try_greeting` sends it a greeting, built by `greeting(from, to)`, and returns its verdict.

use solder_base::types::NodeId;
use solder_peer::{CloseReason, Greeting, MemberAddress, PeerRejection, PeerTable};
use test_support::runtime::run;
use test_support::wait::until_async;

use super::fixture::{Dials, IncarnationMismatch, PeerNode, RawConnection, greeting, try_greeting};

/// The incarnation that node 2 had before its disk was wiped. Its current incarnation is 2.
const OLD_INCARNATION: u64 = 77;
const UNKNOWN_INCARNATION: u64 = 0;

#[test]
fn rejects_a_member_with_an_unexpected_incarnation() {
    let entry = |incarnation| MemberAddress { id: NodeId(2), incarnation, ..Default::default() };
    let greeting_of = |incarnation| Greeting { incarnation, ..greeting(2, 1) };
    run(async {
        let node = PeerNode::start(1);

        node.set_members([entry(7)]);
        assert_eq!(try_greeting(&node, greeting_of(8)).await, Err(PeerRejection::WipedDisk));
        let mut connection = RawConnection::establish(&node.url, greeting_of(7)).await;

        // Without an incarnation in the table, the node expects the one that it has seen.
        node.set_members([entry(UNKNOWN_INCARNATION)]);
        assert_eq!(try_greeting(&node, greeting_of(8)).await, Err(PeerRejection::WipedDisk));

        // The table overrides what the node has seen. It no longer lists incarnation 7, so the open
        // connection closes with `NotMember`. A new greeting gets the more exact reason.
        node.set_members([entry(8)]);
        assert_eq!(connection.close_reason().await, Some(CloseReason::NotMember));
        assert_eq!(try_greeting(&node, greeting_of(7)).await, Err(PeerRejection::WipedDisk));
        assert_eq!(try_greeting(&node, greeting_of(8)).await, Ok(()));
    });
}

#[test]
fn only_the_wiped_member_reports_the_rejection() {
    run(async {
        let healthy = PeerNode::start(1);
        let wiped = PeerNode::start(2);

        healthy
            .set_members([MemberAddress { incarnation: OLD_INCARNATION, ..wiped.table_entry() }]);
        healthy.wait_for_failed_dials(Dials { to: 2, count: 2 }).await;
        assert_eq!(healthy.rejections(), []);

        wiped.keep_connected_to(&[&healthy]);
        until_async("the wiped member is rejected", || !wiped.rejections().is_empty()).await;
        for rejection in wiped.rejections() {
            assert_eq!(rejection, (1, PeerRejection::WipedDisk));
        }
        assert!(wiped.messages().is_empty());
        assert!(!healthy.is_connected_to(2));
    });
}

/// With an empty member table, the wiped member opens no connections, so no peer can reject it. It
/// rejects all incoming connections, but only after reading their greetings.
#[test]
fn wiped_member_detects_the_mismatch_in_an_incoming_greeting() {
    run(async {
        let healthy = PeerNode::start(1);
        let wiped = PeerNode::start(2);
        wiped.set_members([]);
        let members = vec![MemberAddress { incarnation: OLD_INCARNATION, ..wiped.table_entry() }];

        // The mismatch is reported only once, even after three attempts to connect to node 2.
        healthy.set_members(members.clone());
        let first = IncarnationMismatch { by: 1, has_leader: false };
        until_async("a mismatch is reported", || wiped.incarnation_mismatches() == [first]).await;
        healthy.wait_for_failed_dials(Dials { to: 2, count: 3 }).await;
        assert_eq!(wiped.incarnation_mismatches(), [first]);
        assert_eq!(healthy.rejections(), []);

        // It is reported again when the healthy member knows a leader, which tells the wiped member
        // that the cluster has a quorum. Only the transport's own `set_members` takes that flag.
        healthy.peers.set_members(PeerTable { members, has_leader: true, ..PeerTable::default() });
        let both = [first, IncarnationMismatch { by: 1, has_leader: true }];
        until_async("a second mismatch is reported", || wiped.incarnation_mismatches() == both)
            .await;
        assert!(wiped.messages().is_empty());
        assert!(!healthy.is_connected_to(2));

        // A greeting that expects the right incarnation, or none, is not a mismatch.
        healthy.set_members([]);
        for your_incarnation in [2, UNKNOWN_INCARNATION] {
            let greeting = Greeting { your_incarnation, ..greeting(3, 2) };
            assert_eq!(try_greeting(&wiped, greeting).await, Err(PeerRejection::NotMember));
        }
        assert_eq!(wiped.incarnation_mismatches(), both);
    });
}
