//! `--force-new-cluster` turns a member that has lost its quorum into a cluster of one, with a new
//! cluster ID and all data in its WAL.
//!
//! `with_member` runs a member for the length of a closure, and then drops it as in a crash.
//! `solder_member::open` alone performs the recovery, without running the member.

use std::fs;
use std::path::Path;

use solder_base::types::{ClusterId, LeaseId, NodeId};
use solder_datadir::board::{Bootstrap, InitialCluster, Options};
use tempfile::{TempDir, tempdir};
use test_support::files::copy_dir;
use test_support::golden;
use test_support::runtime::sleep_ms;
use test_support::wait::until_async;

use super::fixture::{Role, add_absent_member, get, options, put, spawn_put, with_member};

/// Makes a read of the member list linearizable, so that it only succeeds with a quorum.
const WITH_QUORUM: bool = true;

fn forced_options(dir: impl AsRef<Path>) -> Options {
    let mut options = options(dir);
    options.recovery.force_new_cluster = true;
    options
}

/// Returns the data directory of a member whose only other voter is missing. It has one lease, and
/// one key at each stage: in the database, committed in the WAL, and uncommitted in the WAL.
fn data_dir_without_quorum() -> TempDir {
    let dir = tempdir().unwrap();
    with_member(options(&dir), async |member| {
        put(&member, "flushed", "1").await.unwrap();
        // A clean shutdown flushes the key to the database.
        member.stop().await;
    });

    with_member(options(&dir), async |member| {
        put(&member, "logged", "1").await.unwrap();
        member.leases().grant(LeaseId(7), 600).await.unwrap();
        // The second voter never starts, so nothing can be committed after this change.
        add_absent_member(&member, Role::Voter).await;

        let stuck_put = spawn_put(&member, "never committed", "1");
        until_async("the put is in the WAL", || wal_contains(dir.path(), "never committed")).await;
        // Give a wrong commit time to happen.
        sleep_ms(200).await;
        assert!(!stuck_put.is_finished(), "the put was committed without a quorum");
    });
    dir
}

fn wal_contains(data_dir: &Path, text: &str) -> bool {
    let segments = fs::read_dir(data_dir.join("wal")).unwrap().flatten();
    let mut contents = segments.filter_map(|segment| fs::read(segment.path()).ok());
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

struct RecoveredCluster {
    id: ClusterId,
    members: Vec<NodeId>,
}

/// Starts the member, and checks that it accepts writes and has all data that
/// [`data_dir_without_quorum`] wrote.
fn start_and_check_data(options: Options) -> RecoveredCluster {
    with_member(options, async |member| {
        // The recovery keeps the whole WAL, so it also applies the put that was never committed.
        for key in ["flushed", "logged", "never committed"] {
            assert_eq!(get(&member, key).await.as_deref(), Some("1"), "{key}");
        }
        put(&member, "new", "1").await.unwrap();
        assert_eq!(member.leases().list().await.unwrap().len(), 1);

        let members = member.membership().list(WITH_QUORUM).await.unwrap();
        let members = members.into_iter().map(|info| info.id).collect();
        RecoveredCluster { id: member.header().cluster, members }
    })
}

#[test]
fn creates_a_new_cluster_only_once() {
    let dir = data_dir_without_quorum();
    let old_ids = solder_member::open(options(&dir)).unwrap().ids();

    let recovered = start_and_check_data(forced_options(&dir));
    assert_eq!(recovered.members, [old_ids.member]);
    assert_ne!(recovered.id, old_ids.cluster, "a new ID keeps the old peers out");

    // Later starts keep the ID, whether or not the flag stays in the config file.
    assert_eq!(start_and_check_data(forced_options(&dir)).id, recovered.id);
    assert_eq!(start_and_check_data(options(&dir)).id, recovered.id);
}

/// A new ID only serves to keep the old peers out, and this cluster has none.
#[test]
fn keeps_the_id_of_a_single_member_cluster() {
    let dir = tempdir().unwrap();

    let before = with_member(options(&dir), async |member| member.header().cluster);
    let after = with_member(forced_options(&dir), async |member| member.header().cluster);

    assert_eq!(after, before);
}

#[test]
fn rejects_an_empty_data_dir() {
    let dir = tempdir().unwrap();

    let error = solder_member::open(forced_options(&dir)).err().unwrap();

    golden::assert_message("error", &error.to_string());
    assert!(!dir.path().join("member.toml").exists());
}

#[test]
fn rejects_a_joining_board_that_has_no_data_yet() {
    let dir = tempdir().unwrap();
    // Opening the directory stores these IDs. The member never runs, so it receives no data.
    let start = Bootstrap::Join { cluster: ClusterId(5), member: NodeId(6) };
    drop(solder_member::open(Options { start, ..options(&dir) }).unwrap());

    let error = solder_member::open(forced_options(&dir)).err().unwrap();

    golden::assert_message("error", &error.to_string());
}

#[test]
fn recovers_an_initial_member_that_never_had_a_leader() {
    let urls = |port: u16| vec![format!("http://127.0.0.1:{port}")];
    let initial_cluster: InitialCluster =
        [("a".into(), urls(1)), ("b".into(), urls(2)), ("c".into(), urls(3))].into();
    let dir = tempdir().unwrap();
    let mut options = Options {
        name: "a".into(),
        peer_urls: urls(1),
        start: Bootstrap::Static(initial_cluster),
        ..options(&dir)
    };
    drop(solder_member::open(options.clone()).unwrap());

    options.recovery.force_new_cluster = true;
    with_member(options, async |member| {
        put(&member, "a", "1").await.unwrap();

        let members = member.membership().list(WITH_QUORUM).await.unwrap();
        assert_eq!(members.len(), 1);
        assert_eq!(members[0].peer_urls, urls(1));
    });
}

/// The recovery records the new cluster ID as `becomes` in `member.toml`, converts the database,
/// deletes the WAL, and creates a new WAL. The test builds the state after each step by mixing the
/// files from before and after a complete recovery.
#[test]
fn resumes_after_a_crash_at_each_step() {
    let old = data_dir_without_quorum();
    let new = tempdir().unwrap();
    copy_dir(old.path(), new.path());
    let new_id = solder_member::open(forced_options(&new)).unwrap().ids().cluster;
    let mut member_toml = fs::read_to_string(old.path().join("member.toml")).unwrap();
    // The first line is the checksum.
    member_toml.drain(..=member_toml.find('\n').unwrap());
    member_toml += &format!("becomes = \"{new_id}\"\n");

    for (step, database_from, wal_from) in [
        ("ID recorded", &old, Some(&old)),
        ("database converted", &new, Some(&old)),
        ("WAL deleted", &new, None),
        ("WAL created", &new, Some(&new)),
    ] {
        for force_new_cluster in [true, false] {
            let dir = tempdir().unwrap();
            copy_dir(&database_from.path().join("db"), &dir.path().join("db"));
            if let Some(wal_from) = wal_from {
                copy_dir(&wal_from.path().join("wal"), &dir.path().join("wal"));
            }
            fs::write(dir.path().join("member.toml"), &member_toml).unwrap();

            let mut options = options(&dir);
            options.recovery.force_new_cluster = force_new_cluster;
            let recovered = start_and_check_data(options);

            let case = format!("{step}, force_new_cluster={force_new_cluster}");
            assert_eq!(recovered.id, new_id, "{case}");
            assert_eq!(recovered.members.len(), 1, "{case}");
            let rewritten = fs::read_to_string(dir.path().join("member.toml")).unwrap();
            assert!(!rewritten.contains("becomes"), "{case}: {rewritten}");
        }
    }
}
