//! `solder snapshot restore` takes etcdutl's flags, which name the new member and its cluster.
//!
//! It also takes `--board`, which selects a *hardware profile*: a set of defaults for one model of
//! board.

use std::fs;

use test_support::server::free_address;
use test_support::{Server, assert_contains, golden};

/// Returns a running server that has saved its key `k` to the file `snapshot` in its directory.
fn server_with_snapshot() -> Server {
    let server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());
    cli.ok("put k v");
    cli.ok("snapshot save snapshot");
    server
}

#[test]
#[ignore = "slow"]
fn restores_under_another_name_and_hardware_profile() {
    let old = server_with_snapshot();
    let peer = free_address();

    old.cli().current_dir(old.dir()).ok(format!(
        "snapshot restore snapshot --name=m1 --board=rpi-zero-w \
         --initial-cluster=m1=http://{peer} --initial-cluster-token=t"
    ));

    // The directory is named after the member. Its WAL segments have the profile's 2 MiB instead of
    // the default 4 MiB.
    let restored = old.path("m1.solder");
    assert_eq!(fs::metadata(restored.join("wal/00.seg")).unwrap().len(), 2 << 20);

    let mut new = Server::new().args("--name=m1 --board=rpi-zero-w");
    fs::rename(restored, new.data_dir()).unwrap();
    new.start();
    assert_eq!(new.cli().ok("get k"), "k\nv\n");
    assert_contains(&new.cli().ok("member list"), ", started, m1, ");
}

#[test]
#[ignore = "slow"]
fn rejects_invalid_flags() {
    let server = server_with_snapshot();
    let cli = server.cli().current_dir(server.dir());
    let peer = format!("http://{}", free_address());
    let other_peer = format!("http://{}", free_address());
    let without_m1 = format!("--initial-cluster=m2={peer}");
    let mismatch =
        format!("--initial-cluster=m1={peer} --initial-advertise-peer-urls={other_peer}");

    for (label, flags) in [
        ("name is not in the cluster", without_m1.as_str()),
        ("peer URLs differ", mismatch.as_str()),
        ("invalid peer URL", "--initial-advertise-peer-urls=ten"),
        // This is a misspelling of a real profile's name.
        ("unknown profile", "--board=rpi-zero2w"),
        ("separate WAL directory", "--wal-dir=x"),
    ] {
        let output = cli.run(format!("snapshot restore snapshot --name=m1 {flags}"));
        assert!(!output.is_success(), "{output:?}");
        golden::assert_message(label, &output.stderr);
    }
}
