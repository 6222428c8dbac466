//! When nodes open and close plain TCP connections, and what they report about them.
//!
//! A `PeerNode` is the real peer transport of one member, without Raft. It either stays connected
//! to a peer, or connects only when it has a message (on demand). Dropping it closes its sockets,
//! like a killed process. A `RawListener` is a fake peer that the test controls.
//!
//! Two nodes have up to two connections (lanes): an urgent lane for small messages, and a bulk lane
//! for transfers. In `vote(from, to, N)` and `transfer(from, to, N)`, N only labels the message.
//! `lost_peers` lists each report that a peer's process has ended.

use std::time::Duration;

use solder_peer::{CloseReason, Frame, MemberAddress, PeerUrl, Purpose};
use test_support::runtime::{run, sleep_ms};
use test_support::wait::until_async;

use super::fixture::{ConnectionCounts, PeerNode, RawListener, member_at, options, transfer, vote};

/// Starts a node that closes unneeded connections sooner, because its timers run faster.
/// A connection counts as idle after three ticks without a message.
fn start_with_tick(id: u64, tick: Duration) -> PeerNode {
    let mut options = options(id);
    options.limits.tick_interval = tick;
    PeerNode::start_with(options)
}

#[test]
fn first_message_opens_one_connection_for_both_directions() {
    run(async {
        let node1 = PeerNode::start(1);
        let node2 = PeerNode::start(2);
        node1.connect_on_demand_to(&[&node2]);
        node2.connect_on_demand_to(&[&node1]);
        assert!(!node1.is_connected_to(2));

        node1.assert_reaches(&node2).await;
        node2.assert_reaches(&node1).await;
        assert_eq!(node2.connections_ever_made_with(1), ConnectionCounts { urgent: 1, bulk: 0 });
        assert!(node1.lost_peers().is_empty() && node2.lost_peers().is_empty());

        until_async("both nodes have measured a round trip", || {
            node1.metrics_for_peer(2).round_trip.is_some()
                && node2.metrics_for_peer(1).round_trip.is_some()
        })
        .await;
        assert_eq!(node1.metrics_for_peer(2).dropped, 0);
        assert_eq!(node2.metrics_for_peer(1).dropped, 0);
        assert_eq!(node2.metrics_for_peer(1).malformed, 0);
        until_async("the byte counts agree", || {
            node1.metrics_for_peer(2).bytes_sent == node2.metrics_for_peer(1).bytes_received
        })
        .await;
    });
}

#[test]
fn keep_alive_connects_without_a_message() {
    run(async {
        let node1 = PeerNode::start(1);
        let node2 = PeerNode::start(2);

        node1.keep_connected_to(&[&node2]);
        node2.connect_on_demand_to(&[&node1]);

        node1.wait_until_connected_to(2).await;
        node2.wait_until_connected_to(1).await;
        assert_eq!(node1.metrics_for_peer(2).messages_sent, 0);
    });
}

#[test]
fn small_messages_are_batched_into_one_write() {
    run(async {
        let node1 = PeerNode::start(1);
        let node2 = PeerNode::start(2);
        node1.connect_on_demand_to(&[&node2]);
        node2.connect_on_demand_to(&[&node1]);
        node1.assert_reaches(&node2).await;
        // Let node 1 send the last of those heartbeats, so that it is not counted below.
        sleep_ms(20).await;
        let before = node1.metrics_for_peer(2);

        let mut expected = Vec::new();
        for number in 0..200 {
            node1.peers.send(vote(1, 2, number));
            expected.push(format!("vote {number}"));
        }
        until_async("all votes have arrived", || node2.messages().ends_with(&expected)).await;

        let after = node1.metrics_for_peer(2);
        assert_eq!(after.messages_sent - before.messages_sent, 200);
        // The second write may be a ping.
        let writes = after.writes - before.writes;
        assert!(writes <= 2, "{writes} writes");
    });
}

#[test]
fn reports_a_stopped_peer_once_and_reconnects_after_its_restart() {
    run(async {
        let node1 = PeerNode::start(1);
        let node2 = PeerNode::start(2);
        node1.connect_on_demand_to(&[&node2]);
        node2.connect_on_demand_to(&[&node1]);
        node1.assert_reaches(&node2).await;

        node2.peers.stop().await;
        until_async("node 2 is reported as lost", || node1.lost_peers() == [2]).await;
        until_async("three attempts to connect have failed", || {
            node1.send_heartbeat_to(2);
            node1.metrics_for_peer(2).dials_failed >= 3
        })
        .await;

        let restarted = PeerNode::start_at(options(2), node2.url.clone());
        restarted.connect_on_demand_to(&[&node1]);
        node1.assert_reaches(&restarted).await;
        restarted.assert_reaches(&node1).await;
        assert_eq!(node1.lost_peers(), [2]);

        drop(restarted);
        until_async("node 2 is reported as lost again", || node1.lost_peers() == [2, 2]).await;
    });
}

#[test]
fn reports_a_peer_as_lost_only_if_its_process_ended() {
    run(async {
        let node = PeerNode::start(1);
        let peer = RawListener::bind();
        // `member_at` sets `keep_alive`, so the node reconnects whenever the connection closes.
        node.set_members([member_at(2, peer.url())]);

        // With these reasons, the peer is still running.
        for reason in [CloseReason::Idle, CloseReason::Replaced, CloseReason::Malformed] {
            let mut connection = peer.accept(Purpose::Urgent).await;
            node.wait_until_connected_to(2).await;
            connection.send(Frame::Bye(reason)).await;
            node.wait_until_disconnected_from(2).await;
        }
        assert!(node.lost_peers().is_empty());

        // The peer shuts down.
        let mut connection = peer.accept(Purpose::Urgent).await;
        connection.send(Frame::Bye(CloseReason::Stopping)).await;
        until_async("the peer is reported as lost", || node.lost_peers() == [2]).await;

        // The peer is killed, so its connection closes without a `Bye`.
        let connection = peer.accept(Purpose::Urgent).await;
        node.wait_until_connected_to(2).await;
        drop(connection);
        until_async("the peer is reported as lost again", || node.lost_peers() == [2, 2]).await;
    });
}

#[test]
fn resolves_host_names_and_tries_each_url() {
    run(async {
        let node1 = PeerNode::start(1);
        let node2 = PeerNode::start(2);
        // A DNS label has at most 63 characters, so this name fails without a DNS query.
        let invalid_host = format!("{}.invalid", "x".repeat(64));
        let unresolvable = PeerUrl { host: invalid_host.as_str().into(), ..node2.url.clone() };
        let by_name = PeerUrl { host: "localhost".into(), ..node2.url.clone() };

        node1.set_members([MemberAddress {
            urls: vec![unresolvable, by_name],
            ..node2.table_entry()
        }]);

        node1.wait_until_connected_to(2).await;
        assert_eq!(node1.metrics_for_peer(2).dials_failed, 1);
        // Node 2 has accepted the connection although its member table is not set yet.
        assert_eq!(node2.connections_ever_made_with(1), ConnectionCounts { urgent: 1, bulk: 0 });
    });
}

#[test]
fn closes_idle_connections_unless_they_are_kept_alive() {
    run(async {
        let tick = Duration::from_millis(20);
        let node1 = start_with_tick(1, tick);
        let node2 = start_with_tick(2, tick);
        node1.keep_connected_to(&[&node2]);
        node2.keep_connected_to(&[&node1]);
        // A transfer opens the bulk lane.
        node1.peers.send(transfer(1, 2, 9));
        node2.wait_for_messages(&["transfer 9"]).await;

        // Send a single message to a third member, which is connected to on demand.
        let peer3 = RawListener::bind();
        let address3 = MemberAddress { keep_alive: false, ..member_at(3, peer3.url()) };
        node1.set_members([node2.table_entry(), address3]);
        node1.send_heartbeat_to(3);
        let mut connection = peer3.accept(Purpose::Urgent).await;

        assert_eq!(connection.close_reason().await, Some(CloseReason::Idle));
        drop(connection);
        node1.wait_until_disconnected_from(3).await;

        // Nodes 1 and 2 were idle for just as long, but both lanes still work.
        assert!(node1.is_connected_to(2) && node2.is_connected_to(1));
        assert!(node1.lost_peers().is_empty() && node2.lost_peers().is_empty());
        node1.peers.send(transfer(1, 2, 10));
        node2.wait_for_messages(&["transfer 9", "transfer 10"]).await;
    });
}

#[test]
#[ignore = "slow"]
fn nodes_that_connect_simultaneously_report_one_connection() {
    run(async {
        let mut rounds_with_two_connections = 0;
        for _ in 0..10 {
            let node1 = start_with_tick(1, Duration::from_millis(25));
            let node2 = start_with_tick(2, Duration::from_millis(25));
            node1.keep_connected_to(&[&node2]);
            node2.keep_connected_to(&[&node1]);
            node1.assert_reaches(&node2).await;
            node2.assert_reaches(&node1).await;
            let connections = node1.connections_ever_made_with(2);
            if connections.urgent == 2 {
                rounds_with_two_connections += 1;
            }

            // The nodes close the redundant connection in this time. That must not cause a new
            // connection, a second `Connected` event, or a report of a lost peer.
            exchange_heartbeats_for_eight_ticks(&node1, &node2).await;
            assert_eq!(node1.connections_ever_made_with(2), connections);
            assert_eq!(node1.connected_events(), [2]);
            assert_eq!(node2.connected_events(), [1]);
            assert!(node1.lost_peers().is_empty() && node2.lost_peers().is_empty());
        }
        assert!(rounds_with_two_connections > 0, "the nodes never connected simultaneously");
    });
}

async fn exchange_heartbeats_for_eight_ticks(node1: &PeerNode, node2: &PeerNode) {
    for _ in 0..8 {
        sleep_ms(25).await;
        node1.assert_reaches(node2).await;
        node2.assert_reaches(node1).await;
    }
    node1.wait_until_connected_to(2).await;
    node2.wait_until_connected_to(1).await;
}
