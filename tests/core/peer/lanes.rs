//! Message order and backpressure.
//!
//! A node has up to two connections (*lanes*) to each peer. Messages above 300 KiB use the bulk
//! lane, so that they cannot delay heartbeats on the urgent lane. Each lane sends heartbeats first,
//! and queues up to 2 MiB of other messages. A full queue drops the newest append, and counts it in
//! `dropped`.
//!
//! A `PeerNode` is the real transport of one member. Its received messages wait in an inbox of 2
//! MiB until the test calls `messages`. A `RawListener` is a fake peer that reads only when the
//! test says so.

use solder_peer::{Frame, Purpose};
use test_support::runtime::{run, sleep_ms};
use test_support::wait::until_async;

use super::fixture::{
    Append, Dials, PeerNode, RawConnection, RawListener, describe, limits, member_at, options,
    unused_url,
};

const SMALL_BYTES: usize = 10;
/// Still small enough for the urgent lane.
const MEDIUM_BYTES: usize = 200 << 10;
/// Too large for the urgent lane.
const LARGE_BYTES: usize = 1 << 20;

/// Returns the next message, and skips other frames such as pings.
async fn read_message(connection: &mut RawConnection) -> String {
    loop {
        if let Frame::Message(message) = connection.read_frame().await.unwrap() {
            return describe(&message);
        }
    }
}

async fn start_connected_pair() -> (PeerNode, PeerNode) {
    let node1 = PeerNode::start(1);
    let node2 = PeerNode::start(2);
    node1.keep_connected_to(&[&node2]);
    node2.connect_on_demand_to(&[&node1]);
    node1.wait_until_connected_to(2).await;
    (node1, node2)
}

#[test]
fn heartbeats_overtake_a_full_bulk_lane_but_appends_do_not() {
    run(async {
        let node = PeerNode::start(1);
        let peer = RawListener::bind();
        node.set_members([member_at(2, peer.url())]);
        let mut urgent = peer.accept(Purpose::Urgent).await;
        node.send_append(Append { to: 2, number: 0, bytes: LARGE_BYTES });
        let mut bulk = peer.accept(Purpose::Bulk).await;
        let first_dropped = fill_bulk_lane(&node).await;

        for round in 1..=100 {
            node.send_numbered_heartbeat(2, round);
            assert_eq!(read_message(&mut urgent).await, format!("heartbeat {round}"));
        }

        // A small append waits behind the large ones, because Raft needs appends in order.
        // It is not dropped: two large appends with their headers exceed 2 MiB, so the queue holds
        // only one, and still has space for a small append.
        node.send_append(Append { to: 2, number: 1000, bytes: SMALL_BYTES });
        for number in 0..first_dropped {
            assert_eq!(read_message(&mut bulk).await, format!("append {number}"));
        }
        assert_eq!(read_message(&mut bulk).await, "append 1000");

        // When no large append can be overtaken any more, small appends use the urgent lane again.
        confirm_bulk_lane_is_empty(&node, &mut bulk).await;
        node.send_append(Append { to: 2, number: 2000, bytes: SMALL_BYTES });
        assert_eq!(read_message(&mut urgent).await, "append 2000");
    });
}

/// Sends large appends, numbered from 1, until one is dropped. Returns its number.
async fn fill_bulk_lane(node: &PeerNode) -> u64 {
    let mut number = 0;
    until_async("the bulk lane is full", || {
        if node.metrics_for_peer(2).dropped == 0 {
            number += 1;
            node.send_append(Append { to: 2, number, bytes: LARGE_BYTES });
        }
        node.metrics_for_peer(2).dropped > 0
    })
    .await;
    number
}

/// A node sends a ping after its last bulk message. The pong shows that all messages have arrived.
async fn confirm_bulk_lane_is_empty(node: &PeerNode, bulk: &mut RawConnection) {
    let Some(Frame::Ping { number }) = bulk.read_frame().await else { panic!("expected a ping") };
    let received_before = node.metrics_for_peer(2).bytes_received;
    bulk.send(Frame::Pong { number }).await;
    until_async("the pong has arrived", || {
        node.metrics_for_peer(2).bytes_received > received_before
    })
    .await;
}

#[test]
fn appends_stay_in_order_across_both_lanes() {
    const SIZES: [usize; 6] =
        [SMALL_BYTES, LARGE_BYTES, SMALL_BYTES, SMALL_BYTES, LARGE_BYTES / 2, SMALL_BYTES];
    run(async {
        let (node1, node2) = start_connected_pair().await;

        for round in 0..20 {
            let earlier = round * SIZES.len();
            let mut sent = Vec::new();
            for (index, size) in SIZES.into_iter().enumerate() {
                let number = (earlier + index) as u64;
                node1.send_append(Append { to: 2, number, bytes: size });
                sent.push(format!("append {number}"));
            }
            until_async("all appends have arrived", || {
                node2.messages().len() == earlier + SIZES.len()
            })
            .await;

            assert_eq!(node2.messages()[earlier..], sent, "round {round}");
        }

        assert!(node1.connections_ever_made_with(2).bulk >= 1);
        assert_eq!(node1.metrics_for_peer(2).dropped, 0);
    });
}

#[test]
fn slow_peer_does_not_delay_other_peers() {
    run(async {
        let sender = PeerNode::start(1);
        let slow_peer = RawListener::bind();
        let fast_peer = PeerNode::start(3);
        sender.set_members([member_at(2, slow_peer.url()), fast_peer.table_entry()]);
        let mut slow_connection = slow_peer.accept(Purpose::Urgent).await;
        sender.wait_until_connected_to(2).await;
        sender.wait_until_connected_to(3).await;

        // Send each append to both peers, until the queue of the peer that does not read is full.
        let mut sent = 0;
        while sender.metrics_for_peer(2).dropped == 0 {
            sender.send_append(Append { to: 2, number: sent, bytes: MEDIUM_BYTES });
            sender.send_append(Append { to: 3, number: sent, bytes: MEDIUM_BYTES });
            sent += 1;
            until_async("the append has arrived", || fast_peer.messages().len() as u64 == sent)
                .await;
            assert!(sent < 1000, "the queue has no limit");
        }
        assert_eq!(sender.metrics_for_peer(3).dropped, 0);
        assert!(sender.metrics_for_peer(2).bytes_sent < sender.metrics_for_peer(3).bytes_sent);

        // A heartbeat overtakes the queued appends, though not those in the socket's buffer.
        sender.send_numbered_heartbeat(2, 7);
        let mut ahead = 0;
        while read_message(&mut slow_connection).await != "heartbeat 7" {
            ahead += 1;
        }
        // The full queue held about ten appends of 200 KiB, which the heartbeat should overtake.
        // The dropped append accounts for a difference of only one, so 5 separates the two cases.
        assert!(ahead < sent - 5, "{ahead} of {sent} appends arrived before the heartbeat");
    });
}

#[test]
fn node_stops_reading_while_its_inbox_is_full() {
    run(async {
        let (sender, receiver) = start_connected_pair().await;
        let inbox_bytes = limits().inbox_bytes_max;
        // The inbox can overshoot by one message, and there is a read buffer.
        let received_max = inbox_bytes + MEDIUM_BYTES as u64 + (1 << 20);

        // Nothing calls `messages` here, so the receiver's inbox fills up.
        let mut sent = 0;
        while sender.metrics_for_peer(2).dropped == 0 {
            sender.send_append(Append { to: 2, number: sent, bytes: MEDIUM_BYTES });
            sent += 1;
            sleep_ms(1).await;
            let received = receiver.metrics_for_peer(1).bytes_received;
            assert!(received <= received_max, "read {received} bytes into a full inbox");
        }
        assert!(receiver.metrics_for_peer(1).bytes_received >= inbox_bytes);

        until_async("all appends that were not dropped have arrived", || {
            receiver.messages().len() as u64 == sent - sender.metrics_for_peer(2).dropped
        })
        .await;
    });
}

#[test]
fn unreachable_peer_gets_only_the_latest_heartbeat_when_it_starts() {
    run(async {
        let node1 = PeerNode::start(1);
        let url2 = unused_url("http");
        node1.set_members([member_at(2, url2.clone())]);
        node1.wait_for_failed_dials(Dials { to: 2, count: 2 }).await;
        // Each heartbeat replaces the queued one. Appends are dropped from a failed attempt to
        // connect until the next attempt begins. The last few can therefore still be queued when
        // node 2 starts, so the test requires only 400 drops. The heartbeat is sent before them.
        for round in 1..=500 {
            node1.send_numbered_heartbeat(2, round);
            node1.send_append(Append { to: 2, number: round, bytes: SMALL_BYTES });
            sleep_ms(1).await;
        }

        let node2 = PeerNode::start_at(options(2), url2);

        until_async("a message arrives", || !node2.messages().is_empty()).await;
        assert_eq!(node2.messages()[0], "heartbeat 500");
        assert!(node1.metrics_for_peer(2).dropped >= 400, "{:?}", node1.metrics_for_peer(2));
    });
}
