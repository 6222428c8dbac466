//! A board with valid credentials sends a join request to a member, and gets the cluster's
//! response. A fake handler replaces the cluster.
//!
//! The board connects over TLS. Both sides first prove that they know the secret of an invitation,
//! which is a permission to join. Pinned credentials also have the fingerprint of the cluster's CA,
//! and unpinned credentials do not. `JoinFixture` starts member 1, whose handler records each
//! request and returns `handler.response`. A `Welcome` response admits the board as member 2.

use solder_base::types::Bytes;
use solder_peer::{
    Frame, Greeting, JoinErrorKind, JoinFrame, JoinRequest, JoinResponse, PeerRejection, PeerUrl,
    Purpose, TlsIdentity,
};
use test_support::runtime::run;
use test_support::wait::{TIMEOUT, until_async};
use test_support::{assert_contains, golden};

use super::fixture::{
    FakeJoinHandler, JoinFixture, default_response, join, join_request, join_with,
    pinned_credentials, proof, retry_reason, unpinned_credentials, welcome,
};
use crate::fixture::{
    ClusterKeys, PeerNode, RawConnection, RawTlsConnection, greeting, non_member_greeting,
    unused_url,
};

#[test]
fn admitted_board_can_connect_with_its_new_certificate() {
    run(async {
        let JoinFixture { member, handler, keys } = JoinFixture::start();
        let mut board = TlsIdentity::open_or_create(&keys.path("2")).unwrap();
        let request = JoinRequest { public_key: board.public_key(), ..join_request() };
        let welcome = welcome(&keys, &board.public_key());
        handler.response.replace(welcome.clone());

        for credentials in [pinned_credentials(&keys), unpinned_credentials()] {
            let response = join_with(&member.url, &credentials, &request, TIMEOUT).await.unwrap();
            assert_eq!(response, welcome);
        }
        // The handler has received the request once for each kind of credentials.
        assert_eq!(*handler.requests.borrow(), [request.clone(), request]);

        let JoinResponse::Welcome { ca, certificate, .. } = welcome else { unreachable!() };
        board.install_certificates(&ca, &certificate).unwrap();
        let new_member = keys.start(2);
        keys.connect_all(&[&member, &new_member]);
        member.assert_reaches(&new_member).await;
        assert_eq!(member.accept_metrics().refused, 0);
    });
}

#[test]
fn board_receives_each_kind_of_response() {
    run(async {
        let JoinFixture { member, handler, keys } = JoinFixture::start();

        for response in [
            JoinResponse::Elsewhere { urls: vec!["https://b:2380".into()] },
            JoinResponse::Later { why: "no leader".into() },
            JoinResponse::Refused { why: "used up".into() },
        ] {
            handler.response.replace(response.clone());
            assert_eq!(join(&member.url, &pinned_credentials(&keys)).await.unwrap(), response);
        }
    });
}

#[test]
fn member_without_a_join_handler_tells_the_board_to_retry() {
    run(async {
        let keys = ClusterKeys::new();
        let member = keys.start(1);

        let result = join(&member.url, &pinned_credentials(&keys)).await;

        golden::assert_message("reason", &retry_reason(result));
    });
}

#[test]
fn joining_needs_tls() {
    run(async {
        let keys = ClusterKeys::new();
        let member = PeerNode::start_at(keys.options(1), unused_url("http"));
        member.peers.set_join_handler(FakeJoinHandler::new());

        // The client rejects an http URL.
        let error = join(&member.url, &unpinned_credentials()).await.unwrap_err();
        assert_eq!(error.kind(), JoinErrorKind::Refused);
        assert_contains(&error.to_string(), "https://");

        // The member rejects a client that tries anyway.
        let mut board = RawConnection::connect(&member.url).await;
        let result = board.greet(non_member_greeting(Purpose::Join)).await;
        assert_eq!(result, Err(PeerRejection::TlsRequired));
        board.assert_closed().await;

        // TLS fails on a plain listener.
        let https_url = PeerUrl { is_tls: true, ..member.url.clone() };
        let error = join(&https_url, &unpinned_credentials()).await.unwrap_err();
        assert_eq!(error.kind(), JoinErrorKind::Unreachable);
    });
}

#[test]
fn rejects_a_board_with_an_incompatible_version() {
    run(async {
        let fixture = JoinFixture::start();
        let mut board = RawTlsConnection::connect_anonymously(&fixture.member.url).await;

        let newer =
            Greeting { min_version: 4, max_version: 4, ..non_member_greeting(Purpose::Join) };

        assert_eq!(board.greet(newer).await, Err(PeerRejection::VersionMismatch));
        board.assert_closed().await;
    });
}

#[test]
fn join_frame_closes_a_connection_between_members() {
    run(async {
        let node = PeerNode::start(1);
        // The node accepts member 2 although its member table is empty. It counts such a guest as a
        // peer only while the guest is connected.
        node.accept_guests();

        for frame in [proof(Bytes::new()), JoinFrame::Answer(default_response())] {
            let mut connection = RawConnection::establish(&node.url, greeting(2, 1)).await;
            connection.send(Frame::Join(Box::new(frame))).await;
            connection.close_reason().await;
        }

        until_async("the node has forgotten the peer", || node.peer_count() == 0).await;
    });
}
