//! Plain TCP: messages in both directions, and members that come and go.

use std::time::Duration;

use solder_base::types::NodeId;
use solder_node::peer::{CloseReason, Frame, MemberAddress, Options, PeerTable, PeerUrl, Purpose};
use test_support::wait::until_async;

use super::fixture::{Board, options, pause, run, vote};
use super::raw::RawListener;

#[test]
fn messages_go_both_ways() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        one.knows(&[&two]);
        two.knows(&[&one]);
        assert!(!one.is_connected(2), "without messages, no connection is made");
        one.reaches(&two).await;
        two.reaches(&one).await;
        assert_eq!(
            two.figures(1).connections,
            [1, 0],
            "the answer goes back on the same connection"
        );
        assert_eq!((one.lost(), two.lost()), (vec![], vec![]));
        until_async("a round trip", || {
            one.figures(2).round_trip.is_some() && two.figures(1).round_trip.is_some()
        })
        .await;
        let (of_two, of_one) = (one.figures(2), two.figures(1));
        assert_eq!((of_two.dropped, of_one.dropped, of_one.malformed), (0, 0, 0));
        until_async("all that was sent has come", || {
            one.figures(2).bytes_sent == two.figures(1).bytes_received
        })
        .await;
    });
}

#[test]
fn voters_keep_a_connection() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        one.keeps(&[&two]);
        two.knows(&[&one]);
        until_async("connected", || one.is_connected(2) && two.is_connected(1)).await;
        assert_eq!(one.figures(2).messages_sent, 0);
    });
}

#[test]
fn many_small_messages_are_one_write() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        one.knows(&[&two]);
        two.knows(&[&one]);
        one.reaches(&two).await;
        pause(Duration::from_millis(20)).await;
        let before = one.figures(2);
        (0..200).for_each(|index| one.peers.send(vote(1, 2, index)));
        let wanted: Vec<String> = (0..200).map(|index| format!("vote {index}")).collect();
        until_async("all have come", || two.messages().ends_with(&wanted)).await;
        let after = one.figures(2);
        assert_eq!(after.messages_sent - before.messages_sent, 200);
        assert!(after.writes - before.writes <= 2, "{} writes", after.writes - before.writes);
    });
}

#[test]
fn the_end_of_a_peer_is_reported_and_it_is_found_again() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        let two = Board::start(&executor, 2);
        one.knows(&[&two]);
        two.knows(&[&one]);
        one.reaches(&two).await;
        let url = two.url.to_string();
        two.peers.stop().await;
        until_async("its end is told", || one.lost() == [2]).await;
        until_async("connection attempts fail", || {
            one.heartbeat(2, 1);
            one.figures(2).dials_failed >= 3
        })
        .await;
        let two = Board::start_at(&executor, options(2), &url);
        two.knows(&[&one]);
        one.reaches(&two).await;
        two.reaches(&one).await;
        assert_eq!(one.lost(), [2], "once");
        drop(two);
        until_async("told again", || one.lost() == [2, 2]).await;
    });
}

/// A board says goodbye before it ends. Other ends of a connection do not count as the end of a
/// board.
#[test]
fn only_the_end_of_a_process_counts_as_lost() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        let listener = RawListener::bind();
        let members = vec![MemberAddress {
            id: NodeId(2),
            urls: vec![listener.url()],
            keep_alive: true,
            ..MemberAddress::default()
        }];
        one.peers.set_members(PeerTable { members, ..PeerTable::default() });
        for why in [CloseReason::Idle, CloseReason::Replaced, CloseReason::Malformed] {
            let (mut raw, _) = listener.accept().await;
            until_async("connected", || one.is_connected(2)).await;
            raw.send(Frame::Bye(why)).await;
            until_async("ended", || !one.is_connected(2)).await;
        }
        assert_eq!(one.lost(), [0; 0]);
        let (mut raw, _) = listener.accept().await;
        raw.send(Frame::Bye(CloseReason::Stopping)).await;
        until_async("it stops", || one.lost() == [2]).await;
        let (raw, _) = listener.accept().await;
        until_async("connected", || one.is_connected(2)).await;
        drop(raw);
        until_async("it was killed", || one.lost() == [2, 2]).await;
    });
}

#[test]
fn names_are_resolved_and_all_urls_tried() {
    run(|executor| async move {
        let two = Board::start(&executor, 2);
        let one = Board::start(&executor, 1);
        let url = |url: String| PeerUrl::parse(&url).expect("a URL");
        let port = two.url.port;
        let urls =
            vec![url("http://board.invalid:1".into()), url(format!("http://localhost:{port}"))];
        let members = vec![MemberAddress {
            id: NodeId(2),
            urls,
            keep_alive: true,
            ..MemberAddress::default()
        }];
        one.peers.set_members(PeerTable { members, ..PeerTable::default() });
        until_async("connected", || one.is_connected(2)).await;
        assert_eq!(one.figures(2).dials_failed, 1);
        assert_eq!(
            two.figures(1).connections,
            [1, 0],
            "a member that is not in the table yet is accepted"
        );
    });
}

#[test]
fn an_unneeded_connection_is_closed() {
    run(|executor| async move {
        let quick = |id| {
            let mut options: Options = options(id);
            options.limits.tick_interval = Duration::from_millis(20);
            options
        };
        let one = Board::start_at(&executor, quick(1), "http://127.0.0.1:0");
        let two = Board::start_at(&executor, quick(2), "http://127.0.0.1:0");
        one.keeps(&[&two]);
        two.keeps(&[&one]);
        one.peers.send(crate::peer::fixture::transfer(1, 2, 9));
        until_async("the transfer came", || two.messages() == ["transfer 9"]).await;
        let listener = RawListener::bind();
        let three =
            MemberAddress { id: NodeId(3), urls: vec![listener.url()], ..MemberAddress::default() };
        let members = vec![two.address(true), three];
        one.peers.set_members(PeerTable { members, ..PeerTable::default() });
        one.heartbeat(3, 1);
        let (mut raw, purpose) = listener.accept().await;
        assert_eq!(purpose, Purpose::Urgent);
        assert_eq!(raw.bye().await, Some(CloseReason::Idle));
        drop(raw);
        until_async("closed", || !one.is_connected(3)).await;
        assert!(one.is_connected(2) && two.is_connected(1), "this one is kept");
        assert_eq!((one.lost(), two.lost()), (vec![], vec![]));
        one.peers.send(crate::peer::fixture::transfer(1, 2, 10));
        until_async("the transfer came", || two.messages() == ["transfer 9", "transfer 10"]).await;
    });
}
