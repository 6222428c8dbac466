//! What the pages of one commit are used for: where each table starts, and which pages are free.
//!
//! Every page is a header, free, or part of one tree, so these numbers must add up. A wrong list
//! of free pages changes no row, but would make a later commit overwrite rows.
//!
//! ```text
//! a row of the tree of free pages    | commit |  ->  | count | page numbers, descending |
//!                                    | W      |      | W     | W each                   |
//! ```

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::header::{HEADER_PAGES, Header};
use super::page::{Fields, Tree};
use super::page_file::PageFile;
use super::tree_reader::TreeReader;
use crate::store::{StoreError, Table};

#[derive(PartialEq, Eq)]
pub(in crate::store) struct PageUsage {
    pub(super) commit: u64,
    /// Has every table.
    pub(super) trees: BTreeMap<Table, Tree>,
    /// One bit for each page.
    free: Vec<u8>,
}

impl PageUsage {
    pub(in crate::store) fn read(
        file: &PageFile<'_>,
        header: &Header,
    ) -> Result<PageUsage, StoreError> {
        let reader = TreeReader { file, header, usage: None };
        let trees = read_trees(&reader)?;
        let free = read_free_pages(&reader)?;

        let all_trees = trees.values().chain([&header.free]);
        let used = all_trees.fold(HEADER_PAGES, |sum, tree| sum.saturating_add(tree.pages));
        if used.saturating_add(free.len() as u64) - 1 != header.last_page {
            return Err(file.damage("its used and free pages do not add up"));
        }

        // LMDB need not write the last pages if they are free.
        let file_pages = file.bytes()? / u64::from(header.page_bytes());
        let unwritten = free.iter().filter(|&&page| page >= file_pages).count() as u64;
        if file_pages + unwritten <= header.last_page {
            return Err(file.damage("the file is truncated"));
        }

        let bits = vec![0; (header.last_page / 8) as usize + 1];
        let mut usage = PageUsage { commit: header.commit, trees, free: bits };
        for page in free {
            if !(HEADER_PAGES..=header.last_page).contains(&page) || usage.is_free(page) {
                return Err(file.damage(format!("page {page} is wrongly listed as free")));
            }
            usage.free[(page / 8) as usize] |= 1 << (page % 8);
        }

        // The two trees that were just read must not use free pages either.
        let reader = TreeReader { usage: Some(&usage), ..reader };
        read_trees(&reader)?;
        read_free_pages(&reader)?;
        Ok(usage)
    }

    pub(super) fn is_free(&self, page: u64) -> bool {
        self.free[(page / 8) as usize] & 1 << (page % 8) != 0
    }
}

pub(super) fn read_trees(reader: &TreeReader<'_>) -> Result<BTreeMap<Table, Tree>, StoreError> {
    let main = reader.header.main;
    let mut trees = BTreeMap::from([(Table::Root, main)]);
    reader.visit(Some(Table::Root), &main, &[], &mut |name, value| {
        trees.extend(Table::from_name(name).zip(Tree::decode(&mut Fields(value))));
        Ok(ControlFlow::Continue(()))
    })?;

    match Table::ALL.iter().find(|table| !trees.contains_key(table)) {
        Some(table) => Err(reader.file.damage(format!("table {} is missing", table.name()))),
        None => Ok(trees),
    }
}

fn read_free_pages(reader: &TreeReader<'_>) -> Result<Vec<u64>, StoreError> {
    let mut free = Vec::new();
    reader.visit(None, &reader.header.free, &[], &mut |key, value| {
        let pages = decode_free_row(key, value, reader.header.commit);
        free.extend(pages.ok_or_else(|| reader.file.damage("a list of free pages is invalid"))?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(free)
}

fn decode_free_row(key: &[u8], value: &[u8], last_commit: u64) -> Option<Vec<u64>> {
    let commit = Fields(key).word()?;
    let mut fields = Fields(value);
    let count = fields.word()?;
    let pages: Vec<u64> = (0..count).map(|_| fields.word()).collect::<Option<_>>()?;

    let is_valid = (1..=last_commit).contains(&commit) && pages.iter().rev().is_sorted();
    is_valid.then_some(pages)
}
