//! Boards that are no members yet ask for the list of members.

use std::time::{Duration, SystemTime};

use solder_base::types::{ClusterId, MemberRow, NodeId};
use solder_node::peer::{
    Frame, Greeting, ListedMember, MemberList, MemberListClient, PeerRejection, PeerTable, PeerUrl,
    Purpose,
};
use test_support::wait::until;

use super::fixture::{Board, CLUSTER, pause, run};
use super::raw::{Raw, RawListener, greeting};

const PATIENCE: Duration = Duration::from_secs(20);

fn peer_table() -> PeerTable {
    let row = MemberRow {
        name: "a".into(),
        peer_urls: vec!["http://a:1".into()],
        ..MemberRow::default()
    };
    let entry = |id, is_learner| ListedMember { id: NodeId(id), is_learner, row: row.encode() };
    let member_list = vec![entry(1, false), entry(2, true)];
    PeerTable { removed: [NodeId(9)].into(), member_list, ..PeerTable::default() }
}

fn asker() -> MemberListClient {
    MemberListClient::new(None, SystemTime::now).expect("nothing can go wrong without TLS")
}

fn ask_greeting() -> Greeting {
    let (cluster, nobody) = (ClusterId(0), NodeId(0));
    Greeting { purpose: Purpose::MemberList, cluster, from: nobody, to: nobody, ..greeting(0, 0) }
}

#[test]
fn a_member_sends_the_list_of_members() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        let asked =
            asker().fetch(std::slice::from_ref(&one.url), PATIENCE).await.expect("an answer");
        assert_eq!(
            (asked.cluster, asked.member, asked.members),
            (CLUSTER, one.id, vec![]),
            "not told yet"
        );
        let PeerTable { removed, member_list, .. } = peer_table();
        one.peers.set_members(peer_table());
        // No board answers at the first URL.
        let urls = [RawListener::bind().url(), one.url.clone()];
        let asked = asker().fetch(&urls, PATIENCE).await.expect("an answer");
        assert_eq!(
            asked,
            MemberList { cluster: CLUSTER, member: one.id, members: member_list, removed }
        );
        assert!(
            one.peers.metrics().is_empty(),
            "asking for the member list does not create a peer"
        );
    });
}

#[test]
fn askers_count_as_strangers_to_the_end() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        one.peers.set_members(peer_table());
        // An asker that does not read the end of its answer is disconnected.
        let mut slow = Raw::dial(&one.url).await;
        let answer = slow.greet(ask_greeting()).await;
        assert_eq!((answer.refusal, answer.from), (None, one.id));
        assert!(matches!(slow.next().await, Some(Frame::MemberList(_))));
        assert!(slow.next().await.is_none(), "nothing follows");
        let mut newer = Raw::dial(&one.url).await;
        let answer =
            newer.greet(Greeting { min_version: 2, max_version: 3, ..ask_greeting() }).await;
        assert_eq!(answer.refusal, Some(PeerRejection::VersionMismatch));
        assert!(
            newer.next().await.is_none(),
            "a caller with an unsupported version gets no member list"
        );
    });
}

async fn trouble(url: PeerUrl, timeout: Duration) -> String {
    asker().fetch(&[url], timeout).await.expect_err("no answer").to_string()
}

#[test]
fn each_kind_of_failure_is_reported() {
    run(|executor| async move {
        let listener = RawListener::bind();
        let url = listener.url();
        let silent = trouble(url.clone(), Duration::from_millis(50)).await;
        assert_eq!(silent, format!("{url}: no response within 50ms"));
        drop(listener);
        until("the port is closed", || {
            std::net::TcpStream::connect(("127.0.0.7", url.port)).is_err()
        });
        let gone = trouble(url.clone(), PATIENCE).await;
        assert!(gone.starts_with(&format!("{url}: Connection refused")), "{gone}");
        let one = Board::start(&executor, 1);
        let secure = PeerUrl { is_tls: true, ..one.url.clone() };
        let plain = trouble(secure, PATIENCE).await;
        assert!(plain.contains("need --peer-cert-file"), "{plain}");
    });
}

/// A build that does not know the purpose, and one with another version.
#[test]
fn other_builds_are_distinguished_from_silence() {
    run(|executor| async move {
        let listener = RawListener::bind();
        let url = listener.url();
        let play = executor.spawn(async move {
            let mut old = listener.accept_silently().await;
            old.read_greeting().await;
            drop(old);
            let mut new = listener.accept_silently().await;
            let theirs = new.read_greeting().await;
            new.write(&Greeting { min_version: 2, max_version: 3, ..theirs }.encode()).await;
            pause(Duration::from_millis(200)).await;
        });
        let old = trouble(url.clone(), PATIENCE).await;
        assert!(old.contains("older version"), "{old}");
        let new = trouble(url, PATIENCE).await;
        assert!(new.contains("protocol versions 1 to 1"), "{new}");
        play.await;
    });
}

/// An answer may announce a gigabyte, or be invalid.
#[test]
fn the_size_of_answers_is_limited() {
    run(|executor| async move {
        let listener = RawListener::bind();
        let url = listener.url();
        let play = executor.spawn(async move {
            for answer in [&[0xff; 8][..], &crate::peer::raw::bytes_of(&Frame::Ping { number: 1 })]
            {
                let mut raw = listener.accept_silently().await;
                let theirs = raw.read_greeting().await;
                raw.write(&theirs.encode()).await;
                raw.write(answer).await;
                raw.bye().await;
            }
        });
        let long = trouble(url.clone(), PATIENCE).await;
        assert!(long.contains("4294967295 bytes (the limit is 1048576)"), "{long}");
        let none = trouble(url, PATIENCE).await;
        assert!(none.contains("not a member list"), "{none}");
        play.await;
    });
}
