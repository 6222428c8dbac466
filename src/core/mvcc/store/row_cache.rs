//! A cache of the current rows in recently read key ranges.
//!
//! ```text
//!   key space:   ...[a01 .. a33)[a33 .. b02)......[k00 .. k32)...
//!   blocks:          32 rows     14 rows    unknown   32 rows
//! ```
//!
//! Each row of a range read costs two database lookups, and uncompacted history lies between the
//! keys. Boards often poll the same few prefixes, so caching the rows pays off. Without the cache,
//! ranges of 100 keys (`range100-c16` in `benches/bench.py`) take 1.7 times the CPU time over gRPC.
//!
//! - A block holds the current version of every existing key within its bounds. Blocks do not
//!   overlap.
//! - Changing a key evicts the block that covers it. Blocks are never updated.
//! - Only small rows are cached, and their total size is limited.
//!
//! The cache holds no older revisions and does not survive a restart.
//!
//! A *position* is a byte string in the order of the `keys` table. A key's position is its encoded
//! form, which is called its *prefix*.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound;
use std::sync::Arc;

use super::{RecordBuffer, RecordRef, format};

/// The maximum rows in a block. One change forces up to this many rows to be read again.
const BLOCK_ROWS: usize = 32;

/// Larger rows are not cached, because looking them up costs little compared with copying them.
const ROW_BYTES_MAX: u64 = 2 << 10;

/// The limit on the total size of all blocks: about 10 000 rows of 150 bytes. The ranges that a
/// board reads repeatedly are far smaller. Memory is only allocated as ranges are read.
const BYTES_MAX: usize = 2 << 20;

/// The memory overhead of a block: its slot in the tree (half empty at worst) and four allocations.
const OVERHEAD_BYTES: usize = 240;

/// The row cache.
#[derive(Default)]
pub(super) struct RowCache {
    /// The blocks, indexed by their start position in `keys`.
    blocks: BTreeMap<Box<[u8]>, Arc<CacheBlock>>,
    bytes: usize,
    /// The start of the last evicted block. Eviction moves through the key space like a clock hand.
    clock_hand: Box<[u8]>,
}

/// A run of adjacent cached rows.
pub(super) struct CacheBlock {
    end: Box<[u8]>,
    rows: RecordBuffer,
}

impl CacheBlock {
    /// The block's exclusive end, as a position in `keys`.
    pub(super) fn end(&self) -> &[u8] {
        &self.end
    }

    /// The rows at or after `from` and before `until`.
    pub(super) fn between(&self, from: &[u8], until: &[u8]) -> impl Iterator<Item = RecordRef<'_>> {
        // Keys are only encoded for the comparison with `until` if that lies inside the block.
        let reads_to_end = until >= self.end();
        self.rows
            .iter()
            .skip_while(move |row| &format::key_prefix(row.key)[..] < from)
            .take_while(move |row| reads_to_end || &format::key_prefix(row.key)[..] < until)
    }

    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.end.len() + self.rows.memory_bytes()
    }
}

impl RowCache {
    /// The block that covers a position in `keys`.
    pub(super) fn block_at(&self, position: &[u8]) -> Option<Arc<CacheBlock>> {
        let (_, block) = self.block_before(position)?;
        if position < block.end() { Some(Arc::clone(block)) } else { None }
    }

    /// The start of the first block after a position.
    pub(super) fn next_start(&self, position: &[u8]) -> Option<&[u8]> {
        let bounds = (Bound::Excluded(position), Bound::Unbounded);
        let (start, _) = self.blocks.range::<[u8], _>(bounds).next()?;
        Some(start)
    }

    /// Evicts the block that covers a changed key.
    pub(super) fn invalidate(&mut self, prefix: &[u8]) {
        let Some((start, block)) = self.block_before(prefix) else { return };
        if prefix < block.end() {
            let start = start.to_vec();
            self.remove(&start);
        }
    }

    /// Adds a block with all existing rows from `start` to `end`.
    fn insert(&mut self, start: &[u8], end: &[u8], mut rows: RecordBuffer) {
        rows.shrink_to_fit();
        let block = CacheBlock { end: end.into(), rows };
        self.bytes += block.bytes() + start.len();
        let replaced = self.blocks.insert(start.into(), Arc::new(block));
        assert!(replaced.is_none(), "two blocks begin at {start:x?}");

        while self.bytes > BYTES_MAX {
            self.evict();
        }
    }

    /// Evicts the block after the clock hand. After the last block, the hand wraps around.
    fn evict(&mut self) {
        let start = match self.next_start(&self.clock_hand) {
            Some(start) => Box::from(start),
            None => self.blocks.keys().next().expect("a full cache has a block").clone(),
        };

        self.remove(&start);
        self.clock_hand = start;
    }

    fn remove(&mut self, start: &[u8]) {
        let block = self.blocks.remove(start).expect("only blocks are removed");
        self.bytes -= block.bytes() + start.len();
    }

    /// The last block that starts at or before a position, and its start.
    fn block_before(&self, position: &[u8]) -> Option<(&[u8], &Arc<CacheBlock>)> {
        let bounds = (Bound::Unbounded, Bound::Included(position));
        let (start, block) = self.blocks.range::<[u8], _>(bounds).next_back()?;
        Some((start, block))
    }
}

/// Builds cache blocks from the rows that an ascending walk finds outside the existing blocks.
pub(super) struct BlockBuilder {
    start: Vec<u8>,
    rows: RecordBuffer,
}

impl BlockBuilder {
    /// Starts at a position that no block covers.
    pub(super) fn starting_at(start: &[u8]) -> BlockBuilder {
        BlockBuilder { start: start.to_vec(), rows: RecordBuffer::default() }
    }

    /// Adds the next existing row, with its prefix.
    pub(super) fn push(&mut self, cache: &mut RowCache, prefix: &[u8], row: &RecordRef<'_>) {
        if row.weight_bytes() > ROW_BYTES_MAX {
            // The block ends before this row, and the next one begins after it.
            self.finish(cache, prefix);
            *self = BlockBuilder::starting_at(&format::after_prefix(prefix));
            return;
        }

        let expected_more = BLOCK_ROWS - 1 - self.rows.len();
        self.rows.push(row, expected_more);

        if self.rows.len() == BLOCK_ROWS {
            let end = format::after_prefix(prefix);
            self.finish(cache, &end);
            *self = BlockBuilder::starting_at(&end);
        }
    }

    /// Finishes the current block. The walk has reached `end`, and there are no more rows before
    /// `end`.
    pub(super) fn finish(&mut self, cache: &mut RowCache, end: &[u8]) {
        // Empty ranges are cached too, so that they are not searched again.
        if self.start.as_slice() < end {
            let rows = mem::take(&mut self.rows);
            cache.insert(&self.start, end, rows);
        }
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::KeyRev;

    use super::*;

    fn position(key: &str) -> Vec<u8> {
        format::key_prefix(key.as_bytes())
    }

    /// Caches the range from `from` to `end`. `keys` are its keys with the lengths of their values.
    fn walk(cache: &mut RowCache, from: &str, keys: &[(&str, usize)], end: &str) {
        let mut builder = BlockBuilder::starting_at(&position(from));
        for &(key, value_len) in keys {
            let value = vec![b'v'; value_len];
            let row = RecordRef {
                rev: KeyRev::new(1, 0),
                key: key.as_bytes(),
                value: &value,
                create: Default::default(),
                version: 1,
                lease: Default::default(),
                tombstone: false,
            };
            builder.push(cache, &position(key), &row);
        }
        builder.finish(cache, &position(end));
    }

    fn keys(cache: &RowCache, from: &str, until: &str) -> Option<Vec<String>> {
        let from = position(from);
        let until = position(until);

        let block = cache.block_at(&from)?;
        let rows = block.between(&from, &until);
        Some(rows.map(|row| String::from_utf8_lossy(row.key).into_owned()).collect())
    }

    fn strings(keys: &[&str]) -> Option<Vec<String>> {
        Some(keys.iter().map(|key| key.to_string()).collect())
    }

    #[test]
    fn rows_are_kept_until_one_changes() {
        let mut cache = RowCache::default();
        walk(&mut cache, "b", &[("b1", 3), ("b2", 3), ("b3", 3)], "c");
        assert_eq!(keys(&cache, "b", "c"), strings(&["b1", "b2", "b3"]));
        assert_eq!(keys(&cache, "b2", "b3"), strings(&["b2"]));
        assert_eq!(keys(&cache, "b20", "z"), strings(&["b3"]));
        assert_eq!(keys(&cache, "a", "z"), None, "before the cached range");
        assert_eq!(keys(&cache, "c", "z"), None, "after the cached range");

        cache.invalidate(&position("c"));
        cache.invalidate(&position("az"));
        assert!(keys(&cache, "b", "c").is_some(), "the changes are outside the block");

        cache.invalidate(&position("b25"));
        assert_eq!(keys(&cache, "b", "c"), None, "a key was created inside the block");
        assert_eq!(cache.bytes, 0);
    }

    #[test]
    fn blocks_are_limited_and_omit_large_rows() {
        let mut cache = RowCache::default();
        let names: Vec<String> = (0..70).map(|number| format!("k{number:02}")).collect();
        let rows: Vec<(&str, usize)> = names.iter().map(|name| (&name[..], 10)).collect();

        walk(&mut cache, "k", &rows, "l");
        assert_eq!(cache.blocks.len(), 3);

        cache.invalidate(&position("k40"));
        assert_eq!(keys(&cache, "k", "l").map(|keys| keys.len()), Some(32));
        assert_eq!(keys(&cache, "k31", "l"), strings(&["k31"]));
        assert_eq!(keys(&cache, "k33", "l"), None);
        assert_eq!(
            cache.next_start(&position("k33")),
            Some(&format::after_prefix(&position("k63"))[..])
        );

        walk(&mut cache, "m", &[("m1", 1), ("m2", 4000), ("m3", 1)], "n");
        assert_eq!(keys(&cache, "m", "n"), strings(&["m1"]));
        assert_eq!(keys(&cache, "m2", "n"), None);
        assert_eq!(keys(&cache, "m3", "n"), strings(&["m3"]));
    }

    #[test]
    fn the_size_is_limited() {
        let mut cache = RowCache::default();

        for number in 0..20_000 {
            let from = format!("k{number:05}");
            let key = format!("{from}a");
            let end = format!("{from}b");
            walk(&mut cache, &from, &[(&key, 200)], &end);
            assert!(cache.bytes <= BYTES_MAX);
        }

        let bytes: usize =
            cache.blocks.iter().map(|(start, block)| start.len() + block.bytes()).sum();
        assert_eq!(cache.bytes, bytes);
        assert!(bytes > BYTES_MAX / 2);
        assert!(keys(&cache, "k19999", "k19999b").is_some(), "the newest block is cached");
    }
}
