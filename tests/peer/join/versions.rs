//! Joins between this version and older versions.

use futures_lite::future::zip;
use solder_peer::{
    Greeting, JoinError, JoinErrorKind, JoinFrame, JoinResponse, PeerRejection, ProofRejection,
    Purpose,
};
use test_support::assert_contains;
use test_support::runtime::run;

use super::fixture::{
    JoinFixture, SECRET, board_proof, default_response, join, member_mac, pinned_credentials,
};
use crate::fixture::{ClusterKeys, RawTlsConnection, RawTlsListener, non_member_greeting};

fn greeting_of_0_3_or_0_4() -> Greeting {
    Greeting { max_version: 1, ..non_member_greeting(Purpose::Join) }
}

fn greeting_of_0_2() -> Greeting {
    Greeting { supports_all_messages: false, ..greeting_of_0_3_or_0_4() }
}

async fn accept(listener: &RawTlsListener, purpose: Purpose) -> RawTlsConnection {
    let mut connection = listener.accept().await.unwrap();
    assert_eq!(connection.read_greeting().await.unwrap().purpose, purpose);
    connection
}

/// Joins through a fake member, which responds with `greeting` and then runs `serve`.
async fn join_fake_member(
    greeting: Greeting,
    serve: impl AsyncFnOnce(&RawTlsListener, RawTlsConnection),
) -> Result<JoinResponse, JoinError> {
    let keys = ClusterKeys::new();
    let listener = RawTlsListener::bind(&keys.member_dir(1));
    let member = async {
        let mut board = accept(&listener, Purpose::Join).await;
        board.write(&greeting.encode()).await;
        serve(&listener, board).await;
    };
    zip(join(&listener.url(), &pinned_credentials(&keys)), member).await.0
}

#[test]
fn board_sends_no_request_to_version_0_3_or_older() {
    run(async {
        for (greeting, probes) in [(greeting_of_0_2(), 0), (greeting_of_0_3_or_0_4(), 2)] {
            let joining = join_fake_member(greeting, async |listener, mut board| {
                for _ in 0..probes {
                    drop(accept(listener, Purpose::Credentials).await);
                }
                board.assert_closed().await;
            });

            let error = joining.await.unwrap_err();
            assert_eq!(error.kind(), JoinErrorKind::Refused);
            assert_contains(&error.to_string(), "Stop all boards, upgrade them, and start them");
        }
    });
}

#[test]
fn board_joins_through_version_0_4_despite_one_closed_connection() {
    run(async {
        let greeting = greeting_of_0_3_or_0_4();
        let joining = join_fake_member(greeting, async |listener, mut board| {
            drop(accept(listener, Purpose::Credentials).await);
            let refusal = Greeting { refusal: Some(PeerRejection::NoCertificate), ..greeting };
            accept(listener, Purpose::Credentials).await.write(&refusal.encode()).await;

            board.read_proof().await;
            board.send_proof(member_mac(&SECRET, &board)).await;
            board.read_join_frame().await;
            board.send_join_frame(JoinFrame::Answer(default_response())).await;
        });

        assert_eq!(joining.await.unwrap(), default_response());
    });
}

#[test]
fn member_accepts_the_proof_of_0_4_but_tells_0_2_to_upgrade() {
    run(async {
        let fixture = JoinFixture::start();
        let response_to = async |greeting| {
            let mut board = RawTlsConnection::connect_anonymously(&fixture.member.url).await;
            board.greet(greeting).await.unwrap();
            board.send_proof(board_proof(&SECRET, &board)).await;
            board.read_join_frame().await
        };

        assert!(matches!(response_to(greeting_of_0_3_or_0_4()).await, JoinFrame::Proof { .. }));

        let response = response_to(greeting_of_0_2()).await;
        let JoinFrame::Refused { reason: ProofRejection::Token, why } = response else {
            panic!("{response:?}")
        };
        assert_contains(&why, "Upgrade Solder on this board");
    });
}
