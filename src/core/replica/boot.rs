//! Reconciles the WAL and the store after a restart.
//!
//! The two are written separately. The store is normally behind the WAL, but is ahead of it after
//! *catching up*, which means receiving a copy of the leader's store. `Store::receive_mark` is set
//! while such a copy is incomplete.
//!
//! | found at startup | the member starts |
//! |---|---|
//! | The store is unreadable, or ends before the WAL begins | with a damaged store and the WAL's log |
//! | The WAL may have lost entries or a vote | rolled back, with the log before the damage |
//!
//! In both cases, the damaged files remain until another member has made contact.

use std::mem;
use std::sync::Arc;

use solder_base::types::{Bytes, Entry, EntryId, HardState, Membership, NodeId, StartHistory};
use solder_mvcc::store::{self, Backend, Store, StoreOutline};
use solder_raft::{InitialState, WalLoss};
use solder_wal::{self as wal, Disk, Record, Recovered, StoreCheckpoint, Wal, WalDamage, WalError};

use super::jobs;

/// The result of opening the store.
pub enum FoundStore {
    /// The store is initialised. It may be marked as damaged.
    Opened(Box<Store>),
    /// `members` has the rows of the `members` table, as far as the caller knows them.
    Unreadable { members: Vec<(NodeId, Bytes)> },
}

pub struct BootOptions {
    pub wal: wal::Options,
    pub store: store::Options,
    pub auto_repair: bool,
}

/// A member's storage, ready for `Replica::new`.
pub struct OpenedStorage<D: Disk> {
    pub store: Store,
    pub wal: Wal<D>,
    /// Its `log_start` is already written.
    pub boot: BootState,
    /// What was found in the WAL. The entries have moved to `boot`.
    pub recovered: Recovered,
    /// The store counts as damaged because it ends before the WAL begins.
    pub is_store_outdated: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum BootError {
    #[error(transparent)]
    Wal(#[from] WalError),
    #[error(transparent)]
    Gap(#[from] LogGap),
}

/// Opens the WAL and reconciles it with the store, whose database is `backend`.
///
/// Fails with `WalError::Damaged` if the WAL has lost data that will not be repaired, because
/// `auto_repair` is off or this member is the only voter.
pub fn open<D: Disk>(
    found: FoundStore,
    backend: Arc<dyn Backend>,
    mut disk: D,
    options: &BootOptions,
    rng: &mut fastrand::Rng,
) -> Result<OpenedStorage<D>, BootError> {
    let mut open_wal = |disk, store: Option<&Store>| {
        Wal::open_for_repair(disk, options.wal.clone(), store.map(checkpoint), rng.fork())
    };
    let store = match found {
        FoundStore::Opened(store) => *store,
        FoundStore::Unreadable { members } => {
            let (wal, recovered) = open_wal(disk, None)?;
            let store = damaged_store(backend, members, &recovered, options);
            return finish_opening(store, wal, recovered, options);
        }
    };

    if !options.auto_repair
        && let Some(damage) = wal::peek_correction(&mut disk, checkpoint(&store))?
    {
        return Err(WalError::Damaged(damage).into());
    }

    let (wal, recovered) = open_wal(disk, Some(&store))?;
    let has_gap = matches!(recovered.loss, Some(WalDamage::Gap { .. }))
        || recovered.start.index > store.applied().index;
    let has_peers = recovered.members.members().any(|id| id != options.wal.member);
    if !has_gap || !has_peers || !options.auto_repair {
        return finish_opening(store, wal, recovered, options);
    }

    // Giving up the store keeps the right to vote, but only if the rest of the WAL is complete.
    let (wal, recovered) = open_wal(wal.into_disk(), None)?;
    if recovered.loss.is_some() && store.receive_mark().is_none() {
        let (wal, recovered) = open_wal(wal.into_disk(), Some(&store))?;
        return finish_opening(store, wal, recovered, options);
    }

    let store = damaged_store(backend, store.outline().members, &recovered, options);
    let opened = finish_opening(store, wal, recovered, options)?;
    Ok(OpenedStorage { is_store_outdated: true, ..opened })
}

fn checkpoint(store: &Store) -> StoreCheckpoint<'_> {
    StoreCheckpoint {
        applied: store.applied().index,
        catching_up: store.receive_mark().is_some(),
        members: store.membership(),
    }
}

/// Stands in for a store that has applied the entries before the recovered log.
fn damaged_store(
    backend: Arc<dyn Backend>,
    members: Vec<(NodeId, Bytes)>,
    recovered: &Recovered,
    options: &BootOptions,
) -> Store {
    let outline = StoreOutline {
        cluster: options.wal.cluster,
        applied: recovered.start,
        membership: recovered.start_members.clone(),
        members,
    };
    Store::damaged(backend, options.store, outline)
}

fn finish_opening<D: Disk>(
    store: Store,
    mut wal: Wal<D>,
    mut recovered: Recovered,
    options: &BootOptions,
) -> Result<OpenedStorage<D>, BootError> {
    if let Some(loss) = &recovered.loss
        && !can_repair_wal(&recovered.members, options)
    {
        return Err(WalError::Damaged(loss.clone()).into());
    }

    let boot = reconcile(&store, RecoveredLog::take_from(&mut recovered))?;
    if let Some(start) = boot.log_start {
        wal.write(&[Record::LogStart(start)], store.membership())?;
        wal.sync()?;
    }
    Ok(OpenedStorage { store, wal, boot, recovered, is_store_outdated: false })
}

/// The only voter commits alone, so no learner is certain to have what it has lost.
fn can_repair_wal(members: &Membership, options: &BootOptions) -> bool {
    options.auto_repair && !members.voters.iter().eq([&options.wal.member])
}

/// The contents of the WAL at startup.
#[derive(Clone, Debug)]
pub struct RecoveredLog {
    pub hard_state: HardState,
    /// The entry before the first.
    pub start: EntryId,
    /// In order and without gaps, beginning after `start` or a later entry.
    pub entries: Vec<Entry>,
    /// The newest of them that is known to be committed.
    pub committed: Option<EntryId>,
    /// Set if entries or a vote may be lost.
    pub loss: Option<WalLoss>,
}

impl RecoveredLog {
    /// Leaves `recovered` without entries.
    pub fn take_from(recovered: &mut Recovered) -> RecoveredLog {
        let loss = recovered.loss.is_some().then(|| WalLoss {
            members: recovered.members.clone(),
            committed: recovered.newest_committed,
            includes_end: recovered.is_end_lost,
        });
        let Recovered { hard_state, start, committed, .. } = *recovered;
        RecoveredLog {
            hard_state,
            start,
            entries: mem::take(&mut recovered.entries),
            committed,
            loss,
        }
    }
}

/// The state with which a member starts.
#[derive(Debug)]
pub struct BootState {
    pub restored: InitialState,
    /// Set if the log does not have the store's last entry: write this start and sync it before
    /// anything else. After a loss, the replica's first write has the start instead.
    pub log_start: Option<EntryId>,
    /// The last entry that is known to be committed, by this board or by the members that sent what
    /// it holds.
    pub committed: EntryId,
}

/// The log begins after the end of the store, so the entries between them are lost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the store ends at entry {applied} but the WAL begins after {log_start}, so the entries in \
     between are missing. One of the two directories may have been restored from a copy. Restore \
     both from one snapshot, or rejoin the cluster"
)]
pub struct LogGap {
    pub applied: EntryId,
    pub log_start: EntryId,
}

/// Computes the startup state. If the log contains the store's last applied entry, the entries
/// after it are kept. Otherwise the log predates a catch-up of the store, and is reset to start
/// after that entry.
pub fn reconcile(store: &Store, log: RecoveredLog) -> Result<BootState, LogGap> {
    let applied = store.applied();
    let catching_up = store.receive_mark().is_some() || store.is_damaged();
    if log.start.index > applied.index {
        return Err(LogGap { applied, log_start: log.start });
    }

    let keeps_log = contains_entry(&log, applied);
    let log_start = if keeps_log || log.loss.is_some() { None } else { Some(applied) };
    let mut entries = if keeps_log { log.entries } else { Vec::new() };
    entries.retain(|entry| entry.index() > applied.index);

    // A store that is catching up applies nothing of its log.
    let commit_index = match log.committed {
        Some(committed) if keeps_log && !catching_up => committed.index.max(applied.index),
        _ => applied.index,
    };

    let restored = InitialState {
        hard_state: log.hard_state,
        applied,
        lineage: store.lineage().clone(),
        membership: store.membership().clone(),
        entries,
        committed: commit_index,
        catching_up,
        is_store_damaged: store.is_damaged(),
        loss: log.loss,
        starts: StartHistory::default(),
        has_lost_power: false,
    };
    let marked = log.committed.filter(|_| keeps_log).unwrap_or_default();
    Ok(BootState { restored, log_start, committed: jobs::known_committed(store).max(marked) })
}

/// Tells whether the log holds the entry `id`, or begins right after it.
fn contains_entry(log: &RecoveredLog, id: EntryId) -> bool {
    if log.start == id {
        return true;
    }

    let position = log.entries.binary_search_by_key(&id.index, Entry::index);
    position.is_ok_and(|position| log.entries[position].id == id)
}

#[cfg(test)]
mod tests {
    use solder_base::types::{Bugs, ClusterId, Index, Payload, Term};
    use solder_mvcc::store::Options;
    use test_support::store::{SimBackend, StoreExt as _};

    use super::*;

    fn entry(term: u64, index: u64) -> Entry {
        Entry { id: EntryId::new(term, index), payload: Payload::Empty }
    }

    /// A store that has applied entries 1 and 2 of term 1, and entry 3 of term 2.
    fn store() -> Store {
        let options =
            Options { pending_bytes_max: 1 << 20, flush_pages_max: 64, bugs: Bugs::default() };
        let mut store = Store::open(Arc::new(SimBackend::new()), options).unwrap();
        store.init(ClusterId(1), Membership::from_voters([NodeId(1)])).unwrap();

        for entry in [entry(1, 1), entry(1, 2), entry(2, 3)] {
            store.apply_fully(&entry).unwrap();
        }
        store
    }

    fn log(start: EntryId, entries: &[Entry]) -> RecoveredLog {
        let hard_state = HardState { term: Term(1), vote: None };
        RecoveredLog { hard_state, start, entries: entries.to_vec(), committed: None, loss: None }
    }

    #[test]
    fn committed_entries_are_known_after_a_restart() {
        let restored_commit = |entries: &[Entry], marked_index| {
            let mut log = log(EntryId::new(1, 1), entries);
            log.committed = Some(EntryId::new(2, marked_index));
            reconcile(&store(), log).unwrap().restored.committed
        };

        let matching = [entry(1, 2), entry(2, 3), entry(2, 4), entry(2, 5)];
        assert_eq!(restored_commit(&matching, 4), Index(4));
        assert_eq!(restored_commit(&matching, 3), Index(3), "the store has it");

        let diverged = [entry(1, 2), entry(1, 3), entry(2, 4)];
        assert_eq!(restored_commit(&diverged, 4), Index(3), "the log restarts");
    }

    #[test]
    fn entries_after_the_end_of_the_store_are_kept() {
        let log = log(EntryId::new(1, 1), &[entry(1, 2), entry(2, 3), entry(2, 4)]);

        let boot = reconcile(&store(), log).unwrap();

        assert_eq!(boot.log_start, None);
        assert_eq!(boot.restored.applied, EntryId::new(2, 3));
        assert_eq!(boot.restored.entries, [entry(2, 4)]);
        assert_eq!(boot.restored.hard_state.term, Term(1), "Raft raises it, and has it written");
    }

    #[test]
    fn a_log_from_before_the_store_caught_up_is_reset() {
        let diverged = vec![entry(1, 1), entry(1, 2), entry(1, 3), entry(1, 4)];
        let too_short = vec![entry(1, 1)];

        for entries in [diverged, too_short, Vec::new()] {
            let boot = reconcile(&store(), log(EntryId::default(), &entries)).unwrap();

            assert_eq!(boot.log_start, Some(EntryId::new(2, 3)));
            assert_eq!(boot.restored.entries, []);
        }
    }

    #[test]
    fn a_gap_between_store_and_log_is_an_error() {
        let log = log(EntryId::new(2, 4), &[entry(2, 5)]);

        let gap = reconcile(&store(), log).unwrap_err();

        assert_eq!(gap, LogGap { applied: EntryId::new(2, 3), log_start: EntryId::new(2, 4) });
    }
}
