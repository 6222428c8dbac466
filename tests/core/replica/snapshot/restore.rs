//! Tests the store that a restore creates from a snapshot.
//!
//! A restore starts a new cluster. It keeps the keys, history, leases and users of the snapshot,
//! and replaces the cluster ID and the members.
//!
//! `sample_store` is a small store in memory, with two keys, some history, two leases, a learner (a
//! non-voting member) and an active NOSPACE alarm. It ends at revision 11,
//! and its key `a` has version 3, from revision 8. `SnapshotFile::of` saves a store to a temporary
//! file. `restore` creates `file.data_dir` for the sole voter `NEW_MEMBER`.
//! `writable_sample_store` is the sample without its alarm, which rejects puts.

use solder_base::types::{
    AuthState, ClusterId, Error, KeyRange, KeyRev, LeaseId, Membership, MembershipChange, NodeId,
    Revision, USERS_ROW,
};
use solder_mvcc::store::{ReadError, Store};
use solder_replica::snapshot::{InternalKeys, RestoreOptions, count_keys};
use test_support::golden;
use test_support::store::StoreExt as _;

use super::fixture::{
    NEW_CLUSTER, NEW_MEMBER, OLD_CLUSTER, OLD_MEMBER, SAMPLE_LEARNER, SAMPLE_LEASE, SnapshotFile,
    clear_sample_alarm, empty_store, open_store, restore_options, sample_store, snapshot_bytes,
    snapshot_bytes_in_chunks, writable_sample_store,
};
use crate::mvcc::store::commands::{
    add_user, delete, delete_range, grant_lease, membership_payload, put_with_lease, revoke_lease,
};
use crate::mvcc::store::fixture::{LIMITS, hash_at, redact_dir};

#[test]
fn restored_store_has_the_same_data() {
    let mut original = sample_store();
    let file = SnapshotFile::of(&original.store);

    let report = file.restore().unwrap();

    assert_eq!(report.applied, original.store.applied());
    assert_eq!(report.revision, original.store.revision());
    let mut restored = open_store(&file.data_dir);
    assert_same_data(&restored.store, &original.store);

    // The stores stay equal after more writes, a compaction and garbage collection.
    for fixture in [&mut original, &mut restored] {
        clear_sample_alarm(fixture);
        fixture.apply_ok(&put_with_lease("a", "4", SAMPLE_LEASE));
        fixture.apply_ok(&delete_range(KeyRange::all()));
        fixture.compact_all();
        fixture.apply_ok(&revoke_lease(SAMPLE_LEASE));
        fixture.flush();
    }
    assert_same_data(&restored.store, &original.store);
}

#[test]
fn rejects_a_corrupt_or_truncated_snapshot() {
    let valid = snapshot_bytes(&sample_store().store);
    assert!(SnapshotFile::with_bytes(&valid[..valid.len() - 1]).restore().is_err());

    for offset in (0..valid.len()).step_by(7) {
        let mut bytes = valid.clone();
        bytes[offset] ^= 0x10;
        assert!(SnapshotFile::with_bytes(&bytes).restore().is_err(), "byte {offset}");
    }
}

#[test]
fn restored_store_belongs_to_a_new_cluster() {
    let file = SnapshotFile::of(&sample_store().store);

    file.restore().unwrap();

    let store = open_store(&file.data_dir).store;
    assert_eq!(store.cluster(), NEW_CLUSTER);
    assert_eq!(*store.membership(), Membership::from_voters([NEW_MEMBER]));
    assert_eq!(store.members().unwrap(), restore_options().members);
    // The sample's alarm is about a member of the old cluster, so it is not restored.
    assert_eq!(store.alarms().count(), 0);
    // The store is not marked as an incomplete copy.
    assert_eq!(store.receive_mark(), None);
}

/// Users are stored as a special row of the `members` table, whose other rows are replaced.
#[test]
fn restores_users_but_not_members() {
    let mut original = sample_store();
    original.apply_ok(&add_user("alice"));
    let file = SnapshotFile::of(&original.store);

    file.restore().unwrap();

    let rows = open_store(&file.data_dir).store.members().unwrap();
    let [(NEW_MEMBER, _), (USERS_ROW, users_row)] = &rows[..] else { panic!("{rows:?}") };
    let auth = AuthState::decode(users_row).unwrap();
    assert!(auth.users.contains_key("alice"));
    // The revision of the users and roles starts at 1, and adding Alice has raised it.
    assert_eq!(auth.revision, 2);
}

/// If the new cluster reuses the old certificate authority (CA), the old members' certificates stay
/// valid. Those members must be marked as removed, or they would be accepted as new members.
#[test]
fn reusing_the_ca_marks_old_members_as_removed() {
    let former_member = NodeId(5);
    let mut original = sample_store();
    original.apply_payload(membership_payload(MembershipChange::AddLearner(former_member), ""));
    original.apply_payload(membership_payload(MembershipChange::Remove(former_member), ""));
    let file = SnapshotFile::of(&original.store);
    let with_ca_of =
        |cluster| RestoreOptions { source_cluster: Some(cluster), ..restore_options() };

    let error = file.restore_with(&with_ca_of(ClusterId(0xc5))).unwrap_err();
    golden::assert_message("CA of another cluster", &redact_dir(&error, file.dir.path()));

    file.restore_with(&with_ca_of(OLD_CLUSTER)).unwrap();
    let removed = [OLD_MEMBER, former_member, SAMPLE_LEARNER].into();
    let expected = Membership { removed, ..Membership::from_voters([NEW_MEMBER]) };
    assert_eq!(*open_store(&file.data_dir).store.membership(), expected);
}

/// Internal keys hold access tokens. A restore can take them from the current store instead of the
/// snapshot, so that a token that was revoked since the backup stays revoked.
#[test]
fn replaces_internal_keys_on_request() {
    let revoked_token_lease = LeaseId(50);
    let mut original = writable_sample_store();
    original.apply_ok(&grant_lease(revoked_token_lease, 100));
    original.apply_ok(&put_with_lease("/_solder/access/lost", "1", revoked_token_lease));
    original.put("/_solder/access/phone", "1");
    let snapshot = snapshot_bytes(&original.store);
    let saved_revision = original.store.revision();

    // After the backup, one token is revoked and another is created.
    original.apply_ok(&delete("/_solder/access/lost"));
    original.apply_ok(&grant_lease(LeaseId(51), 100));
    original.apply_ok(&put_with_lease("/_solder/access/new", "2", LeaseId(51)));
    let current_keys = InternalKeys::from_store(&original.store).unwrap();
    // The current tokens are `phone` and `new`. Only `new` has a lease.
    assert_eq!(current_keys.rows.len(), 2);
    assert_eq!(current_keys.leases.len(), 1);

    // Writing the replacement keys takes one revision, unless there are none.
    let cases = [(current_keys, saved_revision.next()), (InternalKeys::default(), saved_revision)];
    for (keys, expected_revision) in cases {
        let file = SnapshotFile::with_bytes(&snapshot);
        let options = RestoreOptions { internal_keys: Some(keys.clone()), ..restore_options() };
        assert_eq!(file.restore_with(&options).unwrap().revision, expected_revision);

        let store = open_store(&file.data_dir).store;
        assert_eq!(InternalKeys::from_store(&store).unwrap(), keys);
        assert_eq!(store.lease(revoked_token_lease).unwrap(), None);

        // The sample's lease and its two keys belong to clients, and are kept.
        assert!(store.lease(SAMPLE_LEASE).unwrap().is_some());
        drop(store);
        assert_eq!(count_keys(&file.data_dir).unwrap(), 2);
    }
}

/// With `--bump-revision --mark-compacted`, no client sees a revision twice, and all watches have
/// to start again.
#[test]
fn bumps_the_revision_and_marks_it_compacted() {
    let original = sample_store();
    let file = SnapshotFile::of(&original.store);
    let options =
        RestoreOptions { bump_revision: 1_000_000, mark_compacted: true, ..restore_options() };
    let bumped = Revision(original.store.revision().0 + 1_000_000);

    assert_eq!(file.restore_with(&options).unwrap().revision, bumped);

    let mut restored = open_store(&file.data_dir);
    assert_eq!(restored.store.revision(), bumped);
    assert_eq!(restored.store.compacted(), bumped);
    // Revision 20 is in the gap that the bump has skipped.
    let history = restored.store.history(KeyRev::new(20, 0), &KeyRange::all(), LIMITS);
    assert!(matches!(history, Err(ReadError::Refused(Error::Compacted(at))) if at == bumped));

    // An existing key keeps its revision, and survives garbage collection.
    restored.flush();
    let record = restored.get("a").unwrap();
    assert_eq!(record.value, "3".into());
    assert_eq!(record.rev, KeyRev::new(8, 0));

    // New writes continue from the bumped revision.
    restored.put("a", "4");
    let record = restored.get("a").unwrap();
    assert_eq!(record.rev.main, bumped.next());
    assert_eq!(record.version, 4);

    // The store can be saved and restored again, despite the gap in its revisions.
    assert_eq!(SnapshotFile::of(&restored.store).restore().unwrap().revision, bumped.next());
}

#[test]
fn rejects_a_revision_bump_that_overflows() {
    let file = SnapshotFile::of(&sample_store().store);

    let result =
        file.restore_with(&RestoreOptions { bump_revision: u64::MAX, ..restore_options() });

    assert!(result.is_err());
}

#[test]
fn restores_an_empty_store() {
    let file = SnapshotFile::of(&empty_store().store);
    let summary = file.verify().unwrap();
    // As in etcd, an empty store is at revision 1, and -1 means that it was never compacted.
    assert_eq!(summary.revision, Revision(1));
    assert_eq!(summary.compacted, Revision(-1));
    assert_eq!(summary.total_keys, 0);

    file.restore().unwrap();

    let mut restored = open_store(&file.data_dir);
    restored.put("a", "1");
    assert_eq!(restored.store.revision(), Revision(2));
}

/// The store needs many chunks to save, and many blocks and transactions to restore.
#[test]
fn restores_a_large_store() {
    let mut original = empty_store();
    for n in 0..3000u32 {
        // The multiplication makes the order of keys differ from the order of revisions.
        original.put(format!("key-{:08x}", n.wrapping_mul(0x9e37_79b9)), [n as u8; 900]);
        if n % 500 == 0 {
            original.put("huge", vec![n as u8; 1 << 20]);
        }
        if original.store.pending_full() {
            original.flush();
        }
    }
    let chunk_bytes = 32 << 10;
    let file = SnapshotFile::with_bytes(&snapshot_bytes_in_chunks(&original.store, chunk_bytes));

    // 3000 small keys, and six versions of the huge one.
    assert_eq!(file.restore().unwrap().records, 3006);
    assert_eq!(open_store(&file.data_dir).hash(), original.hash());
}

/// Compares everything that clients can read: every revision, the history, and the leases.
#[track_caller]
fn assert_same_data(actual: &Store, expected: &Store) {
    assert_eq!(actual.revision(), expected.revision());
    assert_eq!(actual.compacted(), expected.compacted());
    assert_eq!(actual.state_hash(), expected.state_hash());

    let oldest = expected.compacted().0.max(1);
    for revision in (oldest..=expected.revision().0).map(Revision) {
        let hash = |store| hash_at(store, revision, LIMITS).unwrap();
        assert_eq!(hash(actual), hash(expected));
    }

    let history =
        |store: &Store| store.history(KeyRev::new(oldest, 0), &KeyRange::all(), LIMITS).unwrap();
    assert_eq!(history(actual).events, history(expected).events);

    assert_eq!(actual.leases().unwrap(), expected.leases().unwrap());
    for (id, _) in expected.leases().unwrap() {
        let keys = |store: &Store| store.lease_keys(id, None, 100).unwrap();
        assert_eq!(keys(actual), keys(expected), "lease {id}");
    }
}
