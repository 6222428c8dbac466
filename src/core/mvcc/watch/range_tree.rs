//! Finds the ranges that hold a key, in about log(all ranges) + (ranges found) steps.
//!
//! This is a treap: a search tree by range start, balanced as a heap by a pseudo-random priority.
//! Each node records the range in its subtree that ends last, so that a search can skip subtrees
//! that end before the key:
//!
//! ```text
//!                 [d, k) max_end: x
//!                /              \
//!      [a, c) max_end: x       [m, n)
//!            \
//!            [b, x)
//! ```
//!
//! A search for the key "p" visits [d, k) and its left subtree. It skips the subtree of [m, n),
//! where no range ends after "p".

use std::cmp::Ordering;

use solder_base::types::{KeyRange, RangeEnd};

use super::slab::Slab;

/// Knuth's multiplicative hash constant, which maps successive numbers far apart.
const PRIORITY_MULTIPLIER: u32 = 0x9e37_79b1;

/// A node's key in the slab of nodes.
type NodeSlot = u32;

/// The root node of a subtree, or `None` if the subtree is empty.
type Subtree = Option<NodeSlot>;

/// A map from key ranges to values that can be searched by key.
#[derive(Default)]
pub(super) struct RangeTree {
    nodes: Slab<TreeNode>,
    root: Subtree,
    last_priority: u32,
}

struct TreeNode {
    range: KeyRange,
    value: u32,
    priority: u32,
    left: Subtree,
    right: Subtree,
    /// The node in this subtree, itself included, with the range that ends last.
    max_end: NodeSlot,
}

impl RangeTree {
    /// Returns the value of exactly this range.
    pub(super) fn get(&self, range: &KeyRange) -> Option<u32> {
        let mut subtree = self.root;
        while let Some(id) = subtree {
            let node = &self.nodes[id];
            subtree = match range.cmp(&node.range) {
                Ordering::Less => node.left,
                Ordering::Greater => node.right,
                Ordering::Equal => return Some(node.value),
            };
        }
        None
    }

    /// Adds a range, which must not be there yet.
    pub(super) fn insert(&mut self, range: KeyRange, value: u32) {
        let (below, above) = self.split(self.root, &range);
        let id = self.new_leaf(range, value);
        let left = self.join(below, Some(id));
        self.root = self.join(left, above);
    }

    /// Creates a node that is not linked into the tree yet.
    fn new_leaf(&mut self, range: KeyRange, value: u32) -> NodeSlot {
        self.last_priority = self.last_priority.wrapping_add(1).wrapping_mul(PRIORITY_MULTIPLIER);
        let node = TreeNode {
            range,
            value,
            priority: self.last_priority,
            left: None,
            right: None,
            max_end: 0,
        };

        // A leaf is its own `max_end`, but its id is only known after inserting it.
        let id = self.nodes.insert(node);
        self.nodes[id].max_end = id;
        id
    }

    /// Removes a range, which must be there.
    pub(super) fn remove(&mut self, range: &KeyRange) {
        self.root = self.remove_from(self.root, range);
    }

    /// Calls `visit` with the value of every range that holds the key.
    pub(super) fn find(&self, key: &[u8], visit: &mut impl FnMut(u32)) {
        self.find_in(self.root, key, visit);
    }

    fn find_in(&self, subtree: Subtree, key: &[u8], visit: &mut impl FnMut(u32)) {
        let Some(id) = subtree else { return };
        let node = &self.nodes[id];
        if !ends_after(&self.nodes[node.max_end].range, key) {
            return;
        }

        self.find_in(node.left, key, visit);

        // If this range starts after the key, so do all ranges to its right.
        if &node.range.key[..] > key {
            return;
        }
        if ends_after(&node.range, key) {
            visit(node.value);
        }
        self.find_in(node.right, key, visit);
    }

    /// Splits a tree in two: the ranges before `range`, and the rest.
    fn split(&mut self, subtree: Subtree, range: &KeyRange) -> (Subtree, Subtree) {
        let Some(id) = subtree else { return (None, None) };

        if self.nodes[id].range < *range {
            let (below, above) = self.split(self.nodes[id].right, range);
            self.nodes[id].right = below;
            self.update_max_end(id);
            (subtree, above)
        } else {
            let (below, above) = self.split(self.nodes[id].left, range);
            self.nodes[id].left = above;
            self.update_max_end(id);
            (below, subtree)
        }
    }

    /// Joins two trees, where all of the first come before all of the second.
    fn join(&mut self, first: Subtree, second: Subtree) -> Subtree {
        let Some(first_root) = first else { return second };
        let Some(second_root) = second else { return first };

        // The root with the higher priority stays on top.
        if self.nodes[first_root].priority >= self.nodes[second_root].priority {
            self.nodes[first_root].right = self.join(self.nodes[first_root].right, second);
            self.update_max_end(first_root);
            first
        } else {
            self.nodes[second_root].left = self.join(first, self.nodes[second_root].left);
            self.update_max_end(second_root);
            second
        }
    }

    /// Removes a range from a subtree, and returns the subtree's new root.
    fn remove_from(&mut self, subtree: Subtree, range: &KeyRange) -> Subtree {
        let Some(id) = subtree else { panic!("{range:?} is not there") };
        let TreeNode { left, right, .. } = self.nodes[id];

        match range.cmp(&self.nodes[id].range) {
            Ordering::Less => self.nodes[id].left = self.remove_from(left, range),
            Ordering::Greater => self.nodes[id].right = self.remove_from(right, range),
            Ordering::Equal => {
                self.nodes.remove(id);
                return self.join(left, right);
            }
        }

        self.update_max_end(id);
        subtree
    }

    /// Recomputes a node's `max_end` after its children have changed.
    fn update_max_end(&mut self, id: NodeSlot) {
        let TreeNode { left, right, .. } = self.nodes[id];

        let mut max_end = id;
        for child in [left, right].into_iter().flatten() {
            let candidate = self.nodes[child].max_end;
            if ends_later(&self.nodes[candidate].range, &self.nodes[max_end].range) {
                max_end = candidate;
            }
        }
        self.nodes[id].max_end = max_end;
    }
}

/// Returns whether `key` lies before the end of `range`.
fn ends_after(range: &KeyRange, key: &[u8]) -> bool {
    match range.end() {
        RangeEnd::Single => &range.key[..] >= key,
        RangeEnd::Open => true,
        RangeEnd::Before(end) => end > key,
    }
}

/// Returns whether `a` ends later than `b`. Neither is a single key, because `index` keeps those
/// outside the tree.
fn ends_later(a: &KeyRange, b: &KeyRange) -> bool {
    match (a.end(), b.end()) {
        (_, RangeEnd::Open) => false,
        (RangeEnd::Open, _) => true,
        _ => a.range_end > b.range_end,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn random_key(rng: &mut fastrand::Rng) -> Vec<u8> {
        let length = rng.usize(1..4);
        (0..length).map(|_| rng.u8(b'a'..b'e')).collect()
    }

    fn random_range(rng: &mut fastrand::Rng) -> KeyRange {
        let key = random_key(rng);
        let end = random_key(rng);

        match rng.u8(..4) {
            0 => KeyRange::prefix(&key),
            1 => KeyRange::new(key, b"\0"),
            _ => KeyRange::new(key, end),
        }
    }

    fn find_sorted(ranges: &RangeTree, key: &[u8]) -> Vec<u32> {
        let mut values = Vec::new();
        ranges.find(key, &mut |value| values.push(value));
        values.sort_unstable();
        values
    }

    #[test]
    fn find_agrees_with_a_linear_search() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut ranges = RangeTree::default();
        let mut model: BTreeMap<KeyRange, u32> = BTreeMap::new();

        for step in 0..4000 {
            // Remove a random range if it exists, and insert it otherwise.
            let range = random_range(&mut rng);
            let existing = model.remove(&range);
            assert_eq!(ranges.get(&range), existing);
            if existing.is_some() {
                ranges.remove(&range);
            } else {
                ranges.insert(range.clone(), step);
                model.insert(range, step);
            }

            let key = random_range(&mut rng).key;
            let mut expected: Vec<u32> = model
                .iter()
                .filter(|(range, _)| range.contains(&key))
                .map(|(_, &value)| value)
                .collect();
            expected.sort_unstable();
            assert_eq!(find_sorted(&ranges, &key), expected, "step {step}, {key:?} in {model:?}");
        }
    }

    fn depth(ranges: &RangeTree, subtree: Subtree) -> usize {
        let Some(id) = subtree else { return 0 };
        let node = &ranges.nodes[id];
        1 + depth(ranges, node.left).max(depth(ranges, node.right))
    }

    #[test]
    fn the_tree_stays_flat_when_filled_in_order() {
        let mut ranges = RangeTree::default();
        for id in 0..10_000 {
            ranges.insert(KeyRange::prefix(format!("/{id:05}/").as_bytes()), id);
        }

        let depth = depth(&ranges, ranges.root);
        assert!(depth < 64, "{depth} deep");
    }
}
