//! Imports of the saved snapshots in `tests/data/etcd`.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};

use serde_json::{Value, json};
use test_support::skip;

use super::{Target, sample, text};
use crate::cli::pty::OnTerminal;
use crate::cli::running::assert_has;
use crate::cli::systemd::Service;

const ROOT: &str = "--user=root:secret";
const ALICE: &str = "--user=alice:wonder";

/// A login runs bcrypt, which can take long on a busy machine.
const TIMEOUT: &str = "--command-timeout=2m";

#[test]
fn history_and_users_of_each_version_are_kept() {
    for version in ["3.3", "3.4", "3.5"] {
        let target = Target::serving(&sample(version), &[]);
        let board = &target.board;

        assert_eq!(board.ok(&[ROOT, TIMEOUT, "get", "a", "--rev=3"]), "a\n2\n");
        assert_has(&board.refused(&[ROOT, TIMEOUT, "get", "a", "--rev=2"]), "compacted");

        assert_eq!(board.ok(&[ALICE, TIMEOUT, "get", "app/leased"]), "app/leased\nheld\n");
        assert_has(&board.refused(&[ALICE, TIMEOUT, "put", "app/x", "1"]), "permission denied");
        assert_has(&board.refused(&[TIMEOUT, "get", "a"]), "user name is empty");
    }
}

#[test]
fn status_prints_what_etcdutl_prints() {
    let output = Target::new().board.ok(&["snapshot", "status", &sample("3.5"), "-w", "json"]);

    let status: Value = serde_json::from_str(&output).expect("JSON");
    let expected = json!({"hash": 2093008000, "revision": 13, "totalKey": 25, "totalSize": 32768});
    assert_eq!(status, expected);
}

#[test]
fn restore_replaces_the_data_of_the_service() {
    let service = Service::start();

    let output = service.ok(&["restore", &sample("3.5")]);

    assert_eq!(output, "restored: 3 keys, as of revision 13\n");
    assert_eq!(service.ok(&[ROOT, TIMEOUT, "get", "gone", "--rev=4"]), "gone\nx\n");
}

#[test]
fn accepts_the_flags_of_etcdutl_with_https_peers() {
    let target = Target::new();
    let dir = target.home.path().join("new/parent/data");

    let output = target.board.ok(&[
        "snapshot",
        "restore",
        &sample("3.5"),
        "--data-dir",
        text(&dir),
        "--name=a",
        "--initial-cluster=a=https://127.0.0.2:2380,b=https://127.0.0.3:2380",
        "--initial-advertise-peer-urls=https://127.0.0.2:2380",
        "--initial-cluster-token=moved",
        "--initial-memory-map-size=1000000",
        "--bump-revision=1000",
        "--mark-compacted",
    ]);

    assert_has(&output, "at revision 1013");
}

#[test]
fn members_that_import_different_data_get_different_cluster_ids() {
    let cluster_id = |name, version| {
        let target = Target::new();
        let members = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2";
        target.import(&sample(version), &["--name", name, members]);
        solder_node::board::cluster(&target.board.0.data_dir()).expect("a data directory")
    };

    assert_eq!(cluster_id("a", "3.5"), cluster_id("b", "3.5"));
    assert_ne!(cluster_id("a", "3.5"), cluster_id("b", "3.4"));
}

#[test]
fn root_gives_the_files_to_the_owner_of_the_directory() {
    const USER: u32 = 1234;
    if !skip::require_root("to change the owner of files") {
        return;
    }

    for below in ["", "default", "new/default"] {
        let target = Target::new();
        let owned = target.home.path().join("etcd");
        fs::create_dir(&owned).expect("free space");
        chown(&owned, Some(USER), Some(USER)).expect("root may do this");
        let dir = owned.join(below);

        target.import_into(&dir, &sample("3.5"), &[]);

        for name in ["", "member.toml", "wal", "db/data.mdb"] {
            let metadata = fs::metadata(dir.join(name)).expect("the file exists");
            assert_eq!((metadata.uid(), metadata.gid()), (USER, USER), "{below}/{name}");
        }
    }
}

#[test]
fn a_terminal_shows_a_progress_bar_for_each_step() {
    let target = Target::new();
    let dir = target.board.0.data_dir();
    let arguments = ["snapshot", "restore", &sample("3.5"), "--data-dir", text(&dir)];

    let shown = OnTerminal::start(target.board.command(&arguments)).finish();

    assert_has(&shown, "verifying the snapshot: [");
    assert_has(&shown, "checking etcd's data: [");
    assert_has(&shown, "restoring: [####################] 100%");
}
