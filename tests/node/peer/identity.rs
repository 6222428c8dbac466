//! The files of a board's identity: created, kept, interrupted, damaged.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rcgen::PublicKeyData;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use solder_base::types::NodeId;
use solder_node::peer::{TlsIdentity, Validity};
use tempfile::TempDir;

use super::boards::Homes;

const TWO: NodeId = NodeId(2);

fn open(folder: &Path) -> TlsIdentity {
    TlsIdentity::open(folder).expect("good files").expect("there are some")
}

fn names(folder: &Path) -> BTreeSet<String> {
    let names = fs::read_dir(folder).expect("a folder");
    names.map(|entry| entry.expect("a file").file_name().to_string_lossy().into_owned()).collect()
}

#[test]
fn a_board_keeps_its_identity() {
    let dir = TempDir::new().expect("room");
    let folder = dir.path().join("data/tls");
    assert!(TlsIdentity::open(&folder).expect("nothing is nothing bad").is_none());
    let mut board = TlsIdentity::open_or_create(&folder).expect("room");
    assert!(!board.has_certificate() && !board.has_ca_key() && board.ca_fingerprint().is_none());
    assert_eq!((board.key_hash().len(), board.public_key().len()), (32, 91));
    assert_eq!(
        TlsIdentity::open_or_create(&folder).expect("it is there").key_hash(),
        board.key_hash()
    );
    assert!(
        board
            .issue_certificate(&board.public_key(), TWO)
            .expect_err("it has no authority")
            .to_string()
            .contains("Only voters")
    );
    board.found_cluster().expect("room");
    let (pin, certificate) =
        (board.ca_fingerprint(), fs::read(folder.join("member.crt")).expect("a file"));
    board.found_cluster().expect("it has");
    let mut again = open(&folder);
    again.found_cluster().expect("it has");
    assert_eq!((again.ca_fingerprint(), again.key_hash()), (pin, board.key_hash()));
    assert_eq!(fs::read(folder.join("member.crt")).expect("a file"), certificate, "not made anew");
    assert!(again.has_certificate() && again.has_ca_key());
    assert_eq!(
        names(&folder),
        ["ca.crt", "ca.key", "member.crt", "member.key"].map(String::from).into()
    );
    let mode = |path: &Path| fs::metadata(path).expect("there").permissions().mode() & 0o777;
    assert_eq!(mode(&folder), 0o700);
    for name in names(&folder) {
        assert_eq!(mode(&folder.join(&name)), 0o600, "{name}");
    }
}

#[test]
fn joining_boards_keep_only_certificates_for_their_key() {
    let homes = Homes::new();
    let mut two = TlsIdentity::open_or_create(&homes.path("2")).expect("room");
    let founder = homes.founder();
    let ca = founder.ca().expect("it has founded");
    let mine = founder.issue_certificate(&two.public_key(), TWO).expect("a P-256 key");
    let others = founder.issue_certificate(&founder.public_key(), TWO).expect("a P-256 key");
    let stranger = Homes::new();
    let foreign =
        stranger.founder().issue_certificate(&two.public_key(), TWO).expect("a P-256 key");
    let wrong = |two: &mut TlsIdentity, ca: &[u8], certificate: &[u8]| {
        two.install_certificates(ca, certificate).expect_err("it is wrong").to_string()
    };
    assert!(wrong(&mut two, &ca, &others).contains("is for another key"));
    assert!(wrong(&mut two, &ca, &foreign).contains("was not signed by the CA"));
    assert!(wrong(&mut two, &ca, b"x").contains("cannot be read"));
    assert!(wrong(&mut two, b"x", &mine).contains("was not signed by the CA"));
    assert_eq!(names(&homes.path("2")), ["member.key".to_owned()].into(), "nothing of it was kept");
    two.install_certificates(&ca, &mine).expect("good");
    let mut two = open(&homes.path("2"));
    assert_eq!(
        (two.ca_fingerprint(), two.has_certificate(), two.has_ca_key()),
        (founder.ca_fingerprint(), true, false)
    );
    assert!(
        two.found_cluster()
            .expect_err("it is another's")
            .to_string()
            .contains("another board created")
    );
    // The board's data was cleared, and it joins another cluster.
    two.install_certificates(&stranger.founder().ca().expect("founded"), &foreign).expect("good");
    assert_eq!(open(&homes.path("2")).ca_fingerprint(), stranger.founder().ca_fingerprint());
}

#[test]
fn voters_keep_only_the_key_of_their_own_ca() {
    let homes = Homes::new();
    let mut two = homes.member("2");
    assert_eq!(two.ca_key(), None);
    let foreign = Homes::new().founder().ca_key().expect("it founded");
    assert!(
        two.install_ca_key(&foreign)
            .expect_err("another's")
            .to_string()
            .contains("does not match ca.crt")
    );
    assert!(two.install_ca_key(b"x").expect_err("no key").to_string().contains("cannot read"));
    assert!(!two.has_ca_key() && !homes.path("2").join("ca.key").exists());
    two.install_ca_key(&homes.founder().ca_key().expect("it founded")).expect("the right one");
    let two = open(&homes.path("2"));
    let mut three = TlsIdentity::open_or_create(&homes.path("3")).expect("room");
    let certificate = two.issue_certificate(&three.public_key(), TWO).expect("it can now");
    three
        .install_certificates(&two.ca().expect("it has"), &certificate)
        .expect("as good as the founder's");
    assert_eq!(three.ca_fingerprint(), homes.founder().ca_fingerprint());
    let mut nobody = TlsIdentity::open_or_create(&homes.path("4")).expect("room");
    assert!(
        nobody.install_ca_key(&foreign).is_err(),
        "without a CA certificate, the key cannot be checked"
    );
}

/// The power fails after each step.
#[test]
fn an_interrupted_founding_is_continued() {
    let order = ["ca.key", "ca.crt", "member.crt"];
    for kept in 0..=order.len() {
        let homes = Homes::new();
        let folder = homes.path("1");
        for name in &order[kept..] {
            fs::remove_file(folder.join(name)).expect("it was there");
        }
        let next = order.get(kept).unwrap_or(&"member.crt");
        fs::write(folder.join(format!("{next}.new")), "-----BEGIN").expect("room");
        let mut board = open(&folder);
        assert_eq!(board.has_ca_key(), kept >= 2, "{kept} files");
        board.found_cluster().expect("it goes on");
        let is_same = board.ca_key() == homes.founder().ca_key();
        assert_eq!(
            (is_same, board.ca_fingerprint() == homes.founder().ca_fingerprint()),
            (kept >= 1, kept >= 2),
            "{kept} files"
        );
        assert!(open(&folder).has_certificate());
    }
    // A board that founded a cluster and never served joins another one. Its files match each other
    // after each step.
    let (homes, other) = (Homes::new(), Homes::new());
    let mut board = homes.member("1");
    let certificate =
        other.founder().issue_certificate(&board.public_key(), TWO).expect("a P-256 key");
    board
        .install_certificates(&other.founder().ca().expect("founded"), &certificate)
        .expect("good");
    let board = open(&homes.path("1"));
    assert_eq!(
        (board.ca_fingerprint(), board.has_ca_key()),
        (other.founder().ca_fingerprint(), false)
    );
}

#[test]
fn damaged_files_are_reported_with_advice() {
    let trouble = |spoil: &dyn Fn(&Path)| {
        let homes = Homes::new();
        spoil(&homes.path("1"));
        let told = TlsIdentity::open(&homes.path("1")).err().expect("it is damaged").to_string();
        assert_eq!(told.lines().count(), 1, "{told}");
        assert!(told.contains(&homes.path("1").display().to_string()), "{told}");
        assert!(
            TlsIdentity::open_or_create(&homes.path("1")).is_err(),
            "damaged files must not be overwritten"
        );
        told
    };
    for name in ["member.key", "member.crt", "ca.crt", "ca.key"] {
        let half = |folder: &Path| {
            let text = fs::read(folder.join(name)).expect("a file");
            fs::write(folder.join(name), &text[..text.len() / 2]).expect("room");
        };
        let told = trouble(&half);
        assert!(told.contains(name) && told.contains("remove the whole data directory"), "{told}");
        assert!(trouble(&|folder| fs::write(folder.join(name), "").expect("room")).contains(name));
        let large =
            |folder: &Path| fs::write(folder.join(name), vec![b'x'; 1 << 20]).expect("room");
        assert!(trouble(&large).contains("too large"));
    }
    let other = Homes::new();
    let swap = |name: &'static str| {
        let other = other.path("1");
        move |folder: &Path| {
            fs::copy(other.join(name), folder.join(name)).expect("room");
        }
    };
    assert!(trouble(&swap("member.key")).contains("member.crt is for another key"));
    assert!(trouble(&swap("ca.crt")).contains("ca.key does not match ca.crt"));
    assert!(trouble(&swap("ca.key")).contains("ca.key does not match ca.crt"));
    assert!(trouble(&swap("member.crt")).contains("member.crt is for another key"));
    let remove = |name: &'static str| {
        move |folder: &Path| fs::remove_file(folder.join(name)).expect("there")
    };
    assert!(trouble(&remove("member.key")).contains("member.key is missing"));
    assert!(trouble(&remove("ca.crt")).contains("ca.crt is missing"));
}

#[test]
fn certificates_are_valid_at_any_time_for_one_name() {
    let homes = Homes::new();
    homes.member("2");
    let ca = CertificateDer::from(homes.founder().ca().expect("founded").to_vec());
    let member =
        CertificateDer::from_pem_file(homes.path("2").join("member.crt")).expect("a certificate");
    for certificate in [&ca, &member] {
        let validity = Validity { not_before_s: 0, not_after_s: 253_402_300_799 };
        assert_eq!(Validity::parse(certificate), Some(validity));
    }
    let mut roots = RootCertStore::empty();
    roots.add(ca.clone()).expect("an authority");
    let (roots, provider) = (Arc::new(roots), Arc::new(ring::default_provider()));
    let called = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
        .build()
        .expect("good");
    let callers =
        WebPkiClientVerifier::builder_with_provider(roots, provider).build().expect("good");
    let name = |name| ServerName::try_from(name).expect("a name");
    const YEAR_S: u64 = 365 * 86_400;
    for now_s in [0, 56 * YEAR_S, 120 * YEAR_S, 8000 * YEAR_S] {
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
        let verify =
            |der, host| called.verify_server_cert(der, &[], &name(host), &[], now).map(|_| ());
        for name in ["member.solder.internal", "2.member.solder.internal"] {
            assert_eq!(verify(&member, name), Ok(()), "at {now_s}");
        }
        assert!(verify(&member, "3.member.solder.internal").is_err());
        assert!(
            verify(&member, "127.0.0.1").is_err() && verify(&ca, "member.solder.internal").is_err()
        );
        assert!(callers.verify_client_cert(&member, &[], now).is_ok(), "at {now_s}");
    }
    // A member's certificate cannot sign others: its key is not a CA's.
    let again = homes
        .founder()
        .issue_certificate(&homes.member("2").public_key(), TWO)
        .expect("a P-256 key");
    assert_ne!(again[..], member[..], "another number each time");
}

#[test]
fn only_valid_keys_are_certified() {
    let homes = Homes::new();
    let of = |algorithm| {
        let key = rcgen::KeyPair::generate_for(algorithm).expect("a key").subject_public_key_info();
        homes.founder().issue_certificate(&key, TWO)
    };
    assert!(of(&rcgen::PKCS_ED25519).is_ok() && of(&rcgen::PKCS_ECDSA_P256_SHA256).is_ok());
    assert!(
        of(&rcgen::PKCS_ECDSA_P384_SHA384)
            .expect_err("another kind")
            .to_string()
            .contains("neither P-256")
    );
    let good = homes.founder().public_key();
    for length in 0..good.len() {
        assert!(homes.founder().issue_certificate(&good[..length], TWO).is_err(), "{length} bytes");
    }
    assert!(homes.founder().issue_certificate(&[&good[..], &[0]].concat(), TWO).is_err());
}
