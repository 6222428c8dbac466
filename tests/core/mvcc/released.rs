//! Tests that the store can use the LMDB databases that released versions wrote.
//!
//! The samples in `tests/data` hold the result of `sample_payloads`. LMDB's file format depends on
//! the word size, so there is one sample for 64-bit boards and one for 32-bit boards.
//!
//! `UPDATE_GOLDENFILES=1` creates a sample that is missing. It never overwrites one.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database. A flush
//! also runs garbage collection (GC), which deletes compacted versions. The fixture's `crash`
//! reopens the database. `2.0` is the first change of revision 2.

use std::path::{Path, PathBuf};
use std::{env, fs};

use solder_base::types::{
    AlarmKind, Bytes, ClusterId, EntryId, KeyRange, KeyRev, LeaseId, Membership, MembershipChange,
    NodeId, Payload, ProposalId, Revision, Term,
};
use solder_mvcc::store::{Lmdb, LmdbOptions, Options, RevRecord};
use tempfile::TempDir;
use test_support::store::StoreExt as _;
use test_support::{golden, repo_path, require};

use crate::mvcc::store::commands::{
    clear_alarm, compact, delete, grant_lease, put, put_with_lease, raise_alarm,
};
use crate::mvcc::store::fixture::{LIMITS, StoreFixture, open_lmdb, redact_dir, temp_dir};

const CLUSTER: ClusterId = ClusterId(0x50_1d);
const LEASE: LeaseId = LeaseId(7);

#[test]
#[ignore = "needs 4 KiB pages"]
fn reads_the_database_of_0_1_0() {
    require_sample_layout();
    if env::var_os("UPDATE_GOLDENFILES").is_some() && !sample_file(usize::BITS).exists() {
        create_sample();
    }
    let dir = copy_sample(usize::BITS);
    let store = open(dir.path()).store;

    assert_eq!(store.cluster(), CLUSTER);
    // The sample has nine entries of term 3. Five of them change keys, in revisions 2 to 6.
    assert_eq!(store.applied(), EntryId::new(3, 9));
    assert_eq!(store.revision(), Revision(6));
    assert_eq!(store.compacted(), Revision(2));

    assert!(store.membership().voters.contains(&NodeId(1)));
    assert!(store.membership().learners.contains(&NodeId(2)));
    assert_eq!(store.members().unwrap(), [(NodeId(2), Bytes::from("board b"))]);
    assert_eq!(Vec::from_iter(store.alarms()), [(NodeId(1), AlarmKind::NoSpace)]);

    assert_eq!(store.lease(LEASE).unwrap().unwrap().ttl_s, 60);
    // List up to 10 keys, from the first one on.
    let lease_keys = store.lease_keys(LEASE, None, 10).unwrap();
    assert_eq!(lease_keys, ["boards/a", "boards/b"].map(Bytes::from));

    let history = store.history(KeyRev::new(2, 0), &KeyRange::all(), LIMITS).unwrap();
    let expected = [
        r#"2.0 "boards/a" = "1""#,
        r#"3.0 "boards/a" = "2""#,
        r#"4.0 "boards/b" = "on""#,
        r#"5.0 "gone" = "x""#,
        r#"6.0 "gone" deleted"#,
    ];
    assert_eq!(history.events.iter().map(describe).collect::<Vec<_>>(), expected);
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn writes_to_and_compacts_the_database_of_0_1_0() {
    require_sample_layout();
    let dir = copy_sample(usize::BITS);
    let mut fixture = open(dir.path());

    // The sample has versions 1 and 2 of the key, and ends at revision 6.
    let revision_of = |new_version: i64| Revision(new_version + 4);

    // Each version's value is its number. The alarm would reject puts.
    fixture.apply_ok(&clear_alarm(NodeId(1), AlarmKind::NoSpace));
    fixture.flush();
    for version in 3..300 {
        fixture.put("boards/a", version.to_string());
        fixture.flush();
    }
    assert_version_at(&fixture, Revision(2), 1);
    assert_version_at(&fixture, Revision(3), 2);
    assert_version_at(&fixture, Revision(6), 2);
    for version in [3, 146, 299] {
        assert_version_at(&fixture, revision_of(version), version);
    }

    // GC has to delete versions in both formats: the sample's index has one row for each version,
    // and the new rows hold several versions.
    fixture.apply_ok(&compact(revision_of(196)));
    fixture.flush();
    assert!(fixture.store.is_gc_done(revision_of(196)));

    fixture.crash();
    for version in [196, 197, 299] {
        assert_version_at(&fixture, revision_of(version), version);
    }
}

/// This happens when an SD card moves between a 32-bit and a 64-bit system.
#[test]
fn rejects_a_database_with_another_word_size() {
    let other_word_bits = if usize::BITS == 64 { 32 } else { 64 };
    let dir = copy_sample(other_word_bits);

    let error = Lmdb::open(dir.path(), &lmdb_options()).err().unwrap();

    golden::assert_message("error", &redact_dir(&error, dir.path()));
    let original = fs::read(sample_file(other_word_bits)).unwrap();
    assert!(fs::read(dir.path().join("data.mdb")).unwrap() == original, "the file was modified");
}

/// Entries that create every kind of row.
fn sample_payloads() -> Vec<Payload> {
    let commands = [
        grant_lease(LEASE, 60),
        put("boards/a", "1"),
        put_with_lease("boards/a", "2", LEASE),
        put_with_lease("boards/b", "on", LEASE),
        put("gone", "x"),
        delete("gone"),
        compact(Revision(2)),
        raise_alarm(NodeId(1), AlarmKind::NoSpace),
    ];

    let id = ProposalId { origin: NodeId(1), number: 1 };
    let mut payloads = Vec::new();
    for command in commands {
        payloads.push(Payload::Command { id, data: command.encode() });
    }
    let change = MembershipChange::AddLearner(NodeId(2));
    payloads.push(Payload::Membership { id, change, info: b"board b".into() });
    payloads
}

fn create_sample() {
    let dir = temp_dir();
    let mut fixture = open(dir.path());
    fixture.store.init(CLUSTER, Membership::from_voters([NodeId(1)])).unwrap();
    fixture.term = Term(3);
    for payload in sample_payloads() {
        fixture.apply_payload(payload);
    }
    fixture.flush();

    let sample = sample_file(usize::BITS);
    fs::create_dir_all(sample.parent().unwrap()).unwrap();
    fs::copy(dir.path().join("data.mdb"), sample).unwrap();
}

fn sample_file(word_bits: u32) -> PathBuf {
    match word_bits {
        32 => repo_path("tests/data/0.1.0/db-32/data.mdb"),
        _ => repo_path("tests/data/0.1.0/db/data.mdb"),
    }
}

/// Copies a sample to a temporary directory, so that the test cannot change the original.
fn copy_sample(word_bits: u32) -> TempDir {
    let dir = temp_dir();
    fs::copy(sample_file(word_bits), dir.path().join("data.mdb")).unwrap();
    dir
}

/// Requires that this machine has the samples' page size and byte order.
fn require_sample_layout() {
    if rustix::param::page_size() != 4096 || cfg!(target_endian = "big") {
        require::missing_kernel_feature("4 KiB pages and little-endian numbers");
    }
}

fn lmdb_options() -> LmdbOptions {
    LmdbOptions { map_bytes: 1 << 20, headroom_bytes: 0, ..LmdbOptions::default() }
}

fn open(dir: &Path) -> StoreFixture {
    let options = Options { pending_bytes_max: 1 << 20, flush_pages_max: 64, ..Options::default() };
    StoreFixture::try_open(open_lmdb(dir, &lmdb_options()), options).unwrap()
}

#[track_caller]
fn assert_version_at(fixture: &StoreFixture, revision: Revision, version: i64) {
    let record = fixture.get_at("boards/a", revision).unwrap();
    assert_eq!(record.version, version, "at {revision}");
    assert_eq!(record.value, version.to_string().as_str().into(), "at {revision}");
}

fn describe(record: &RevRecord) -> String {
    if record.tombstone {
        format!("{} {:?} deleted", record.rev, record.key)
    } else {
        format!("{} {:?} = {:?}", record.rev, record.key, record.value)
    }
}
