//! A view of a `Disk` that returns zeros for the blocks that cannot be read, because the medium is
//! bad or the file is truncated. Checksums then reveal what is missing.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;

use rustix::io::Errno;

use crate::disk::{Disk, Slot, SlotReader};
use crate::error::WalDamage;
use crate::format::{BLOCK, block_start};

pub(crate) struct PaddedDisk<'a, D> {
    inner: &'a mut D,
    /// The offsets of the blocks that could not be read. They are not tried again, because a
    /// failing read can take seconds.
    unreadable: BTreeSet<(Slot, u64)>,
}

impl<'a, D: Disk> PaddedDisk<'a, D> {
    pub(crate) fn new(inner: &'a mut D) -> PaddedDisk<'a, D> {
        PaddedDisk { inner, unreadable: BTreeSet::new() }
    }

    /// The first block that could not be read so far.
    pub(crate) fn damage(&self) -> Option<WalDamage> {
        let &(slot, offset) = self.unreadable.first()?;
        self.damage_in(slot, offset..=offset)
    }

    /// Like `damage`, for the blocks at these offsets.
    pub(crate) fn damage_in(&self, slot: Slot, offsets: RangeInclusive<u64>) -> Option<WalDamage> {
        let blocks = (slot, block_start(*offsets.start()))..=(slot, *offsets.end());
        let &(_, offset) = self.unreadable.range(blocks).next()?;
        Some(WalDamage::at(self, slot, offset, "the block cannot be read".into()))
    }

    /// Returns false if a block in the range is unreadable.
    fn try_read(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<bool> {
        let blocks = (slot, block_start(offset))..(slot, offset + buffer.len() as u64);
        if self.unreadable.range(blocks).next().is_some() {
            return Ok(false);
        }

        match self.inner.read(slot, offset, buffer) {
            Ok(()) => Ok(true),
            Err(error) if is_damage(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl<D: Disk> SlotReader for PaddedDisk<'_, D> {
    fn read_at(&mut self, slot: Slot, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
        if self.try_read(slot, offset, buffer)? {
            return Ok(());
        }

        while !buffer.is_empty() {
            let bytes = buffer.len().min((BLOCK - offset % BLOCK) as usize);
            let (piece, rest) = buffer.split_at_mut(bytes);
            if !self.try_read(slot, offset, piece)? {
                piece.fill(0);
                self.unreadable.insert((slot, block_start(offset)));
            }
            buffer = rest;
            offset += bytes as u64;
        }
        Ok(())
    }

    fn file_name(&self, slot: Slot) -> String {
        self.inner.file(slot)
    }
}

/// File systems report their own failed checksums as `EBADMSG` or `EUCLEAN`. Other errors, such as
/// a missing permission, say nothing about the data.
fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof
        || matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}
