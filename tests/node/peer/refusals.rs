//! Connections that are refused, with the reasons.

use std::collections::BTreeSet;

use solder_base::types::{ClusterId, NodeId};
use solder_node::peer::{CloseReason, Greeting, MemberAddress, Options, PeerRejection, PeerTable};
use test_support::wait::until_async;

use super::fixture::{Board, CLUSTER, limits, run};
use super::raw::{Raw, greeting};

async fn verdict(board: &Board, greeting: Greeting) -> Option<PeerRejection> {
    let mut raw = Raw::dial(&board.url).await;
    let answer = raw.greet(greeting).await;
    assert_eq!(
        (answer.cluster, answer.from),
        (CLUSTER, board.id),
        "the response has the board's cluster and id"
    );
    if answer.refusal.is_some() {
        assert!(raw.next().await.is_none(), "it closes");
    }
    answer.refusal
}

#[test]
fn each_reason_for_a_refusal() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        let removed = BTreeSet::from([NodeId(9)]);
        let members = vec![MemberAddress { id: NodeId(2), ..MemberAddress::default() }];
        let peer_table =
            PeerTable { members, removed, accepts_guests: false, ..PeerTable::default() };
        one.peers.set_members(peer_table.clone());
        let good = greeting(2, 1);
        assert_eq!(verdict(&one, good).await, None);
        let table = [
            (Greeting { min_version: 2, max_version: 7, ..good }, PeerRejection::VersionMismatch),
            (Greeting { cluster: ClusterId(7), ..good }, PeerRejection::OtherCluster),
            (Greeting { to: NodeId(3), ..good }, PeerRejection::WrongMember),
            (Greeting { from: NodeId(1), ..good }, PeerRejection::DuplicateId),
            (Greeting { from: NodeId(9), ..good }, PeerRejection::Removed),
            (Greeting { from: NodeId(4), ..good }, PeerRejection::NotMember),
        ];
        for (bad, reason) in table {
            assert_eq!(verdict(&one, bad).await, Some(reason));
        }
        assert_eq!(one.peers.accept_metrics().refused, 6);
        assert_eq!(
            verdict(&one, Greeting { min_version: 1, max_version: 7, ..good }).await,
            None,
            "a newer build"
        );
        one.peers.set_members(PeerTable { accepts_guests: true, ..peer_table });
        assert_eq!(verdict(&one, Greeting { from: NodeId(4), ..good }).await, None);
        assert_eq!(
            verdict(&one, Greeting { from: NodeId(9), ..good }).await,
            Some(PeerRejection::Removed)
        );
    });
}

#[test]
fn the_number_of_guests_is_limited() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        one.peers.set_members(PeerTable { accepts_guests: true, ..PeerTable::default() });
        let most = limits().guests_max as u64;
        let mut guests = Vec::new();
        for id in 2..2 + most {
            guests.push(Raw::join(&one.url, greeting(id, 1)).await);
        }
        assert_eq!(verdict(&one, greeting(99, 1)).await, Some(PeerRejection::Busy));
        guests.pop();
        until_async("forgotten", || one.peers.metrics().len() as u64 == most - 1).await;
        assert_eq!(verdict(&one, greeting(99, 1)).await, None);
    });
}

#[test]
fn boards_tell_each_other_why() {
    run(|executor| async move {
        let stranger = Options { limits: limits(), ..Options::new(ClusterId(7), NodeId(2), 2) };
        let stranger = Board::start_at(&executor, stranger, "http://127.0.0.1:0");
        let one = Board::start(&executor, 1);
        one.keeps(&[&stranger]);
        stranger.knows(&[&one]);
        until_async("told once", || one.refusals() == [(2, PeerRejection::OtherCluster)]).await;
        until_async("tried again", || one.figures(2).dials_failed > 3).await;
        assert_eq!(one.refusals().len(), 1);
        assert!(stranger.messages().is_empty() && !stranger.is_connected(1));
    });
}

/// A URL that leads to another member of the cluster.
#[test]
fn a_wrong_url() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        let three = MemberAddress {
            id: NodeId(3),
            urls: vec![two.url.clone()],
            keep_alive: true,
            ..MemberAddress::default()
        };
        one.peers.set_members(PeerTable { members: vec![three], ..PeerTable::default() });
        until_async("refused", || one.figures(3).dials_failed > 1).await;
        assert!(two.peers.accept_metrics().refused > 0 && !one.is_connected(3));
        assert_eq!(
            one.refusals(),
            [],
            "a wrong URL is not reported, because it may be corrected soon"
        );
    });
}

#[test]
fn a_newer_build_is_also_refused_by_the_connecting_side() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        let listener = crate::peer::raw::RawListener::bind();
        let two = MemberAddress {
            id: NodeId(2),
            urls: vec![listener.url()],
            keep_alive: true,
            ..MemberAddress::default()
        };
        one.peers.set_members(PeerTable { members: vec![two], ..PeerTable::default() });
        let mut raw = listener.accept_silently().await;
        let theirs = raw.read_greeting().await;
        let answer =
            Greeting { min_version: 2, max_version: 3, from: theirs.to, to: theirs.from, ..theirs };
        raw.write(&answer.encode()).await;
        until_async("refused", || one.refusals() == [(2, PeerRejection::VersionMismatch)]).await;
    });
}

/// A board with the id of a member, but without its data.
#[test]
fn a_wiped_disk() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        let member =
            |incarnation| MemberAddress { id: NodeId(2), incarnation, ..MemberAddress::default() };
        let list = |incarnation| {
            one.peers.set_members(PeerTable {
                members: vec![member(incarnation)],
                ..PeerTable::default()
            });
        };
        let of = |incarnation| Greeting { incarnation, ..greeting(2, 1) };
        // The incarnation is in the table.
        list(7);
        assert_eq!(verdict(&one, of(8)).await, Some(PeerRejection::WipedDisk));
        let mut good = Raw::join(&one.url, of(7)).await;
        // The incarnation is not in the table, but this board has seen the member.
        list(0);
        assert_eq!(verdict(&one, of(8)).await, Some(PeerRejection::WipedDisk));
        // The connected board was the wrong one.
        list(8);
        assert_eq!(good.bye().await, Some(CloseReason::NotMember));
        assert_eq!(verdict(&one, of(7)).await, Some(PeerRejection::WipedDisk));
        assert_eq!(verdict(&one, of(8)).await, None);
    });
}

#[test]
fn a_board_with_a_wiped_disk_is_told() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        let old = MemberAddress { incarnation: 77, ..two.address(true) };
        one.peers.set_members(PeerTable { members: vec![old], ..PeerTable::default() });
        until_async("seen when dialled", || one.figures(2).dials_failed > 1).await;
        assert_eq!(one.refusals(), [], "only the wiped board may get this refusal");
        two.keeps(&[&one]);
        until_async("told", || !two.refusals().is_empty()).await;
        let others: Vec<_> =
            two.refusals().into_iter().filter(|it| *it != (1, PeerRejection::WipedDisk)).collect();
        assert_eq!(others, []);
        assert!(two.messages().is_empty() && !one.is_connected(2));
    });
}

/// This board accepts no guests, so the other one can learn it only from the greeting.
#[test]
fn a_board_with_other_data_learns_it_from_the_greeting() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        two.peers.set_members(PeerTable::default());
        let old = MemberAddress { incarnation: 77, ..two.address(true) };
        let peer_table = PeerTable { members: vec![old], ..PeerTable::default() };
        one.peers.set_members(peer_table.clone());
        until_async("the greeting shows that the data is not the expected one", || {
            two.disowned() == [(1, false)]
        })
        .await;
        until_async("connection attempts continue", || one.figures(2).dials_failed > 2).await;
        assert_eq!(two.disowned().len(), 1, "told once");
        assert_eq!(one.refusals(), [], "only the wiped board may get this refusal");
        one.peers.set_members(PeerTable { has_leader: true, ..peer_table });
        until_async("the greeting also shows that there is a leader", || {
            two.disowned() == [(1, false), (1, true)]
        })
        .await;
        assert!(two.messages().is_empty() && !one.is_connected(2));
        // A board is told nothing if it is known with the right data, or not known yet.
        one.peers.set_members(PeerTable { members: vec![], ..PeerTable::default() });
        assert_eq!(
            verdict(&two, Greeting { your_incarnation: 2, ..greeting(3, 2) }).await,
            Some(PeerRejection::NotMember)
        );
        assert_eq!(verdict(&two, greeting(3, 2)).await, Some(PeerRejection::NotMember));
        assert_eq!(two.disowned().len(), 2);
    });
}
