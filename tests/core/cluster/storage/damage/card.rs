//! Damages the files of a data directory in place, so that a running server sees the damage too.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use test_support::files::file_names;

pub(super) const BLOCK_BYTES: usize = 4096;

/// The contents of some files.
pub(super) type Image = BTreeMap<PathBuf, Vec<u8>>;

/// The data directory of one board.
pub(crate) struct Card(pub(crate) PathBuf);

impl Card {
    pub(super) fn database(&self) -> PathBuf {
        self.0.join("db/data.mdb")
    }

    pub(super) fn set_aside_database(&self) -> PathBuf {
        self.0.join("db/data.mdb.damaged")
    }

    pub(super) fn wal_dir(&self) -> PathBuf {
        self.0.join("wal")
    }

    pub(super) fn wal_segments(&self) -> Vec<PathBuf> {
        let mut names = file_names(&self.wal_dir());
        names.retain(|name| name.ends_with(".seg"));
        names.iter().map(|name| self.wal_dir().join(name)).collect()
    }

    /// Reads the database and the WAL.
    pub(super) fn image(&self) -> Image {
        let mut files = self.wal_segments();
        files.push(self.database());
        read_image(files)
    }

    /// Flips one bit in each copy of `text` in the database.
    #[track_caller]
    pub(super) fn flip_in_database(&self, text: &str) {
        flip_text(&[self.database()], text);
    }

    #[track_caller]
    pub(super) fn flip_in_wal(&self, text: &str) {
        flip_text(&self.wal_segments(), text);
    }

    /// Overwrites each copy of `text` in the WAL, which no checksum can undo.
    ///
    /// A later write must follow. Damage to the last batch can look like a power cut, depending on
    /// which of the board's own writes happen to share that batch.
    #[track_caller]
    pub(crate) fn destroy_in_wal(&self, text: &str) {
        let segments = self.wal_segments();
        let is_last = segments.iter().any(|segment| is_in_last_block(segment, text));
        assert!(!is_last, "no write follows {text:?}");

        replace_text(&segments, text, &vec![b'?'; text.len()]);
    }

    /// Drops the end of the WAL, from the first block that has `text`.
    pub(crate) fn drop_from_wal(&self, text: &str) {
        for segment in self.wal_segments() {
            if let Some(offset) = find(&segment, text).first() {
                let start = offset - offset % BLOCK_BYTES;
                let end = fs::metadata(&segment).unwrap().len() as usize;
                overwrite(&segment, start, &vec![0; end - start]);
            }
        }
    }

    /// Hides the last rows of the database's page with `text`. No row's checksum reveals that.
    #[track_caller]
    pub(super) fn hide_rows_near(&self, text: &str) {
        // This field of an LMDB page tells where its list of rows ends.
        const ROWS_END_OFFSET: usize = size_of::<usize>() + 4;

        let bytes = fs::read(self.database()).unwrap();
        let offsets = find(&self.database(), text);
        assert!(!offsets.is_empty(), "the database lacks {text:?}");

        for offset in offsets {
            let field = offset - offset % rustix::param::page_size() + ROWS_END_OFFSET;
            let end = u16::from_ne_bytes([bytes[field], bytes[field + 1]]);
            let without_lowest_bit = end & (end - 1);
            overwrite(&self.database(), field, &without_lowest_bit.to_ne_bytes());
        }
    }
}

/// Leaves out the files that a running server has just deleted.
pub(super) fn read_image(files: Vec<PathBuf>) -> Image {
    files.into_iter().filter_map(|file| fs::read(&file).ok().map(|bytes| (file, bytes))).collect()
}

/// Returns the offsets of `text` in a file. A missing file has none.
pub(super) fn find(file: &Path, text: &str) -> Vec<usize> {
    let bytes = fs::read(file).unwrap_or_default();
    let end = bytes.len().min(used_blocks(&bytes) * BLOCK_BYTES);
    (0..end).filter(|&offset| bytes[offset..].starts_with(text.as_bytes())).collect()
}

fn is_in_last_block(file: &Path, text: &str) -> bool {
    let blocks = used_blocks(&fs::read(file).unwrap());
    find(file, text).iter().any(|offset| offset / BLOCK_BYTES + 1 == blocks)
}

/// Counts the blocks up to the last one that is used.
fn used_blocks(bytes: &[u8]) -> usize {
    bytes.chunks(BLOCK_BYTES).rposition(is_used).map_or(0, |last| last + 1)
}

pub(super) fn is_used(block: &[u8]) -> bool {
    block != [0; BLOCK_BYTES]
}

pub(super) fn overwrite(file: &Path, offset: usize, bytes: &[u8]) {
    let file = File::options().write(true).open(file).unwrap();
    file.write_all_at(bytes, offset as u64).unwrap();
    file.sync_data().unwrap();
}

#[track_caller]
fn flip_text(files: &[PathBuf], text: &str) {
    replace_text(files, text, &[text.as_bytes()[0] ^ 1]);
}

/// Writes `bytes` over the start of each copy of `text`.
#[track_caller]
fn replace_text(files: &[PathBuf], text: &str, bytes: &[u8]) {
    let mut copies = 0;
    for file in files {
        for offset in find(file, text) {
            overwrite(file, offset, bytes);
            copies += 1;
        }
    }
    assert!(copies > 0, "{text:?} is not in {files:?}");
}
