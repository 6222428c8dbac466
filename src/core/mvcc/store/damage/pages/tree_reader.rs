//! Walks the B-trees of one commit, and validates every page on the way.
//!
//! The keys of a page must be in order, and between the keys of its parent. A search then finds
//! exactly the rows that a walk finds. No leaf can be visited twice, and the depth is limited, so
//! a walk ends even if the pages form a cycle.

use std::borrow::Cow;
use std::ops::ControlFlow;

use super::header::{HEADER_PAGES, Header};
use super::page::{
    self, BRANCH, Fields, LARGE_VALUE, LEAF, Node, OVERFLOW, PAGE_HEADER_BYTES, TREE_VALUE, Tree,
};
use super::page_file::PageFile;
use super::page_usage::PageUsage;
use crate::store::{RowVisitor, StoreError, Table};

/// The deepest tree that LMDB's cursors support.
const DEPTH_MAX: u16 = 32;

/// The flags that change how LMDB reads a tree, and the flag for keys that are numbers.
const TREE_FLAGS: u16 = 0x7f;
const INTEGER_KEYS: u16 = 0x08;

pub(super) struct TreeReader<'a> {
    pub(super) file: &'a PageFile<'a>,
    pub(super) header: &'a Header,
    /// If set, a tree must not use a free page, which the next commit could overwrite.
    pub(super) usage: Option<&'a PageUsage>,
}

/// A page, and what its parent says about it.
#[derive(Clone, Copy)]
struct Subtree<'a> {
    /// `None`: the tree of free pages.
    table: Option<Table>,
    page: u64,
    /// 1 for a leaf.
    height: u16,
    /// All keys are at or after `low`, and before `high`.
    low: Option<&'a [u8]>,
    high: Option<&'a [u8]>,
}

impl TreeReader<'_> {
    /// Visits the rows at or after `from`. `table` is `None` for the tree of free pages.
    pub(super) fn visit(
        &self,
        table: Option<Table>,
        tree: &Tree,
        from: &[u8],
        visitor: &mut RowVisitor<'_>,
    ) -> Result<(), StoreError> {
        // The tree of free pages also holds the flags with which the file was created.
        let has_valid_flags = match table {
            Some(_) => tree.flags == 0,
            None => tree.flags & TREE_FLAGS == INTEGER_KEYS,
        };
        let depths = if tree.root.is_some() { 1..=DEPTH_MAX } else { 0..=0 };
        if !has_valid_flags || !depths.contains(&tree.depth) {
            return Err(self.file.damage("the description of a table is invalid"));
        }

        let Some(page) = tree.root else { return Ok(()) };
        let root = Subtree { table, page, height: tree.depth, low: None, high: None };
        self.descend(root, from, visitor).map(drop)
    }

    fn descend(
        &self,
        subtree: Subtree<'_>,
        from: &[u8],
        visitor: &mut RowVisitor<'_>,
    ) -> Result<ControlFlow<()>, StoreError> {
        let offset = self.locate(subtree.page, 1)?;
        let bytes = self.file.read(offset, self.header.page_bytes() as usize)?;
        let nodes = subtree.decode(&bytes).ok_or_else(|| self.invalid(subtree.page))?;

        for (index, node) in nodes.iter().enumerate() {
            let flow = if subtree.height > 1 {
                let child = subtree.child(&nodes, index);
                if child.high.is_some_and(|high| high <= from) {
                    continue;
                }
                self.descend(child, from, visitor)?
            } else if node.key >= from {
                visitor(node.key, &self.value(subtree, node)?)?
            } else {
                continue;
            };

            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn value<'n>(&self, leaf: Subtree<'_>, node: &Node<'n>) -> Result<Cow<'n, [u8]>, StoreError> {
        let inline = node.inline().expect("the page is well-formed");
        let is_table = leaf.table == Some(Table::Root) && Table::from_name(node.key).is_some();

        match (node.flags, is_table) {
            (0, false) | (TREE_VALUE, true) => Ok(inline.into()),
            (LARGE_VALUE, false) => {
                let page = Fields(inline).word().expect("the page is well-formed");
                Ok(self.large_value(leaf.table, page, node.value_bytes)?.into())
            }
            _ => Err(self.invalid(leaf.page)),
        }
    }

    fn large_value(
        &self,
        table: Option<Table>,
        page: u64,
        bytes: u32,
    ) -> Result<Vec<u8>, StoreError> {
        let header = self.file.read(self.locate(page, 1)?, PAGE_HEADER_BYTES)?;
        let mut fields = Fields(&header);
        let id = fields.page_id();
        let pages = u64::from(fields.u32().expect("a whole header was read"));

        // A value that is overwritten by a shorter value may keep its pages. Records never are.
        let total_bytes = PAGE_HEADER_BYTES as u64 + u64::from(bytes);
        let needed = total_bytes.div_ceil(self.header.page_bytes().into());
        let fits = if table == Some(Table::Revs) { pages == needed } else { pages >= needed };
        if id != Some((page, OVERFLOW)) || !fits {
            return Err(self.invalid(page));
        }

        self.file.read(self.locate(page, pages)? + PAGE_HEADER_BYTES as u64, bytes as usize)
    }

    /// Checks that a tree may use `count` pages from `first` on, and returns their offset.
    fn locate(&self, first: u64, count: u64) -> Result<u64, StoreError> {
        let last = first.saturating_add(count - 1);
        if first < HEADER_PAGES || last > self.header.last_page {
            return Err(self.file.damage(format!("page {last} is out of range")));
        }
        if self.usage.is_some_and(|usage| (first..=last).any(|page| usage.is_free(page))) {
            return Err(self.file.damage(format!("page {first} is both in use and free")));
        }
        Ok(first.saturating_mul(self.header.page_bytes().into()))
    }

    fn invalid(&self, page: u64) -> StoreError {
        self.file.damage(format!("page {page} is invalid"))
    }
}

impl<'a> Subtree<'a> {
    /// Returns the page's nodes, if they fit this place in the tree.
    fn decode<'p>(&self, bytes: &'p [u8]) -> Option<Vec<Node<'p>>> {
        let is_leaf = self.height == 1;
        let nodes = page::nodes(bytes, self.page, if is_leaf { LEAF } else { BRANCH })?;

        // LMDB ignores the first key of a branch page.
        let keyed = if is_leaf { &nodes[..] } else { &nodes[1..] };
        let first = keyed.first()?.key;
        let last = keyed.last()?.key;
        let is_ordered = keyed.is_sorted_by(|a, b| self.is_before(a.key, b.key))
            && self.low.is_none_or(|low| !self.is_before(first, low))
            && self.high.is_none_or(|high| self.is_before(last, high));
        is_ordered.then_some(nodes)
    }

    fn is_before(&self, a: &[u8], b: &[u8]) -> bool {
        if self.table.is_some() { a < b } else { Fields(a).word() < Fields(b).word() }
    }

    fn child(&self, nodes: &[Node<'a>], index: usize) -> Subtree<'a> {
        Subtree {
            table: self.table,
            page: nodes[index].child(),
            height: self.height - 1,
            low: if index == 0 { self.low } else { Some(nodes[index].key) },
            high: nodes.get(index + 1).map(|next| next.key).or(self.high),
        }
    }
}
