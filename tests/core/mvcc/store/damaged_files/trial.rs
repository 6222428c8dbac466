//! Uses a damaged file, and compares the result with what the intact file gives.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use fastrand::Rng;
use solder_base::types::{
    ClusterId, EntryId, KeyRange, KeyRev, LeaseId, RangeRequest, SortOrder, USERS_ROW,
};
use solder_mvcc::store::{
    Lmdb, Loss, Options, RangeCursor, ReadError, RecheckScope, RevRecord, Store, StoreError,
};
use solder_replica::snapshot::{self, Salvage, SnapshotCursor, SnapshotScope, next_chunk};
use solder_wal::WalDirectory;
use tempfile::TempDir;
use test_support::store::StoreExt as _;

use super::sample::{self, Damage, KEYS, LMDB_OPTIONS, Sample};
use crate::mvcc::store::fixture::{LIMITS, StoreFixture};
use crate::mvcc::store::repair::copy;
use crate::replica::snapshot::fixture::{with_sha256, write_wal};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Use {
    Check,
    Read,
    Backup,
    Transfer,
    Defragment,
    Salvage,
    Recheck,
}

pub(super) const USES: [Use; 7] = [
    Use::Check,
    Use::Read,
    Use::Backup,
    Use::Transfer,
    Use::Defragment,
    Use::Salvage,
    Use::Recheck,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Right,
    /// The store has reported damage, or a salvage has reported a loss other than history.
    Reported,
    Wrong,
    Crashed,
}

/// The verdicts that a child can print, by number.
pub(super) const VERDICTS: [Verdict; 3] = [Verdict::Right, Verdict::Reported, Verdict::Wrong];

/// Saves what the children compare with.
pub(super) fn save_expectations(sample: &Sample) {
    let store = sample.create().store;
    let reads: Vec<u32> = read_everything(&store).into_iter().map(Result::unwrap).collect();
    fs::write(sample.0.join("reads"), postcard::to_vec(&reads).unwrap()).unwrap();
    fs::write(sample.0.join("snapshot"), with_sha256(backup(&store, &|_| {}).unwrap())).unwrap();

    // The WAL still has the entries of the last flush.
    let entries = sample::entries().split_off(1100);
    write_wal(&sample.0.join("wal"), ClusterId(1), EntryId::new(1, 1100), entries);
}

pub(super) struct Trial {
    sample: Sample,
    damage: Damage,
    /// The slice of a backup or transfer before which the damage happens. `None`: before the start.
    slice: Option<u32>,
}

impl Trial {
    pub(super) fn new(sample: Sample, seed: u64) -> Trial {
        let mut rng = Rng::with_seed(seed);
        let damage = sample.random_damage(&mut rng);
        Trial { sample, damage, slice: rng.bool().then(|| rng.u32(..3)) }
    }

    pub(super) fn run(&self, kind: Use) -> Verdict {
        let dir = TempDir::new_in(&self.sample.0).unwrap();
        let db = dir.path().join("db");
        self.sample.copy_to(&db);
        if kind == Use::Salvage {
            self.damage.apply(&db);
            return self.salvage(dir.path());
        }
        if kind == Use::Recheck {
            return self.recheck(&db);
        }

        match self.is_right(kind, &db) {
            Ok(true) => Verdict::Right,
            Ok(false) => Verdict::Wrong,
            Err(ReadError::Store(StoreError::Corrupt { .. })) => Verdict::Reported,
            Err(error) => panic!("{kind:?}: {error}"),
        }
    }

    fn is_right(&self, kind: Use, db: &Path) -> Result<bool, ReadError> {
        let mut fixture = self.open(db)?;
        let before_slice = |slice| {
            if self.slice == Some(slice) {
                self.damage.apply(db);
            }
        };
        if self.slice.is_some() && !matches!(kind, Use::Backup | Use::Transfer) {
            self.damage.apply(db);
        }

        let stream = match kind {
            Use::Check => return survives_writes(&mut fixture),
            Use::Read => return self.reads_are_right(&fixture.store),
            Use::Backup => backup(&fixture.store, &before_slice)?,
            Use::Transfer => {
                let receiver = transfer(&mut fixture.store, &before_slice)?;
                backup(&receiver, &|_| {}).unwrap()
            }
            Use::Defragment => {
                let job = fixture.store.start_defragment().unwrap();
                fixture.store.finish_defragment(job.run(&*fixture.backend))?;
                backup(&fixture.store, &|_| {}).unwrap()
            }
            Use::Salvage | Use::Recheck => unreachable!("`run` handles it"),
        };
        Ok(with_sha256(stream) == fs::read(self.sample.0.join("snapshot")).unwrap())
    }

    fn open(&self, db: &Path) -> Result<StoreFixture, StoreError> {
        if self.slice.is_none() {
            self.damage.apply(db);
        }
        let lmdb = Arc::new(Lmdb::open(db, &LMDB_OPTIONS)?);
        let mut fixture = StoreFixture::try_open(lmdb, Options::default())?;

        // A stale header can undo the last commit, as a power cut would. The WAL makes up for it.
        let applied = fixture.store.applied().index.0 as usize;
        if applied < sample::ENTRIES {
            for entry in &sample::entries()[applied..] {
                fixture.store.apply_fully(entry)?;
            }
        }

        if self.slice.is_some() {
            fixture.store.check_now().unwrap();
        }
        Ok(fixture)
    }

    /// Any read could be the first, so a wrong read counts even if other reads report the damage.
    fn reads_are_right(&self, store: &Store) -> Result<bool, ReadError> {
        let expected = fs::read(self.sample.0.join("reads")).unwrap();
        let expected: Vec<u32> = postcard::from_bytes(&expected).unwrap();

        let mut result = Ok(true);
        for (read, expected) in read_everything(store).into_iter().zip(expected) {
            match read {
                Ok(found) if found != expected => return Ok(false),
                Ok(_) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// A store that is used again must have all current data.
    fn recheck(&self, db: &Path) -> Verdict {
        let lmdb = Arc::new(Lmdb::open(db, &LMDB_OPTIONS).unwrap());
        let mut store = Store::open(lmdb, Options::default()).unwrap();
        let expected = current_data(&store);
        self.damage.apply(db);
        store.mark_damaged();

        let scope =
            RecheckScope { durable: store.applied().index, is_alone: true, may_salvage: true };
        let wal = self.sample.0.join("wal");
        let job = store.start_recheck(scope, Vec::new());
        let Ok(rechecked) = job.run(&|database| {
            snapshot::entries_after(&mut WalDirectory::open_read_only(&wal).ok()?, database)
        }) else {
            return Verdict::Reported;
        };

        store.finish_recheck(rechecked).unwrap();
        let receiver = transfer(&mut store, &|_| {}).unwrap();
        let is_right = current_data(&store) == expected && current_data(&receiver) == expected;
        if is_right { Verdict::Right } else { Verdict::Wrong }
    }

    /// The snapshot must have exactly the data that is not reported as lost.
    fn salvage(&self, dir: &Path) -> Verdict {
        std::os::unix::fs::symlink(self.sample.0.join("wal"), dir.join("wal")).unwrap();
        let out = dir.join("salvaged");
        let salvage = Salvage::read(dir, &dir.join("rebuilt"), false).unwrap();
        salvage.write_snapshot(&mut std::fs::File::create(&out).unwrap(), &out).unwrap();
        let losses = salvage.losses();

        let found = snapshot::extract(&out, |_| true).unwrap();
        let mut expected = snapshot::extract(&self.sample.0.join("snapshot"), |_| true).unwrap();
        for key in losses.iter().filter_map(Loss::key) {
            expected.keys.remove(key);
        }
        assert!(found.keys == expected.keys, "{losses:?}");
        assert!(found.keys.len() > 100, "one page has cost most keys: {losses:?}");
        assert!(found.leases == expected.leases || losses.contains(&Loss::Leases), "{losses:?}");

        let users = |rows| BTreeMap::from_iter(rows).remove(&USERS_ROW);
        let doubts_users = losses.iter().any(|loss| matches!(loss, Loss::Users { .. }));
        assert!(users(found.members) == users(expected.members) || doubts_users, "{losses:?}");

        if matches!(losses, [] | [Loss::History]) { Verdict::Right } else { Verdict::Reported }
    }
}

/// A store that passes its check must not be destroyed by the next writes either.
fn survives_writes(fixture: &mut StoreFixture) -> Result<bool, ReadError> {
    fixture.store.check_now()?;

    for number in (0..KEYS).step_by(5) {
        fixture.put(sample::key(number), [0; 500]);
    }
    fixture.compact_all();
    Ok(fixture.try_flush().is_ok() && fixture.store.check_now().is_ok())
}

fn backup(store: &Store, before_slice: &dyn Fn(u32)) -> Result<Vec<u8>, ReadError> {
    let mut cursor = SnapshotCursor::begin(store, SnapshotScope::Full)?;
    let mut stream = Vec::new();
    for slice in 0.. {
        before_slice(slice);
        let Some(chunk) = next_chunk(store, &mut cursor, 32 << 10)? else { break };
        stream.extend(chunk);
    }
    Ok(stream)
}

/// Returns the receiver.
fn transfer(sender: &mut Store, before_slice: &dyn Fn(u32)) -> Result<Store, StoreError> {
    let mut receiver = StoreFixture::new().store;
    let mut slice = 0;
    before_slice(slice);
    copy(sender, &mut receiver, 32 << 10, |_| {
        slice += 1;
        before_slice(slice);
    })?;
    Ok(receiver)
}

/// Returns checksums of everything except the history.
fn current_data(store: &Store) -> Vec<u32> {
    let now = KeyRev::end_of(store.revision());
    let mut reads = vec![checksum(store.leases()), checksum(store.members())];
    reads.extend([1, 2].map(|id| checksum(store.lease_keys(LeaseId(id), None, 1000))));
    reads.extend((0..KEYS).map(|number| checksum(store.get(sample::key(number).as_bytes(), now))));
    reads.into_iter().map(Result::unwrap).collect()
}

/// Returns a checksum of the result of each kind of read.
fn read_everything(store: &Store) -> Vec<Result<u32, ReadError>> {
    let mut reads = vec![checksum(store.leases()), checksum(store.members())];
    reads.extend([1, 2].map(|id| checksum(store.lease_keys(LeaseId(id), None, 1000))));

    let oldest = KeyRev::new(store.compacted().0, 0);
    reads.push(checksum(store.history(oldest, &KeyRange::all(), LIMITS).map(|slice| slice.events)));

    for key in (0..KEYS).map(sample::key) {
        for revision in [store.compacted(), store.revision()] {
            reads.push(checksum(store.get(key.as_bytes(), KeyRev::end_of(revision))));
        }
    }
    for (sort_order, keys_only) in [(SortOrder::Ascend, true), (SortOrder::Descend, false)] {
        let range = KeyRange::all();
        let request = RangeRequest { range, sort_order, keys_only, ..RangeRequest::default() };
        let slice = store.range(&mut RangeCursor::new(store.range_at(&request).unwrap()), LIMITS);
        reads.push(checksum(
            slice.map(|slice| Vec::from_iter(slice.rows.iter().map(RevRecord::from))),
        ));
    }
    reads
}

fn checksum(read: Result<impl serde::Serialize, impl Into<ReadError>>) -> Result<u32, ReadError> {
    Ok(crc32fast::hash(&postcard::to_vec(&read.map_err(Into::into)?).unwrap()))
}
