//! Damage to the files of a key directory: its detection, and its repair from memory or from peers.
//!
//! Member 1 is the founder, and only it has the CA key. Each member's directory is created on first
//! use.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use solder_base::types::{ClusterId, NodeId};
use solder_peer::{
    CaBackup, ExchangeError, Frame, Greeting, HttpsIdentity, IdentityError, KeyFile, MemberAddress,
    Options, PeerRejection, Purpose, Tls, TlsIdentity,
};
use test_support::random;
use test_support::runtime::run;

use super::fixture::{
    CLUSTER, ClusterKeys, PeerNode, RawTlsConnection, greeting, member_with_key, open_identity,
    options,
};

/// Returns the founder's identity, with a handover and an HTTPS CA.
fn identity_with_all_files(keys: &ClusterKeys) -> TlsIdentity {
    keys.renew_key(&keys.member_dir(1), 1);
    let mut identity = keys.identity(1);
    identity.renew_https_ca().unwrap();
    identity
}

fn erase(dir: &Path, file: KeyFile) {
    fs::write(dir.join(file.name()), [0; 100]).unwrap();
}

/// Checks that exactly `file` is reported, and that the identity offers nothing wrong.
#[track_caller]
fn assert_detected(dir: &Path, file: KeyFile, intact: &TlsIdentity, case: &str) {
    let opened = match TlsIdentity::open(dir) {
        Err(IdentityError::LostKey { .. }) if file == KeyFile::MemberKey => return,
        opened => opened.unwrap().unwrap(),
    };

    assert_eq!(*opened.damaged(), BTreeSet::from([file]), "{file:?}, {case}");
    assert_eq!(opened.key_hash(), intact.key_hash(), "{file:?}, {case}");
    for part in [
        TlsIdentity::ca,
        TlsIdentity::ca_key,
        TlsIdentity::https_ca_fingerprint,
        TlsIdentity::https_ca_key,
    ] {
        assert!(part(&opened).is_none() || part(&opened) == part(intact), "{file:?}, {case}");
    }
}

/// Each round flips another sample of the bits. `ROUNDS=31` flips every bit.
#[test]
#[ignore = "slow"]
fn detects_any_flipped_bit() {
    const STRIDE: usize = 31;
    let rounds = random::rounds(1, 1) as usize;

    for file in KeyFile::ALL {
        // Each further file makes the directory slower to open.
        let keys = ClusterKeys::new();
        let dir = keys.member_dir(1);
        if file == KeyFile::MemberCertificate {
            keys.renew_key(&dir, 1);
        } else if matches!(file, KeyFile::HttpsCaKey | KeyFile::HttpsCaCertificate) {
            keys.identity(1).renew_https_ca().unwrap();
        }

        let intact = open_identity(&dir);
        let path = dir.join(file.name());
        let original = fs::read(&path).unwrap();
        for bit in (0..original.len() * 8).filter(|bit| bit % STRIDE < rounds) {
            let mut flipped = original.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, flipped).unwrap();

            assert_detected(&dir, file, &intact, &format!("bit {bit}"));
        }
    }
}

#[test]
fn rewrites_any_damaged_file_from_memory() {
    let keys = ClusterKeys::new();
    let mut identity = identity_with_all_files(&keys);
    let dir = keys.member_dir(1);

    for file in KeyFile::ALL {
        let path = dir.join(file.name());
        let original = fs::read(&path).unwrap();
        let half = original[..original.len() / 2].to_vec();
        for bytes in [vec![], half, vec![0; original.len()], vec![0xff; 1 << 20]] {
            fs::write(&path, &bytes).unwrap();
            assert_detected(&dir, file, &identity, &format!("{} bytes", bytes.len()));

            identity.check_files().unwrap();
            assert_eq!(*identity.damaged(), BTreeSet::from([file]));
            assert!(fs::read(&path).unwrap() == bytes, "a check writes nothing");

            identity.rewrite_damaged().unwrap();
            assert!(identity.damaged().is_empty());
            assert_eq!(fs::read(&path).unwrap(), original);
        }
    }

    fs::remove_dir_all(&dir).unwrap();
    identity.check_files().unwrap();
    assert_eq!(*identity.damaged(), BTreeSet::from(KeyFile::ALL));
    identity.rewrite_damaged().unwrap();
    assert_eq!(open_identity(&dir).ca_key(), identity.ca_key());
}

#[test]
fn detects_a_missing_file_or_a_file_of_another_cluster() {
    let other_keys = ClusterKeys::new();
    for file in [KeyFile::CaCertificate, KeyFile::CaKey, KeyFile::MemberCertificate] {
        let keys = ClusterKeys::new();
        let dir = keys.member_dir(1);
        fs::copy(other_keys.member_dir(1).join(file.name()), dir.join(file.name())).unwrap();
        assert_detected(&dir, file, &keys.founder, "another cluster");
    }

    for file in [KeyFile::CaCertificate, KeyFile::MemberKey, KeyFile::MemberCertificate] {
        let keys = ClusterKeys::new();
        let dir = keys.member_dir(1);
        fs::remove_file(dir.join(file.name())).unwrap();
        assert_detected(&dir, file, &keys.founder, "missing");
    }
}

#[test]
fn a_damaged_ca_is_not_backed_up_or_recreated_but_a_backup_can_replace_it() {
    for file in [KeyFile::CaCertificate, KeyFile::CaKey] {
        let keys = ClusterKeys::new();
        let dir = keys.member_dir(1);
        let path = dir.join(file.name());
        let original = fs::read(&path).unwrap();
        CaBackup::from_key_dir(&dir, CLUSTER).unwrap().0.write(&keys.path("backup")).unwrap();

        erase(&dir, file);
        assert!(matches!(
            CaBackup::from_key_dir(&dir, CLUSTER),
            Err(IdentityError::Damaged { .. })
        ));
        assert!(matches!(open_identity(&dir).found_cluster(), Err(IdentityError::Damaged { .. })));

        fs::copy(keys.path("backup"), &path).unwrap();
        open_identity(&dir).rewrite_damaged().unwrap();
        assert_eq!(fs::read(&path).unwrap(), original);
    }
}

#[test]
fn https_does_not_fall_back_to_the_stolen_ca() {
    let keys = ClusterKeys::new();
    let https_ca = identity_with_all_files(&keys).https_ca().unwrap();
    let dir = keys.member_dir(1);

    erase(&dir, KeyFile::HttpsCaCertificate);
    let mut identity = open_identity(&dir);
    assert!(!identity.has_ca_key());
    assert!(HttpsIdentity::open(&dir).is_err());

    identity.install_https_ca(&https_ca).unwrap();
    assert!(identity.has_ca_key() && identity.damaged().is_empty());
}

#[test]
fn refounding_overcomes_any_damaged_file() {
    for file in KeyFile::ALL {
        let keys = ClusterKeys::new();
        identity_with_all_files(&keys);
        let dir = keys.member_dir(1);
        erase(&dir, file);

        TlsIdentity::open_to_refound(&dir).unwrap().unwrap().refound_cluster().unwrap();

        let identity = open_identity(&dir);
        assert!(identity.has_certificate() && identity.has_ca_key(), "{file:?}");
        assert!(identity.damaged().is_empty(), "{file:?}");
        let needs_new_ca = matches!(file, KeyFile::CaCertificate | KeyFile::CaKey);
        assert_eq!(identity.ca() != Some(keys.ca()), needs_new_ca, "{file:?}");
    }
}

/// Starts member 2 after erasing some of its files. It knows only the member `source`.
fn start_damaged(dir: &Path, files: &[KeyFile], source: MemberAddress) -> PeerNode {
    for &file in files {
        erase(dir, file);
    }
    let node = PeerNode::start_with(Options { tls: Some(Tls::Board(dir.into())), ..options(2) });
    node.set_members([source]);
    node
}

async fn repair(node: &PeerNode, dir: &Path) -> Result<(), ExchangeError> {
    let mut identity = open_identity(dir);
    let replacement = node.peers.request_lost_certificates(identity.clone()).await?;
    identity.restore_certificates(&replacement).unwrap();
    identity.rewrite_damaged().unwrap();
    assert!(open_identity(dir).damaged().is_empty());
    Ok(())
}

const BOTH_CERTIFICATES: [KeyFile; 2] = [KeyFile::CaCertificate, KeyFile::MemberCertificate];

#[test]
fn a_voter_replaces_both_certificates_and_a_learner_only_the_ca() {
    run(async {
        for files in [&BOTH_CERTIFICATES[..1], &BOTH_CERTIFICATES[1..], &BOTH_CERTIFICATES] {
            for is_voter in [true, false] {
                let keys = ClusterKeys::new();
                let dir = keys.member_dir(2);
                let source = keys.start(1);
                source.set_members([member_with_key(2, &dir)]);
                let entry = MemberAddress { is_voter, ..keys.table_entry(&source) };
                let node = start_damaged(&dir, files, entry);

                let result = repair(&node, &dir).await;

                let is_possible = is_voter || files == [KeyFile::CaCertificate];
                assert_eq!(result.is_ok(), is_possible, "{files:?}: {result:?}");
                if is_possible {
                    node.assert_reaches(&source).await;
                }
            }
        }
    });
}

#[test]
fn rejects_the_ca_of_another_board_and_of_a_voter_that_has_left() {
    run(async {
        for files in [&BOTH_CERTIFICATES[..1], &BOTH_CERTIFICATES] {
            for has_left in [true, false] {
                let keys = ClusterKeys::new();
                let other_keys = ClusterKeys::new();
                let dir = keys.member_dir(2);
                let cluster = if has_left { ClusterId(7) } else { CLUSTER };
                let source = PeerNode::start_with(Options { cluster, ..other_keys.options(1) });
                source.set_members([member_with_key(2, &dir)]);

                let listed_keys = if has_left { &other_keys } else { &keys };
                let node = start_damaged(&dir, files, listed_keys.table_entry(&source));

                repair(&node, &dir).await.unwrap_err();
            }
        }
    });
}

#[test]
fn a_ca_with_a_damaged_signature_still_verifies_peers_but_is_not_passed_on() {
    run(async {
        let keys = ClusterKeys::new();
        let dir = keys.member_dir(2);
        let mut ca = keys.ca().to_vec();
        *ca.last_mut().unwrap() ^= 1;
        let text = solder_base::tls::pem("CERTIFICATE", &ca);
        fs::write(keys.member_dir(3).join("ca.crt"), text).unwrap();

        let founder = keys.start(1);
        let damaged = keys.start(3);
        keys.connect_all(&[&founder, &damaged]);
        damaged.assert_reaches(&founder).await;

        let node = start_damaged(&dir, &[KeyFile::CaCertificate], keys.table_entry(&damaged));
        repair(&node, &dir).await.unwrap_err();
        repair(&damaged, &keys.member_dir(3)).await.unwrap();
        repair(&node, &dir).await.unwrap();
    });
}

#[test]
fn a_caller_without_a_certificate_gets_neither_the_ca_key_nor_another_key_certified() {
    run(async {
        let keys = ClusterKeys::new();
        let dir = keys.member_dir(2);
        let founder = keys.start(1);
        founder.set_members([MemberAddress { is_voter: true, ..member_with_key(2, &dir) }]);
        let request = |purpose| Greeting { purpose, ..greeting(2, 1) };

        let mut caller = RawTlsConnection::connect_anonymously(&founder.url).await;
        assert_eq!(caller.greet(request(Purpose::CaKey)).await, Err(PeerRejection::NoCertificate));

        let https = HttpsIdentity::open(&dir).unwrap().request(vec!["hall".into()], 0);
        for frame in [Frame::Certify(keys.identity(3).public_key()), Frame::CertifyListener(https)]
        {
            let mut caller = RawTlsConnection::connect_anonymously(&founder.url).await;
            caller.greet(request(Purpose::Certificate)).await.unwrap();
            caller.send(frame).await;
            caller.assert_closed().await;
        }
    });
}

#[test]
fn a_voter_signs_its_own_replacement_certificate() {
    let keys = ClusterKeys::new();
    let dir = keys.member_dir(1);
    erase(&dir, KeyFile::MemberCertificate);

    let mut identity = open_identity(&dir);
    identity.reissue_own_certificate(NodeId(1)).unwrap();
    identity.rewrite_damaged().unwrap();

    assert!(open_identity(&dir).has_certificate());
}
