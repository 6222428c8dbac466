//! The CA in a file of its own.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use solder_base::types::{ClusterId, NodeId};
use solder_node::peer::{CaBackup, TlsIdentity};

use super::boards::Homes;

const CLUSTER: ClusterId = ClusterId(0xc1);

#[test]
fn a_copy_of_the_ca_founds_a_cluster_with_that_ca() {
    let homes = Homes::new();
    let file = homes.path("copy");
    let (copy, key) = CaBackup::from_key_dir(&homes.path("1"), CLUSTER).expect("it founded");
    assert_eq!(key, homes.founder().key_hash());
    fs::write(homes.path("copy.new"), "x").expect("room");
    fs::set_permissions(homes.path("copy.new"), fs::Permissions::from_mode(0o644)).expect("ours");
    copy.write(&file).expect("room");
    assert_eq!(fs::metadata(&file).expect("there").permissions().mode() & 0o777, 0o600);
    let copy = CaBackup::read(&file).expect("as it was written");
    assert_eq!((copy.cluster(), copy.ca_fingerprint()), (CLUSTER, homes.pin()));
    let folder = homes.path("new");
    copy.found_cluster(&folder).expect("room");
    let new = TlsIdentity::open(&folder).expect("good files").expect("a key");
    assert_eq!((new.ca_fingerprint(), new.has_ca_key()), (Some(homes.pin()), true));
    assert_ne!(new.key_hash(), homes.founder().key_hash(), "another board");
    // Both clusters trust the same certificates.
    let mut two = homes.member("2");
    let certificate = new.issue_certificate(&two.public_key(), NodeId(2)).expect("it can");
    two.install_certificates(&homes.founder().ca().expect("founded"), &certificate)
        .expect("of one authority");
    assert!(CaBackup::from_key_dir(&homes.path("2"), CLUSTER).is_err(), "it never had the key");
    assert!(CaBackup::from_key_dir(&homes.path("nobody"), CLUSTER).is_err());
}

#[test]
fn an_invalid_copy_is_explained() {
    let homes = Homes::new();
    let file = homes.path("copy");
    CaBackup::from_key_dir(&homes.path("1"), CLUSTER)
        .and_then(|(copy, _)| copy.write(&file))
        .expect("room");
    let good = fs::read_to_string(&file).expect("text");
    let told = |text: &str| {
        fs::write(&file, text).expect("room");
        let told = CaBackup::read(&file).err().expect("it is of no use").to_string();
        assert!(told.lines().count() == 1 && told.contains("copy"), "{told}");
        told
    };
    assert!(told("").contains("cluster ID is missing"));
    assert!(told(&good.replace("cluster: c1", "cluster: x")).contains("cluster ID is missing"));
    assert!(told(&good[..good.len() / 4]).contains("invalid certificate"));
    assert!(told(&good[..good.len() - 40]).contains("invalid key"));
    let other = Homes::new();
    CaBackup::from_key_dir(&other.path("1"), CLUSTER)
        .and_then(|(copy, _)| copy.write(&file))
        .expect("room");
    let other = fs::read_to_string(&file).expect("text");
    let key = "-----BEGIN PRIVATE KEY-----";
    let (certificate, _) = good.split_once(key).expect("PEM");
    let (_, others) = other.split_once(key).expect("PEM");
    assert!(told(&format!("{certificate}{key}{others}")).contains("does not match"));
    assert!(told(&"x".repeat(1 << 20)).contains("too large"));
}
