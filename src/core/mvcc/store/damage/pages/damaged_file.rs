//! Reads whatever is left of a damaged LMDB file, and skips the pages that are unreadable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use super::header::{HEADER_PAGES, Header, PAGE_SIZES};
use super::page::{self, BRANCH, Fields, LARGE_VALUE, LEAF, Node, PAGE_HEADER_BYTES, Tree};
use super::page_file::PageFile;
use super::page_usage::PageUsage;
use crate::store::damage::set_aside;
use crate::store::lmdb::{Lmdb, VALUE_BYTES_MAX, data_path, io_error};
use crate::store::{Row, StoreError, Table};

pub(in crate::store::damage) struct DamagedFile {
    path: PathBuf,
    file: File,
    page_bytes: u64,
    pages: u64,
}

/// The place of a value in the file.
#[derive(Clone, Copy)]
pub(in crate::store::damage) struct Location {
    offset: u64,
    bytes: u32,
}

/// What remains of `Table::Root` in one commit.
#[derive(Default)]
pub(in crate::store::damage) struct RootPage {
    trees: BTreeMap<Table, Tree>,
    /// The values of its other rows.
    pub(in crate::store::damage) values: Vec<Location>,
}

/// Gets a row's key and value, and fails if they are invalid.
type WalkVisitor<'a> = dyn FnMut(&[u8], &[u8], Location) -> Result<(), StoreError> + 'a;

impl DamagedFile {
    /// Locks the directory, and opens its database file or the file that a repair has set aside.
    pub(in crate::store::damage) fn open(
        dir: &Path,
        is_set_aside: bool,
    ) -> Result<Self, StoreError> {
        let path = if is_set_aside { set_aside::path(dir) } else { data_path(dir) };
        DamagedFile::at(path)
    }

    /// Opens the file of a running member.
    pub(in crate::store::damage) fn of(lmdb: &Lmdb) -> Result<Self, StoreError> {
        // Without hard links, a power cut can leave only the file that was set aside.
        let [current, aside] = [data_path(lmdb.dir()), set_aside::path(lmdb.dir())];
        let path = if !current.exists() && aside.exists() { aside } else { current };
        DamagedFile::at(path)
    }

    fn at(path: PathBuf) -> Result<Self, StoreError> {
        let file = File::open(&path).map_err(|error| io_error(&path, "cannot be read", error))?;

        let reader = PageFile::new(&path, &file);
        if let Err(error @ StoreError::Foreign { .. }) = Header::check_word_size(&reader) {
            return Err(error);
        }
        let mut offsets = [0].into_iter().chain(PAGE_SIZES);
        let page_bytes = match offsets.find_map(|at| Header::read_at(&reader, at.into()).ok()) {
            Some(header) => header.page_bytes().into(),
            None => rustix::param::page_size() as u64,
        };

        let pages = reader.bytes()? / page_bytes;
        Ok(DamagedFile { path, file, page_bytes, pages })
    }

    /// Returns the root pages that may be current, ending with the most likely.
    pub(in crate::store::damage) fn root_pages(&self) -> Vec<RootPage> {
        let reader = self.reader();
        let usage = Header::read(&reader).and_then(|header| PageUsage::read(&reader, &header));
        let searched = if usage.is_ok() { 0..0 } else { HEADER_PAGES..self.pages };

        let headers = [0, self.page_bytes].map(|offset| Header::read_at(&reader, offset));
        let mut headers: Vec<Header> = headers.into_iter().flatten().collect();
        headers.sort_by_key(|header| header.commit);

        let named = headers.iter().filter_map(|header| header.main.root);
        searched.chain(named).filter_map(|page| self.root_page(page)).collect()
    }

    fn root_page(&self, number: u64) -> Option<RootPage> {
        let bytes = self.page(number)?;
        let mut root = RootPage { trees: BTreeMap::new(), values: Vec::new() };
        for node in page::possible_nodes(&bytes).take(Table::COUNT) {
            match Table::from_name(node.key) {
                Some(table) => {
                    root.trees.insert(table, Tree::decode(&mut Fields(node.rest))?);
                }
                None => root.values.extend(self.locate(number, &node)),
            }
        }

        // The first commit of a file only creates the tables.
        let has_rows = root.trees.values().any(|tree| tree.root.is_some());
        (has_rows && root.trees.len() > 1).then_some(root)
    }

    /// Visits the rows in a table's well-formed pages. Returns whether no row seems to be missing.
    pub(in crate::store::damage) fn walk(
        &self,
        root: &RootPage,
        table: Table,
        visitor: &mut WalkVisitor<'_>,
    ) -> bool {
        let Some(tree) = root.trees.get(&table) else { return false };
        let mut stack = Vec::from_iter(tree.root);
        let mut visited = BTreeSet::new();
        let mut rows = 0;

        while let Some(number) = stack.pop() {
            let Some(bytes) = self.page(number).filter(|_| visited.insert(number)) else {
                continue;
            };
            let children = page::nodes(&bytes, number, BRANCH).unwrap_or_default();
            stack.extend(children.iter().rev().map(Node::child));

            for node in page::nodes(&bytes, number, LEAF).unwrap_or_default() {
                if let Some(location) = self.locate(number, &node)
                    && let Some(value) = self.value(location)
                    && visitor(node.key, &value, location).is_ok()
                {
                    rows += 1;
                }
            }
        }
        rows == tree.rows
    }

    /// Flips each bit of a table that has one page, until `accept` returns a result for its rows.
    pub(in crate::store::damage) fn try_bit_flips<T>(
        &self,
        root: &RootPage,
        table: Table,
        accept: impl Fn(&[Row<'_>]) -> Option<T>,
    ) -> Option<T> {
        let number = root.trees.get(&table)?.root?;
        let damaged = self.page(number)?;

        (0..damaged.len() * 8).find_map(|bit| {
            let mut bytes = damaged.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);

            let nodes = page::nodes(&bytes, number, LEAF)?;
            let rows = nodes.iter().filter_map(|node| Some((node.key, node.inline()?)));
            accept(&Vec::from_iter(rows))
        })
    }

    /// Visits everything that looks like a row, also in damaged and free pages. The caller must
    /// recognize real rows by their checksums, and some of those were deleted long ago.
    pub(in crate::store::damage) fn search(&self, visitor: &mut dyn FnMut(&[u8], Location)) {
        for number in HEADER_PAGES..self.pages {
            let Some(bytes) = self.page(number) else { continue };
            // Skip the pages of large values, whose content a client has chosen.
            let (found, kind) = Fields(&bytes).page_id().expect("a whole page was read");
            if kind == page::OVERFLOW || (found != number && kind != LEAF) {
                continue;
            }

            for node in page::possible_nodes(&bytes) {
                if let Some(location) = self.locate(number, &node) {
                    visitor(node.key, location);
                }
            }
        }
    }

    pub(in crate::store::damage) fn value(&self, location: Location) -> Option<Vec<u8>> {
        self.reader().read(location.offset, location.bytes as usize).ok()
    }

    fn locate(&self, page: u64, node: &Node<'_>) -> Option<Location> {
        let inline = node.inline()?;
        let offset = if node.flags == LARGE_VALUE {
            let first = Fields(inline).word().filter(|&first| first < self.pages)?;
            first * self.page_bytes + PAGE_HEADER_BYTES as u64
        } else {
            (page + 1) * self.page_bytes - node.rest.len() as u64
        };

        let bytes = node.value_bytes;
        (bytes as usize <= VALUE_BYTES_MAX).then_some(Location { offset, bytes })
    }

    fn page(&self, number: u64) -> Option<Vec<u8>> {
        self.reader().read(number.checked_mul(self.page_bytes)?, self.page_bytes as usize).ok()
    }

    fn reader(&self) -> PageFile<'_> {
        PageFile::new(&self.path, &self.file)
    }
}
