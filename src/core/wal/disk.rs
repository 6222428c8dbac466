//! The file system operations that the WAL needs.
//!
//! A `Disk` holds segments in numbered slots and does not interpret their bytes. All operations are
//! blocking and are never retried. `WalDirectory` is the real implementation. `SimDisk` in
//! `tests/support` can lose writes, tear them and fail on demand.
//!
//! The functions below the trait call a `Disk`, and turn its errors into a `WalError` that names
//! the operation and the file.

use std::io;

use super::directory::PendingSegment;
use super::error::{DiskOperation, WalError, is_full};

/// The number of a segment file: `00.seg`, `01.seg`, ... A slot is reused for many segments over
/// time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{_0:02}")]
pub struct Slot(pub u16);

/// Storage for WAL segments.
pub trait Disk {
    /// The slots that exist and their sizes in bytes, in order of their numbers.
    fn list(&mut self) -> io::Result<Vec<(Slot, u64)>>;

    /// Creates a slot of `bytes` bytes that holds `content` and then zeros, and syncs it along with
    /// its directory entry. The zeros are really written, not just reserved, so that overwriting
    /// them needs no new extents.
    ///
    /// Even after a crash, the slot either is complete or does not exist, so a short slot must be
    /// damaged. On a full disk this returns `StorageFull` or `QuotaExceeded` and leaves nothing
    /// behind.
    fn allocate(&mut self, slot: Slot, bytes: u64, content: &[u8]) -> io::Result<()>;

    /// Like `allocate`, but returns the work for another thread to do, so that this thread can keep
    /// writing. Returns `None` if the disk only supports `allocate`.
    fn allocate_later(&mut self, _: Slot, _bytes: u64) -> Option<PendingSegment> {
        None
    }

    /// Fills `buffer` from `offset`. Reading past the end fails with `UnexpectedEof`.
    fn read(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Overwrites whole existing blocks. Until `sync` returns, a crash may preserve any part of the
    /// write.
    fn write(&mut self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes all writes to the slot durable. Never retry after an error, because the state of the
    /// disk is then unknown.
    fn sync(&mut self, slot: Slot) -> io::Result<()>;

    /// Drops the slot's cached pages, except for unsynced writes, so that `read` returns what is
    /// really on the disk. The cache hides damage, and also pages whose write-back has failed.
    fn drop_cache(&mut self, slot: Slot) -> io::Result<()>;

    /// Returns whether the slot can be overwritten on a full disk. A copy-on-write file cannot, so
    /// it is replaced once the WAL no longer needs its entries.
    fn is_overwritten_in_place(&self, _: Slot) -> bool {
        true
    }

    /// Removes the slot, durably.
    fn remove(&mut self, slot: Slot) -> io::Result<()>;

    /// Like `remove`, but keeps the file under a name that all versions ignore.
    fn set_aside(&mut self, slot: Slot) -> io::Result<()>;

    /// Deletes the files that were set aside. Returns whether there were any.
    fn remove_set_aside(&mut self) -> io::Result<bool>;

    /// The file of a slot, for messages.
    fn file(&self, slot: Slot) -> String;

    /// The directory of all slots, for messages.
    fn directory(&self) -> String;
}

/// The part of a `Disk` that is needed to read segments.
pub(super) trait SlotReader {
    fn read_at(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    fn file_name(&self, slot: Slot) -> String;
}

impl<D: Disk> SlotReader for D {
    fn read_at(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read(slot, offset, buffer)
    }

    fn file_name(&self, slot: Slot) -> String {
        self.file(slot)
    }
}

/// Returns the slots that exist and their sizes in bytes.
pub(super) fn list_slots<D: Disk>(disk: &mut D) -> Result<Vec<(Slot, u64)>, WalError> {
    disk.list().map_err(|error| WalError::io(DiskOperation::List, disk.directory(), &error))
}

/// Reads `bytes` bytes at `offset` into a new buffer.
pub(super) fn read_slot<D: SlotReader>(
    disk: &mut D,
    slot: Slot,
    offset: u64,
    bytes: u64,
) -> Result<Vec<u8>, WalError> {
    let mut buffer = vec![0; usize::try_from(bytes).expect("one read fits in memory")];
    disk.read_at(slot, offset, &mut buffer)
        .map_err(|error| WalError::io(DiskOperation::Read, disk.file_name(slot), &error))?;
    Ok(buffer)
}

/// Creates a slot. Files that were set aside are deleted if the slot does not fit next to them.
pub(super) fn create_slot<D: Disk>(
    disk: &mut D,
    slot: Slot,
    bytes: u64,
    content: &[u8],
) -> Result<(), WalError> {
    let mut result = disk.allocate(slot, bytes, content);
    if result.as_ref().is_err_and(is_full) && remove_set_aside(disk)? {
        result = disk.allocate(slot, bytes, content);
    }

    match result {
        Ok(()) => Ok(()),
        Err(error) if is_full(&error) => Err(WalError::full(disk, bytes, error.to_string())),
        Err(error) => Err(WalError::io(DiskOperation::Allocate, disk.directory(), &error)),
    }
}

pub(super) fn remove_set_aside<D: Disk>(disk: &mut D) -> Result<bool, WalError> {
    disk.remove_set_aside().map_err(|error| {
        let files = format!("the damaged files in {}", disk.directory());
        WalError::io(DiskOperation::Remove, files, &error)
    })
}

pub(super) fn sync_slot<D: Disk>(disk: &mut D, slot: Slot) -> Result<(), WalError> {
    disk.sync(slot).map_err(|error| WalError::io(DiskOperation::Sync, disk.file(slot), &error))
}

pub(super) fn remove_slot<D: Disk>(disk: &mut D, slot: Slot) -> Result<(), WalError> {
    disk.remove(slot).map_err(|error| WalError::io(DiskOperation::Remove, disk.file(slot), &error))
}
