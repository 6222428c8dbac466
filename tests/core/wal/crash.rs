//! Random writes, power cuts at random points, and torn blocks. Everything that was synced must be
//! there. Everything else must be there batch by batch, complete or not at all. Nothing else may
//! appear.

use solder_base::types::{Bug, Bugs, EntryId};
use solder_core::wal::{DiskOperation, Options, Record, Recovered, Wal, WalError};
use test_support::random;
use test_support::sim_disk::{Faults, SimDisk};
use test_support::wal::{Model, entry, hard_state, members, open, options};

/// A board with its restarts.
struct Board {
    twin: SimDisk,
    rng: fastrand::Rng,
    options: Options,
    /// `durable` is what was certainly synced at some time, and `pending` the state after each
    /// batch that was written since.
    durable: Model,
    pending: Vec<Model>,
    /// The last entry that is durable in the store.
    applied: u64,
    term: u64,
    seen: Seen,
}

/// Counts of what the crashes left behind.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    torn: u32,
    headers: u32,
    lives: u32,
    reused: u32,
}

/// The error of a run, for the deliberate bugs.
type Verdict = Result<(), String>;

impl Board {
    fn new(seed: u64, bugs: Bugs) -> Board {
        let mut rng = fastrand::Rng::with_seed(seed);
        let options = Options { bugs, ..options(rng.u32(4..12)) };
        let (durable, pending) = (Model::default(), Vec::new());
        Board {
            twin: SimDisk::new(),
            rng,
            options,
            durable,
            pending,
            applied: 0,
            term: 1,
            seen: Seen::default(),
        }
    }

    /// Starts, works, and loses power during some operation.
    fn life(&mut self) -> Verdict {
        // Sometimes the power fails during the start.
        self.arm(6);
        let seed = self.rng.u64(..);
        let Ok((wal, recovered)) = open(self.twin.clone(), &self.options, self.applied, seed)
        else {
            self.twin.crash(&mut self.rng);
            let (wal, recovered) = open(self.twin.clone(), &self.options, self.applied, seed)
                .map_err(|error| format!("cannot open: {error}"))?;
            return self.work(wal, recovered);
        };
        self.work(wal, recovered)
    }

    fn arm(&mut self, verbs_max: u64) {
        let power_for_verbs = self.rng.bool().then(|| self.rng.u64(1..=verbs_max));
        self.twin.set_faults(Faults { power_for_verbs, ..Faults::default() });
    }

    fn check(&mut self, found: Model) -> Verdict {
        let mut candidates = std::iter::once(&self.durable).chain(&self.pending);
        let Some(now) = candidates.find(|model| model.beyond(self.applied) == found) else {
            return Err(format!(
                "found {found:?}, durable was {:?}, then {:?}",
                self.durable, self.pending
            ));
        };
        (self.durable, self.pending) = (now.clone(), Vec::new());
        Ok(())
    }

    fn work(&mut self, mut wal: Wal<SimDisk>, recovered: Recovered) -> Verdict {
        self.seen.lives += 1;
        self.seen.torn += u32::from(recovered.warning.is_some());
        self.seen.headers += u32::from(!recovered.repaired.is_empty());
        self.check(recovered.into())?;
        self.arm(60);
        for _ in 0..self.rng.u32(..40) {
            if self.turn(&mut wal).is_err() {
                break;
            }
        }
        // A killed process leaves its writes to the kernel. A power cut loses them.
        if self.rng.u8(..4) > 0 {
            self.twin.crash(&mut self.rng);
        }
        self.twin.set_faults(Faults::default());
        Ok(())
    }

    fn turn(&mut self, wal: &mut Wal<SimDisk>) -> Result<(), WalError> {
        let records = self.records();
        // A group may consist of several batches, and any number of the first ones may be durable.
        let mut model = self.durable.clone();
        for batch in batches(&records, &self.options) {
            model = model.with(batch);
            self.pending.push(model.clone());
        }
        wal.write(&records, &members())?;
        if self.rng.u8(..10) == 0 {
            return Err(WalError::Io {
                operation: DiskOperation::Write,
                file: String::new(),
                reason: String::new(),
            });
        }
        wal.sync()?;
        self.pending.clear();
        self.durable = model;
        self.apply(wal);
        if self.rng.bool() {
            wal.write_unsynced_mark(self.durable.last())?;
        }
        wal.ensure_spare()
    }

    fn apply(&mut self, wal: &mut Wal<SimDisk>) {
        let last = self.durable.last().index.0;
        if self.rng.u8(..3) == 0 && last > self.applied {
            self.applied = self.rng.u64(self.applied..=last);
            wal.release(solder_base::types::Index(self.applied));
        }
    }

    fn records(&mut self) -> Vec<Record> {
        let mut records = Vec::new();
        let last = self.durable.last().index.0;
        if last < self.applied {
            // The store was filled by a transfer, but the log does not know that yet, so it begins
            // anew.
            return vec![Record::LogStart(EntryId::new(self.term, self.applied))];
        }
        match self.rng.u8(..20) {
            0..3 => {
                self.term += 1;
                records.push(hard_state(self.term, self.rng.u64(1..4)));
            }
            // A transfer from a peer: the store now has more than the log.
            3 => {
                let at = EntryId::new(self.term, last + self.rng.u64(1..50));
                self.applied = self.applied.max(at.index.0);
                return vec![Record::LogStart(at)];
            }
            _ => {}
        }
        let truncates = self.rng.u8(..4) == 0;
        let next = if truncates { self.rng.u64(self.applied..=last) + 1 } else { last + 1 };
        let count = [1, 1, 2, 5][self.rng.usize(..4)];
        records.extend((0..count).map(|at| entry(self.term, next + at, self.size())));
        // The mark may be about any entry, since it does not change the log's content.
        records.extend(self.rng.bool().then(|| Record::Committed(EntryId::new(self.term, last))));
        records
    }

    fn size(&mut self) -> usize {
        match self.rng.u8(..10) {
            0 => self.rng.usize(..7000),
            1 => 0,
            _ => self.rng.usize(..400),
        }
    }
}

/// Splits a group according to the format: as many records as fit into an empty segment.
fn batches<'a>(mut records: &'a [Record], options: &Options) -> Vec<&'a [Record]> {
    let capacity = options.segment_bytes as usize - 2 * 4096 - 40;
    let mut batches = Vec::new();
    while !records.is_empty() {
        let mut bytes = 0;
        let fits = records.iter().take_while(|record| {
            bytes += 4 + postcard::to_stdvec(record).expect("a small record").len();
            bytes <= capacity
        });
        let (batch, rest) = records.split_at(fits.count());
        batches.push(batch);
        records = rest;
    }
    batches
}

fn run(seed: u64, bugs: Bugs) -> Result<Seen, String> {
    let mut board = Board::new(seed, bugs);
    for _ in 0..25 {
        board.life()?;
    }
    board.seen.reused =
        board.twin.counts().writes as u32 / board.twin.counts().allocations.max(1) as u32;
    Ok(board.seen)
}

/// Runs a few thousand seeds, or those of `SEEDS=first..end`.
#[test]
fn nothing_synced_is_lost_and_nothing_is_invented() {
    for seed in random::seed_range(0..600) {
        if let Err(what) = run(seed, Bugs::default()) {
            panic!("SEED={seed} cargo test --test core nothing_synced: {what}");
        }
    }
}

#[test]
fn the_crashes_cover_all_cases() {
    let seen: Vec<Seen> =
        (0..300).map(|seed| run(seed, Bugs::default()).expect("a good log")).collect();
    let sum = |count: fn(&Seen) -> u32| seen.iter().map(count).sum::<u32>();
    let (lives, torn, headers) =
        (sum(|seen| seen.lives), sum(|seen| seen.torn), sum(|seen| seen.headers));
    assert!(
        torn > lives / 200 && headers > lives / 1000,
        "{lives} lives, {torn} torn, {headers} headers"
    );
    assert!(sum(|seen| seen.reused) > 300 * 10, "writes for each segment that was made");
}

#[test]
fn the_deliberate_bugs_are_found() {
    for bug in [Bug::TruncatedSuffixKept, Bug::TornBatchAccepted, Bug::BatchesShareBlock] {
        assert!((0..200).any(|seed| run(seed, Bugs::only(bug)).is_err()), "{bug:?} is not found");
    }
}
