//! `--force-new-cluster`: recovers a cluster that has lost its majority.

use std::fs;
use std::path::Path;
use std::time::Duration;

use solder_base::types::{ClusterId, Command, NodeId};
use solder_node::board::{Bootstrap, InitialCluster, Options};
use solder_node::startup;
use tempfile::TempDir;
use test_support::wait::until_async;

use super::fixture::{get, options, put, put_of, with};

fn forced(dir: &Path) -> Options {
    let mut options = options(dir);
    options.recovery.force_new_cluster = true;
    options
}

fn wal_contains(wal: &Path, text: &str) -> bool {
    let segments = fs::read_dir(wal).unwrap().flatten();
    let mut contents = segments.filter_map(|segment| fs::read(segment.path()).ok());
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

/// A member with one key in its database and one only in its log, and a second voter that is
/// missing. So a further put is in its log, but not committed.
fn lost() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        put(&member, "flushed", "1").await.unwrap();
        member.stop().await;
    });

    let wal = dir.path().join("wal");
    with(options(dir.path()), |member, executor| async move {
        put(&member, "logged", "1").await.unwrap();
        let grant = Command::LeaseGrant { id: solder_base::types::LeaseId(7), ttl_s: 600 };
        member.propose(grant).await.unwrap();
        member.membership().add(vec!["http://10.0.0.2:2380".into()], false).await.unwrap();
        let late = member.clone();
        let never = executor
            .spawn(async move { late.propose(put_of("never committed", "1")).await.is_ok() });
        smol::Timer::after(Duration::from_millis(200)).await;
        until_async("the put is in the WAL", || wal_contains(&wal, "never committed")).await;
        assert!(!never.is_finished(), "the put was committed without a majority");
    });
    dir
}

struct Seen {
    cluster: ClusterId,
    members: Vec<NodeId>,
}

/// The member serves everything that it had, and accepts writes.
fn serves(options: Options) -> Seen {
    with(options, |member, _| async move {
        for key in ["flushed", "logged", "never committed"] {
            assert_eq!(get(&member, key).await.as_deref(), Some("1"), "{key}");
        }
        put(&member, "new", "1").await.unwrap();
        assert_eq!(member.leases().list().await.unwrap().len(), 1);
        let members = member.membership().list(true).await.unwrap();
        let members = members.into_iter().map(|info| info.id).collect();
        Seen { cluster: member.header().cluster, members }
    })
}

#[test]
fn a_survivor_becomes_a_new_cluster_only_once() {
    let dir = lost();
    let startup::MemberIds { cluster: old, member: me, .. } =
        startup::open(options(dir.path())).unwrap().ids();
    let seen = serves(forced(dir.path()));
    assert_eq!(seen.members, [me]);
    assert_ne!(seen.cluster, old, "old peers are refused");
    // The flag may stay in the settings.
    assert_eq!(serves(forced(dir.path())).cluster, seen.cluster);
    assert_eq!(serves(options(dir.path())).cluster, seen.cluster);
}

#[test]
fn a_single_member_is_not_changed() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = with(options(dir.path()), |member, _| async move { member.header().cluster });
    let after = with(forced(dir.path()), |member, _| async move { member.header().cluster });
    assert_eq!(after, cluster);
}

#[test]
fn without_data_nothing_is_created() {
    let dir = tempfile::tempdir().unwrap();
    let error = startup::open(forced(dir.path())).err().unwrap().to_string();
    assert!(error.contains("this board has no data"), "{error}");
    assert!(!dir.path().join("member.toml").exists());
    // The same for a board that is joining and has no data yet.
    let start = Bootstrap::Join { cluster: ClusterId(5), member: NodeId(6) };
    drop(startup::open(Options { start, ..options(dir.path()) }).unwrap());
    let error = startup::open(forced(dir.path())).err().unwrap().to_string();
    assert!(error.contains("has not received its cluster's data yet"), "{error}");
}

/// One of three founders that never had a connection to the others.
#[test]
fn a_founder_without_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    let url = |port: u16| vec![format!("http://127.0.0.1:{port}")];
    let members: InitialCluster =
        [("a".into(), url(1)), ("b".into(), url(2)), ("c".into(), url(3))].into();
    let mut me = Options {
        name: "a".into(),
        peer_urls: url(1),
        start: Bootstrap::Static(members),
        ..options(dir.path())
    };
    drop(startup::open(me.clone()).unwrap());
    me.recovery.force_new_cluster = true;
    let members = with(me, |member, _| async move {
        put(&member, "a", "1").await.unwrap();
        member.membership().list(true).await.unwrap()
    });
    assert_eq!(members.len(), 1);
    assert_eq!(members[0].peer_urls, url(1));
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(file.file_name());
        if file.file_type().unwrap().is_dir() {
            copy(&file.path(), &to)
        } else {
            fs::copy(file.path(), to).unwrap();
        }
    }
}

/// The power fails after each of the steps. The next start, with or without the flag, continues.
#[test]
fn a_power_cut_after_each_step() {
    let before = lost();
    let after = tempfile::tempdir().unwrap();
    copy(before.path(), after.path());
    let cluster = startup::open(forced(after.path())).unwrap().ids().cluster;
    let begun = format!(
        "{}becomes = \"{cluster}\"\n",
        fs::read_to_string(before.path().join("member.toml")).unwrap()
    );
    for (step, db, wal) in [
        ("begun", &before, Some(before.path())),
        ("the database is the new cluster's", &after, Some(before.path())),
        ("the log is gone", &after, None),
        ("the log is new", &after, Some(after.path())),
    ] {
        for force in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            copy(&db.path().join("db"), &dir.path().join("db"));
            if let Some(wal) = wal {
                copy(&wal.join("wal"), &dir.path().join("wal"));
            }
            fs::write(dir.path().join("member.toml"), &begun).unwrap();
            let mut options = options(dir.path());
            options.recovery.force_new_cluster = force;
            let seen = serves(options);
            assert_eq!((seen.cluster, seen.members.len()), (cluster, 1), "{step}, {force}");
            let written = fs::read_to_string(dir.path().join("member.toml")).unwrap();
            assert!(!written.contains("becomes"), "{step}: {written}");
        }
    }
}
