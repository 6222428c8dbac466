//! A view of a `Disk` on which truncated WAL files appear complete, with zeros for the missing
//! parts.
//!
//! The WAL's readers reject a file (a *slot*) that is shorter than its segment header says.
//! `solder wal salvage`, which cuts a damaged WAL at the damage, reads through this view instead.
//! It can then keep the records before the missing part.

use std::io;

use super::disk::{Disk, Slot};
use super::format::{BATCHES_START, BLOCK};
use super::header::{HeaderCopy, SegmentHeader};

/// Pads the results of `list` and `read`, and passes writes on unchanged.
pub(super) struct PaddedDisk<'a, D> {
    inner: &'a mut D,
}

impl<'a, D: Disk> PaddedDisk<'a, D> {
    pub(super) fn new(inner: &'a mut D) -> PaddedDisk<'a, D> {
        PaddedDisk { inner }
    }

    /// The slot's size without padding.
    pub(super) fn real_size(&mut self, slot: Slot) -> io::Result<u64> {
        for (listed, bytes) in self.inner.list()? {
            if listed == slot {
                return Ok(bytes);
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }

    /// The segment's size according to its header, or `real_bytes` if that is larger or there is no
    /// valid header.
    fn padded_size(&mut self, slot: Slot, real_bytes: u64) -> io::Result<u64> {
        let header_copies = real_bytes.min(BATCHES_START) / BLOCK;
        for copy in 0..header_copies {
            let mut block = [0; BLOCK as usize];
            self.inner.read(slot, copy * BLOCK, &mut block)?;

            if let HeaderCopy::Valid(header) = SegmentHeader::decode(&block) {
                return Ok(real_bytes.max(header.segment_bytes.into()));
            }
        }
        Ok(real_bytes)
    }
}

impl<D: Disk> Disk for PaddedDisk<'_, D> {
    fn list(&mut self) -> io::Result<Vec<(Slot, u64)>> {
        let mut slots = self.inner.list()?;
        for (slot, bytes) in &mut slots {
            *bytes = self.padded_size(*slot, *bytes)?;
        }
        Ok(slots)
    }

    fn read(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let available_bytes = self.real_size(slot)?.saturating_sub(offset);
        let present_bytes = available_bytes.min(buffer.len() as u64) as usize;
        let (present, missing) = buffer.split_at_mut(present_bytes);

        missing.fill(0);
        if !present.is_empty() {
            self.inner.read(slot, offset, present)?;
        }
        Ok(())
    }

    fn allocate(&mut self, slot: Slot, bytes: u64) -> io::Result<()> {
        self.inner.allocate(slot, bytes)
    }

    fn write(&mut self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.inner.write(slot, offset, bytes)
    }

    fn sync(&mut self, slot: Slot) -> io::Result<()> {
        self.inner.sync(slot)
    }

    fn sync_and_drop_cache(&mut self, slot: Slot) -> io::Result<()> {
        self.inner.sync_and_drop_cache(slot)
    }

    fn remove(&mut self, slot: Slot) -> io::Result<()> {
        self.inner.remove(slot)
    }

    fn file(&self, slot: Slot) -> String {
        self.inner.file(slot)
    }

    fn directory(&self) -> String {
        self.inner.directory()
    }
}
