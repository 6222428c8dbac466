//! Damage to `member.toml` and the files in `tls/`, before a start and while the member runs.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use solder_datadir::board::{self, OpenError};
use solder_datadir::offline;
use solder_join::certificates::{FileDamage, SmallFile};
use solder_peer::{KeyFile, TlsIdentity};
use tempfile::{TempDir, tempdir};
use test_support::random;
use test_support::runtime::eventually;

use super::fixture::{get, options, put, wait_for_startup_writes, with_member, with_opened_member};

/// Returns the directory of a member that has crashed, and the path of its `member.toml`.
fn used_data_dir() -> (TempDir, PathBuf) {
    let dir = tempdir().unwrap();
    with_member(options(&dir), async |member| {
        wait_for_startup_writes(&member).await;
        put(&member, "a", "1").await.unwrap();
    });
    let path = SmallFile::Identity.path(dir.path());
    (dir, path)
}

fn flipped(text: &str, bit: usize) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes
}

/// Returns whether `member.toml` had to be repaired.
fn check_identity(dir: &TempDir) -> bool {
    let mut options = options(dir);
    offline::check_identity(&mut options).unwrap();
    options.recovery.was_identity_repaired
}

/// Each round tests another sample of the bits. `ROUNDS=13` tests every bit.
fn sampled_bits(text: &str) -> impl Iterator<Item = usize> {
    const STRIDE: usize = 13;
    let rounds = random::rounds(1, 1) as usize;
    (0..text.len() * 8).filter(move |bit| bit % STRIDE < rounds)
}

#[test]
fn corrects_any_flipped_bit_in_member_toml() {
    let (dir, path) = used_data_dir();
    let original = fs::read_to_string(&path).unwrap();
    assert!(!check_identity(&dir));

    for bit in sampled_bits(&original) {
        fs::write(&path, flipped(&original, bit)).unwrap();

        assert!(check_identity(&dir), "bit {bit}");
        assert_eq!(fs::read_to_string(&path).unwrap(), original, "bit {bit}");
    }
}

#[test]
#[ignore = "slow"]
fn no_flipped_bit_changes_the_identity_in_the_file_of_an_older_version() {
    let (dir, path) = used_data_dir();
    let text = fs::read_to_string(&path).unwrap();
    let text = text.replace("format = 2", "format = 1");
    let (_checksum, original) = text.split_once('\n').unwrap();
    let ids = solder_member::open(options(&dir)).unwrap().ids();
    let name = board::member_name(dir.path());
    fs::write(&path, original).unwrap();
    assert!(!check_identity(&dir));

    for bit in sampled_bits(original) {
        fs::write(&path, flipped(original, bit)).unwrap();

        assert_eq!(solder_member::open(options(&dir)).unwrap().ids(), ids, "bit {bit}");
        assert_eq!(board::member_name(dir.path()), name, "bit {bit}");
    }
}

#[test]
fn rebuilds_a_destroyed_member_toml_unless_repair_is_off() {
    let (dir, path) = used_data_dir();
    let original = fs::read_to_string(&path).unwrap();
    let ids = solder_member::open(options(&dir)).unwrap().ids();
    let (truncated, _) = original.split_once("incarnation").unwrap();

    for bytes in [Some(vec![]), Some(vec![0; 300]), Some(truncated.into()), None] {
        match &bytes {
            Some(bytes) => fs::write(&path, bytes).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }

        let mut without_repair = options(&dir);
        without_repair.recovery.auto_repair = false;
        assert!(matches!(
            solder_member::open(without_repair),
            Err(OpenError::IdentityRepairOff { .. })
        ));
        assert_eq!(fs::read(&path).ok(), bytes);

        let opened = solder_member::open(options(&dir)).unwrap();
        assert_eq!(opened.ids(), ids);
        with_opened_member(opened, async |member| {
            let repaired = FileDamage { file: SmallFile::Identity, is_repaired: true, count: 1 };
            assert_eq!(member.certificates().file_damage(), [repaired]);
            assert!(get(&member, "a").await.is_some());
        });
    }
}

fn create_keys(dir: &TempDir) -> TlsIdentity {
    let mut keys = TlsIdentity::open_or_create(&board::tls_dir(dir.path())).unwrap();
    keys.found_cluster().unwrap();
    keys
}

#[test]
fn a_check_rewrites_only_damaged_files_and_only_if_repair_is_on() {
    let key_files = [KeyFile::MemberKey, KeyFile::CaKey, KeyFile::CaCertificate];
    let files = [&[SmallFile::Identity][..], &key_files.map(SmallFile::Tls)].concat();

    for auto_repair in [true, false] {
        let dir = tempdir().unwrap();
        let mut options = options(&dir);
        options.recovery.auto_repair = auto_repair;
        let opened = solder_member::open(options).unwrap().with_board_tls(Some(create_keys(&dir)));

        with_opened_member(opened, async |member| {
            let check = async || member.certificates().check_files().await.unwrap();
            for count in 1..=2 {
                for &file in &files {
                    let path = file.path(dir.path());
                    let original = fs::read_to_string(&path).unwrap();
                    let inode = fs::metadata(&path).unwrap().ino();
                    assert_eq!(check().await, []);
                    assert_eq!(fs::metadata(&path).unwrap().ino(), inode);

                    fs::write(&path, flipped(&original, 807)).unwrap();
                    let expected = FileDamage { file, is_repaired: auto_repair, count };
                    assert_eq!(check().await, [expected]);
                    assert_eq!(fs::read(&path).unwrap() == original.as_bytes(), auto_repair);

                    if !auto_repair {
                        fs::write(&path, original).unwrap();
                    }
                }
            }
        });
    }
}

#[test]
fn a_single_board_replaces_its_own_certificate() {
    let dir = tempdir().unwrap();
    create_keys(&dir);
    let file = SmallFile::Tls(KeyFile::MemberCertificate);
    fs::write(file.path(dir.path()), "").unwrap();

    let keys = TlsIdentity::open(&board::tls_dir(dir.path())).unwrap();
    let opened = solder_member::open(options(&dir)).unwrap().with_board_tls(keys);

    with_opened_member(opened, async |member| {
        let repaired = [FileDamage { file, is_repaired: true, count: 1 }];
        eventually("the repair", async || member.certificates().file_damage() == repaired).await;
    });
}
