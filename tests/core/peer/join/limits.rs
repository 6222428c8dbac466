//! Limits on the size, duration and number of join requests. Anyone can open a join connection, so
//! these limits protect a member's memory and sockets.
//!
//! A joining board first proves that it knows an invitation's secret, and then sends its request.
//! `JoinFixture` starts a real member, with a fake handler in place of the cluster. While the
//! handler is stalled, it responds to no request. `join` runs the real client. The tests also play
//! the board by hand: `connect_fake_board` stops before the proof, and `connect_proven_board` stops
//! after it.

use std::time::{Duration, Instant};

use solder_peer::{JoinErrorKind, JoinFrame, JoinRequest, Limits};
use test_support::golden;
use test_support::runtime::{run, spawn};
use test_support::wait::{TIMEOUT, until_async};

use super::fixture::{
    JoinFixture, default_response, join, join_request, join_with, retry_reason,
    unpinned_credentials,
};
use crate::fixture::limits;

/// A join frame may have up to 16 KB.
const OVERSIZED_BYTES: usize = 17 << 10;

/// The number of boards that may wait for a response at the same time.
const WAITING_BOARDS_MAX: usize = 16;

#[test]
fn rejects_oversized_frames() {
    run(async {
        let fixture = JoinFixture::start();
        let oversized =
            JoinRequest { peer_urls: vec!["x".repeat(OVERSIZED_BYTES)], ..join_request() };

        // Before the proof. The member must react to the frame header alone.
        let mut board = fixture.connect_fake_board().await;
        let length = (OVERSIZED_BYTES as u32).to_le_bytes();
        let checksum = [0; 4];
        board.write(&[length, checksum].concat()).await;
        board.assert_closed().await;

        // After the proof.
        let mut board = fixture.connect_proven_board().await;
        board.send_join_frame(JoinFrame::Request(oversized.clone())).await;
        board.assert_closed().await;

        // The real client does not send such a request.
        // These credentials are valid. "Unpinned" means that they have no CA fingerprint to check.
        let result =
            join_with(&fixture.member.url, &unpinned_credentials(), &oversized, TIMEOUT).await;
        golden::assert_message("client", &result.unwrap_err().to_string());

        assert_eq!(fixture.handler.request_count(), 0);
        assert_eq!(fixture.member.peer_count(), 0);
    });
}

/// Returns short timeouts, which still leave enough time for a TLS handshake on a busy machine.
fn short_timeouts() -> Limits {
    let mut limits = limits();
    limits.timeouts.handshake = Duration::from_secs(2);
    limits.timeouts.join = Duration::from_secs(4);
    limits
}

#[test]
#[ignore = "slow"]
fn disconnects_a_board_that_stalls() {
    run(async {
        let fixture = JoinFixture::start_with(short_timeouts());
        let start = Instant::now();

        let mut without_proof = fixture.connect_fake_board().await;
        without_proof.assert_closed().await;
        let mut without_request = fixture.connect_proven_board().await;
        without_request.assert_closed().await;

        // The member waits for each frame for `handshake`, so each board is closed after two
        // seconds. The rest is a margin for a busy machine.
        assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
    });
}

#[test]
#[ignore = "slow"]
fn join_times_out_if_the_cluster_stalls() {
    run(async {
        let fixture = JoinFixture::start_with(short_timeouts());
        let url = &fixture.member.url;
        let credentials = unpinned_credentials();
        fixture.handler.is_stalled.set(true);

        // The member's timeout expires first, so it tells the board to retry, and gives a reason.
        golden::assert_message("member", &retry_reason(join(url, &credentials).await));

        // The board's timeout expires first.
        let result = join_with(url, &credentials, &join_request(), Duration::from_secs(1)).await;
        let error = result.unwrap_err();
        assert_eq!(error.kind(), JoinErrorKind::Unreachable);
        golden::assert_message("board", &error.to_string());
    });
}

/// `pending_max` limits unauthenticated connections: beyond it, a new connection evicts an older
/// one. Boards that have sent a proof do not count towards it, so 16 can wait despite a limit of 3.
#[test]
fn waiting_boards_have_their_own_limit_and_evict_no_connection() {
    run(async {
        let JoinFixture { member, handler, keys } =
            JoinFixture::start_with(Limits { pending_max: 3, ..limits() });
        let credentials = unpinned_credentials();
        handler.is_stalled.set(true);
        let mut waiting = Vec::new();
        for count in 1..=WAITING_BOARDS_MAX {
            let url = member.url.clone();
            waiting.push(spawn(async move { join(&url, &unpinned_credentials()).await }));
            until_async("the request arrives", || handler.request_count() == count).await;
        }

        // Further boards must retry, but members can still connect.
        for _ in 0..3 {
            golden::assert_message("reason", &retry_reason(join(&member.url, &credentials).await));
        }
        // `keys` issues the cluster's certificates. Start member 2 with such a certificate, and
        // tell both members about each other.
        let other_member = keys.start(2);
        keys.connect_all(&[&other_member, &member]);
        other_member.assert_reaches(&member).await;
        // No connection was evicted, and the further boards never reached the handler.
        assert_eq!(member.accept_metrics().evicted, 0);
        assert_eq!(handler.request_count(), WAITING_BOARDS_MAX);

        handler.is_stalled.set(false);
        for board in waiting {
            assert_eq!(board.await.unwrap(), default_response());
        }

        // A finished request no longer counts, so one more join than the limit succeeds in a row.
        for _ in 0..=WAITING_BOARDS_MAX {
            assert_eq!(join(&member.url, &credentials).await.unwrap(), default_response());
        }
    });
}
