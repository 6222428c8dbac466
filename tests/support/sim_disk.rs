//! A disk in memory that fails on demand, and loses unsynced data in a crash.
//!
//! ```text
//!   write --> live --sync--> durable
//!               ^               |
//!               +---- crash ----+   and, of what was not synced, some blocks or sectors; a torn block may be garbage
//! ```
//!
//! A handle is cheap to clone: the test keeps one while the log owns the other.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use solder_core::wal::{BLOCK, Disk, Slot};

const SECTOR: usize = 512;

#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<State>>);

/// The faults from now on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The capacity of all slots together.
    pub capacity_bytes: Option<u64>,
    pub write_fails: bool,
    pub read_fails: bool,
    /// The next syncs fail. A part of the data becomes durable then, and the rest never will.
    pub sync_fails: bool,
    /// The power fails after this many more changing operations, in the middle of the last one.
    pub power_for_verbs: Option<u64>,
}

/// The operations on this disk so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub writes: u64,
    pub bytes_written: u64,
    pub syncs: u64,
    pub allocations: u64,
    pub removals: u64,
}

#[derive(Default)]
struct State {
    files: BTreeMap<Slot, File>,
    faults: Faults,
    writes_need_room: bool,
    counts: Counts,
    /// Random numbers for a power failure in the middle of an operation.
    rng: Option<fastrand::Rng>,
}

#[derive(Clone, Default)]
struct File {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// The blocks that the next sync writes.
    dirty: BTreeSet<usize>,
    /// The blocks that a crash or a failed sync has left different on the disk.
    lost: BTreeSet<usize>,
}

impl SimDisk {
    pub fn new() -> SimDisk {
        SimDisk::default()
    }

    /// A disk that holds these files, durably.
    pub fn of(files: impl IntoIterator<Item = (Slot, Vec<u8>)>) -> SimDisk {
        let twin = SimDisk::new();
        twin.state().files =
            files.into_iter().map(|(slot, bytes)| (slot, File::durable(bytes))).collect();
        twin
    }

    /// The durable content.
    pub fn files(&self) -> Vec<(Slot, Vec<u8>)> {
        self.state().files.iter().map(|(&slot, file)| (slot, file.durable.clone())).collect()
    }

    pub fn set_faults(&self, faults: Faults) {
        let mut state = self.state();
        state.faults = faults;
        state.rng.get_or_insert_with(|| fastrand::Rng::with_seed(0));
    }

    /// Behaves like a full disk with copy-on-write: while this is set, writes fail for lack of
    /// space, and may have changed something.
    pub fn fill_for_writes(&self, is_full: bool) {
        self.state().writes_need_room = is_full;
    }

    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Changes the durable content without the log's knowledge.
    pub fn damage(&self, slot: Slot, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        let file = state.files.get_mut(&slot).expect("a slot that exists");
        change(&mut file.durable);
        *file = File::durable(std::mem::take(&mut file.durable));
    }

    /// The power fails and returns. Faults end, and each unsynced block now holds the old data, the
    /// new data, sectors of both, or garbage.
    pub fn crash(&self, rng: &mut fastrand::Rng) {
        let mut state = self.state();
        state.faults = Faults { capacity_bytes: state.faults.capacity_bytes, ..Faults::default() };
        state.rng = Some(rng.fork());
        for file in state.files.values_mut() {
            file.settle_some(rng, true);
            file.reload();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no test panics inside the disk")
    }
}

impl File {
    fn durable(bytes: Vec<u8>) -> File {
        File { live: bytes.clone(), durable: bytes, ..File::default() }
    }

    /// Makes some of the changed blocks durable, and reverts the others.
    fn settle_some(&mut self, rng: &mut fastrand::Rng, may_tear: bool) {
        // Half of all crashes find either nothing or everything written. The others find a part.
        let all_or_nothing = rng.bool().then(|| rng.u8(1..3));
        for block in std::mem::take(&mut self.dirty) {
            self.lost.insert(block);
            let range = self.bytes_of(block);
            match all_or_nothing.unwrap_or_else(|| rng.u8(..if may_tear { 8 } else { 4 })) {
                0 | 1 => {}
                4 | 5 => tear(&mut self.durable[range.clone()], &self.live[range], rng),
                6 => garble(&mut self.durable[range], rng),
                _ => self.durable[range.clone()].copy_from_slice(&self.live[range]),
            }
        }
    }

    fn sync(&mut self) {
        for block in std::mem::take(&mut self.dirty) {
            let range = self.bytes_of(block);
            self.durable[range.clone()].copy_from_slice(&self.live[range]);
        }
    }

    /// Makes reads return what is on the disk. No block may be dirty.
    fn reload(&mut self) {
        for block in std::mem::take(&mut self.lost) {
            let range = self.bytes_of(block);
            self.live[range.clone()].copy_from_slice(&self.durable[range]);
        }
    }

    fn bytes_of(&self, block: usize) -> Range<usize> {
        let at = block * BLOCK as usize;
        at..self.live.len().min(at + BLOCK as usize)
    }
}

fn tear(old: &mut [u8], new: &[u8], rng: &mut fastrand::Rng) {
    for (old, new) in old.chunks_mut(SECTOR).zip(new.chunks(SECTOR)) {
        if rng.bool() {
            old.copy_from_slice(new);
        }
    }
}

fn garble(block: &mut [u8], rng: &mut fastrand::Rng) {
    match rng.u8(..3) {
        0 => block.fill(0),
        1 => block.fill(0xff),
        _ => rng.fill(block),
    }
}

impl State {
    /// Begins a changing operation. Returns an error if the power is off, and false if it fails in
    /// the middle.
    fn powered(&mut self) -> io::Result<bool> {
        match &mut self.faults.power_for_verbs {
            None => Ok(true),
            Some(0) => Err(io::Error::other("the power is off")),
            Some(left) => {
                *left -= 1;
                Ok(*left > 0)
            }
        }
    }

    fn chance(&mut self) -> &mut fastrand::Rng {
        self.rng.get_or_insert_with(|| fastrand::Rng::with_seed(0))
    }

    fn file(&mut self, slot: Slot) -> io::Result<&mut File> {
        self.files.get_mut(&slot).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn space_for(&self, bytes: u64) -> bool {
        let used: u64 = self.files.values().map(|file| file.live.len() as u64).sum();
        self.faults.capacity_bytes.is_none_or(|capacity| used + bytes <= capacity)
    }
}

fn off() -> io::Error {
    io::Error::other("the power went")
}

impl Disk for SimDisk {
    fn list(&mut self) -> io::Result<Vec<(Slot, u64)>> {
        let state = self.state();
        Ok(state.files.iter().map(|(&slot, file)| (slot, file.live.len() as u64)).collect())
    }

    fn allocate(&mut self, slot: Slot, bytes: u64) -> io::Result<()> {
        let mut state = self.state();
        assert!(!state.files.contains_key(&slot), "slot {slot} is allocated twice");
        let powered = state.powered()?;
        if !state.space_for(bytes) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.counts.allocations += 1;
        if powered || state.chance().bool() {
            state.files.insert(
                slot,
                File::durable(vec![0; usize::try_from(bytes).expect("a small segment")]),
            );
        }
        if powered { Ok(()) } else { Err(off()) }
    }

    fn read(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut state = self.state();
        if state.faults.read_fails {
            return Err(io::Error::other("input/output error"));
        }
        let live = &state.file(slot)?.live;
        let range =
            usize::try_from(offset).ok().and_then(|offset| live.get(offset..)?.get(..buffer.len()));
        buffer.copy_from_slice(range.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write(&mut self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let whole = offset.is_multiple_of(BLOCK) && (bytes.len() as u64).is_multiple_of(BLOCK);
        assert!(whole, "{} bytes at {offset}", bytes.len());
        let mut state = self.state();
        let powered = state.powered()?;
        if state.faults.write_fails {
            return Err(io::Error::other("input/output error"));
        }
        let written = match state.writes_need_room {
            true => &bytes[..bytes.len() / 2 / BLOCK as usize * BLOCK as usize],
            false => bytes,
        };
        state.counts.writes += 1;
        state.counts.bytes_written += written.len() as u64;
        let at = usize::try_from(offset).expect("a small segment");
        let file = state.file(slot)?;
        let range =
            file.live.get_mut(at..at + written.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        range.copy_from_slice(written);
        file.dirty.extend(at / BLOCK as usize..(at + written.len()) / BLOCK as usize);
        if state.writes_need_room {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if powered { Ok(()) } else { Err(off()) }
    }

    fn sync(&mut self, slot: Slot) -> io::Result<()> {
        let mut state = self.state();
        let powered = state.powered()?;
        state.counts.syncs += 1;
        if !powered {
            return Err(off());
        }
        if state.faults.sync_fails {
            let mut rng = state.chance().fork();
            state.file(slot)?.settle_some(&mut rng, false);
            return Err(io::Error::other("input/output error"));
        }
        state.file(slot)?.sync();
        Ok(())
    }

    fn sync_and_drop_cache(&mut self, slot: Slot) -> io::Result<()> {
        self.sync(slot)?;
        let mut state = self.state();
        let file = state.file(slot)?;
        file.reload();
        Ok(())
    }

    fn remove(&mut self, slot: Slot) -> io::Result<()> {
        let mut state = self.state();
        let powered = state.powered()?;
        state.counts.removals += 1;
        if powered || state.chance().bool() {
            state.files.remove(&slot).ok_or(io::ErrorKind::NotFound)?;
        }
        if powered { Ok(()) } else { Err(off()) }
    }

    fn file(&self, slot: Slot) -> String {
        format!("wal/{slot}.seg")
    }

    fn directory(&self) -> String {
        "wal".into()
    }
}
