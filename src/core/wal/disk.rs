//! The few file-system operations that the log needs.
//!
//! A disk holds segments in numbered slots. All operations block, are complete when they return, and are never retried.
//! `Directory` is the real disk. `SimDisk` in `tests/support` loses, tears and fails on demand.
//!
//! Not here: what the bytes mean.

use std::io;

use super::directory::NewSlot;

/// A place for one segment: `00.seg`, `01.seg`, ...
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{_0:02}")]
pub struct Slot(pub u16);

/// Where segments are kept.
pub trait Disk {
    /// The slots that exist and their sizes in bytes, in order of their numbers.
    fn list(&mut self) -> io::Result<Vec<(Slot, u64)>>;

    /// Makes the slot: `bytes` zeros, written block by block (not only reserved, so that overwriting needs no new extents), and
    /// synced with its directory entry. Whatever happens, the slot then exists with its full size or not at all, so a short one
    /// is certainly damaged. Without space it returns `StorageFull` (or `QuotaExceeded`) and leaves nothing behind.
    fn allocate(&mut self, slot: Slot, bytes: u64) -> io::Result<()>;

    /// The same for another thread to do, so that this one can write meanwhile. `None`: this disk has only `allocate`.
    fn start(&mut self, _: Slot, _bytes: u64) -> Option<NewSlot> {
        None
    }

    /// Fills `buffer` from `offset`. Past the end: `UnexpectedEof`.
    fn read(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Overwrites existing whole blocks. They are durable only after `sync`; until then any part of them may be.
    fn write(&mut self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes all writes to the slot durable. After an error the state of the disk is unknown: never call it again then.
    fn sync(&mut self, slot: Slot) -> io::Result<()>;

    /// Makes `read` return what is on the medium, rather than what an earlier process wrote and never synced (or failed to sync:
    /// after a failed write-back Linux keeps showing the page as if it were on the disk).
    fn settle(&mut self, slot: Slot) -> io::Result<()>;

    /// Tells whether the slot can be written to on a full disk. If not, a new slot replaces it when the log does not need it.
    fn is_overwritten_in_place(&self, _: Slot) -> bool {
        true
    }

    /// Removes the slot, durably.
    fn remove(&mut self, slot: Slot) -> io::Result<()>;

    /// The file of a slot, for messages.
    fn file(&self, slot: Slot) -> String;

    /// The directory of all slots, for messages.
    fn directory(&self) -> String;
}
