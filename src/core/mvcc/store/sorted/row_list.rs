//! An append-only list of row references that may be larger than the memory for sorting.
//!
//! All lists of a store share one memory limit. A list that reaches it continues in a temporary
//! file. The file has no name and is never synced, so the kernel usually discards its pages before
//! they reach the SD card.

use std::fs::File;
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::fstatvfs;
use solder_base::types::Error;

use super::order::RowRef;
use crate::store::{Backend, ReadError};

/// The memory for all lists together: enough to sort 100 000 keys without a file.
const MEMORY_BYTES_MAX: usize = 4 << 20;

/// A list of up to this size always stays in memory, so that locks and queues never need the disk.
const EXEMPT_BYTES: usize = 32 << 10;

/// Sorting leaves this much of the disk free, so that a read cannot make writes fail.
const DISK_RESERVE_BYTES: u64 = 32 << 20;

/// The memory and the disk that the sorts of one store share.
pub(in crate::store) struct SortSpace {
    backend: Arc<dyn Backend>,
    used_bytes: Arc<AtomicUsize>,
    pub(super) memory_bytes_max: usize,
}

impl SortSpace {
    pub(in crate::store) fn new(backend: Arc<dyn Backend>) -> SortSpace {
        SortSpace { backend, used_bytes: Arc::default(), memory_bytes_max: MEMORY_BYTES_MAX }
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
pub(super) struct RowList {
    /// The first rows, encoded.
    memory: Vec<u8>,
    /// The total in `SortSpace` that includes `memory`.
    counted_in: Option<Arc<AtomicUsize>>,
    /// The remaining rows.
    file: Option<File>,
    len: u64,
}

impl RowList {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn append(&mut self, rows: &[RowRef], space: &SortSpace) -> Result<(), Error> {
        let mut bytes = Vec::with_capacity(rows.len() * RowRef::BYTES);
        for row in rows {
            row.encode(&mut bytes);
        }

        let is_exempt = self.memory.len() + bytes.len() <= EXEMPT_BYTES;
        let fits = is_exempt || space.used_bytes() + bytes.len() <= space.memory_bytes_max;
        if fits && self.file.is_none() {
            let total = self.counted_in.get_or_insert_with(|| space.used_bytes.clone());
            total.fetch_add(bytes.len(), Ordering::Relaxed);
            self.memory.extend_from_slice(&bytes);
        } else {
            self.append_to_file(&bytes, space).map_err(|error| Error::CannotSort(error.kind()))?;
        }

        self.len += rows.len() as u64;
        Ok(())
    }

    fn append_to_file(&mut self, bytes: &[u8], space: &SortSpace) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(space.backend.temporary_file()?),
        };

        let disk = fstatvfs(&*file)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < DISK_RESERVE_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.write_all(bytes)
    }

    /// Returns the rows at these positions.
    pub(super) fn read(&self, positions: Range<u64>) -> Result<Vec<RowRef>, ReadError> {
        if positions.is_empty() {
            return Ok(Vec::new());
        }
        let start = positions.start * RowRef::BYTES as u64;
        let end = positions.end * RowRef::BYTES as u64;
        let file_start = self.memory.len() as u64;

        let cached = &self.memory[start.min(file_start) as usize..end.min(file_start) as usize];
        let mut bytes = cached.to_vec();
        if let Some(file) = &self.file {
            bytes.resize((end - start) as usize, 0);
            file.read_exact_at(&mut bytes[cached.len()..], start.saturating_sub(file_start))
                .map_err(|error| Error::CannotSort(error.kind()))?;
        }

        let (rows, _) = bytes.as_chunks::<{ RowRef::BYTES }>();
        rows.iter().map(|row| Ok(RowRef::decode(row)?)).collect()
    }
}

impl Drop for RowList {
    fn drop(&mut self) {
        if let Some(total) = &self.counted_in {
            total.fetch_sub(self.memory.len(), Ordering::Relaxed);
        }
    }
}
