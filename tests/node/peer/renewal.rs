//! A member renews its key. Some peers know the new key and some do not, and a thief has the old
//! one.

use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use smol::LocalExecutor;
use solder_base::types::{Bytes, NodeId};
use solder_node::peer::{
    Frame, Greeting, MemberAddress, Options, PeerRejection, PeerTable, Purpose, TlsIdentity,
};
use test_support::wait::until_async;

use super::boards::{Homes, RawTls, URL, in_1970, in_2090};
use super::fixture::{Board, pause, run};
use super::raw::{bytes_of, greeting};

fn knows(board: &Board, members: Vec<MemberAddress>) {
    board.peers.set_members(PeerTable { members, ..PeerTable::default() });
}

/// Renews a key on disk with a certificate by the founder. Returns the new key's hash.
fn renew(homes: &Homes, name: &str) -> Bytes {
    let (mut board, next) = TlsIdentity::begin_renewal(&homes.path(name)).expect("it has a key");
    let member = NodeId(name.parse().expect("a number"));
    let certificate =
        homes.founder().issue_certificate(&next.public_key(), member).expect("a P-256 key");
    board.finish_renewal(next, &certificate).expect("room");
    board.key_hash()
}

fn copy(homes: &Homes, name: &str, to: &str) -> PathBuf {
    let folder = homes.path(to);
    fs::create_dir(&folder).expect("room");
    for file in fs::read_dir(homes.path(name)).expect("a folder") {
        let file = file.expect("a file");
        fs::copy(file.path(), folder.join(file.file_name())).expect("room");
    }
    folder
}

async fn verdict(to: &Board, folder: &Path, from: u64) -> Option<PeerRejection> {
    let mut stream = RawTls::dial(&to.url, Some(folder)).await;
    stream.greet(greeting(from, to.id.0)).await.expect("an answer").refusal
}

fn listed(id: u64, key: &Bytes) -> Vec<MemberAddress> {
    vec![MemberAddress { id: NodeId(id), key: key.clone(), ..MemberAddress::default() }]
}

/// Some members know the new key and some do not. They can connect whichever side begins, with any
/// clock.
#[test]
fn members_connect_whether_they_know_the_new_key_or_not() {
    run(|executor| async move {
        let homes = Homes::new();
        let start = |id, wall_clock| {
            let board = Options { wall_clock, ..homes.options(id) };
            Board::start_at(&executor, board, URL)
        };
        let (one, two, three) = (start(1, in_1970), start(2, in_2090), start(3, in_1970));
        let all = |one_of: &dyn Fn(&Board) -> MemberAddress, me: &Board| {
            let others = [&one, &two, &three].into_iter().filter(|other| other.id != me.id);
            others.map(one_of).collect::<Vec<_>>()
        };
        let old = |board: &Board| homes.address(board, true);
        let before = [all(&old, &one), all(&old, &two), all(&old, &three)];
        knows(&one, before[0].clone());
        knows(&two, before[1].clone());
        knows(&three, before[2].clone());
        two.reaches(&one).await;
        one.reaches(&two).await;
        // Two has a new key that no other member knows. Existing connections stay, and new ones are
        // accepted.
        let key = renew(&homes, "2");
        assert_eq!(homes.address(&two, true).key, key);
        one.reaches(&two).await;
        assert_eq!(one.lost(), Vec::<u64>::new(), "existing connections remain");
        for other in [&one, &three] {
            knows(other, vec![]);
            until_async("the connection is closed", || !other.is_connected(2)).await;
        }
        knows(&one, before[0].clone());
        knows(&three, before[2].clone());
        one.reaches(&two).await;
        two.reaches(&three).await;
        // One learns the new key, and three does not. Connections that were made with the new key
        // stay.
        let lost = one.lost();
        knows(&one, all(&old, &one));
        one.reaches(&two).await;
        assert_eq!(one.lost(), lost);
        two.reaches(&one).await;
        two.reaches(&three).await;
        three.reaches(&two).await;
        // After another renewal, three is two renewals behind.
        renew(&homes, "2");
        knows(&one, vec![]);
        knows(&three, vec![]);
        until_async("the connection is closed", || !one.is_connected(2) && !three.is_connected(2))
            .await;
        knows(&three, before[2].clone());
        three.reaches(&two).await;
        knows(&one, all(&old, &one));
        one.reaches(&two).await;
    });
}

/// A thief may show any certificates with the old key: once the table has the new key, it is
/// refused.
#[test]
fn a_stolen_key_is_refused_after_the_renewal() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        let old = homes.member("2").key_hash();
        let stolen = copy(&homes, "2", "stolen");
        knows(&one, listed(2, &old));
        assert_eq!(
            verdict(&one, &stolen, 2).await,
            None,
            "a copied key is accepted before the renewal"
        );
        let new = renew(&homes, "2");
        assert_eq!(
            verdict(&one, &homes.path("2"), 2).await,
            None,
            "the old key has announced the new one"
        );
        knows(&one, listed(2, &new));
        assert_eq!(verdict(&one, &homes.path("2"), 2).await, None);
        assert_eq!(verdict(&one, &stolen, 2).await, Some(PeerRejection::WrongKey));
        // The thief had another key certified earlier, and lets the stolen key name that one as its
        // successor.
        let (mut thief, next) = TlsIdentity::begin_renewal(&stolen).expect("it has a key");
        let certificate =
            homes.founder().issue_certificate(&next.public_key(), NodeId(2)).expect("good");
        thief.finish_renewal(next, &certificate).expect("room");
        assert_eq!(verdict(&one, &stolen, 2).await, Some(PeerRejection::WrongKey));
        // It shows the certificates that the member shows to all, but does not have its key.
        let chain = fs::read(homes.path("2").join("member.crt")).expect("a chain");
        let mine = fs::read_to_string(stolen.join("member.crt")).expect("a chain");
        let end = mine.find("-----END CERTIFICATE-----\n").expect("PEM") + 26;
        let theirs = String::from_utf8(chain).expect("text");
        fs::write(stolen.join("member.crt"), format!("{}{theirs}", &mine[..end])).expect("room");
        assert_eq!(verdict(&one, &stolen, 2).await, Some(PeerRejection::WrongKey));
    });
}

/// A removed member still has the CA key. A certificate made with that must not be enough to
/// replace a key.
#[test]
fn the_ca_alone_cannot_renew_a_key() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        let two = homes.member("2").key_hash();
        knows(&one, listed(2, &two));
        // It has certified a key for member 2, with a handover by a key of its own.
        homes.member("9");
        let (mut forged, next) =
            TlsIdentity::begin_renewal(&homes.path("9")).expect("it has a key");
        let certificate =
            homes.founder().issue_certificate(&next.public_key(), NodeId(2)).expect("it can");
        forged.finish_renewal(next, &certificate).expect("room");
        assert_eq!(verdict(&one, &homes.path("9"), 2).await, Some(PeerRejection::WrongKey));
    });
}

/// `one` can issue certificates, and `two` asks for one. What does it get if this is its row in the
/// table?
async fn asks(
    executor: &Rc<LocalExecutor<'static>>,
    listed: impl FnOnce(MemberAddress) -> Option<MemberAddress>,
) -> Result<(), Box<dyn std::error::Error>> {
    let homes = Homes::new();
    let (one, two) = (homes.start(executor, 1), homes.start(executor, 2));
    let members = listed(homes.address(&two, false)).into_iter().collect();
    one.peers.set_members(PeerTable { members, accepts_guests: true, ..PeerTable::default() });
    knows(&two, vec![homes.address(&one, false)]);
    let (mut board, next) = TlsIdentity::begin_renewal(&homes.path("2")).expect("it has a key");
    let certificate = two.peers.request_certificate(next.public_key()).await?;
    board.finish_renewal(next, &certificate)?;
    // The certificate is for that member and no other.
    let mut stream = RawTls::dial(&one.url, Some(&homes.path("2"))).await;
    let as_other = stream.greet(greeting(3, 1)).await.expect("an answer").refusal;
    assert_eq!(as_other, Some(PeerRejection::WrongKey));
    Ok(())
}

#[test]
fn a_learner_has_its_new_key_certified_by_a_voter() {
    run(|executor| async move {
        let learner = |address| Some(MemberAddress { is_voter: false, ..address });
        asks(&executor, learner).await.expect("a learner gets a certificate");
        asks(&executor, Some).await.expect("a voter without the CA key gets a certificate, too");
        let refused = async |listed: fn(MemberAddress) -> Option<MemberAddress>| {
            asks(&executor, listed).await.expect_err("it gets none").to_string()
        };
        let told = refused(|_| None).await;
        assert!(told.contains("not in the cluster's member list"), "{told}");
        let told = refused(|address| Some(MemberAddress { key: Bytes::new(), ..address })).await;
        assert!(told.contains("neither that member's key"), "{told}");
        let told =
            refused(|address| Some(MemberAddress { key: Bytes::from(&[7; 32]), ..address })).await;
        assert!(told.contains("neither that member's key"), "{told}");
    });
}

#[test]
fn certificates_are_issued_only_with_the_ca_key_and_for_valid_keys() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, two, three) =
            (homes.start(&executor, 1), homes.start(&executor, 2), homes.start(&executor, 3));
        for board in [&one, &two] {
            knows(board, vec![homes.address(&three, false)]);
        }
        // Two does not have the CA key. One does, and is asked after it.
        knows(&three, vec![homes.address(&two, false)]);
        let key = homes.member("3").public_key();
        let told =
            three.peers.request_certificate(key.clone()).await.expect_err("it cannot").to_string();
        assert!(told.contains("does not have the CA key"), "{told}");
        knows(&three, vec![homes.address(&two, false), homes.address(&one, false)]);
        assert!(three.peers.request_certificate(key.clone()).await.is_ok());
        let told = three
            .peers
            .request_certificate(Bytes::from(&key[1..]))
            .await
            .expect_err("no key")
            .to_string();
        assert!(told.lines().count() == 1, "{told}");
        // A key with a byte too many, and another frame.
        let ask = Greeting { purpose: Purpose::Certificate, ..greeting(3, 1) };
        for bad in [Frame::Certify(Bytes::from(vec![0x30; 2000])), Frame::Ping { number: 1 }] {
            let mut raw = RawTls::dial(&one.url, Some(&homes.path("3"))).await;
            assert_eq!(raw.greet(ask).await.expect("an answer").refusal, None);
            raw.write(&bytes_of(&bad)).await;
            assert!(raw.next().await.is_none(), "{bad:?}");
        }
        // A normal connection of members does not accept this question.
        let mut raw = RawTls::dial(&one.url, Some(&homes.path("3"))).await;
        assert_eq!(raw.greet(greeting(3, 1)).await.expect("an answer").refusal, None);
        raw.write(&bytes_of(&Frame::Certify(key))).await;
        until_async("it is cut", || one.figures(3).malformed == 1).await;
        pause(std::time::Duration::ZERO).await;
    });
}

/// The folder of a file, its name there, and its new name.
type Step<'a> = (&'a Path, &'a str, &'a str);

/// The power fails after each step, and in the middle of each file.
#[test]
fn an_interrupted_renewal_leaves_one_valid_key() {
    let homes = Homes::new();
    let old = homes.member("2").key_hash();
    let before = copy(&homes, "2", "before");
    let new = renew(&homes, "2");
    let after = homes.path("2");
    let states: [(&[Step<'_>], &Bytes); 4] = [
        (&[(&after, "member.key", "next.key")], &old),
        (&[(&after, "member.key", "next.key"), (&after, "member.crt", "next.crt")], &old),
        (&[(&after, "member.key", "member.key"), (&after, "member.crt", "next.crt")], &new),
        (&[(&after, "member.key", "member.key"), (&after, "member.crt", "member.crt")], &new),
    ];
    for (number, (files, expected)) in states.into_iter().enumerate() {
        let build = |name: &str| {
            let folder = copy(&homes, "before", name);
            for (from, name, to) in files {
                fs::copy(from.join(name), folder.join(to)).expect("room");
            }
            for half in ["next.key.new", "next.crt.new"] {
                fs::write(folder.join(half), "-----BEGIN").expect("room");
            }
            folder
        };
        let folder = build(&format!("2{}", "x".repeat(number + 1)));
        let open = || TlsIdentity::open(&folder).expect("good files").expect("a key");
        let board = open();
        assert_eq!(
            (board.key_hash(), board.has_certificate()),
            (expected.clone(), true),
            "state {number}"
        );
        // Twice, because settling may be interrupted, too.
        for _ in 0..2 {
            TlsIdentity::recover_renewal(&folder).expect("room");
            assert_eq!(open().key_hash(), *expected, "state {number}");
            assert!(!folder.join("next.key").exists() && !folder.join("next.crt").exists());
        }
        let is_new = fs::read(folder.join("member.crt")).expect("a file")
            == fs::read(after.join("member.crt")).expect("a file");
        assert_eq!(is_new, *expected == new, "state {number}");
        // From any of these states, settled or not, the next renewal works as usual.
        let folder = build(&format!("2{}", "y".repeat(number + 1)));
        let (mut board, next) = TlsIdentity::begin_renewal(&folder).expect("it has a key");
        assert_eq!(board.key_hash(), *expected, "state {number}");
        let certificate =
            homes.founder().issue_certificate(&next.public_key(), NodeId(2)).expect("good");
        board.finish_renewal(next, &certificate).expect("room");
        let chain = fs::read_to_string(folder.join("member.crt")).expect("a chain");
        assert_eq!(
            chain.matches("BEGIN").count(),
            2 + usize::from(*expected == new),
            "state {number}"
        );
    }
    assert_eq!(TlsIdentity::open(&before).expect("good files").expect("a key").key_hash(), old);
}

#[test]
fn an_invalid_renewal_changes_nothing() {
    let homes = Homes::new();
    let old = homes.member("2").key_hash();
    let fails = |certificate: &dyn Fn(&Bytes) -> Bytes, word: &str| {
        let (mut board, next) = TlsIdentity::begin_renewal(&homes.path("2")).expect("it has a key");
        let certificate = certificate(&next.public_key());
        let told =
            board.finish_renewal(next, &certificate).expect_err("it is of no use").to_string();
        assert!(told.contains(word), "{told}");
        assert_eq!((board.key_hash(), homes.member("2").key_hash()), (old.clone(), old.clone()));
    };
    let other = Homes::new();
    let two = NodeId(2);
    let certify =
        |by: &TlsIdentity, key: &[u8]| by.issue_certificate(key, two).expect("a P-256 key");
    fails(&|key| certify(other.founder(), key), "was not signed by the CA");
    fails(&|_| certify(homes.founder(), &homes.member("3").public_key()), "is for another key");
    fails(&|_| Bytes::from(b"x"), "cannot be read");
    let told =
        TlsIdentity::begin_renewal(&homes.path("nobody")).err().expect("there is none").to_string();
    assert!(told.contains("no key"), "{told}");
    // All handovers are kept that other members need, and no more than they look at.
    for _ in 0..20 {
        renew(&homes, "2");
    }
    let chain = fs::read_to_string(homes.path("2").join("member.crt")).expect("a chain");
    assert_eq!(chain.matches("BEGIN").count(), 17);
    assert!(chain.len() < 16 << 10, "{} bytes", chain.len());
}
