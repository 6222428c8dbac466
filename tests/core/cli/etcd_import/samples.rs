//! Imports of the etcd snapshots in `tests/data/etcd`, with `solder snapshot restore`.
//!
//! In each snapshot, authentication is on and the history is compacted at revision 3. The user
//! `alice` may only read `app/`. `tests/data/README.md` lists all of the data.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};

use serde_json::json;
use tempfile::TempDir;
use test_support::{Cli, Server, Service, assert_contains, golden, require};

use super::{
    cli_without_server, import_into_new_server, import_with_flags, sample_snapshot,
    snapshot_restore_args,
};

const ROOT: &str = "root:secret";
const ALICE: &str = "alice:wonder";

fn login(cli: Cli, credentials: &str) -> Cli {
    // etcd's password hashes take long to verify on a busy machine.
    cli.env("SOLDER_USER", credentials).env("SOLDER_COMMAND_TIMEOUT", "2m")
}

#[test]
fn keeps_the_history_and_users_of_each_etcd_version() {
    for version in ["3.3", "3.4", "3.5"] {
        let server = import_into_new_server(&sample_snapshot(version)).started();
        let root = login(server.cli(), ROOT);
        let alice = login(server.cli(), ALICE);

        assert_eq!(root.ok("get a --rev=3"), "a\n2\n");
        assert_contains(&root.fails("get a --rev=2"), "required revision has been compacted");

        assert_eq!(alice.ok("get app/leased"), "app/leased\nheld\n");
        assert_eq!(alice.error_code("put app/x 1"), "permission-denied");
        assert_eq!(server.cli().error_code("get a"), "login-required");
    }
}

#[test]
fn status_prints_what_etcdutl_prints() {
    let status =
        cli_without_server().json(["snapshot", "status", sample_snapshot("3.5").to_str().unwrap()]);

    // These are the values that `etcdutl snapshot status` prints for this file.
    let expected = json!({"hash": 2093008000, "revision": 13, "totalKey": 25, "totalSize": 32768});
    assert_eq!(status, expected);
}

#[test]
#[ignore = "slow"]
fn restore_replaces_the_data_of_the_service() {
    // This is a server under a simulated systemd. `solder restore` restarts it with the new data.
    let service = Service::start();

    let stdout = service.cli().ok(["restore", sample_snapshot("3.5").to_str().unwrap()]);

    golden::assert_message("result", &stdout);
    // Even the history of a deleted key is there.
    assert_eq!(login(service.cli(), ROOT).ok("get gone --rev=4"), "gone\nx\n");
}

#[test]
fn accepts_the_flags_of_etcdutl_with_https_peers() {
    let dir = TempDir::new().unwrap();
    let data_dir = dir.path().join("new/parent/data");
    let flags = "--name=a \
                 --initial-cluster=a=https://127.0.0.2:2380,b=https://127.0.0.3:2380 \
                 --initial-advertise-peer-urls=https://127.0.0.2:2380 \
                 --initial-cluster-token=moved \
                 --initial-memory-map-size=1000000 \
                 --bump-revision=1000 \
                 --mark-compacted";

    let stdout =
        cli_without_server().ok(snapshot_restore_args(&sample_snapshot("3.5"), &data_dir, flags));

    // The snapshot is at revision 13.
    assert_contains(&stdout, "revision 1013");
}

/// The cluster ID depends on the imported data. Members with different IDs do not replicate to each
/// other, so members that import different snapshots cannot form one inconsistent cluster.
#[test]
#[ignore = "slow"]
fn members_that_import_different_data_get_different_cluster_ids() {
    let members = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2";
    let cluster_id = |name: &str, version: &str| {
        let server =
            import_with_flags(&sample_snapshot(version), &format!("--name={name} {members}"));
        solder_datadir::board::cluster(&server.data_dir()).unwrap()
    };

    assert_eq!(cluster_id("a", "3.5"), cluster_id("b", "3.5"));
    assert_ne!(cluster_id("a", "3.5"), cluster_id("b", "3.4"));
}

/// An administrator imports with `sudo`, but the server runs as another user and must own its
/// files.
#[test]
#[ignore = "needs root"]
fn root_gives_the_files_to_the_owner_of_the_nearest_existing_directory() {
    const OWNER: u32 = 1234;
    require::root("to change the owner of files");

    for subdir in ["", "default", "new/default"] {
        let parent = TempDir::new().unwrap();
        let owned = parent.path().join("etcd");
        fs::create_dir(&owned).unwrap();
        chown(&owned, Some(OWNER), Some(OWNER)).unwrap();
        let data_dir = owned.join(subdir);

        cli_without_server().ok(snapshot_restore_args(&sample_snapshot("3.5"), &data_dir, ""));

        for name in ["", "member.toml", "wal", "db/data.mdb"] {
            let metadata = fs::metadata(data_dir.join(name)).unwrap();
            assert_eq!((metadata.uid(), metadata.gid()), (OWNER, OWNER), "{subdir}/{name}");
        }
    }
}

#[test]
fn a_terminal_shows_a_progress_bar_for_each_step() {
    let server = Server::new();
    let args = snapshot_restore_args(&sample_snapshot("3.5"), &server.data_dir(), "");

    let output = server.cli().spawn_on_terminal(args).wait();

    assert!(output.is_success(), "{output:?}");
    assert_contains(&output.stdout, "verifying the snapshot: [");
    assert_contains(&output.stdout, "checking etcd's data: [");
    assert_contains(&output.stdout, "restoring: [####################] 100%");
}
