//! Boards that are identified by keys: what each may do, whatever clocks and URLs say.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use futures_lite::future::or;
use smol::LocalExecutor;
use solder_base::types::{Bytes, NodeId};
use solder_node::peer::{
    CloseReason, ExchangeError, Frame, Greeting, MemberAddress, MemberListClient, Options,
    PeerListener, PeerRejection, PeerTable, PeerUrl, Purpose, Tls, TlsIdentity,
};
use tempfile::TempDir;
use test_support::wait::{TIMEOUT, until_async, until_ok};

use super::boards::{Homes, RawTls, RawTlsListener, URL, in_1970, in_2090, nobodys};
use super::fixture::{Board, options, pause, run};
use super::raw::{Raw, greeting};

/// Each board has the others' keys in its table, and keeps connections to them.
fn all_know_each_other(homes: &Homes, boards: &[&Board]) {
    for board in boards {
        let others = boards.iter().filter(|other| other.id != board.id);
        let members = others.map(|other| homes.address(other, true)).collect();
        board.peers.set_members(PeerTable { members, ..PeerTable::default() });
    }
}

fn knows(board: &Board, members: Vec<MemberAddress>) {
    board.peers.set_members(PeerTable { members, ..PeerTable::default() });
}

async fn verdict(stream: &mut RawTls, greeting: Greeting) -> Option<PeerRejection> {
    stream.greet(greeting).await.expect("an answer").refusal
}

#[test]
fn no_clock_is_needed() {
    run(|executor| async move {
        let homes = Homes::new();
        let start = |id, wall_clock: fn() -> SystemTime| {
            Board::start_at(&executor, Options { wall_clock, ..homes.options(id) }, URL)
        };
        let (one, two, three) = (start(1, in_1970), start(2, SystemTime::now), start(3, in_2090));
        all_know_each_other(&homes, &[&one, &two, &three]);
        for (from, to) in [(&one, &two), (&two, &three), (&three, &one), (&one, &three)] {
            from.reaches(to).await;
            to.reaches(from).await;
        }
        // A wrong clock does not admit a stranger either.
        let strangers = Homes::new();
        let options = Options { wall_clock: in_1970, ..strangers.options(4) };
        let stranger = Board::start_at(&executor, options, URL);
        knows(&stranger, vec![homes.address(&one, true)]);
        knows(&one, vec![strangers.address(&stranger, true)]);
        until_async("both fail", || {
            stranger.figures(1).dials_failed > 2 && one.figures(4).dials_failed > 2
        })
        .await;
        assert!(
            stranger.refusals().is_empty() && stranger.messages().is_empty(),
            "not even a greeting"
        );
    });
}

/// Another board of the cluster uses a member's id: its certificate is from the right CA, but its
/// key is wrong.
#[test]
fn a_member_is_identified_by_its_key() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        let options = Options { tls: Some(Tls::Board(homes.path("9"))), ..options(2) };
        homes.member("9");
        let impostor = Board::start_at(&executor, options, URL);
        homes.member("2");
        knows(&one, vec![homes.address(&impostor, true)]);
        knows(&impostor, vec![homes.address(&one, true)]);
        until_async("the impostor is refused once", || {
            impostor.refusals() == [(1, PeerRejection::WrongKey)]
        })
        .await;
        until_async("connections to the impostor fail", || one.figures(2).dials_failed > 2).await;
        assert!(
            one.messages().is_empty() && impostor.messages().is_empty() && !one.is_connected(2)
        );
        assert_eq!(one.refusals(), [], "refusals from an impostor are ignored");
        // With the new key in the member table, both connect again.
        let renewed = MemberAddress { key: homes.member("9").key_hash(), ..impostor.address(true) };
        knows(&one, vec![renewed]);
        one.reaches(&impostor).await;
        impostor.reaches(&one).await;
    });
}

/// The message that a board's disk was wiped ends its process. So it counts only from members.
#[test]
fn only_members_can_report_a_wiped_disk() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        homes.member("2");
        homes.member("9");
        let member = MemberAddress {
            id: NodeId(2),
            key: homes.member("2").key_hash(),
            ..MemberAddress::default()
        };
        one.peers.set_members(PeerTable {
            members: vec![member],
            accepts_guests: true,
            ..PeerTable::default()
        });
        let says = |from| Greeting { your_incarnation: 77, has_leader: true, ..greeting(from, 1) };
        let (two, nine) = (homes.path("2"), homes.path("9"));
        for (from, folder) in [(2, None), (2, Some(&nine)), (8, Some(&nine))] {
            let mut liar = RawTls::dial(&one.url, folder.map(PathBuf::as_path)).await;
            assert!(verdict(&mut liar, says(from)).await.is_some());
        }
        assert_eq!(one.disowned(), []);
        let mut member = RawTls::dial(&one.url, Some(&two)).await;
        member.greet(says(2)).await.expect("an answer");
        until_async("the report from the member counts", || one.disowned() == [(2, true)]).await;
    });
}

/// A refusal ends the process. So it counts only from the member itself.
#[test]
fn refusals_count_only_from_the_member_itself() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        homes.member("9");
        let options = Options { tls: Some(Tls::Board(homes.path("9"))), ..options(2) };
        let impostor = Board::start_at(&executor, options, URL);
        let removed = BTreeSet::from([NodeId(1)]);
        impostor.peers.set_members(PeerTable { removed, ..PeerTable::default() });
        knows(&one, vec![homes.address(&impostor, true)]);
        until_async("it was reached", || one.figures(2).dials_failed > 3).await;
        assert_eq!(one.refusals(), []);
        let failed = one.figures(2).dials_failed;
        knows(&one, vec![MemberAddress { key: Bytes::new(), ..homes.address(&impostor, true) }]);
        until_async("without a key in the member table, the certificate's id counts", || {
            one.figures(2).dials_failed > failed + 2
        })
        .await;
        assert_eq!(one.refusals(), [], "the impostor's certificate is for member 9");
        let key = homes.member("9").key_hash();
        knows(&one, vec![MemberAddress { key, ..homes.address(&impostor, true) }]);
        until_async("the member's own refusal is reported", || {
            one.refusals() == [(2, PeerRejection::Removed)]
        })
        .await;
    });
}

#[test]
fn a_connection_without_a_certificate_can_only_join() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        one.peers.set_members(PeerTable { accepts_guests: true, ..PeerTable::default() });
        for purpose in [Purpose::Urgent, Purpose::Bulk, Purpose::CaKey, Purpose::Certificate] {
            let mut nobody = RawTls::dial(&one.url, None).await;
            let refused = verdict(&mut nobody, Greeting { purpose, ..greeting(2, 1) }).await;
            assert_eq!(refused, Some(PeerRejection::NoCertificate), "{purpose}");
            assert!(nobody.next().await.is_none());
        }
        let mut nobody = RawTls::dial(&one.url, None).await;
        assert_eq!(
            verdict(&mut nobody, nobodys(Purpose::MemberList)).await,
            Some(PeerRejection::NoCertificate)
        );
        assert!(nobody.next().await.is_none(), "no list of members");
        let mut nobody = RawTls::dial(&one.url, None).await;
        assert_eq!(verdict(&mut nobody, nobodys(Purpose::Join)).await, None);
        // With a certificate of another cluster, not even a greeting is exchanged.
        let strangers = Homes::new();
        let mut stranger = RawTls::dial(&one.url, Some(&strangers.path("1"))).await;
        assert_eq!(stranger.greet(nobodys(Purpose::Join)).await, None);
        assert!(one.peers.metrics().is_empty());
        // With a certificate of this cluster it is a guest. (A founder makes its own before it has
        // an id.)
        let two = homes.start(&executor, 2);
        two.peers.set_members(PeerTable { accepts_guests: true, ..PeerTable::default() });
        let mut guest = RawTls::dial(&two.url, Some(&homes.path("1"))).await;
        assert_eq!(verdict(&mut guest, greeting(77, 2)).await, None);
        homes.member("2");
        let mut guest = RawTls::dial(&one.url, Some(&homes.path("2"))).await;
        assert_eq!(verdict(&mut guest, greeting(2, 1)).await, None);
    });
}

#[test]
fn plain_connections_have_no_identity() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = Board::start_at(&executor, homes.options(1), "http://127.0.0.1:0");
        one.peers.set_members(PeerTable { accepts_guests: true, ..PeerTable::default() });
        let mut raw = Raw::dial(&one.url).await;
        assert_eq!(raw.greet(greeting(2, 1)).await.refusal, Some(PeerRejection::NoCertificate));
        let plain = Board::start(&executor, 2);
        knows(&one, vec![plain.address(true)]);
        until_async("not dialled without TLS", || one.figures(2).dials_failed > 1).await;
        assert_eq!(
            plain.peers.accept_metrics().refused + plain.peers.metrics().len() as u64,
            0,
            "it was not greeted"
        );
    });
}

/// The row of a member that has not published a key, or has an older build.
#[test]
fn without_a_key_in_the_table_a_certificate_is_sufficient() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, two) = (homes.start(&executor, 1), homes.start(&executor, 2));
        one.keeps(&[&two]);
        two.keeps(&[&one]);
        one.reaches(&two).await;
        two.reaches(&one).await;
        // The certificate must be for that member, whichever side connects.
        let mut third = RawTls::dial(&one.url, Some(&homes.path("2"))).await;
        one.keeps(&[&two, &homes.start(&executor, 3)]);
        assert_eq!(verdict(&mut third, greeting(3, 1)).await, Some(PeerRejection::WrongKey));
        let mut second = RawTls::dial(&one.url, Some(&homes.path("2"))).await;
        assert_eq!(verdict(&mut second, greeting(2, 1)).await, None);
    });
}

#[test]
fn a_removed_member_is_disconnected_and_stays_out() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, two, three) =
            (homes.start(&executor, 1), homes.start(&executor, 2), homes.start(&executor, 3));
        knows(&one, vec![homes.address(&two, true), homes.address(&three, true)]);
        knows(&two, vec![homes.address(&one, true)]);
        knows(&three, vec![homes.address(&one, false)]);
        one.reaches(&two).await;
        two.reaches(&one).await;
        one.reaches(&three).await;
        let connections = one.figures(3).connections;
        let members = vec![homes.address(&three, true)];
        let removed = BTreeSet::from([NodeId(2)]);
        one.peers.set_members(PeerTable {
            members,
            removed,
            accepts_guests: true,
            ..PeerTable::default()
        });
        until_async("the removed member is refused", || {
            two.refusals() == [(1, PeerRejection::Removed)]
        })
        .await;
        until_async("its attempts are refused", || two.figures(1).dials_failed > 2).await;
        one.reaches(&three).await;
        assert_eq!(one.figures(3).connections, connections, "other connections are not affected");
        assert!(!two.is_connected(1) && !one.is_connected(2));
        // It cannot use another id either: its certificate names the old one.
        let mut other = RawTls::dial(&one.url, Some(&homes.path("2"))).await;
        assert_eq!(verdict(&mut other, greeting(8, 1)).await, Some(PeerRejection::WrongKey));
        homes.member("8");
        let mut newcomer = RawTls::dial(&one.url, Some(&homes.path("8"))).await;
        assert_eq!(
            verdict(&mut newcomer, greeting(8, 1)).await,
            None,
            "a board with its own key is accepted"
        );
        let mut other = RawTls::dial(&one.url, Some(&homes.path("2"))).await;
        assert_eq!(
            verdict(&mut other, greeting(8, 1)).await,
            Some(PeerRejection::WrongKey),
            "its id is refused to others while it is connected, too"
        );
    });
}

#[test]
fn a_renewed_key_ends_what_was_made_with_the_old_one() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        homes.member("2");
        knows(
            &one,
            vec![MemberAddress {
                id: NodeId(2),
                key: homes.member("2").key_hash(),
                ..MemberAddress::default()
            }],
        );
        let mut old = RawTls::dial(&one.url, Some(&homes.path("2"))).await;
        assert_eq!(verdict(&mut old, greeting(2, 1)).await, None);
        let key = homes.member("2b").key_hash();
        knows(&one, vec![MemberAddress { id: NodeId(2), key, ..MemberAddress::default() }]);
        assert_eq!(bye(&mut old).await, Some(CloseReason::WrongKey));
        let mut old = RawTls::dial(&one.url, Some(&homes.path("2"))).await;
        assert_eq!(verdict(&mut old, greeting(2, 1)).await, Some(PeerRejection::WrongKey));
        let mut new = RawTls::dial(&one.url, Some(&homes.path("2b"))).await;
        assert_eq!(verdict(&mut new, greeting(2, 1)).await, None);
    });
}

/// The member table changes during the greeting.
#[test]
fn a_key_that_changes_during_the_greeting() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        homes.member("2");
        let listener = RawTlsListener::bind(&homes.path("2"));
        let two = |home: &str| MemberAddress {
            id: NodeId(2),
            urls: vec![listener.url()],
            keep_alive: true,
            key: homes.member(home).key_hash(),
            ..MemberAddress::default()
        };
        knows(&one, vec![two("2")]);
        let mut dialled = listener.accept().await.expect("it believes the certificate");
        let theirs = dialled.read_greeting().await.expect("it believes the key");
        knows(&one, vec![two("2b")]);
        let answer = Greeting { from: theirs.to, to: theirs.from, ..theirs };
        dialled.write(&answer.encode()).await;
        assert_eq!(bye(&mut dialled).await, Some(CloseReason::WrongKey));
    });
}

/// The reason why the connection ends.
async fn bye(stream: &mut RawTls) -> Option<CloseReason> {
    let late = async {
        pause(Duration::from_secs(20)).await;
        panic!("it is not sent away");
    };
    or(last_word(stream), late).await
}

async fn last_word(stream: &mut RawTls) -> Option<CloseReason> {
    let mut why = None;
    while let Some(frame) = stream.next().await {
        if let Frame::Bye(bye) = frame {
            why = Some(bye);
        }
    }
    why
}

#[test]
fn members_can_ask_for_the_list_of_members() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        homes.member("2");
        let asker =
            MemberListClient::new(Some(Tls::Board(homes.path("2"))), in_1970).expect("good files");
        let patience = Duration::from_secs(20);
        let told = asker.fetch(std::slice::from_ref(&one.url), patience).await.expect("an answer");
        assert_eq!(told.member, one.id);
        // A board with a key but without a certificate cannot ask.
        let nobody = TlsIdentity::open_or_create(&homes.path("3")).expect("room");
        assert!(!nobody.has_certificate());
        let told = MemberListClient::new(Some(Tls::Board(homes.path("3"))), in_1970)
            .err()
            .expect("it has none")
            .to_string();
        assert!(told.contains("member.crt"), "{told}");
    });
}

/// `one` has the CA key. Does a board get it that has this row in its table?
async fn asks_for_the_key(
    executor: &Rc<LocalExecutor<'static>>,
    listed: impl FnOnce(MemberAddress) -> Option<MemberAddress>,
) -> Result<Bytes, ExchangeError> {
    let homes = Homes::new();
    let (one, two) = (homes.start(executor, 1), homes.start(executor, 2));
    let members = listed(homes.address(&two, false)).into_iter().collect();
    one.peers.set_members(PeerTable { members, accepts_guests: true, ..PeerTable::default() });
    knows(&two, vec![homes.address(&one, false)]);
    // There is no other CA for https.
    let told = two
        .peers
        .request_ca_key(None)
        .await
        .map(|(key, for_https)| for_https.map_or(key, |_| Bytes::new()));
    assert!(told.as_ref().ok().is_none_or(|key| Some(key) == homes.founder().ca_key().as_ref()));
    told
}

#[test]
fn only_voters_get_the_ca_key() {
    run(|executor| async move {
        let told =
            asks_for_the_key(&executor, Some).await.expect("it votes, and has shown its key");
        assert!(!told.is_empty());
        let refused = async |listed: fn(MemberAddress) -> Option<MemberAddress>| {
            asks_for_the_key(&executor, listed).await.expect_err("it must not have it").to_string()
        };
        let learner = refused(|two| Some(MemberAddress { is_voter: false, ..two })).await;
        assert!(learner.contains("member 2 is not a voter, according to member 1"), "{learner}");
        let keyless = refused(|two| Some(MemberAddress { key: Bytes::new(), ..two })).await;
        assert!(keyless.contains("neither that member's key"), "{keyless}");
        let wrong = refused(|two| Some(MemberAddress { key: Bytes::from(&[7; 32]), ..two })).await;
        assert!(wrong.contains("neither that member's key"), "{wrong}");
        let guest = refused(|_| None).await;
        assert!(guest.contains("not in the cluster's member list"), "{guest}");
    });
}

#[test]
fn voters_are_asked_in_turn() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, two, three) =
            (homes.start(&executor, 1), homes.start(&executor, 2), homes.start(&executor, 3));
        let told = three
            .peers
            .request_ca_key(None)
            .await
            .expect_err("no other voter is known")
            .to_string();
        assert!(told.contains("no other voter"), "{told}");
        // Only the founder has the key. The second member is a voter without it, and the last one
        // is gone.
        let (one_is, two_is) = (homes.address(&one, false), homes.address(&two, false));
        all_know_each_other(&homes, &[&one, &two, &three]);
        knows(&three, vec![two_is.clone()]);
        let told = three.peers.request_ca_key(None).await.expect_err("it has none").to_string();
        assert!(told.contains("member 2 does not have the CA key"), "{told}");
        let gone = PeerUrl::parse("https://127.0.0.1:1").expect("a URL");
        let first = MemberAddress {
            id: NodeId(0),
            urls: vec![gone],
            is_voter: true,
            ..MemberAddress::default()
        };
        knows(
            &three,
            vec![first, MemberAddress { id: NodeId(9), ..one_is.clone() }, two_is, one_is],
        );
        let (key, _) = three.peers.request_ca_key(None).await.expect("one of them has it");
        homes.member("3").install_ca_key(&key).expect("the right one");
        assert_eq!(homes.member("3").ca_key(), homes.founder().ca_key());
    });
}

/// A board that ran alone without TLS must admit others. It needs no restart, and existing
/// connections stay.
#[test]
fn a_board_starts_to_use_its_key() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = Board::start(&executor, 1);
        one.peers.set_members(PeerTable { accepts_guests: true, ..PeerTable::default() });
        let mut old = Raw::join(&one.url, greeting(7, 1)).await;
        let plain = one.url.clone();
        let bind = |url: &str| PeerListener::bind(&PeerUrl::parse(url).expect("a URL"));
        // All addresses, on the port that one of them uses.
        let url = format!("https://0.0.0.0:{}", plain.port);
        assert!(
            bind(&url)
                .err()
                .expect("it is in use")
                .to_string()
                .contains("another program uses this port")
        );
        one.peers.close_listeners().await;
        let listener = until_ok(TIMEOUT, || bind(&url));
        assert!(
            one.peers.listen(vec![listener], Some(Tls::Board(homes.path("5")))).is_err(),
            "there is nothing"
        );
        let listener = until_ok(TIMEOUT, || bind(&url));
        one.peers.listen(vec![listener], Some(Tls::Board(homes.path("1")))).expect("good files");
        let url = PeerUrl { is_tls: true, ..plain.clone() };
        homes.member("2");
        let mut new = RawTls::dial(&url, Some(&homes.path("2"))).await;
        assert_eq!(verdict(&mut new, greeting(2, 1)).await, None);
        old.send(Frame::Ping { number: 77 }).await;
        while !matches!(old.next().await.expect("it stays"), Frame::Pong { number: 77 }) {}
        let mut late = Raw::dial(&url).await;
        late.write(&greeting(3, 1).encode()).await;
        until_async("connections without TLS are refused", || {
            one.peers.accept_metrics().handshakes_failed > 0
        })
        .await;
        // It now connects with TLS.
        let two = homes.start(&executor, 3);
        one.knows(&[&two]);
        two.knows(&[&one]);
        one.reaches(&two).await;
    });
}

#[test]
fn missing_files_are_reported() {
    run(|executor| async move {
        let dir = TempDir::new().expect("room");
        TlsIdentity::open_or_create(dir.path()).expect("room").found_cluster().expect("room");
        fs::remove_file(dir.path().join("ca.crt")).expect("there");
        let listener =
            PeerListener::bind(&PeerUrl::parse(URL).expect("a URL")).expect("a free port");
        let options = Options { tls: Some(Tls::Board(dir.path().to_owned())), ..options(1) };
        let rng = fastrand::Rng::with_seed(1);
        let told = solder_node::peer::Peers::start(options, vec![listener], executor, rng)
            .err()
            .expect("damaged")
            .to_string();
        assert!(told.contains("ca.crt"), "{told}");
    });
}
