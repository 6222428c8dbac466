//! Joins between this version and older versions.

use futures_lite::future::zip;
use solder_peer::{
    Greeting, JoinError, JoinErrorKind, JoinFrame, JoinResponse, ProofRejection, Purpose,
};
use test_support::assert_contains;
use test_support::runtime::run;

use super::fixture::{
    JoinFixture, SECRET, board_proof, default_response, join, member_mac, pinned_credentials,
};
use crate::fixture::{ClusterKeys, RawTlsConnection, RawTlsListener, non_member_greeting};

fn greeting_of_0_4() -> Greeting {
    Greeting { min_version: 1, max_version: 1, ..non_member_greeting(Purpose::Join) }
}

fn greeting_of_0_6() -> Greeting {
    Greeting { max_version: 2, ..greeting_of_0_4() }
}

/// Joins through a fake member, which responds with `greeting` and then runs `serve`.
async fn join_fake_member(
    greeting: Greeting,
    serve: impl AsyncFnOnce(RawTlsConnection),
) -> Result<JoinResponse, JoinError> {
    let keys = ClusterKeys::new();
    let listener = RawTlsListener::bind(&keys.member_dir(1));
    let member = async {
        let mut board = listener.accept().await.unwrap();
        assert_eq!(board.read_greeting().await.unwrap().purpose, Purpose::Join);
        board.write(&greeting.encode()).await;
        serve(board).await;
    };
    zip(join(&listener.url(), &pinned_credentials(&keys)), member).await.0
}

#[test]
fn board_sends_no_request_to_version_0_4() {
    run(async {
        let joining = join_fake_member(greeting_of_0_4(), async |mut board| {
            board.assert_closed().await;
        });

        let error = joining.await.unwrap_err();
        assert_eq!(error.kind(), JoinErrorKind::Refused);
        assert_contains(&error.to_string(), "Stop all boards, upgrade them, and start them");
    });
}

#[test]
fn board_joins_through_version_0_6() {
    run(async {
        let joining = join_fake_member(greeting_of_0_6(), async |mut board| {
            board.read_proof().await;
            board.send_proof(member_mac(&SECRET, &board)).await;
            board.read_join_frame().await;
            board.send_join_frame(JoinFrame::Answer(default_response())).await;
        });

        assert_eq!(joining.await.unwrap(), default_response());
    });
}

#[test]
fn member_accepts_the_proof_of_0_6_but_tells_0_4_to_upgrade() {
    run(async {
        let fixture = JoinFixture::start();
        let response_to = async |greeting| {
            let mut board = RawTlsConnection::connect_anonymously(&fixture.member.url).await;
            board.greet(greeting).await.unwrap();
            board.send_proof(board_proof(&SECRET, &board)).await;
            board.read_join_frame().await
        };

        assert!(matches!(response_to(greeting_of_0_6()).await, JoinFrame::Proof { .. }));

        let response = response_to(greeting_of_0_4()).await;
        let JoinFrame::Refused { reason: ProofRejection::Token, why } = response else {
            panic!("{response:?}")
        };
        assert_contains(&why, "Upgrade Solder on this board");
    });
}
