//! Fetching the member list, which a board does before it is a member itself.
//!
//! The client sends a greeting with the purpose `MemberList`. The member replies with its greeting
//! and one frame, and closes the connection.
//!
//! A greeting is the first message on a peer connection, and includes the range of protocol
//! versions that its sender supports. The current version is 1. A `PeerNode` is the real transport
//! of one member, and serves the list from the table that the test gives it. `RawConnection` and
//! `RawListener` are a fake client and a fake member.

use std::net::TcpStream;
use std::slice;
use std::time::{Duration, SystemTime};

use futures_lite::future::zip;
use solder_base::types::{MemberRow, NodeId};
use solder_peer::{
    Frame, Greeting, ListedMember, MemberList, MemberListClient, PeerRejection, PeerTable, PeerUrl,
    Purpose, Tls, TlsIdentity,
};
use test_support::runtime::run;
use test_support::wait::{self, TIMEOUT};
use test_support::{assert_contains, golden};

use super::fixture::{
    CLUSTER, ClusterKeys, PeerNode, RawConnection, RawListener, clock_in_1970, encode,
    non_member_greeting,
};

fn member_table() -> PeerTable {
    let row = MemberRow {
        name: "a".into(),
        peer_urls: vec!["http://a:1".into()],
        ..MemberRow::default()
    };
    let member_list = vec![
        ListedMember { id: NodeId(1), is_learner: false, row: row.encode() },
        ListedMember { id: NodeId(2), is_learner: true, row: row.encode() },
    ];
    PeerTable { member_list, removed: [NodeId(9)].into(), ..PeerTable::default() }
}

fn plain_client() -> MemberListClient {
    MemberListClient::new(None, SystemTime::now).unwrap()
}

/// Returns the error message of a failed fetch, with a placeholder for the URL.
async fn fetch_error(url: &PeerUrl, timeout: Duration) -> String {
    let error = plain_client().fetch(slice::from_ref(url), timeout).await.unwrap_err();
    error.to_string().replace(&url.to_string(), "<url>")
}

#[test]
fn list_is_empty_before_the_member_table_is_set() {
    run(async {
        let node = PeerNode::start(1);

        let list = plain_client().fetch(slice::from_ref(&node.url), TIMEOUT).await.unwrap();

        assert_eq!(list.cluster, CLUSTER);
        assert_eq!(list.member, node.id);
        assert_eq!(list.members, []);
    });
}

#[test]
fn fetches_the_list_from_the_first_url_that_responds() {
    run(async {
        let node = PeerNode::start(1);
        node.peers.set_members(member_table());
        // The listener is dropped immediately, so nothing listens at this URL.
        let closed_url = RawListener::bind().url();

        let list = plain_client().fetch(&[closed_url, node.url.clone()], TIMEOUT).await.unwrap();

        let PeerTable { member_list: members, removed, .. } = member_table();
        assert_eq!(list, MemberList { cluster: CLUSTER, member: node.id, members, removed });
        assert_eq!(node.peer_count(), 0, "the client must not become a peer");
    });
}

#[test]
fn fetch_over_tls_needs_a_certificate() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);

        // The client uses board 2's certificate. Its clock is that of a board that has just booted
        // without a real-time clock, which must not make certificates look too new.
        let client =
            MemberListClient::new(Some(Tls::Board(keys.member_dir(2))), clock_in_1970).unwrap();
        let list = client.fetch(slice::from_ref(&node.url), TIMEOUT).await.unwrap();
        assert_eq!(list.member, node.id);

        let key_only_dir = keys.path("key-only");
        assert!(!TlsIdentity::open_or_create(&key_only_dir).unwrap().has_certificate());
        let result = MemberListClient::new(Some(Tls::Board(key_only_dir)), clock_in_1970);
        assert_contains(&result.err().unwrap().to_string(), "member.crt");
    });
}

#[test]
fn member_closes_the_connection_after_the_list() {
    run(async {
        let node = PeerNode::start(1);
        node.peers.set_members(member_table());
        let mut client = RawConnection::connect(&node.url).await;

        let request = non_member_greeting(Purpose::MemberList);
        let reply = client.exchange_greetings(request).await.unwrap();

        assert_eq!(reply.refusal, None);
        assert_eq!(reply.from, node.id);
        assert!(matches!(client.read_frame().await, Some(Frame::MemberList(_))));
        client.assert_closed().await;
    });
}

#[test]
fn member_sends_no_list_to_an_incompatible_version() {
    run(async {
        let node = PeerNode::start(1);
        node.peers.set_members(member_table());
        let mut client = RawConnection::connect(&node.url).await;

        let request = non_member_greeting(Purpose::MemberList);
        let newer = Greeting { min_version: 4, max_version: 4, ..request };

        assert_eq!(client.greet(newer).await, Err(PeerRejection::VersionMismatch));
        client.assert_closed().await;
    });
}

#[test]
fn reports_why_a_url_is_unreachable() {
    run(async {
        let listener = RawListener::bind();
        let url = listener.url();
        golden::assert_message("no response", &fetch_error(&url, Duration::from_millis(50)).await);

        // A process that another test is starting can briefly hold a copy of the listener.
        drop(listener);
        wait::until("the port is closed", || TcpStream::connect((&*url.host, url.port)).is_err());
        golden::assert_message("closed port", &fetch_error(&url, TIMEOUT).await);

        let node = PeerNode::start(1);
        let https_url = PeerUrl { is_tls: true, ..node.url.clone() };
        golden::assert_message("https without TLS files", &fetch_error(&https_url, TIMEOUT).await);
    });
}

/// An older version does not know the purpose `MemberList`, and closes the connection.
#[test]
fn reports_a_member_with_an_older_version() {
    run(async {
        let listener = RawListener::bind();
        let member = async { drop(listener.accept_without_reply().await) };

        let (error, ()) = zip(fetch_error(&listener.url(), TIMEOUT), member).await;

        golden::assert_message("error", &error);
    });
}

#[test]
fn reports_a_member_with_a_newer_version() {
    run(async {
        let listener = RawListener::bind();
        let member = async {
            let (mut connection, greeting) = listener.accept_without_reply().await;
            let reply = Greeting { min_version: 4, max_version: 4, ..greeting };
            connection.write(&reply.encode()).await;
            // Keep the connection open until the client closes it.
            connection.close_reason().await;
        };

        let (error, ()) = zip(fetch_error(&listener.url(), TIMEOUT), member).await;

        golden::assert_message("error", &error);
    });
}

#[test]
fn rejects_an_invalid_response() {
    run(async {
        let listener = RawListener::bind();
        for (case, response) in [
            ("frame header with a length of 4 GB", vec![0xff; 8]),
            ("wrong kind of frame", encode(&Frame::Ping { number: 1 })),
        ] {
            let member = async {
                let mut connection = listener.accept(Purpose::MemberList).await;
                connection.write(&response).await;
                connection.close_reason().await;
            };

            let (error, ()) = zip(fetch_error(&listener.url(), TIMEOUT), member).await;

            golden::assert_message(case, &error);
        }
    });
}
