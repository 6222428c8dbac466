//! Reads a database file with system calls. Through the memory map, an unreadable block would kill
//! the process with SIGBUS.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::store::StoreError;
use crate::store::lmdb::io_error;

/// `O_DIRECT` requires that offsets, lengths and buffers are aligned to the disk's blocks.
const BLOCK_BYTES: usize = 4096;

pub(in crate::store) struct PageFile<'a> {
    pub(super) path: &'a Path,
    pub(super) cached: &'a File,
    /// If set, each read is repeated from the disk, and must give the same bytes. Unlike emptying
    /// the page cache, this does not slow down the reads of clients.
    pub(super) direct: Option<&'a File>,
}

impl<'a> PageFile<'a> {
    pub(in crate::store) fn new(path: &'a Path, cached: &'a File) -> PageFile<'a> {
        PageFile { path, cached, direct: None }
    }

    pub(super) fn read(&self, offset: u64, len: usize) -> Result<Vec<u8>, StoreError> {
        let mut bytes = vec![0; len];
        self.cached
            .read_exact_at(&mut bytes, offset)
            .map_err(|error| self.failed(offset, error))?;

        if let Some(direct) = self.direct
            && !is_on_disk(direct, offset, &bytes).map_err(|error| self.failed(offset, error))?
        {
            return Err(self.damage(format!("the disk and its cache differ at offset {offset}")));
        }
        Ok(bytes)
    }

    pub(in crate::store) fn bytes(&self) -> Result<u64, StoreError> {
        let metadata = self.cached.metadata().map_err(|error| self.failed(0, error))?;
        Ok(metadata.len())
    }

    pub(in crate::store) fn damage(&self, what: impl Display) -> StoreError {
        StoreError::corrupt(format!("{}: {what}", self.path.display()))
    }

    fn failed(&self, offset: u64, error: io::Error) -> StoreError {
        match Errno::from_io_error(&error) {
            // File systems report their own damage with the last two codes.
            Some(Errno::IO | Errno::NODATA | Errno::BADMSG | Errno::UCLEAN) => {
                self.damage(format!("offset {offset} is unreadable: {error}"))
            }
            _ if error.kind() == ErrorKind::UnexpectedEof => self.damage("the file is truncated"),
            _ => io_error(self.path, "cannot be read", error),
        }
    }
}

/// Opens a file for reads that bypass the page cache. Not all file systems support that.
pub(super) fn open_direct(path: &Path) -> Option<File> {
    let flags = OFlags::DIRECT.bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(path).ok()?;

    let probe = is_on_disk(&file, 0, &[0]);
    let is_unsupported = probe.is_err_and(|error| error.kind() == ErrorKind::InvalidInput);
    (!is_unsupported).then_some(file)
}

fn is_on_disk(direct: &File, offset: u64, expected: &[u8]) -> io::Result<bool> {
    let skipped = (offset % BLOCK_BYTES as u64) as usize;
    let len = (skipped + expected.len()).next_multiple_of(BLOCK_BYTES);
    let mut buffer = vec![0; len + BLOCK_BYTES];
    let start = buffer.as_ptr().align_offset(BLOCK_BYTES);

    let blocks = &mut buffer[start..start + len];
    direct.read_exact_at(blocks, offset - skipped as u64)?;
    Ok(blocks[skipped..].starts_with(expected))
}
