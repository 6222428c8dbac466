//! A node survives invalid bytes, floods and silent connections, and keeps serving other peers.
//!
//! A connection starts with a fixed-size greeting. Frames follow, each with a header of its length
//! and its CRC-32 (both `u32`, little-endian).
//!
//! The node is the real peer transport of member 1. A `RawConnection` is a fake peer, and
//! `greeting(from, to)` is a valid greeting between two member IDs. The node accepts guests, which
//! are members that it has no entry for. It forgets a guest and its metrics when the guest
//! disconnects.

use std::fs;
use std::time::Duration;

use futures_lite::future;
use futures_lite::io::AsyncWriteExt as _;
use solder_peer::{CloseReason, Frame, MemberAddress};
use solder_raft::PeerMemory;
use test_support::program;
use test_support::runtime::{run, sleep_ms, spawn};
use test_support::wait::until_async;

use super::fixture::{
    FRAME_BYTES_MAX, PeerNode, RawConnection, encode, greeting, heartbeat, limits, member_at,
    options, unused_url,
};

/// Starts node 1, which accepts a valid greeting from any member.
fn start_node() -> PeerNode {
    let node = PeerNode::start(1);
    node.accept_guests();
    node
}

fn heartbeat_bytes(from: u64, to: u64, round: u64) -> Vec<u8> {
    encode(&Frame::Message(heartbeat(from, to, round)))
}

/// Checks that the node accepts a valid peer, and that it has received no other message.
async fn assert_still_serves(node: &PeerNode) {
    let mut connection = RawConnection::establish(&node.url, greeting(2, 1)).await;
    connection.write(&heartbeat_bytes(2, 1, 42)).await;
    node.wait_for_messages(&["heartbeat 42"]).await;
}

#[test]
fn closes_the_connection_after_an_invalid_greeting() {
    let valid = greeting(3, 1).encode();
    // A greeting starts with the magic `SolderPe` and its own length (`u16`), and ends with a
    // CRC-32. Byte 47 is an arbitrary byte in between.
    let mut corrupt = valid;
    corrupt[47] ^= 1;
    let mut too_long = valid;
    too_long[8..10].copy_from_slice(&u16::MAX.to_le_bytes());
    let cases: [(&str, &[u8]); 5] = [
        ("HTTP request", b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
        ("garbage", &[0xff; 4096]),
        ("wrong checksum", &corrupt),
        ("length too large", &too_long),
        ("length zero", b"SolderPe\0\0"),
    ];

    run(async {
        let node = start_node();
        let mut failures = 0;
        for (case, bytes) in cases {
            let mut connection = RawConnection::connect(&node.url).await;
            connection.write(bytes).await;

            assert!(connection.read_to_end().await.is_empty(), "{case} got a reply");
            failures += 1;
            assert_eq!(node.accept_metrics().handshakes_failed, failures, "{case}");
        }

        let mut truncated = RawConnection::connect(&node.url).await;
        truncated.write(&valid[..30]).await;
        drop(truncated);
        until_async("the truncated greeting is counted", || {
            node.accept_metrics().handshakes_failed == failures + 1
        })
        .await;

        assert_still_serves(&node).await;
    });
}

/// Returns frames that are invalid on a connection from member 3 to member 1.
fn invalid_frames() -> [(&'static str, Vec<u8>); 6] {
    let frame = |length: u32, checksum: u32, body: &[u8]| {
        [&length.to_le_bytes(), &checksum.to_le_bytes(), body].concat()
    };
    // Byte 10 is in the body, after the 8-byte header. A body starts with its kind, and no kind
    // has the number 77.
    let mut corrupt = heartbeat_bytes(3, 1, 1);
    corrupt[10] ^= 1;
    [
        ("wrong checksum", corrupt),
        ("length too large", frame(FRAME_BYTES_MAX + 1, 0, &[])),
        ("unknown kind", frame(1, crc32fast::hash(&[77]), &[77])),
        ("wrong sender", heartbeat_bytes(4, 1, 1)),
        ("wrong receiver", heartbeat_bytes(3, 5, 1)),
        ("garbage", vec![0xff; 20_000]),
    ]
}

#[test]
fn closes_the_connection_after_an_invalid_frame() {
    run(async {
        let node = start_node();
        for (case, bytes) in invalid_frames() {
            let mut connection = RawConnection::establish(&node.url, greeting(3, 1)).await;
            assert_eq!(node.metrics_for_peer(3).malformed, 0, "{case}");

            connection.write(&bytes).await;

            assert_eq!(connection.close_reason().await, Some(CloseReason::Malformed), "{case}");
            drop(connection);
            until_async("the node has forgotten the peer", || node.peer_count() == 0).await;
        }

        assert!(node.messages().is_empty());
        assert!(node.lost_peers().is_empty(), "the node closed these connections itself");
        assert_still_serves(&node).await;
    });
}

#[test]
fn counts_an_invalid_frame() {
    run(async {
        for (case, bytes) in invalid_frames() {
            // Member 3 is not a guest here, so its metrics outlast its connection.
            let node = PeerNode::start(1);
            let member = MemberAddress { keep_alive: false, ..member_at(3, unused_url("http")) };
            node.set_members([member]);
            let mut connection = RawConnection::establish(&node.url, greeting(3, 1)).await;

            connection.write(&bytes).await;

            assert_eq!(connection.close_reason().await, Some(CloseReason::Malformed), "{case}");
            assert_eq!(node.metrics_for_peer(3).malformed, 1, "{case}");
        }
    });
}

#[test]
fn reassembles_a_split_frame_and_discards_a_truncated_frame() {
    run(async {
        let node = start_node();
        let mut connection = RawConnection::establish(&node.url, greeting(3, 1)).await;
        let frame = heartbeat_bytes(3, 1, 7);

        for byte in &frame {
            connection.write(&[*byte]).await;
            future::yield_now().await;
        }
        node.wait_for_messages(&["heartbeat 7"]).await;

        connection.write(&frame[..frame.len() - 1]).await;
        drop(connection);
        until_async("the peer is reported as lost", || node.lost_peers() == [3]).await;
        assert_eq!(node.messages(), ["heartbeat 7"]);
    });
}

#[test]
fn responds_to_a_ping_and_ignores_an_unexpected_pong() {
    run(async {
        let node = start_node();
        let mut connection = RawConnection::establish(&node.url, greeting(3, 1)).await;

        assert_eq!(connection.ping(99).await, 99);

        // When the heartbeat has arrived, the node has processed the pong before it.
        connection.send(Frame::Pong { number: 12_345 }).await;
        connection.write(&heartbeat_bytes(3, 1, 1)).await;
        node.wait_for_messages(&["heartbeat 1"]).await;
        assert_eq!(node.metrics_for_peer(3).round_trip, None);
    });
}

/// A reminder (an update of the peer's Raft status) waits in the inbox, just like a message.
#[test]
fn flood_of_reminders_is_limited_by_the_inbox_size() {
    run(async {
        let node = start_node();
        let mut connection = RawConnection::establish(&node.url, greeting(3, 1)).await;
        let _flood = spawn(async move {
            let reminders = encode(&Frame::Reminder(PeerMemory::NONE)).repeat(10_000);
            while connection.stream.write_all(&reminders).await.is_ok() {}
        });

        let inbox_bytes = limits().inbox_bytes_max;
        until_async("the inbox is full", || node.metrics_for_peer(3).bytes_received >= inbox_bytes)
            .await;

        for _ in 0..20 {
            sleep_ms(5).await;
            let received = node.metrics_for_peer(3).bytes_received;
            // The extra megabyte allows for the node's read buffer.
            assert!(received <= inbox_bytes + (1 << 20), "read {received} bytes into a full inbox");
        }
    });
}

#[test]
fn closes_a_connection_without_a_complete_greeting_after_a_timeout() {
    run(async {
        let mut options = options(1);
        options.limits.timeouts.handshake = Duration::from_millis(50);
        let node = PeerNode::start_with(options);

        let mut silent = RawConnection::connect(&node.url).await;
        silent.assert_closed().await;

        let mut stalled = RawConnection::connect(&node.url).await;
        stalled.write(b"Solder").await;
        stalled.assert_closed().await;

        assert_eq!(node.accept_metrics().handshakes_failed, 2);
    });
}

#[test]
fn flood_of_stalled_connections_uses_bounded_memory_and_blocks_no_peer() {
    const FLOOD: u64 = 450;
    // Other tests would disturb the memory measurement.
    if !program::in_own_process() {
        return;
    }
    run(async {
        let node = start_node();
        let mut existing_peer = RawConnection::establish(&node.url, greeting(2, 1)).await;
        let resident_before_kb = resident_kb();

        let mut stalled = Vec::new();
        for number in 0..FLOOD as usize {
            let mut connection = RawConnection::connect(&node.url).await;
            // Each connection sends up to 47 bytes, which is less than any complete greeting.
            connection.write(&greeting(3, 1).encode()[..number % 48]).await;
            stalled.push(connection);
        }
        // The additional connection is that of `existing_peer`.
        until_async("all are accepted", || node.accept_metrics().accepted == FLOOD + 1).await;

        // At most `pending_max` connections may wait for a greeting. Each further one evicts
        // another.
        assert_eq!(node.accept_metrics().evicted, FLOOD - limits().pending_max as u64);
        let growth_kb = resident_kb().saturating_sub(resident_before_kb);
        assert!(growth_kb < 32 << 10, "{growth_kb} KB for {FLOOD} connections");

        existing_peer.write(&heartbeat_bytes(2, 1, 5)).await;
        node.wait_for_messages(&["heartbeat 5"]).await;
        let _new_peer = RawConnection::establish(&node.url, greeting(4, 1)).await;
        node.wait_until_connected_to(4).await;
    });
}

fn resident_kb() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}
