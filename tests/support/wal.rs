//! Helpers for tests of the write-ahead log (WAL): small WALs, sample records, and a model of what
//! a WAL should contain.
//!
//! A WAL consists of files, the segments. Each write adds one batch of records to a segment.

use std::fmt;

use solder_base::types::{
    Bugs, Bytes, ClusterId, Entry, EntryId, HardState, Index, Membership, NodeId, Payload,
    ProposalId, Term,
};
use solder_wal::{
    CheckStatus, Disk, Options, Record, Recovered, StoreCheckpoint, Wal, WalCheck, WalError,
};

pub const CLUSTER: ClusterId = ClusterId(0xc1);
pub const MEMBER: NodeId = NodeId(1);

/// The WAL writes whole blocks of this size.
pub const BLOCK: usize = solder_wal::BLOCK as usize;

/// A segment starts with two copies of its header, of one block each. Its batches follow.
pub const SEGMENT_HEADERS_BYTES: usize = 2 * BLOCK;

/// A batch starts with a header of this size. Its records follow.
pub const BATCH_HEADER_BYTES: usize = 40;

/// Returns options for segments of this many blocks, including the two header blocks.
pub fn options(segment_blocks: u32) -> Options {
    Options {
        segment_bytes: segment_blocks * BLOCK as u32,
        cluster: CLUSTER,
        member: MEMBER,
        bugs: Bugs::default(),
    }
}

/// Returns a cluster whose only voter is [`MEMBER`].
pub fn members() -> Membership {
    Membership::from_voters([MEMBER])
}

/// Opens or creates the WAL of a member whose store has applied the entries up to `applied`.
/// The checksums of new segments depend on `seed`.
pub fn open<D: Disk>(
    disk: D,
    options: &Options,
    applied: u64,
    seed: u64,
) -> Result<(Wal<D>, Recovered), WalError> {
    let members = members();
    let checkpoint =
        StoreCheckpoint { applied: Index(applied), catching_up: false, members: &members };
    Wal::open(disk, options.clone(), checkpoint, fastrand::Rng::with_seed(seed))
}

/// Like [`open`], for a store that has applied nothing, and with a fixed seed.
pub fn open_with_empty_store<D: Disk>(
    disk: D,
    options: &Options,
) -> Result<(Wal<D>, Recovered), WalError> {
    let applied = 0;
    let seed = 1;
    open(disk, options, applied, seed)
}

/// Like [`open`], but accepts a loss. Without `applied`, the store is unreadable.
pub fn open_for_repair<D: Disk>(
    disk: D,
    options: &Options,
    applied: Option<u64>,
    seed: u64,
) -> Result<(Wal<D>, Recovered), WalError> {
    let members = &members();
    let checkpoint = applied.map(|applied| StoreCheckpoint {
        applied: Index(applied),
        catching_up: false,
        members,
    });
    Wal::open_for_repair(disk, options.clone(), checkpoint, fastrand::Rng::with_seed(seed))
}

/// Checks an open WAL from start to end, in the smallest slices.
pub fn check_fully<D: Disk>(wal: &mut Wal<D>) -> Result<CheckStatus, WalError> {
    let mut check = WalCheck::default();
    loop {
        let status = wal.check(&mut check, 1)?;
        if status != CheckStatus::Unfinished {
            return Ok(status);
        }
    }
}

/// Makes the records durable.
pub fn write_and_sync<D: Disk>(wal: &mut Wal<D>, records: &[Record]) -> Result<(), WalError> {
    wal.write(records, &members())?;
    wal.sync()
}

/// Returns an entry with `bytes` bytes of data. The data depends on the term and the index, so a
/// test notices if the WAL mixes up two entries.
pub fn entry(term: u64, index: u64, bytes: usize) -> Record {
    let data: Vec<u8> = (0..bytes as u64).map(|i| (i * 31 + index * 7 + term) as u8).collect();
    let id = ProposalId { origin: MEMBER, number: index };
    let payload = Payload::Command { id, data: Bytes::from(data) };
    Record::Entry(Entry { id: EntryId::new(term, index), payload })
}

/// Returns a record of the current term, and of the node that got this member's vote.
pub fn hard_state(term: u64, vote: u64) -> Record {
    Record::HardState(HardState { term: Term(term), vote: Some(NodeId(vote)) })
}

/// Returns a record that says that this entry is committed.
pub fn commit_mark(term: u64, index: u64) -> Record {
    Record::Committed(EntryId::new(term, index))
}

/// The logical content of a WAL. A test applies the records that it writes to a model, and compares
/// the model with what the WAL recovers.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Model {
    pub hard_state: HardState,
    /// The entry before `entries`.
    pub start: EntryId,
    pub entries: Vec<Entry>,
}

impl Model {
    /// Changes the model as writing these records changes a WAL.
    pub fn append(&mut self, records: &[Record]) {
        for record in records {
            match record {
                Record::HardState(state) => self.hard_state = *state,
                Record::LogStart(id) => {
                    self.entries.clear();
                    self.start = *id;
                }
                Record::Entry(entry) => {
                    // An entry replaces all entries with the same or a higher index.
                    let kept = entry.index().0 - self.start.index.0 - 1;
                    self.entries.truncate(kept as usize);
                    self.entries.push(entry.clone());
                }
                Record::Committed(_) => {}
            }
        }
    }

    /// Returns what a WAL recovers if the store already has the entries up to `applied`.
    pub fn without_applied(&self, applied: u64) -> Model {
        let mut model = Model { entries: Vec::new(), ..*self };
        for entry in &self.entries {
            if entry.index() <= Index(applied) {
                model.start = entry.id;
            } else {
                model.entries.push(entry.clone());
            }
        }
        model
    }

    /// Compares everything except the term and vote.
    pub fn has_same_log(&self, other: &Model) -> bool {
        self.start == other.start && self.entries == other.entries
    }

    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.start, |entry| entry.id)
    }

    pub fn entry_ids(&self) -> Vec<EntryId> {
        self.entries.iter().map(|entry| entry.id).collect()
    }
}

impl From<Recovered> for Model {
    fn from(recovered: Recovered) -> Model {
        let Recovered { hard_state, start, entries, .. } = recovered;
        Model { hard_state, start, entries }
    }
}

/// Leaves out the payloads, which are too long to read.
impl fmt::Debug for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} after {} {:?}", self.hard_state, self.start, self.entry_ids())
    }
}
