//! A joining board and a member each prove that they know the invitation's secret, before the board
//! sends its request.
//!
//! A proof covers the sender's role and the TLS session, so it cannot be replayed or relayed. If
//! the board has the fingerprint of the cluster's CA (a pin), it also verifies the member's
//! certificate.
//!
//! An invitation is a permission to join, and its token is its public ID. `JoinFixture` starts a
//! real member with a fake handler, which knows one token with `SECRET` and counts the requests
//! that reach it. `join` runs the real client. A fake board lets the test send each frame itself,
//! and a proven board is a fake board that has already exchanged proofs.

use std::fs;

use futures_lite::future::zip;
use solder_base::secret::Secret;
use solder_base::types::Bytes;
use solder_peer::{
    JoinCredentials, JoinError, JoinErrorKind, JoinFrame, JoinResponse, PeerUrl, ProofRejection,
};
use test_support::runtime::run;
use test_support::wait::until_async;
use test_support::{assert_contains, golden};

use super::fixture::{
    JoinFixture, SECRET, WRONG_SECRET, board_proof, default_response, join, join_request,
    member_mac, pinned_credentials, proof, retry_reason, unpinned_credentials, welcome,
};
use crate::fixture::{ClusterKeys, RawTlsConnection, RawTlsListener};

#[track_caller]
fn assert_fails(result: Result<JoinResponse, JoinError>, kind: JoinErrorKind) -> JoinError {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
    error
}

#[test]
fn rejects_a_wrong_secret_and_an_unknown_token() {
    run(async {
        let JoinFixture { member, handler, keys } = JoinFixture::start();

        let secret = Secret::new(WRONG_SECRET);
        let wrong_secret = JoinCredentials { secret, ..pinned_credentials(&keys) };
        let error = assert_fails(join(&member.url, &wrong_secret).await, JoinErrorKind::BadProof);
        golden::assert_message("wrong secret", &error.to_string());

        // The board gets the handler's error message.
        let wrong_token = JoinCredentials { token: "bad".into(), ..pinned_credentials(&keys) };
        let error = assert_fails(join(&member.url, &wrong_token).await, JoinErrorKind::Refused);
        assert_contains(&error.to_string(), "unknown token");

        assert_eq!(handler.request_count(), 0);
        until_async("both are counted", || member.accept_metrics().refused == 2).await;
    });
}

#[test]
fn member_closes_the_connection_after_a_frame_out_of_order() {
    run(async {
        let fixture = JoinFixture::start();

        // Another frame instead of the proof.
        for frame in [JoinFrame::Request(join_request()), JoinFrame::Answer(default_response())] {
            let mut board = fixture.connect_fake_board().await;
            board.send_join_frame(frame).await;
            board.assert_closed().await;
        }

        // A second proof instead of the request.
        let mut board = fixture.connect_proven_board().await;
        board.send_proof(board_proof(&SECRET, &board)).await;
        board.assert_closed().await;

        assert_eq!(fixture.handler.request_count(), 0);
    });
}

async fn assert_proof_is_rejected(board: &mut RawTlsConnection, mac: Bytes) {
    board.send_proof(mac).await;
    let response = board.read_join_frame().await;
    assert!(
        matches!(response, JoinFrame::Refused { reason: ProofRejection::Secret, .. }),
        "{response:?}"
    );
}

#[test]
fn proof_is_valid_only_for_its_connection_and_role() {
    run(async {
        let fixture = JoinFixture::start();
        let mut board = fixture.connect_fake_board().await;
        let valid_proof = board_proof(&SECRET, &board);

        let mut replaying = fixture.connect_fake_board().await;
        assert_proof_is_rejected(&mut replaying, valid_proof.clone()).await;

        // The same proof is accepted on its own connection.
        board.send_proof(valid_proof).await;
        assert_eq!(board.read_proof().await, member_mac(&SECRET, &board));

        let mut reflecting = fixture.connect_fake_board().await;
        let wrong_role_mac = member_mac(&SECRET, &reflecting);
        assert_proof_is_rejected(&mut reflecting, wrong_role_mac).await;

        assert_eq!(fixture.handler.request_count(), 0);
    });
}

/// Accepts one board, and forwards its frames to the member over a second TLS connection. Returns
/// whether the board completed the TLS handshake with the relay.
async fn relay_one_join(relay: &RawTlsListener, member_url: &PeerUrl) -> bool {
    let Some(mut board) = relay.accept().await else { return false };
    let mut member = RawTlsConnection::connect_anonymously(member_url).await;

    let greeting = board.read_greeting().await.unwrap();
    let reply = member.exchange_greetings(greeting).await.unwrap();
    board.write(&reply.encode()).await;

    while let Some(request) = board.read_frame().await {
        member.send(request).await;
        let Some(response) = member.read_frame().await else { break };
        board.send(response).await;
    }
    true
}

#[test]
fn join_through_a_relay_fails() {
    run(async {
        let JoinFixture { member, handler, keys } = JoinFixture::start();
        let foreign_relay = RawTlsListener::bind(&ClusterKeys::new().member_dir(1));
        // This relay has a valid certificate of the cluster, for an arbitrary member ID.
        let relay_with_member_certificate = RawTlsListener::bind(&keys.member_dir(7));

        // A pin rejects a foreign certificate in the TLS handshake. In the other cases, the member
        // rejects the proof, which was made for the board's TLS session with the relay.
        for (relay, credentials, expected) in [
            (&foreign_relay, unpinned_credentials(), JoinErrorKind::BadProof),
            (&foreign_relay, pinned_credentials(&keys), JoinErrorKind::WrongCa),
            (&relay_with_member_certificate, unpinned_credentials(), JoinErrorKind::BadProof),
            (&relay_with_member_certificate, pinned_credentials(&keys), JoinErrorKind::BadProof),
        ] {
            let (result, handshake_succeeded) =
                zip(join(&relay.url(), &credentials), relay_one_join(relay, &member.url)).await;

            assert_fails(result, expected);
            assert_eq!(handshake_succeeded, expected != JoinErrorKind::WrongCa);
        }
        assert_eq!(handler.request_count(), 0);
    });
}

/// Joins through a fake member that has a valid certificate. `respond` gets the connection and the
/// board's MAC, and returns the frame to send in place of the member's proof. Checks that the board
/// sends nothing after that frame.
async fn join_fake_member(
    respond: impl FnOnce(&RawTlsConnection, Bytes) -> JoinFrame,
) -> Result<JoinResponse, JoinError> {
    let keys = ClusterKeys::new();
    let listener = RawTlsListener::bind(&keys.member_dir(1));
    let fake_member = async {
        let mut connection = listener.accept().await.unwrap();
        let greeting = connection.read_greeting().await.unwrap();
        // A joining board knows no IDs yet, so it accepts its own greeting as the reply.
        connection.write(&greeting.encode()).await;

        let board_proof = connection.read_proof().await;
        connection.send_join_frame(respond(&connection, board_proof)).await;
        connection.assert_closed().await;
    };

    let (result, ()) = zip(join(&listener.url(), &pinned_credentials(&keys)), fake_member).await;
    result
}

#[test]
fn board_sends_no_request_after_an_invalid_proof() {
    run(async {
        let echoed = join_fake_member(|_, board_proof| proof(board_proof)).await;
        assert_fails(echoed, JoinErrorKind::BadProof);

        let guessed =
            join_fake_member(|connection, _| proof(member_mac(b"guess", connection))).await;
        assert_fails(guessed, JoinErrorKind::BadProof);

        let empty = join_fake_member(|_, _| proof(Bytes::new())).await;
        assert_fails(empty, JoinErrorKind::BadProof);
    });
}

#[test]
fn board_accepts_no_response_before_the_members_proof() {
    run(async {
        let response = JoinFrame::Answer(JoinResponse::Refused { why: "forged".into() });
        for frame in [response, JoinFrame::Request(join_request())] {
            // The board treats an unexpected frame like a broken connection, and not as a
            // rejection.
            assert_fails(join_fake_member(|_, _| frame).await, JoinErrorKind::Unreachable);
        }
    });
}

#[test]
fn board_removes_line_breaks_from_an_unauthenticated_rejection() {
    run(async {
        let rejection = JoinFrame::Refused { reason: ProofRejection::Later, why: "a\nb".into() };

        let result = join_fake_member(|_, _| rejection).await;

        assert_eq!(retry_reason(result), "a b");
    });
}

#[test]
fn board_rejects_a_member_whose_ca_does_not_match_the_pin() {
    run(async {
        let fixture = JoinFixture::start();
        let other_keys = ClusterKeys::new();

        let result = join(&fixture.member.url, &pinned_credentials(&other_keys)).await;

        let error = assert_fails(result, JoinErrorKind::WrongCa);
        golden::assert_message("error", &error.to_string());
        assert_eq!(fixture.handler.request_count(), 0);
    });
}

#[test]
fn board_rejects_a_welcome_with_another_ca() {
    run(async {
        let JoinFixture { member, handler, keys } = JoinFixture::start();
        let other_keys = ClusterKeys::new();
        handler.response.replace(welcome(&other_keys, &other_keys.founder.public_key()));

        let result = join(&member.url, &pinned_credentials(&keys)).await;

        assert_fails(result, JoinErrorKind::WrongCa);
    });
}

#[test]
fn board_rejects_a_server_that_only_copied_the_clusters_certificates() {
    run(async {
        let keys = ClusterKeys::new();
        let other_keys = ClusterKeys::new();
        let forged_dir = other_keys.member_dir(1);
        fs::copy(keys.member_dir(1).join("ca.crt"), forged_dir.join("ca.crt")).unwrap();
        let with_copied_ca = RawTlsListener::bind(&forged_dir);
        let with_copied_chain =
            RawTlsListener::bind_with_key_from(&keys.member_dir(1), &forged_dir);

        for server in [with_copied_ca, with_copied_chain] {
            let (result, connection) =
                zip(join(&server.url(), &pinned_credentials(&keys)), server.accept()).await;

            assert_fails(result, JoinErrorKind::WrongCa);
            assert!(connection.is_none(), "the TLS handshake succeeded");
        }
    });
}
