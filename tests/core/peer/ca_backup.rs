//! The CA backup: one file with the cluster ID, the CA certificate and the CA key. A cluster that
//! is restored with it trusts the same certificates as the original.
//!
//! Each cluster has its own certificate authority (CA), which its first member, the founder,
//! creates. `ClusterKeys::new` creates such a CA, and `keys.member_dir(N)` is the key directory of
//! member N. Member 1 is the founder, and only its directory has the CA key. The cluster's ID is
//! `c1` in hex.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use solder_base::types::NodeId;
use solder_peer::CaBackup;
use test_support::files::permissions;
use test_support::golden;

use super::fixture::{CLUSTER, ClusterKeys, open_identity};

/// Backs up the founder's CA, and returns the path of the file.
fn write_backup(keys: &ClusterKeys) -> PathBuf {
    let (backup, member_key) = CaBackup::from_key_dir(&keys.member_dir(1), CLUSTER).unwrap();
    assert_eq!(member_key, keys.founder.key_hash());

    let path = keys.path("backup");
    backup.write(&path).unwrap();
    path
}

#[test]
fn backup_is_private_even_if_a_readable_temporary_file_exists() {
    let keys = ClusterKeys::new();
    // The backup is written to `backup.new` and then renamed. It must not inherit the permissions
    // of a file that an earlier attempt has left there.
    let leftover = keys.path("backup.new");
    fs::write(&leftover, "x").unwrap();
    fs::set_permissions(&leftover, Permissions::from_mode(0o644)).unwrap();

    let path = write_backup(&keys);

    assert_eq!(permissions(&path), 0o600);
}

#[test]
fn restores_a_cluster_with_the_same_ca() {
    let keys = ClusterKeys::new();
    let backup = CaBackup::read(&write_backup(&keys)).unwrap();
    assert_eq!(backup.cluster(), CLUSTER);
    assert_eq!(backup.ca_fingerprint(), keys.ca_fingerprint());

    backup.found_cluster(&keys.path("restored")).unwrap();

    let restored = open_identity(&keys.path("restored"));
    assert_eq!(restored.ca_fingerprint(), Some(keys.ca_fingerprint()));
    assert!(restored.has_ca_key());
    assert_ne!(restored.key_hash(), keys.founder.key_hash(), "the board has its own key");

    // A certificate from the restored cluster is valid for the original CA.
    let mut member = keys.identity(2);
    let certificate = restored.issue_certificate(&member.public_key(), NodeId(2)).unwrap();
    member.install_certificates(&keys.ca(), &certificate).unwrap();
}

#[test]
fn backup_needs_the_ca_key() {
    let keys = ClusterKeys::new();

    assert!(CaBackup::from_key_dir(&keys.member_dir(2), CLUSTER).is_err());
    assert!(CaBackup::from_key_dir(&keys.path("missing"), CLUSTER).is_err());
}

#[test]
fn rejects_an_invalid_backup() {
    const KEY_HEADER: &str = "-----BEGIN PRIVATE KEY-----";
    let keys = ClusterKeys::new();
    let path = write_backup(&keys);
    let valid = fs::read_to_string(&path).unwrap();
    let other_keys = ClusterKeys::new();
    let foreign = fs::read_to_string(write_backup(&other_keys)).unwrap();
    let (before_key, _) = valid.split_once(KEY_HEADER).unwrap();
    let (_, foreign_key) = foreign.split_once(KEY_HEADER).unwrap();

    for (case, text) in [
        ("empty", String::new()),
        ("invalid cluster ID", valid.replace("cluster: c1", "cluster: x")),
        ("truncated certificate", valid[..valid.len() / 4].to_owned()),
        ("truncated key", valid[..valid.len() - 40].to_owned()),
        ("key of another CA", format!("{before_key}{KEY_HEADER}{foreign_key}")),
        ("too large", "x".repeat(1 << 20)),
    ] {
        fs::write(&path, text).unwrap();

        let error = CaBackup::read(&path).err().unwrap().to_string();

        assert_eq!(error.lines().count(), 1, "{error}");
        golden::assert_message(case, &error);
    }
}
