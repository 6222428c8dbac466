//! An in-memory disk for the write-ahead log (WAL). It fails on demand, and loses unsynced data in
//! a power cut.
//!
//! The WAL identifies each of its files by a number, the *slot*. The disk keeps two copies of each
//! file, as a kernel does:
//!
//! ```text
//!   write --> cache --sync--> durable
//!               ^                |
//!               +----- crash ----+
//! ```
//!
//! Reads use the cache. In a crash, each unsynced block is lost, written, torn (some sectors are
//! old and some are new), or filled with garbage.
//!
//! A failed sync leaves the cache as it is, so a read can return data that never reached the disk.
//! Only a crash or `drop_cache` reveals the difference. Files never grow: `allocate`
//! creates a durable file at its final size, so `capacity_bytes` limits only `allocate`.
//!
//! [`SimDisk::inject_damage`] changes synced data, as a worn SD card does.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::{io, mem};

use fastrand::Rng;
use rustix::io::Errno;
use solder_wal::{Disk, Slot};

use crate::wal::BLOCK;

/// The unit in which a block can be torn.
const SECTOR: usize = 512;

/// Each batch of the WAL starts with these bytes.
const BATCH_MAGIC: &[u8] = b"SolderBt";

/// A handle to the disk. Clones share the disk, so a test can keep one while the WAL owns another.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

/// How the disk misbehaves. By default, it works and has unlimited space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The limit for the total size of all files.
    pub capacity_bytes: Option<u64>,
    pub write_fails: bool,
    pub read_fails: bool,
    /// A failed sync makes some blocks durable. The others stay in the cache, but no later sync
    /// writes them. Linux behaves like this.
    pub sync_fails: bool,
    /// With `Some(n)`, the power fails in the middle of the nth operation from now. Reads do not
    /// count. All later operations fail too, until [`SimDisk::crash`] restores the power.
    pub operations_until_power_cut: Option<u64>,
}

/// What a worn SD card does to a synced block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    FlippedBit,
    ZeroedBlock,
    /// The block has the content from before its last write.
    StaleBlock,
    /// Reads fail with `EIO` until the block is written again.
    UnreadableBlock,
}

impl DamageKind {
    pub fn random(rng: &mut Rng) -> DamageKind {
        use DamageKind::{FlippedBit, StaleBlock, UnreadableBlock, ZeroedBlock};
        [FlippedBit, ZeroedBlock, StaleBlock, UnreadableBlock][usize::from(rng.u8(..4))]
    }
}

/// How often the disk has been used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub writes: u64,
    pub bytes_written: u64,
    pub syncs: u64,
    pub allocations: u64,
    pub removals: u64,
}

impl SimDisk {
    pub fn new() -> SimDisk {
        SimDisk::default()
    }

    /// Creates a disk on which these files are durable.
    pub fn with_files(files: impl IntoIterator<Item = (Slot, Vec<u8>)>) -> SimDisk {
        let disk = SimDisk::new();
        for (slot, bytes) in files {
            disk.state().files.insert(slot, File::synced(bytes));
        }
        disk
    }

    /// Returns the durable content of all files.
    pub fn files(&self) -> Vec<(Slot, Vec<u8>)> {
        self.state().files.iter().map(|(&slot, file)| (slot, file.durable.clone())).collect()
    }

    pub fn set_faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    /// Simulates a full copy-on-write file system, which needs space even to overwrite data. While
    /// `is_full` is set, each write stores the first half of its blocks and then fails.
    pub fn set_full_for_writes(&self, is_full: bool) {
        self.state().is_full_for_writes = is_full;
    }

    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Changes the durable content of a file, and discards its unsynced writes.
    pub fn damage(&self, slot: Slot, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        let file = state.files.get_mut(&slot).expect("the slot exists");
        change(&mut file.durable);
        *file = File::synced(mem::take(&mut file.durable));
    }

    /// Damages a random block that was written to this disk, and returns its file and offset. The
    /// cache hides a changed block until it is dropped. Returns `None` if no block qualifies.
    ///
    /// However often this is called, the WAL can detect the result. To that end, the last synced
    /// batch gets at most one flipped bit, and its segment keeps one copy of its header.
    pub fn inject_damage(&self, kind: DamageKind, rng: &mut Rng) -> Option<(Slot, u64)> {
        let mut state = self.state();
        let last = state.last_synced_batch?;
        let mut blocks = state.blocks_before(last);
        if kind == DamageKind::FlippedBit && !last.is_damaged {
            blocks.push((last.slot, last.block));
        }
        if blocks.is_empty() {
            return None;
        }

        let (slot, block) = blocks[rng.u32(..blocks.len() as u32) as usize];
        let is_last = (slot, block) == (last.slot, last.block);
        if is_last {
            state.last_synced_batch = Some(BatchWrite { is_damaged: true, ..last });
        }
        state.file(slot).ok()?.damage(block, if is_last { SECTOR } else { BLOCK }, kind, rng);
        Some((slot, (block * BLOCK) as u64))
    }

    /// Undoes the last `count` batches and all later writes, although they were synced. Call it
    /// after [`SimDisk::crash`].
    pub fn lose_last_batches(&self, count: usize) {
        let mut state = self.state();
        let mut times: Vec<u64> = state.files.values().flat_map(File::batch_times).collect();
        times.sort_unstable();
        let Some(&since) = times.get(times.len().saturating_sub(count)) else { return };

        state.last_synced_batch = None;
        for file in state.files.values_mut() {
            file.undo_writes(since);
        }
    }

    /// Makes reads of the block at `offset` fail with `EIO`, until it is written again.
    pub fn make_unreadable(&self, slot: Slot, offset: usize) {
        self.state().file(slot).expect("the slot exists").unreadable_blocks.insert(offset / BLOCK);
    }

    /// Returns the content of the files that the WAL has set aside.
    pub fn set_aside_files(&self) -> Vec<(Slot, Vec<u8>)> {
        self.state().set_aside.clone().into_iter().collect()
    }

    /// Cuts and restores the power. This clears all faults except the capacity.
    pub fn crash(&self, rng: &mut Rng) {
        let mut state = self.state();
        state.faults = Faults { capacity_bytes: state.faults.capacity_bytes, ..Faults::default() };
        state.rng = Some(rng.fork());
        state.unsynced_batch = None;
        for file in state.files.values_mut() {
            file.sync_partially(Interruption::PowerCut, rng);
            file.drop_cache();
        }
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().expect("not poisoned")
    }
}

impl Disk for SimDisk {
    fn list(&mut self) -> io::Result<Vec<(Slot, u64)>> {
        let state = self.state();
        Ok(state.files.iter().map(|(&slot, file)| (slot, file.cache.len() as u64)).collect())
    }

    fn allocate(&mut self, slot: Slot, bytes: u64, content: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        assert!(!state.files.contains_key(&slot), "slot {slot} is allocated twice");
        let power = state.begin_operation()?;
        if !state.has_space_for(bytes) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        state.counts.allocations += 1;
        if state.takes_effect(power) {
            let length = usize::try_from(bytes).expect("the file fits in memory");
            state.files.insert(slot, File::synced(vec![0; length]));
            state.fill_new_file(slot, content)?;
        }
        power.result()
    }

    fn read(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut state = self.state();
        if state.faults.read_fails {
            return Err(io_error());
        }

        let File { cache, unreadable_blocks, .. } = state.file(slot)?;
        let blocks = offset as usize / BLOCK..(offset as usize + buffer.len()).div_ceil(BLOCK);
        if unreadable_blocks.range(blocks).next().is_some() {
            return Err(Errno::IO.into());
        }

        let rest = usize::try_from(offset).ok().and_then(|offset| cache.get(offset..));
        let source = rest.and_then(|rest| rest.get(..buffer.len()));
        buffer.copy_from_slice(source.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write(&mut self, slot: Slot, offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).expect("the file fits in memory");
        let is_aligned = offset.is_multiple_of(BLOCK) && bytes.len().is_multiple_of(BLOCK);
        assert!(is_aligned, "unaligned write of {} bytes at {offset}", bytes.len());

        let mut state = self.state();
        let power = state.begin_operation()?;
        if state.faults.write_fails {
            return Err(io_error());
        }
        if state.is_full_for_writes {
            let blocks = bytes.len() / BLOCK;
            bytes = &bytes[..blocks / 2 * BLOCK];
        }

        state.counts.writes += 1;
        state.counts.bytes_written += bytes.len() as u64;
        state.write(slot, offset, bytes)?;

        if state.is_full_for_writes {
            state.unsynced_batch = None;
            return Err(io::ErrorKind::StorageFull.into());
        }
        power.result()
    }

    fn sync(&mut self, slot: Slot) -> io::Result<()> {
        let mut state = self.state();
        let power = state.begin_operation()?;
        state.counts.syncs += 1;
        // If the power fails during a sync, the blocks stay dirty, and `crash` decides their fate.
        power.result()?;

        if state.faults.sync_fails {
            state.unsynced_batch = None;
            let mut rng = state.rng().fork();
            state.file(slot)?.sync_partially(Interruption::FailedSync, &mut rng);
            return Err(io_error());
        }
        state.sync(slot)
    }

    fn drop_cache(&mut self, slot: Slot) -> io::Result<()> {
        self.state().file(slot)?.drop_cache();
        Ok(())
    }

    fn remove(&mut self, slot: Slot) -> io::Result<()> {
        let mut state = self.state();
        let power = state.begin_operation()?;

        state.counts.removals += 1;
        if state.takes_effect(power) {
            state.files.remove(&slot).ok_or(io::ErrorKind::NotFound)?;
        }
        power.result()
    }

    fn set_aside(&mut self, slot: Slot) -> io::Result<()> {
        let mut state = self.state();
        let power = state.begin_operation()?;

        if state.takes_effect(power) {
            let file = state.files.remove(&slot).ok_or(io::ErrorKind::NotFound)?;
            state.set_aside.insert(slot, file.durable);
        }
        power.result()
    }

    fn remove_set_aside(&mut self) -> io::Result<bool> {
        let mut state = self.state();
        if state.set_aside.is_empty() {
            return Ok(false);
        }

        let power = state.begin_operation()?;
        if state.takes_effect(power) {
            state.set_aside.clear();
        }
        power.result().map(|()| true)
    }

    fn file(&self, slot: Slot) -> String {
        format!("wal/{slot}.seg")
    }

    fn directory(&self) -> String {
        "wal".into()
    }
}

fn io_error() -> io::Error {
    io::Error::other("input/output error")
}

#[derive(Default)]
struct DiskState {
    files: BTreeMap<Slot, File>,
    set_aside: BTreeMap<Slot, Vec<u8>>,
    /// Counts all writes, to give them an order.
    clock: u64,
    unsynced_batch: Option<BatchWrite>,
    last_synced_batch: Option<BatchWrite>,
    faults: Faults,
    is_full_for_writes: bool,
    counts: Counts,
    /// Decides the effect of an interrupted operation. Each crash seeds it again.
    rng: Option<Rng>,
}

/// Where and when the WAL has written a batch.
#[derive(Clone, Copy)]
struct BatchWrite {
    slot: Slot,
    block: usize,
    time: u64,
    is_damaged: bool,
}

impl DiskState {
    fn write(&mut self, slot: Slot, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.clock += 1;
        let time = self.clock;
        if bytes.starts_with(BATCH_MAGIC) {
            let block = offset / BLOCK;
            self.unsynced_batch = Some(BatchWrite { slot, block, time, is_damaged: false });
        }
        self.file(slot)?.write(offset, bytes, time)
    }

    fn sync(&mut self, slot: Slot) -> io::Result<()> {
        self.file(slot)?.sync();
        if let Some(batch) = self.unsynced_batch.take_if(|batch| batch.slot == slot) {
            self.last_synced_batch = Some(batch);
        }
        Ok(())
    }

    fn fill_new_file(&mut self, slot: Slot, content: &[u8]) -> io::Result<()> {
        for (block, bytes) in content.chunks(BLOCK).enumerate() {
            self.write(slot, block * BLOCK, bytes)?;
        }
        self.sync(slot)
    }

    /// The blocks that were written before `batch`, except for the second copy of its header.
    fn blocks_before(&self, batch: BatchWrite) -> Vec<(Slot, usize)> {
        let mut blocks = Vec::new();
        for (&slot, file) in &self.files {
            let earlier = file.last_writes.iter().filter(|(_, write)| write.time < batch.time);
            blocks.extend(earlier.map(|(&block, _)| (slot, block)));
        }
        blocks.retain(|&block| block != (batch.slot, 1));
        blocks
    }

    /// Counts an operation towards the planned power cut. Fails if the power is already off.
    fn begin_operation(&mut self) -> io::Result<Power> {
        match &mut self.faults.operations_until_power_cut {
            None => Ok(Power::On),
            Some(0) => Err(io::Error::other("the power is off")),
            Some(remaining) => {
                *remaining -= 1;
                Ok(if *remaining == 0 { Power::Failing } else { Power::On })
            }
        }
    }

    /// An atomic operation that a power cut interrupts takes effect half of the time.
    fn takes_effect(&mut self, power: Power) -> bool {
        power == Power::On || self.rng().bool()
    }

    fn rng(&mut self) -> &mut Rng {
        self.rng.get_or_insert_with(|| Rng::with_seed(0))
    }

    fn file(&mut self, slot: Slot) -> io::Result<&mut File> {
        self.files.get_mut(&slot).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn has_space_for(&self, bytes: u64) -> bool {
        let files = self.files.values().map(|file| &file.cache).chain(self.set_aside.values());
        let used: u64 = files.map(|file| file.len() as u64).sum();
        self.faults.capacity_bytes.is_none_or(|capacity| used + bytes <= capacity)
    }
}

/// The power supply during one operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Power {
    On,
    /// The power fails in the middle of the operation.
    Failing,
}

impl Power {
    fn result(self) -> io::Result<()> {
        match self {
            Power::On => Ok(()),
            Power::Failing => Err(io::Error::other("the power failed")),
        }
    }
}

#[derive(Clone, Default)]
struct File {
    cache: Vec<u8>,
    durable: Vec<u8>,
    /// The blocks that the next sync writes.
    dirty_blocks: BTreeSet<usize>,
    /// The blocks that count as clean but may differ from the disk, after damage or an interrupted
    /// sync.
    stale_blocks: BTreeSet<usize>,
    unreadable_blocks: BTreeSet<usize>,
    last_writes: BTreeMap<usize, BlockWrite>,
}

#[derive(Clone, Default)]
struct BlockWrite {
    time: u64,
    old_content: Vec<u8>,
}

impl File {
    fn synced(bytes: Vec<u8>) -> File {
        File { cache: bytes.clone(), durable: bytes, ..File::default() }
    }

    fn write(&mut self, offset: usize, bytes: &[u8], time: u64) -> io::Result<()> {
        let end = offset + bytes.len();
        let target = self.cache.get_mut(offset..end).ok_or(io::ErrorKind::UnexpectedEof)?;
        target.copy_from_slice(bytes);

        for block in offset / BLOCK..end / BLOCK {
            self.dirty_blocks.insert(block);
            self.stale_blocks.remove(&block);
            self.unreadable_blocks.remove(&block);
            let old_content = self.durable[self.byte_range(block)].to_vec();
            self.last_writes.insert(block, BlockWrite { time, old_content });
        }
        Ok(())
    }

    fn batch_times(&self) -> impl Iterator<Item = u64> {
        let is_batch = |block| self.durable[self.byte_range(block)].starts_with(BATCH_MAGIC);
        self.last_writes
            .iter()
            .filter(move |(block, _)| is_batch(**block))
            .map(|(_, write)| write.time)
    }

    fn undo_writes(&mut self, since: u64) {
        for (&block, write) in self.last_writes.iter().filter(|(_, write)| write.time >= since) {
            let range = self.byte_range(block);
            self.durable[range.clone()].copy_from_slice(&write.old_content);
            self.cache[range].copy_from_slice(&write.old_content);
        }
        self.last_writes.retain(|_, write| write.time < since);
    }

    /// A flipped bit lies within the first `flip_bytes` of the block, and before its final zeros.
    fn damage(&mut self, block: usize, flip_bytes: usize, kind: DamageKind, rng: &mut Rng) {
        let range = self.byte_range(block);
        let bytes = &mut self.durable[range];
        match kind {
            DamageKind::FlippedBit => {
                let last = bytes[..flip_bytes].iter().rposition(|&byte| byte != 0).unwrap_or(0);
                bytes[rng.u32(..=last as u32) as usize] ^= 1 << rng.u8(..8);
            }
            DamageKind::ZeroedBlock => bytes.fill(0),
            DamageKind::StaleBlock => bytes.copy_from_slice(&self.last_writes[&block].old_content),
            DamageKind::UnreadableBlock => {
                self.unreadable_blocks.insert(block);
            }
        }
        self.stale_blocks.insert(block);
    }

    fn sync(&mut self) {
        for block in mem::take(&mut self.dirty_blocks) {
            let range = self.byte_range(block);
            self.durable[range.clone()].copy_from_slice(&self.cache[range]);
        }
    }

    /// Gives each dirty block a random outcome.
    fn sync_partially(&mut self, interruption: Interruption, rng: &mut Rng) {
        // Half of the time, either all blocks are lost or all are written.
        let common_outcome =
            if rng.bool() { Some(BlockOutcome::lost_or_written(rng)) } else { None };

        for block in mem::take(&mut self.dirty_blocks) {
            self.stale_blocks.insert(block);
            let range = self.byte_range(block);
            let durable = &mut self.durable[range.clone()];
            let cached = &self.cache[range];

            match common_outcome.unwrap_or_else(|| BlockOutcome::random(interruption, rng)) {
                BlockOutcome::Lost => {}
                BlockOutcome::Written => durable.copy_from_slice(cached),
                BlockOutcome::Torn => write_random_sectors(durable, cached, rng),
                BlockOutcome::Garbage => fill_with_garbage(durable, rng),
            }
        }
    }

    /// Makes reads return the durable content, except in dirty blocks.
    fn drop_cache(&mut self) {
        for block in mem::take(&mut self.stale_blocks) {
            let range = self.byte_range(block);
            self.cache[range.clone()].copy_from_slice(&self.durable[range]);
        }
    }

    fn byte_range(&self, block: usize) -> Range<usize> {
        let start = block * BLOCK;
        start..self.cache.len().min(start + BLOCK)
    }
}

/// Why dirty blocks were not all written.
#[derive(Clone, Copy)]
enum Interruption {
    FailedSync,
    PowerCut,
}

/// What is on the disk after the write of a block was interrupted.
#[derive(Clone, Copy)]
enum BlockOutcome {
    Lost,
    Written,
    Torn,
    Garbage,
}

impl BlockOutcome {
    fn lost_or_written(rng: &mut Rng) -> BlockOutcome {
        if rng.u8(1..3) == 1 { BlockOutcome::Lost } else { BlockOutcome::Written }
    }

    /// Only a power cut can tear or destroy a block.
    fn random(interruption: Interruption, rng: &mut Rng) -> BlockOutcome {
        use BlockOutcome::{Garbage, Lost, Torn, Written};

        // Repeats are weights. In a power cut, 3 of 8 blocks are written, 2 are lost, 2 are torn,
        // and 1 becomes garbage.
        let outcomes: &[BlockOutcome] = match interruption {
            Interruption::FailedSync => &[Lost, Lost, Written, Written],
            Interruption::PowerCut => &[Lost, Lost, Written, Written, Torn, Torn, Garbage, Written],
        };
        outcomes[usize::from(rng.u8(..outcomes.len() as u8))]
    }
}

fn write_random_sectors(durable: &mut [u8], cached: &[u8], rng: &mut Rng) {
    for (old, new) in durable.chunks_mut(SECTOR).zip(cached.chunks(SECTOR)) {
        if rng.bool() {
            old.copy_from_slice(new);
        }
    }
}

fn fill_with_garbage(block: &mut [u8], rng: &mut Rng) {
    match rng.u8(..3) {
        0 => block.fill(0),
        1 => block.fill(0xff),
        _ => rng.fill(block),
    }
}
