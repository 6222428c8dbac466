//! Changes of the member table.

use std::collections::BTreeSet;

use solder_base::types::{EntryId, Index, NodeId, ProcessStart, Term};
use solder_core::raft::{Envelope, Message};
use solder_core::replica::PeerMessage;
use solder_node::peer::{Options, PeerRejection, PeerTable};
use test_support::wait::until_async;

use super::fixture::{Board, options, run};

#[test]
fn a_removed_member_is_told_and_stays_out() {
    run(|executor| async move {
        let (one, two, three) =
            (Board::start(&executor, 1), Board::start(&executor, 2), Board::start(&executor, 3));
        one.keeps(&[&two, &three]);
        two.keeps(&[&one]);
        three.knows(&[&one]);
        one.reaches(&two).await;
        two.reaches(&one).await;
        one.reaches(&three).await;
        let connections = one.figures(3).connections;
        let removed = BTreeSet::from([NodeId(2)]);
        let peer_table = PeerTable {
            members: vec![three.address(true)],
            removed,
            accepts_guests: true,
            ..PeerTable::default()
        };
        one.peers.set_members(peer_table);
        one.heartbeat(2, 1);
        until_async("the member is refused", || two.refusals() == [(1, PeerRejection::Removed)])
            .await;
        assert_eq!((one.lost(), two.lost()), (vec![], vec![]));
        until_async("its attempts are refused", || two.figures(1).dials_failed > 2).await;
        assert!(one.peers.accept_metrics().refused > 2);
        assert_eq!(two.refusals().len(), 1, "told once");
        one.reaches(&three).await;
        assert_eq!(one.figures(3).connections, connections, "other connections are not affected");
    });
}

#[test]
fn a_member_that_is_no_longer_in_the_table_is_told() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        one.knows(&[&two]);
        two.keeps(&[&one]);
        one.reaches(&two).await;
        one.knows(&[]);
        until_async("the member is refused", || two.refusals() == [(1, PeerRejection::NotMember)])
            .await;
        one.knows(&[&two]);
        one.reaches(&two).await;
        two.reaches(&one).await;
    });
}

#[test]
fn a_member_changes_its_address() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        one.keeps(&[&two]);
        one.reaches(&two).await;
        let moved = Board::start_at(&executor, options(2), "http://127.0.0.1:0");
        // The existing connection stays.
        let connections = one.figures(2).connections;
        one.keeps(&[&moved]);
        one.reaches(&two).await;
        assert_eq!(one.figures(2).connections, connections);
        two.peers.stop().await;
        one.reaches(&moved).await;
    });
}

/// Its address in the table is wrong, or it is in no table yet. It gets answers on the connection
/// that it made itself.
#[test]
fn an_unreachable_member_is_answered_on_its_own_connection() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        one.peers.set_members(PeerTable { accepts_guests: true, ..PeerTable::default() });
        two.keeps(&[&one]);
        two.reaches(&one).await;
        one.reaches(&two).await;
        assert_eq!(one.peers.metrics().len(), 1);
        // The member is added to the table.
        one.keeps(&[&two]);
        one.reaches(&two).await;
        assert_eq!(one.figures(2).connections, [1, 0]);
        // A leader whose table lacks it ends the connection.
        one.knows(&[]);
        until_async("the member is refused", || two.refusals() == [(1, PeerRejection::NotMember)])
            .await;
    });
}

#[test]
fn changes_of_voters_and_older_storage_are_sent_at_once() {
    run(|executor| async move {
        let start = |id: u64| {
            let options = Options { start: ProcessStart { number: 1, mark: id }, ..options(id) };
            Board::start_at(&executor, options, "http://127.0.0.1:0")
        };
        let (one, two) = (start(1), start(2));
        one.keeps(&[&two]);
        two.keeps(&[&one]);
        until_async("connected", || one.is_connected(2) && two.is_connected(1)).await;
        let told = |board: &Board| {
            board.last_memory(1).map(|memory| (memory.is_one_of_two, memory.is_rolled_back))
        };
        until_async("greeted", || told(&two) == Some((false, false))).await;
        let log_end = EntryId::new(3, 7);
        one.peers.set_raft_status(log_end, Some([NodeId(1), NodeId(2)]), false);
        until_async("it is one of two voters", || told(&two) == Some((true, false))).await;
        assert_eq!(two.last_memory(1).map(|memory| memory.last), Some(log_end));
        one.peers.set_raft_status(log_end, None, true);
        until_async("there are more voters, and the other one does not vote", || {
            told(&two) == Some((false, true))
        })
        .await;
        assert_eq!(
            one.figures(2).connections[0],
            two.figures(1).connections[0],
            "no connection was made for it"
        );
    });
}

#[test]
fn a_greeting_tells_whether_the_accepted_entry_is_from_the_leaders_term() {
    for (matched, is_of_term) in [(4, false), (5, true)] {
        run(|executor| async move {
            let (leader, follower) = (Board::start(&executor, 1), Board::start(&executor, 2));
            leader.knows(&[&follower]);
            follower.keeps(&[&leader]);
            leader.peers.set_term_start(EntryId::new(3, 5));
            let message = Message::AppendAccepted { matched: Index(matched) };
            let accepted = Envelope { from: follower.id, to: leader.id, term: Term(3), message };
            until_async("the leader has the acknowledgement", || {
                follower.peers.send(PeerMessage::Raft(accepted.clone()));
                !leader.messages().is_empty()
            })
            .await;
            drop(follower);
            let restarted = Board::start(&executor, 2);
            restarted.keeps(&[&leader]);
            until_async("the leader greets", || restarted.last_memory(1).is_some()).await;
            let memory = restarted.last_memory(1).expect("a greeting");
            assert_eq!((memory.index, memory.is_entry_of_term), (Index(matched), is_of_term));
        });
    }
}
