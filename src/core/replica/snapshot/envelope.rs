//! The *envelope* that turns a snapshot into a full backup. It carries the board's own files, which
//! are opaque bytes here.
//!
//! ```text
//!   | 0x89 "SolderB" | version | length | board part   | sha256 | snapshot .. |
//!   | 8              | 4       | 4      | length bytes | 32     |             |
//! ```
//!
//! Numbers are little-endian. The sha256 covers everything before it, and the snapshot ends with
//! its own. The envelope comes first, so nothing that a server sends can become a part of it. Its
//! first byte is not valid UTF-8, so no rendered template is an envelope either.

use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use ring::digest::{Context, SHA256};

use super::SnapshotError;
use super::format::{self, SHA_BYTES};

pub const MAGIC: &[u8; 8] = b"\x89SolderB";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;

/// A restore holds the board part in memory.
const PART_BYTES_MAX: usize = 64 << 20;

/// Whether a stream that begins with these bytes can be a snapshot without an envelope.
pub fn starts_plain_snapshot(start: &[u8]) -> bool {
    start.first() != MAGIC.first()
}

const _: () = assert!(format::MAGIC[0] != MAGIC[0] && format::MAGIC.len() == MAGIC.len());

/// Writes an envelope whose board part consists of `pieces`. The caller appends the snapshot.
pub fn write(out: &mut impl Write, pieces: &[&[u8]]) -> io::Result<()> {
    let length: usize = pieces.iter().map(|piece| piece.len()).sum();
    if length > PART_BYTES_MAX {
        let message = format!("the board's files exceed {} MiB", PART_BYTES_MAX >> 20);
        return Err(io::Error::other(message));
    }

    let header: [&[u8]; 3] = [MAGIC, &VERSION.to_le_bytes(), &(length as u32).to_le_bytes()];
    let mut sha = Context::new(&SHA256);
    for piece in header.iter().chain(pieces) {
        sha.update(piece);
        out.write_all(piece)?;
    }
    out.write_all(sha.finish().as_ref())
}

/// Verifies the envelope whose `MAGIC` was just read, and returns its size. Passes the board part
/// to `receive` in pieces, which are valid only if the result is `Ok`.
pub fn read(
    file: &mut impl Read,
    path: &Path,
    mut receive: impl FnMut(&[u8]),
) -> Result<u64, SnapshotError> {
    let mut reader = Reader { file, path, sha: Context::new(&SHA256), offset: MAGIC.len() as u64 };
    reader.sha.update(MAGIC);

    let version = u32::from_le_bytes(reader.array()?);
    if version != VERSION {
        return Err(SnapshotError::Version { path: path.to_owned(), version });
    }
    let length = u32::from_le_bytes(reader.array()?) as usize;
    if length > PART_BYTES_MAX {
        return Err(reader.corrupt("the length of the board's files is invalid"));
    }

    let mut buffer = [0; 4096];
    for start in (0..length).step_by(buffer.len()) {
        let bytes = buffer.len().min(length - start);
        reader.fill(&mut buffer[..bytes])?;
        receive(&buffer[..bytes]);
    }

    let expected = reader.sha.clone().finish();
    if reader.array::<SHA_BYTES>()? != expected.as_ref() {
        return Err(reader.corrupt("the sha256 of the board's files is wrong"));
    }
    Ok((HEADER_BYTES + length + SHA_BYTES) as u64)
}

struct Reader<'a> {
    file: &'a mut dyn Read,
    path: &'a Path,
    sha: Context,
    offset: u64,
}

impl Reader<'_> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], SnapshotError> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), SnapshotError> {
        self.file.read_exact(buffer).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => self.corrupt("the file is truncated"),
            _ => SnapshotError::io(self.path, "cannot be read", error),
        })?;
        self.sha.update(buffer);
        self.offset += buffer.len() as u64;
        Ok(())
    }

    fn corrupt(&self, what: &str) -> SnapshotError {
        SnapshotError::Corrupt { path: self.path.into(), offset: self.offset, what: what.into() }
    }
}
