//! Reads a bbolt database, the file format of etcd, in key order and one row at a time.
//!
//! The file is an array of pages. A *bucket* is a sorted table, stored as a B+tree. Pages 0 and 1
//! are *meta pages*, and the newer one points to the root bucket, whose rows are the other buckets.
//! Numbers are little-endian, and sizes are in bytes:
//!
//! ```text
//!   page header      id:8 kind:2 count:2 overflow:4
//!   meta page        header magic:4 version:4 page size:4 flags:4 root page:8 sequence:8
//!                    freelist:8 page count:8 transaction:8 checksum:8
//!   branch, leaf     header, `count` elements, then each element's key and value
//!   branch element   position:4 key size:4 child page:8
//!   leaf element     flags:4 position:4 key size:4 value size:4
//!   bucket           root page:8 sequence:8, and if the root page is 0, its only leaf
//! ```
//!
//! A page extends over `overflow` further pages. An element's key starts `position` bytes after the
//! element. Only the meta pages have a checksum, so every other number is checked before it is
//! used.

use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use super::checksums::fnv1a;
use super::error::ImportError::{self, Damaged};

const MAGIC: u64 = 0xed0c_daed;
const VERSION: u64 = 2;

const HEADER_BYTES: u64 = 16;
const ELEMENT_BYTES: u64 = 16;
const META_BYTES: u64 = 64;
const BUCKET_BYTES: u64 = 16;

const BRANCH_PAGE: u64 = 1;
const LEAF_PAGE: u64 = 2;

/// The flag of a leaf element whose value is a bucket.
const BUCKET_FLAG: u64 = 1;

/// bbolt's own limit.
const KEY_BYTES_MAX: u64 = 32 << 10;

/// Each level at least doubles the number of pages, so a deeper tree has a cycle.
const DEPTH_MAX: usize = 64;

/// etcd has about ten buckets.
const BUCKETS_MAX: usize = 64;

pub(super) struct Database {
    file: File,
    meta: Meta,
}

impl Database {
    /// Opens the database in the first `file_bytes` of a file.
    pub(super) fn open(file: File, file_bytes: u64) -> Result<Database, ImportError> {
        let first = Meta::read(&file, 0)?;
        let second = Meta::read(&file, first.page_bytes)?;
        let meta = if second.transaction > first.transaction { second } else { first };

        if meta.pages.saturating_mul(meta.page_bytes) > file_bytes {
            return Err(Damaged("the file is truncated"));
        }
        Ok(Database { file, meta })
    }

    /// The size of all pages, including free pages.
    pub(super) fn size_bytes(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    /// Returns each bucket's name and a cursor at its start, in the order of the names.
    pub(super) fn buckets(&self) -> Result<Vec<(Vec<u8>, Cursor)>, ImportError> {
        let mut buckets = Vec::new();
        let mut root = Cursor::new(self.page(self.meta.root_page)?);
        while let Some(row) = root.next(self)? {
            if buckets.len() == BUCKETS_MAX {
                return Err(ImportError::NotEtcd);
            }

            let cursor = Cursor::new(self.bucket_root(&row)?);
            buckets.push((row.key, cursor));
        }
        Ok(buckets)
    }

    /// Reads a row's value, or only its first `bytes_max` bytes if it is longer.
    pub(super) fn value(&self, row: &Row, bytes_max: usize) -> Result<Vec<u8>, ImportError> {
        read(&self.file, row.value.start, row.value_bytes().min(bytes_max as u64))
    }

    fn bucket_root(&self, row: &Row) -> Result<Page, ImportError> {
        if row.flags != BUCKET_FLAG || row.value_bytes() < BUCKET_BYTES {
            return Err(Damaged("a bucket is damaged"));
        }

        let bucket = read(&self.file, row.value.start, BUCKET_BYTES)?;
        let root_page = number(&bucket[0..8]);
        if root_page != 0 {
            return self.page(root_page);
        }

        let start = row.value.start + BUCKET_BYTES;
        Page::new(&read(&self.file, start, HEADER_BYTES)?, start..row.value.end)
    }

    fn page(&self, id: u64) -> Result<Page, ImportError> {
        if id >= self.meta.pages {
            return Err(Damaged("a page is missing"));
        }

        let start = id * self.meta.page_bytes;
        let header = read(&self.file, start, HEADER_BYTES)?;
        let stored_id = number(&header[0..8]);
        let last_id = id + number(&header[12..16]);
        if stored_id != id || last_id >= self.meta.pages {
            return Err(Damaged("a page header is damaged"));
        }

        Page::new(&header, start..(last_id + 1) * self.meta.page_bytes)
    }
}

struct Meta {
    page_bytes: u64,
    root_page: u64,
    pages: u64,
    transaction: u64,
}

impl Meta {
    /// Reads the meta page at this offset. bbolt would replace a damaged meta page with the other
    /// one, but that could silently lose the last transaction.
    fn read(file: &File, offset: u64) -> Result<Meta, ImportError> {
        let bytes = read(file, offset + HEADER_BYTES, META_BYTES)?;
        let meta = Meta {
            page_bytes: number(&bytes[8..12]),
            root_page: number(&bytes[16..24]),
            pages: number(&bytes[40..48]),
            transaction: number(&bytes[48..56]),
        };

        let is_valid = number(&bytes[0..4]) == MAGIC
            && number(&bytes[4..8]) == VERSION
            && number(&bytes[56..64]) == fnv1a(&bytes[..56])
            && meta.page_bytes >= HEADER_BYTES + META_BYTES;
        if is_valid { Ok(meta) } else { Err(Damaged("the database header is damaged")) }
    }
}

/// A row of a bucket. `Database::value` reads its value.
pub(super) struct Row {
    pub(super) key: Vec<u8>,
    flags: u64,
    /// Offsets in the file.
    value: Range<u64>,
}

impl Row {
    pub(super) fn value_bytes(&self) -> u64 {
        self.value.end - self.value.start
    }
}

/// A position in a bucket.
#[derive(Clone)]
pub(super) struct Cursor {
    /// The pages from the bucket's root down to the current page.
    path: Vec<Page>,
    last_key: Vec<u8>,
    pages_read: u64,
}

impl Cursor {
    fn new(root: Page) -> Cursor {
        Cursor { path: vec![root], last_key: Vec::new(), pages_read: 0 }
    }

    pub(super) fn next(&mut self, database: &Database) -> Result<Option<Row>, ImportError> {
        while let Some(page) = self.path.last_mut() {
            match page.next_element(&database.file)? {
                Some(Element::Row(row)) => {
                    if row.key <= self.last_key {
                        return Err(Damaged("the rows are out of order"));
                    }
                    self.last_key.clone_from(&row.key);
                    return Ok(Some(row));
                }
                Some(Element::Child(id)) => self.descend(database, id)?,
                None => {
                    self.path.pop();
                }
            }
        }
        Ok(None)
    }

    fn descend(&mut self, database: &Database, id: u64) -> Result<(), ImportError> {
        self.pages_read += 1;
        if self.path.len() == DEPTH_MAX || self.pages_read > database.meta.pages {
            return Err(Damaged("the pages do not form a tree"));
        }

        self.path.push(database.page(id)?);
        Ok(())
    }
}

/// The unread part of a branch or leaf, as offsets in the file.
#[derive(Clone)]
struct Page {
    kind: PageKind,
    elements: Range<u64>,
    data: Range<u64>,
}

#[derive(Clone, Copy)]
enum PageKind {
    Branch,
    Leaf,
}

enum Element {
    Child(u64),
    Row(Row),
}

impl Page {
    fn new(header: &[u8], extent: Range<u64>) -> Result<Page, ImportError> {
        let count = number(&header[10..12]);
        let kind = match number(&header[8..10]) {
            BRANCH_PAGE if count > 0 => PageKind::Branch,
            LEAF_PAGE => PageKind::Leaf,
            _ => return Err(Damaged("a page header is damaged")),
        };

        let elements_start = extent.start + HEADER_BYTES;
        let data_start = elements_start + count * ELEMENT_BYTES;
        if data_start > extent.end {
            return Err(Damaged("a page header is damaged"));
        }
        Ok(Page { kind, elements: elements_start..data_start, data: data_start..extent.end })
    }

    fn next_element(&mut self, file: &File) -> Result<Option<Element>, ImportError> {
        if self.elements.is_empty() {
            return Ok(None);
        }

        let offset = self.elements.start;
        let element = read(file, offset, ELEMENT_BYTES)?;
        self.elements.start += ELEMENT_BYTES;

        match self.kind {
            PageKind::Branch => {
                self.take_data(offset + number(&element[0..4]), number(&element[4..8]))?;
                Ok(Some(Element::Child(number(&element[8..16]))))
            }
            PageKind::Leaf => {
                let key_bytes = number(&element[8..12]);
                if key_bytes > KEY_BYTES_MAX {
                    return Err(Damaged("a page is damaged"));
                }

                let key = self.take_data(offset + number(&element[4..8]), key_bytes)?;
                let value = self.take_data(key.end, number(&element[12..16]))?;
                let key = read(file, key.start, key_bytes)?;
                Ok(Some(Element::Row(Row { key, flags: number(&element[0..4]), value })))
            }
        }
    }

    /// Takes the next key or value. bbolt writes them without gaps, so this also detects a wrong
    /// count, position or size.
    fn take_data(&mut self, start: u64, bytes: u64) -> Result<Range<u64>, ImportError> {
        let end = start + bytes;
        if start != self.data.start || end > self.data.end {
            return Err(Damaged("a page is damaged"));
        }

        self.data.start = end;
        Ok(start..end)
    }
}

/// Reads a part of the file. The caller must limit `bytes`.
pub(super) fn read(file: &File, offset: u64, bytes: u64) -> Result<Vec<u8>, ImportError> {
    let mut buffer = vec![0; bytes as usize];
    match file.read_exact_at(&mut buffer, offset) {
        Ok(()) => Ok(buffer),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            Err(Damaged("the file is truncated"))
        }
        Err(error) => Err(error.into()),
    }
}

/// Decodes a little-endian number of up to 8 bytes.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, &byte| number << 8 | u64::from(byte))
}
