//! Decodes LMDB's pages. LMDB trusts every offset in its file, so a damaged page can crash it.
//! Integrity checks and salvage therefore use this decoder, which accepts any bytes.
//!
//! Numbers are in the board's byte order, and `W` is its word size (see mdb.c):
//!
//! ```text
//! page     | number | unused | kind | lower | upper | node offsets .. free space .. nodes |
//!          | W      | 2      | 2    | 2     | 2     | 2 each          ^lower        ^upper
//! overflow | number | unused | kind | pages | one value, which continues in the next pages |
//!          | W      | 2      | 2    | 4     |
//! node     | value length, or child page | flags | key length | key | value, or overflow page |
//!          | 4                           | 2     | 2          |
//! tree     | page size | flags | depth | branch, leaf and overflow pages | rows | root page |
//!          | 4         | 2     | 2     | 3 W                             | W    | W         |
//! ```

pub(super) const WORD_BYTES: usize = size_of::<usize>();
pub(super) const PAGE_HEADER_BYTES: usize = WORD_BYTES + 8;
const NODE_HEADER_BYTES: usize = 8;

// The kinds of pages.
pub(super) const BRANCH: u16 = 1;
pub(super) const LEAF: u16 = 2;
pub(super) const OVERFLOW: u16 = 4;
pub(super) const META: u16 = 8;

/// A node's flag: its value is in overflow pages.
pub(super) const LARGE_VALUE: u16 = 1;
/// A node's flag: its value is a `Tree`.
pub(super) const TREE_VALUE: u16 = 2;

/// Reads consecutive fields. Each method returns `None` at the end of the bytes.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*field)
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        self.take().map(u16::from_ne_bytes)
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_ne_bytes)
    }

    pub(super) fn word(&mut self) -> Option<u64> {
        self.take().map(|bytes| usize::from_ne_bytes(bytes) as u64)
    }

    /// The number and the kind, with which every page starts.
    pub(super) fn page_id(&mut self) -> Option<(u64, u16)> {
        let number = self.word()?;
        let _unused = self.u16()?;
        Some((number, self.u16()?))
    }
}

/// Describes a B-tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Tree {
    /// Only set in the tree of free pages.
    pub(super) page_bytes: u32,
    pub(super) flags: u16,
    pub(super) depth: u16,
    pub(in crate::store) pages: u64,
    pub(super) rows: u64,
    /// `None`: the tree is empty.
    pub(super) root: Option<u64>,
}

impl Tree {
    pub(super) fn decode(fields: &mut Fields<'_>) -> Option<Tree> {
        Some(Tree {
            page_bytes: fields.u32()?,
            flags: fields.u16()?,
            depth: fields.u16()?,
            pages: fields.word()?.saturating_add(fields.word()?).saturating_add(fields.word()?),
            rows: fields.word()?,
            root: Some(fields.word()?).filter(|&root| root != usize::MAX as u64),
        })
    }
}

/// A row of a leaf page, or a child of a branch page.
pub(super) struct Node<'a> {
    pub(super) key: &'a [u8],
    pub(super) flags: u16,
    pub(super) value_bytes: u32,
    /// The rest of the page after the key.
    pub(super) rest: &'a [u8],
}

impl<'a> Node<'a> {
    fn decode(page: &'a [u8], offset: u16) -> Option<Node<'a>> {
        let mut fields = Fields(page.get(offset.into()..)?);
        let value_bytes = fields.u32()?;
        let flags = fields.u16()?;
        let key_bytes = fields.u16()?;

        let (key, rest) = fields.0.split_at_checked(key_bytes.into())?;
        Some(Node { key, flags, value_bytes, rest })
    }

    /// In a branch page, the value's length and the flags hold a page number.
    pub(super) fn child(&self) -> u64 {
        let high = if WORD_BYTES == 8 { u64::from(self.flags) } else { 0 };
        high << 32 | u64::from(self.value_bytes)
    }

    /// What a leaf page holds after the key: the value, or the number of its overflow page.
    pub(super) fn inline(&self) -> Option<&'a [u8]> {
        let bytes = if self.flags == LARGE_VALUE { WORD_BYTES } else { self.value_bytes as usize };
        self.rest.get(..bytes)
    }
}

/// Decodes a page with the given number and kind. Returns `None` unless it is well-formed: it has
/// nodes, and they fill the end of the page exactly.
pub(super) fn nodes(page: &[u8], number: u64, kind: u16) -> Option<Vec<Node<'_>>> {
    let mut fields = Fields(page);
    let id = fields.page_id()?;
    let lower = fields.u16()?;
    let upper = fields.u16()?;
    if id != (number, kind) || lower > upper || !lower.is_multiple_of(2) {
        return None;
    }

    let mut offsets = Fields(page.get(PAGE_HEADER_BYTES..lower.into())?);
    let mut nodes = Vec::with_capacity(offsets.0.len() / 2);
    let mut end = usize::from(upper);
    while let Some(offset) = offsets.u16() {
        let node = Node::decode(page, offset).filter(|_| offset >= upper)?;
        let inline_bytes = if kind == LEAF { node.inline()?.len() } else { 0 };
        end += (NODE_HEADER_BYTES + node.key.len() + inline_bytes).next_multiple_of(2);
        nodes.push(node);
    }

    (end == page.len() && !nodes.is_empty()).then_some(nodes)
}

/// Returns everything that may be a node, without trusting the page's header.
pub(super) fn possible_nodes(page: &[u8]) -> impl Iterator<Item = Node<'_>> {
    let nodes_max = page.len() / NODE_HEADER_BYTES;
    let offsets = page[PAGE_HEADER_BYTES..].as_chunks::<2>().0.iter().take(nodes_max);
    offsets.filter_map(|offset| Node::decode(page, Fields(offset).u16()?))
}
