//! Two lanes with limited queues: which messages wait for others, and which do not.

use std::time::Duration;

use solder_base::types::NodeId;
use solder_node::peer::{Frame, MemberAddress, PeerTable, Purpose};
use test_support::wait::until_async;

use super::fixture::{Board, append, describe, heartbeat, limits, pause, run};
use super::raw::{Raw, RawListener};

/// Larger than a message of the urgent lane.
const LARGE: usize = 1 << 20;

/// The next message; other frames are skipped.
async fn next_message(raw: &mut Raw) -> String {
    loop {
        if let Frame::Message(message) = raw.next().await.expect("it stays connected") {
            return describe(&message);
        }
    }
}

fn knows_raw(board: &Board, listener: &RawListener) {
    let members = vec![MemberAddress {
        id: NodeId(2),
        urls: vec![listener.url()],
        keep_alive: true,
        ..MemberAddress::default()
    }];
    board.peers.set_members(PeerTable { members, ..PeerTable::default() });
}

#[test]
fn heartbeats_overtake_large_messages() {
    run(|executor| async move {
        let (one, listener) = (Board::start(&executor, 1), RawListener::bind());
        knows_raw(&one, &listener);
        let (mut urgent, purpose) = listener.accept().await;
        assert_eq!(purpose, Purpose::Urgent);
        one.peers.send(append(1, 2, 0, LARGE));
        let (mut bulk, purpose) = listener.accept().await;
        assert_eq!(purpose, Purpose::Bulk);
        // The test does not read this lane, so it fills up.
        let mut sent = 1;
        until_async("bulk is full", || {
            if one.figures(2).dropped == 0 {
                one.peers.send(append(1, 2, sent, LARGE));
                sent += 1;
            }
            one.figures(2).dropped > 0
        })
        .await;
        for round in 1..=100 {
            one.peers.send(heartbeat(1, 2, round));
            assert_eq!(next_message(&mut urgent).await, format!("heartbeat {round}"));
        }
        one.peers.send(append(1, 2, 1000, 10));
        // The remaining messages arrive in order, and before the small Append.
        for index in 0..sent - 1 {
            assert_eq!(next_message(&mut bulk).await, format!("append {index}"));
        }
        assert_eq!(next_message(&mut bulk).await, "append 1000");
        // Once the other side has confirmed that bulk is empty, small Appends are urgent again.
        pongs(&mut bulk, &one).await;
        one.peers.send(append(1, 2, 2000, 10));
        assert_eq!(next_message(&mut urgent).await, "append 2000");
    });
}

/// Answers the last ping in bulk.
async fn pongs(bulk: &mut Raw, board: &Board) {
    let Some(Frame::Ping { number }) = bulk.next().await else {
        panic!("bulk is empty: a ping follows")
    };
    let before = board.figures(2).bytes_received;
    bulk.send(Frame::Pong { number }).await;
    until_async("the pong came", || board.figures(2).bytes_received > before).await;
}

#[test]
fn appends_stay_in_order_over_both_lanes() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        one.keeps(&[&two]);
        two.knows(&[&one]);
        until_async("connected", || one.is_connected(2)).await;
        let mut wanted = Vec::new();
        for round in 0..20 {
            for (place, bytes) in [10, LARGE, 10, 10, LARGE / 2, 10].into_iter().enumerate() {
                let prev = round * 10 + place as u64;
                one.peers.send(append(1, 2, prev, bytes));
                wanted.push(format!("append {prev}"));
            }
            // A large Append may overtake an urgent one that was sent just before. It is then
            // rejected and probed. That is rare, and not tested here.
            until_async("all came", || two.messages().len() == wanted.len()).await;
            let mut got = two.messages();
            got[wanted.len() - 6..].sort();
            let mut sorted = wanted.clone();
            sorted[wanted.len() - 6..].sort();
            assert_eq!(got, sorted);
            let last = two.messages()[wanted.len() - 5..].to_vec();
            assert_eq!(last, wanted[wanted.len() - 5..], "from the first large one on in order");
        }
        assert!(one.figures(2).connections[1] >= 1);
        assert_eq!(one.figures(2).dropped, 0);
    });
}

#[test]
fn a_slow_reader_delays_no_other_peer() {
    run(|executor| async move {
        let (one, three) = (Board::start(&executor, 1), Board::start(&executor, 3));
        let listener = RawListener::bind();
        let two = MemberAddress {
            id: NodeId(2),
            urls: vec![listener.url()],
            keep_alive: true,
            ..MemberAddress::default()
        };
        let members = vec![two, three.address(true)];
        one.peers.set_members(PeerTable { members, ..PeerTable::default() });
        let (mut slow, _) = listener.accept().await;
        until_async("connected", || one.is_connected(2) && one.is_connected(3)).await;
        let mut sent = 0;
        while one.figures(2).dropped == 0 {
            for to in [2, 3] {
                one.peers.send(append(1, to, sent, 200 << 10));
            }
            sent += 1;
            until_async("the message has reached the peer that reads", || {
                three.messages().len() as u64 == sent
            })
            .await;
            assert!(sent < 1000, "the queue has no limit");
        }
        assert_eq!(one.figures(3).dropped, 0);
        let slow_bytes = one.figures(2).bytes_sent;
        assert!(slow_bytes < one.figures(3).bytes_sent);
        // After the full queue, the heartbeat is sent first.
        one.heartbeat(2, 7);
        let mut before = 0;
        while next_message(&mut slow).await != "heartbeat 7" {
            before += 1;
        }
        assert!(
            before < sent - 5,
            "{before} of {sent} were before it: it did not pass those that waited"
        );
    });
}

#[test]
fn a_peer_that_takes_no_messages_slows_down_the_senders() {
    run(|executor| async move {
        let (one, two) = (Board::start(&executor, 1), Board::start(&executor, 2));
        one.keeps(&[&two]);
        two.knows(&[&one]);
        until_async("connected", || one.is_connected(2)).await;
        let most = limits().inbox_bytes_max + (200 << 10) + (1 << 20);
        let mut sent = 0;
        while one.figures(2).dropped == 0 {
            one.peers.send(append(1, 2, sent, 200 << 10));
            sent += 1;
            pause(Duration::from_millis(1)).await;
            let read = two.figures(1).bytes_received;
            assert!(read <= most, "{read} bytes were read although no messages were taken");
        }
        assert!(two.figures(1).bytes_received >= limits().inbox_bytes_max);
        until_async("all that was not dropped came", || {
            two.messages().len() as u64 == sent - one.figures(2).dropped
        })
        .await;
    });
}

#[test]
fn the_queue_of_an_unreachable_peer() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        let url = Board::start(&executor, 2).url;
        let members = vec![MemberAddress {
            id: NodeId(2),
            urls: vec![url.clone()],
            keep_alive: true,
            ..MemberAddress::default()
        }];
        one.peers.set_members(PeerTable { members, ..PeerTable::default() });
        until_async("tried", || one.figures(2).dials_failed >= 2).await;
        for round in 1..=500 {
            one.heartbeat(2, round);
            one.peers.send(append(1, 2, round, 10));
            pause(Duration::from_millis(1)).await;
        }
        let two = Board::start_at(&executor, crate::peer::fixture::options(2), &url.to_string());
        until_async("the first message arrives", || !two.messages().is_empty()).await;
        assert_eq!(two.messages()[0], "heartbeat 500");
        assert!(one.figures(2).dropped >= 400, "{:?}", one.figures(2));
    });
}
