//! Members whose database or WAL is damaged or lost.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use futures_lite::future;
use solder_base::types::{Error, KeyRange};
use solder_client::rpc::conditions::{CARD_FAILING, Code, STORAGE_DAMAGED, STORAGE_REPAIRED};
use solder_datadir::board::OpenError;
use solder_member::{Cluster, RunningMember};
use tempfile::{TempDir, tempdir};
use test_support::runtime::{eventually, run};

use super::boards::{Board, start_voters};
use super::fixture::{
    NO_NETWORK, compact_physically, get, options, put, wait_for_startup_writes, with_member,
};

const NOTE: &str = "nobody-reads-this";

fn database(data_dir: impl AsRef<Path>) -> PathBuf {
    data_dir.as_ref().join("db/data.mdb")
}

fn flip_note(path: &Path) {
    let bytes = fs::read(path).unwrap();
    let file = File::options().write(true).open(path).unwrap();
    for offset in (0..bytes.len()).filter(|&at| bytes[at..].starts_with(NOTE.as_bytes())) {
        file.write_all_at(&[bytes[offset] ^ 1], offset as u64).unwrap();
    }
    assert!(fs::read(path).unwrap() != bytes, "the database lacks the note");
}

fn reports(member: &RunningMember, code: Code) -> bool {
    member.health().conditions().iter().any(|condition| condition.is(code))
}

async fn wait_for_repairs(member: &RunningMember, count: u64) {
    eventually("the repair", async || {
        let metrics = member.health().metrics();
        metrics.storage_repairs == count
            && !metrics.is_storage_damaged
            && member.health().is_current()
    })
    .await;
    member.ready().await;
    assert_eq!(get(member, "note").await.as_deref(), Some(NOTE));
}

fn single_board_with_note() -> TempDir {
    let dir = tempdir().unwrap();
    with_member(options(&dir), async |member| {
        put(&member, "note", NOTE).await.unwrap();
        compact_physically(&member).await;
    });
    dir
}

/// Runs a member that must be damaged, and returns whether it demands a login.
fn run_damaged(dir: &TempDir) -> bool {
    let (member, engine) =
        solder_member::start(solder_member::open(options(dir)).unwrap(), NO_NETWORK);
    let test = async {
        member.wait_replayed().await;
        assert!(reports(&member, STORAGE_DAMAGED) && !member.health().is_current());
        assert_eq!(put(&member, "key", "1").await, Err(Error::NotReady));
        assert_eq!(member.read_barrier().await, Err(Error::NotReady));
        member.stop().await;
    };
    run(future::zip(engine, test)).0.unwrap();
    member.auth().users().is_enabled
}

#[test]
fn repairs_end_all_watches_and_are_delayed_if_they_keep_recurring() {
    run(async {
        let mut boards = ["a", "b", "c"].map(Board::new);
        let [member, other, _third] = start_voters(&mut boards).await;
        let cluster = Cluster::new(&member);
        let file = database(&boards[0].options.data_dir);
        put(&member, "note", NOTE).await.unwrap();
        compact_physically(&member).await;

        for (count, code) in [(1, STORAGE_REPAIRED), (2, CARD_FAILING), (3, CARD_FAILING)] {
            let mut idle = cluster.watch_after(KeyRange::all(), cluster.revision()).unwrap();
            flip_note(&file);
            assert_eq!(cluster.verify_store().await, Err(Error::NotReady));
            assert!(!cluster.is_current());

            wait_for_repairs(&member, count).await;
            assert!(reports(&member, code) && !file.with_extension("mdb.damaged").exists());
            assert_eq!(idle.next().await.err(), Some(Error::NotReady));

            let mut watch = cluster.watch_after(KeyRange::all(), cluster.revision()).unwrap();
            put(&other, "key", "1").await.unwrap();
            watch.next().await.unwrap();
        }

        flip_note(&file);
        cluster.verify_store().await.unwrap_err();
        assert!(member.health().damage_condition().unwrap().details.contains("keeps recurring"));
        put(&other, "key", "2").await.unwrap();
        wait_for_repairs(&member, 4).await;
    });
}

#[test]
fn a_member_recovers_from_losing_its_directories() {
    run(async {
        let mut boards = ["a", "b", "c"].map(Board::new);
        let [leader, _second, mut member] = start_voters(&mut boards).await;
        put(&leader, "note", NOTE).await.unwrap();
        member.ready().await;

        let losses: [&[&str]; 4] = [&["db"], &["wal"], &["db", "wal"], &["db", "wal", "past"]];
        for (count, lost) in [1, 2, 3, 1].into_iter().zip(losses) {
            boards[2].stop(member).await;
            for name in lost {
                fs::remove_dir_all(boards[2].options.data_dir.join(name)).unwrap();
            }
            member = boards[2].start();
            wait_for_repairs(&member, count).await;
            assert!(!member.auth().users().is_enabled);
        }
    });
}

#[test]
fn a_single_board_keeps_its_damaged_database_and_accepts_an_intact_one() {
    for damage in [flip_note, |file: &Path| fs::remove_file(file).unwrap()] {
        let dir = single_board_with_note();
        let intact = fs::read(database(&dir)).unwrap();
        damage(&database(&dir));
        let damaged = fs::read(database(&dir)).ok();

        for _ in 0..2 {
            assert!(!run_damaged(&dir));
            assert!(fs::read(database(&dir)).ok() == damaged);
        }

        fs::write(database(&dir), intact).unwrap();
        with_member(options(&dir), async |member| assert!(!reports(&member, STORAGE_DAMAGED)));
    }
}

#[test]
fn rejects_all_clients_if_an_older_version_may_have_changed_the_lost_users() {
    let dir = single_board_with_note();
    let identity = dir.path().join("member.toml");
    let text = fs::read_to_string(&identity).unwrap();
    let (_checksum, rest) = text.split_once('\n').unwrap();
    fs::write(identity, rest).unwrap();
    fs::write(database(&dir), "").unwrap();

    for _ in 0..2 {
        assert!(run_damaged(&dir));
    }
}

#[test]
fn a_database_that_was_never_flushed_does_not_found_its_cluster_again() {
    let dir = tempdir().unwrap();
    with_member(options(&dir), async |member| wait_for_startup_writes(&member).await);
    fs::remove_dir_all(dir.path().join("wal")).unwrap();

    assert!(matches!(solder_member::open(options(&dir)), Err(OpenError::LostWal { .. })));
}
