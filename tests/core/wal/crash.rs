//! A random test of the WAL's recovery from crashes.
//!
//! Each seed simulates a process that opens the WAL, writes random records, and is killed or loses
//! power at a random disk operation. This repeats 25 times on the same disk. After each restart,
//! the WAL is compared with a model:
//!
//! - All synced records must be there.
//! - Unsynced records may be there, but only in whole batches and in order. A *batch* is the group
//!   of records that one sync covers.
//! - Nothing else may be there, and a crash never counts as damage.
//!
//! A second test also damages synced blocks. The same then holds, unless the WAL reports a loss. It
//! must keep reporting that loss until it has the vote that marks the member as rolled back.
//!
//! The write-ahead log (WAL) is a series of files (*segments*), each with two copies of a header.
//! `release` tells it which entries the store has saved, so that it can reuse their files, and
//! `ensure_spare` allocates the next file. Besides entries, its records are the term and vote
//! (`hard_state`), the commit index (`commit_mark`), and `LogStart`, which discards all entries.

use std::iter;

use fastrand::Rng;
use solder_base::types::{Bug, Bugs, EntryId, Index};
use solder_wal::{CheckStatus, Options, Record, Recovered, Wal, WalError};
use test_support::random;
use test_support::sim_disk::{DamageKind, Faults, SimDisk};
use test_support::wal::{
    BATCH_HEADER_BYTES, Model, SEGMENT_HEADERS_BYTES, check_fully, commit_mark, entry, hard_state,
    members, open, open_for_repair, options, write_and_sync,
};

const STARTS_PER_SEED: u64 = 25;
const WRITES_PER_START_MAX: u32 = 40;

/// A power cut interrupts one of the first this many disk operations of a recovery, or of a run.
const RECOVERY_OPERATIONS: u64 = 6;
const RUN_OPERATIONS: u64 = 60;

/// In a batch, each record is preceded by its length.
const RECORD_LENGTH_BYTES: usize = 4;

#[test]
fn nothing_synced_is_lost_and_nothing_is_invented() {
    random::run_seeds(random::seed_range(0..600), |seed| simulate(seed, Bugs::default()), |_| {});
}

#[test]
fn damage_loses_nothing_unless_a_loss_is_reported() {
    let seeds = random::seed_range(0..300);
    let count = seeds.end - seeds.start;

    let mut total = Coverage::default();
    random::run_seeds(seeds, simulate_damage, |run| total.add(run));

    let rarest = total.covered.min(total.losses).min(total.retirements);
    assert!(rarest >= count / 2, "{total:?}");
}

/// Checks that the simulation is harsh enough to reach the WAL's repair and reuse code.
#[test]
#[ignore = "slow"]
fn simulation_covers_all_cases() {
    const SEEDS: u64 = 300;

    let mut total = Coverage::default();
    random::run_seeds(0..SEEDS, |seed| simulate(seed, Bugs::default()), |run| total.add(run));

    let starts = SEEDS * STARTS_PER_SEED;
    // These are lower bounds for the test's coverage, and not limits of the WAL.
    assert!(total.torn_batches > starts / 200, "{total:?}");
    assert!(total.repaired_headers > starts / 1000, "{total:?}");
    // The total is a sum over the seeds, so this requires an average of over 10 writes per file.
    assert!(total.writes_per_file > SEEDS * 10, "{total:?}");
}

/// Each bug can be switched on in the WAL, to show that the simulation notices it: replaced entries
/// return after a restart, a last batch with a wrong CRC is accepted, or a batch rewrites the last
/// block of the previous batch.
#[test]
fn finds_every_deliberate_bug() {
    for bug in [Bug::TruncatedSuffixKept, Bug::TornBatchAccepted, Bug::BatchesShareBlock] {
        let is_found = (0..200).any(|seed| simulate(seed, Bugs::only(bug)).is_err());
        assert!(is_found, "no seed finds {bug:?}");
    }
}

fn simulate(seed: u64, bugs: Bugs) -> Result<Coverage, String> {
    let mut simulation = CrashSimulation::new(seed, bugs);
    for _ in 0..STARTS_PER_SEED {
        let (wal, recovered) = simulation.start()?;
        if let Some(damage) = recovered.loss.as_ref().or(recovered.damage.as_ref()) {
            return Err(format!("a crash counts as damage: {damage}"));
        }
        simulation.check_recovery(recovered)?;
        simulation.run_until_crash(wal);
    }

    let counts = simulation.disk.counts();
    let writes_per_file = counts.writes / counts.allocations.max(1);
    Ok(Coverage { writes_per_file, ..simulation.coverage })
}

fn simulate_damage(seed: u64) -> Result<Coverage, String> {
    let mut simulation = CrashSimulation::new(seed, Bugs::default());
    simulation.has_damage = true;

    for _ in 0..STARTS_PER_SEED {
        let (mut wal, recovered) = simulation.start()?;
        if recovered.loss.is_some() {
            wal = simulation.roll_back(wal, recovered)?;
        } else {
            simulation.check_recovery(recovered)?;
        }
        simulation.run_until_crash(wal);
        simulation.inject_damage();
    }
    Ok(simulation.coverage)
}

/// How often the interesting cases occurred.
#[derive(Clone, Copy, Debug, Default)]
struct Coverage {
    /// Starts that discarded an incomplete last batch.
    torn_batches: u64,
    /// Starts that repaired a copy of a segment header.
    repaired_headers: u64,
    /// A high number shows that files were reused.
    writes_per_file: u64,
    /// Starts that found covered damage.
    covered: u64,
    losses: u64,
    /// Checks of a running WAL that found damage.
    retirements: u64,
}

impl Coverage {
    fn add(&mut self, other: Coverage) {
        self.torn_batches += other.torn_batches;
        self.repaired_headers += other.repaired_headers;
        self.writes_per_file += other.writes_per_file;
        self.covered += other.covered;
        self.losses += other.losses;
        self.retirements += other.retirements;
    }
}

/// The simulated process was killed, or its disk lost power.
struct Crashed;

impl From<WalError> for Crashed {
    fn from(_: WalError) -> Crashed {
        Crashed
    }
}

struct CrashSimulation {
    disk: SimDisk,
    rng: Rng,
    options: Options,
    /// The content of the WAL at the last successful sync or recovery.
    synced: Model,
    /// The content after each batch that was written since then.
    unsynced: Vec<Model>,
    /// The index of the last entry that is durable in the imaginary store.
    applied: u64,
    term: u64,
    has_damage: bool,
    /// With damage: the content after each batch so far.
    history: Vec<Model>,
    coverage: Coverage,
}

/// Starting and crashing.
impl CrashSimulation {
    fn new(seed: u64, bugs: Bugs) -> CrashSimulation {
        let mut rng = Rng::with_seed(seed);
        let segment_blocks = rng.u32(4..12);
        CrashSimulation {
            disk: SimDisk::new(),
            rng,
            options: Options { bugs, ..options(segment_blocks) },
            synced: Model::default(),
            unsynced: Vec::new(),
            applied: 0,
            term: 1,
            has_damage: false,
            history: vec![Model::default()],
            coverage: Coverage::default(),
        }
    }

    /// Opens the WAL. If the power fails during recovery, the second attempt must succeed.
    fn start(&mut self) -> Result<(Wal<SimDisk>, Recovered), String> {
        self.maybe_cut_power_within(RECOVERY_OPERATIONS);
        let seed = self.rng.u64(..);
        if let Ok(opened) =
            open_for_repair(self.disk.clone(), &self.options, Some(self.applied), seed)
        {
            return Ok(opened);
        }

        // `crash` also restores the power, so the second attempt runs without faults.
        self.disk.crash(&mut self.rng);
        open_for_repair(self.disk.clone(), &self.options, Some(self.applied), seed)
            .map_err(|error| format!("cannot open the WAL: {error}"))
    }

    /// Checks that the WAL recovered one of the allowed states, and continues from that state.
    fn check_recovery(&mut self, recovered: Recovered) -> Result<(), String> {
        self.coverage.covered += u64::from(recovered.damage.is_some());
        self.coverage.torn_batches += u64::from(recovered.warning.is_some());
        self.coverage.repaired_headers += u64::from(!recovered.repaired.is_empty());

        // Recovery omits the entries that the store has applied, so compare without them.
        let actual = Model::from(recovered);
        let mut allowed = iter::once(&self.synced).chain(&self.unsynced);
        let Some(state) = allowed.find(|state| state.without_applied(self.applied) == actual)
        else {
            return Err(format!(
                "recovered {actual:?}, but expected {:?} or one of {:?}",
                self.synced, self.unsynced
            ));
        };

        // What one recovery has returned counts as synced: no later crash may take it away.
        self.synced = state.clone();
        self.unsynced.clear();
        Ok(())
    }

    fn run_until_crash(&mut self, mut wal: Wal<SimDisk>) {
        self.maybe_cut_power_within(RUN_OPERATIONS);
        for _ in 0..self.rng.u32(..WRITES_PER_START_MAX) {
            if self.append_random_records(&mut wal).is_err() {
                break;
            }
        }

        // Sometimes only the process dies, and the kernel keeps its unsynced writes.
        let has_power = self.one_in(4);
        if !has_power {
            self.disk.crash(&mut self.rng);
        }
        self.disk.set_faults(Faults::default());
    }

    /// Half of the time, plans a power cut during one of the next disk operations. The WAL then
    /// returns an error, which the test treats as a crash.
    fn maybe_cut_power_within(&mut self, operations: u64) {
        let mut faults = Faults::default();
        if self.rng.bool() {
            faults.operations_until_power_cut = Some(self.rng.u64(1..=operations));
        }
        self.disk.set_faults(faults);
    }
}

/// Damage and repair.
impl CrashSimulation {
    fn inject_damage(&mut self) {
        for _ in 0..self.rng.u8(..5) {
            self.disk.inject_damage(DamageKind::random(&mut self.rng), &mut self.rng);
        }
    }

    fn maybe_damage_and_check(&mut self, wal: &mut Wal<SimDisk>) -> Result<(), Crashed> {
        if !self.one_in(10) {
            return Ok(());
        }

        self.inject_damage();
        // The new segment may reuse a file with a bad block.
        while let CheckStatus::Damaged(_) = check_fully(wal)? {
            self.coverage.retirements += 1;
            wal.retire_segments(&members())?;
        }
        Ok(())
    }

    /// Writes the vote of a rolled-back member, and repeats that after each power cut.
    fn roll_back(
        &mut self,
        mut wal: Wal<SimDisk>,
        recovered: Recovered,
    ) -> Result<Wal<SimDisk>, String> {
        self.coverage.losses += 1;
        self.disk.set_faults(Faults::default());
        if open(self.disk.clone(), &self.options, self.applied, 0).is_ok() {
            return Err(format!("a strict open ignores {:?}", recovered.loss));
        }

        let prefix = Model::from(recovered);
        let had_log = |earlier: &Model| earlier.without_applied(self.applied).has_same_log(&prefix);
        if !prefix.entries.is_empty() && !self.history.iter().rev().any(had_log) {
            return Err(format!("the log never was {prefix:?}"));
        }

        self.term += 1;
        let vote = [hard_state(self.term, u64::MAX)];
        self.synced = prefix;
        self.synced.append(&vote);
        self.unsynced.clear();
        loop {
            self.maybe_cut_power_within(RECOVERY_OPERATIONS);
            if write_and_sync(&mut wal, &vote).is_ok() {
                return Ok(wal);
            }

            self.disk.crash(&mut self.rng);
            let (reopened, recovered) = self.start()?;
            wal = reopened;
            if recovered.loss.is_none() {
                return self.check_recovery(recovered).map(|()| wal);
            }
        }
    }
}

/// The workload.
impl CrashSimulation {
    fn append_random_records(&mut self, wal: &mut Wal<SimDisk>) -> Result<(), Crashed> {
        // A crash may keep the first few batches of this write, so each prefix is an allowed state.
        let records = self.random_records();
        let mut model = self.synced.clone();
        for batch in split_into_batches(&records, &self.options) {
            model.append(batch);
            self.unsynced.push(model.clone());
            if self.has_damage {
                self.history.push(model.without_applied(self.applied));
            }
        }

        wal.write(&records, &members())?;
        let is_killed_before_sync = self.one_in(10);
        if is_killed_before_sync {
            return Err(Crashed);
        }
        wal.sync()?;
        self.unsynced.clear();
        self.synced = model;

        self.maybe_apply_entries(wal);
        if self.has_damage {
            self.maybe_damage_and_check(wal)?;
        } else if self.rng.bool() {
            // Version 0.1 wrote the commit index without a sync. Such WALs must recover too.
            wal.write_unsynced_mark(self.synced.last())?;
        }
        Ok(wal.ensure_spare()?)
    }

    /// Returns true with a probability of 1 / `n`.
    fn one_in(&mut self, n: u8) -> bool {
        self.rng.u8(..n) == 0
    }

    /// Sometimes advances the store, which lets the WAL reuse segments.
    fn maybe_apply_entries(&mut self, wal: &mut Wal<SimDisk>) {
        let last_index = self.synced.last().index.0;
        if self.one_in(3) && last_index > self.applied {
            self.applied = self.rng.u64(self.applied..=last_index);
            wal.release(Index(self.applied));
        }
    }

    /// Returns records that Raft might write next.
    fn random_records(&mut self) -> Vec<Record> {
        let last_index = self.synced.last().index.0;
        if last_index < self.applied {
            // The store received a snapshot, but a crash lost the `LogStart` record.
            return vec![Record::LogStart(EntryId::new(self.term, self.applied))];
        }

        let mut records = Vec::new();
        match self.rng.u8(..20) {
            // An election.
            0..3 => {
                self.term += 1;
                let vote = self.rng.u64(1..4);
                records.push(hard_state(self.term, vote));
            }
            // The store receives a snapshot from a peer, and the log restarts after it.
            3 => {
                let snapshot_index = last_index + self.rng.u64(1..50);
                // The store has the snapshot before the WAL has the record. If a crash loses the
                // record, the store is ahead of the log, and the check above repairs that.
                self.applied = snapshot_index;
                return vec![Record::LogStart(EntryId::new(self.term, snapshot_index))];
            }
            _ => {}
        }

        records.extend(self.random_entries(last_index));
        if self.rng.bool() {
            // The model ignores commit marks. They must only not disturb the other records.
            records.push(commit_mark(self.term, last_index));
        }
        records
    }

    /// Returns entries that extend the log, or that replace some of its unapplied entries.
    fn random_entries(&mut self, last_index: u64) -> Vec<Record> {
        let truncates = self.one_in(4);
        let previous = if truncates { self.rng.u64(self.applied..=last_index) } else { last_index };
        // As in Raft, an entry's id determines the log up to that entry.
        self.term += u64::from(truncates);
        let count = [1, 1, 2, 5][self.rng.usize(..4)];

        let mut entries = Vec::new();
        for index in previous + 1..=previous + count {
            let bytes = match self.rng.u8(..10) {
                // Up to two blocks of 4096 bytes, so that a crash can tear an entry. It still fits
                // the smallest segment, whose four blocks include two for the headers.
                0 => self.rng.usize(..7000),
                1 => 0,
                _ => self.rng.usize(..400),
            };
            entries.push(entry(self.term, index, bytes));
        }
        entries
    }
}

/// Splits records as the WAL does: a batch takes as many records as fit into an empty segment.
fn split_into_batches<'a>(records: &'a [Record], options: &Options) -> Vec<&'a [Record]> {
    let capacity = options.segment_bytes as usize - SEGMENT_HEADERS_BYTES - BATCH_HEADER_BYTES;

    let mut batches = Vec::new();
    let mut batch_start = 0;
    let mut batch_bytes = 0;
    for (position, record) in records.iter().enumerate() {
        let record_bytes = RECORD_LENGTH_BYTES + postcard::to_vec(record).unwrap().len();
        if batch_bytes + record_bytes > capacity {
            batches.push(&records[batch_start..position]);
            batch_start = position;
            batch_bytes = 0;
        }
        batch_bytes += record_bytes;
    }
    batches.push(&records[batch_start..]);
    batches
}
