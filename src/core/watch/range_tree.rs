//! Finds the ranges that hold a key, in about log(all ranges) + (ranges found) steps.
//!
//! This is a treap: a search tree by range start, balanced as a heap by a pseudo-random priority.
//! Each node records the range in its subtree that ends last, so that a search can skip subtrees
//! that end before the key:
//!
//! ```text
//!                 [d, k) max_end: x
//!                /              \
//!      [a, c) max_end: x       [m, n)          the key "p" is looked for in [d, k) and left of it,
//!            \                                 but not under [m, n): nothing there ends after it
//!            [b, x)
//! ```

use solder_base::types::{KeyRange, RangeEnd};

use super::slab::Slab;

#[derive(Default)]
pub(super) struct RangeTree {
    nodes: Slab<TreeNode>,
    root: Option<u32>,
    last_priority: u32,
}

struct TreeNode {
    range: KeyRange,
    value: u32,
    priority: u32,
    left: Option<u32>,
    right: Option<u32>,
    /// The node in this subtree, itself included, with the range that ends last.
    max_end: u32,
}

impl RangeTree {
    pub(super) fn get(&self, range: &KeyRange) -> Option<u32> {
        let mut at = self.root;
        while let Some(id) = at {
            let node = &self.nodes[id];
            at = match range.cmp(&node.range) {
                std::cmp::Ordering::Less => node.left,
                std::cmp::Ordering::Greater => node.right,
                std::cmp::Ordering::Equal => return Some(node.value),
            };
        }
        None
    }

    /// Adds a range, which must not be there yet.
    pub(super) fn insert(&mut self, range: KeyRange, value: u32) {
        // Knuth's multiplier: successive numbers end up far apart.
        self.last_priority = self.last_priority.wrapping_add(1).wrapping_mul(0x9e37_79b1);
        let (below, above) = self.split(self.root, &range);
        let node = TreeNode {
            range,
            value,
            priority: self.last_priority,
            left: None,
            right: None,
            max_end: 0,
        };
        let id = self.nodes.insert(node);
        self.nodes[id].max_end = id;
        let left = self.join(below, Some(id));
        self.root = self.join(left, above);
    }

    /// Removes a range, which must be there.
    pub(super) fn remove(&mut self, range: &KeyRange) {
        self.root = self.remove_from(self.root, range);
    }

    /// Calls `visit` with the value of every range that holds the key.
    pub(super) fn find(&self, key: &[u8], visit: &mut impl FnMut(u32)) {
        self.find_in(self.root, key, visit);
    }

    fn find_in(&self, at: Option<u32>, key: &[u8], visit: &mut impl FnMut(u32)) {
        let Some(id) = at else { return };
        let node = &self.nodes[id];
        if !ends_after(&self.nodes[node.max_end].range, key) {
            return;
        }
        self.find_in(node.left, key, visit);
        if &node.range.key[..] <= key {
            if ends_after(&node.range, key) {
                visit(node.value);
            }
            self.find_in(node.right, key, visit);
        }
    }

    /// Splits a tree in two: the ranges before `range`, and the rest.
    fn split(&mut self, at: Option<u32>, range: &KeyRange) -> (Option<u32>, Option<u32>) {
        let Some(id) = at else { return (None, None) };
        if self.nodes[id].range < *range {
            let (below, above) = self.split(self.nodes[id].right, range);
            self.nodes[id].right = below;
            self.update_max_end(id);
            (at, above)
        } else {
            let (below, above) = self.split(self.nodes[id].left, range);
            self.nodes[id].left = above;
            self.update_max_end(id);
            (below, at)
        }
    }

    /// Joins two trees, where all of the first come before all of the second.
    fn join(&mut self, first: Option<u32>, second: Option<u32>) -> Option<u32> {
        let (Some(a), Some(b)) = (first, second) else { return first.or(second) };
        if self.nodes[a].priority >= self.nodes[b].priority {
            self.nodes[a].right = self.join(self.nodes[a].right, second);
            self.update_max_end(a);
            first
        } else {
            self.nodes[b].left = self.join(first, self.nodes[b].left);
            self.update_max_end(b);
            second
        }
    }

    fn remove_from(&mut self, at: Option<u32>, range: &KeyRange) -> Option<u32> {
        let id = at.unwrap_or_else(|| panic!("{range:?} is not there"));
        let TreeNode { left, right, .. } = self.nodes[id];
        match range.cmp(&self.nodes[id].range) {
            std::cmp::Ordering::Less => self.nodes[id].left = self.remove_from(left, range),
            std::cmp::Ordering::Greater => self.nodes[id].right = self.remove_from(right, range),
            std::cmp::Ordering::Equal => {
                self.nodes.remove(id);
                return self.join(left, right);
            }
        }
        self.update_max_end(id);
        at
    }

    fn update_max_end(&mut self, id: u32) {
        let TreeNode { left, right, .. } = self.nodes[id];
        let mut max_end = id;
        for below in [left, right].into_iter().flatten() {
            let other = self.nodes[below].max_end;
            if ends_later(&self.nodes[other].range, &self.nodes[max_end].range) {
                max_end = other;
            }
        }
        self.nodes[id].max_end = max_end;
    }
}

fn ends_after(range: &KeyRange, key: &[u8]) -> bool {
    match range.end() {
        RangeEnd::Single => &range.key[..] >= key,
        RangeEnd::Open => true,
        RangeEnd::Before(end) => end > key,
    }
}

fn ends_later(a: &KeyRange, b: &KeyRange) -> bool {
    match (a.end(), b.end()) {
        (_, RangeEnd::Open) => false,
        (RangeEnd::Open, _) => true,
        _ => a.range_end > b.range_end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random_range(rng: &mut fastrand::Rng) -> KeyRange {
        let mut word = || -> Vec<u8> { (0..rng.usize(1..4)).map(|_| rng.u8(b'a'..b'e')).collect() };
        let (key, end) = (word(), word());
        match rng.u8(..4) {
            0 => KeyRange::prefix(&key),
            1 => KeyRange::new(key, b"\0"),
            _ => KeyRange::new(key, end),
        }
    }

    fn found(ranges: &RangeTree, key: &[u8]) -> Vec<u32> {
        let mut all = Vec::new();
        ranges.find(key, &mut |value| all.push(value));
        all.sort_unstable();
        all
    }

    #[test]
    fn find_agrees_with_a_linear_search() {
        let mut rng = fastrand::Rng::with_seed(1);
        let (mut ranges, mut model) = (RangeTree::default(), Vec::<(KeyRange, u32)>::new());
        for step in 0..4000 {
            let range = random_range(&mut rng);
            match model.iter().position(|(other, _)| *other == range) {
                Some(place) => {
                    assert_eq!(ranges.get(&range), Some(model[place].1));
                    ranges.remove(&range);
                    model.swap_remove(place);
                }
                None => {
                    assert_eq!(ranges.get(&range), None);
                    ranges.insert(range.clone(), step);
                    model.push((range, step));
                }
            }
            let key = random_range(&mut rng).key;
            let mut expected: Vec<u32> = model
                .iter()
                .filter(|(range, _)| range.contains(&key))
                .map(|&(_, value)| value)
                .collect();
            expected.sort_unstable();
            assert_eq!(found(&ranges, &key), expected, "step {step}, {key:?} in {model:?}");
        }
    }

    fn depth(ranges: &RangeTree, at: Option<u32>) -> usize {
        at.map_or(0, |id| {
            let node = &ranges.nodes[id];
            1 + depth(ranges, node.left).max(depth(ranges, node.right))
        })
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
