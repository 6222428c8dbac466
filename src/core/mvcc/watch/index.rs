//! Finds the watchers of a key.
//!
//! Watchers of the same key range form one *group*, so that the range is stored and searched once.
//! A group that watches a single key is found in a map, and any other group in a `RangeTree`.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bytes, KeyRange};

use super::range_tree::RangeTree;
use super::slab::Slab;

/// A group's key in the slab of groups.
pub(super) type GroupSlot = u32;

/// A watcher's key in the hub's slab of watchers.
pub(super) type WatcherSlot = u32;

#[derive(Default)]
pub(super) struct WatcherIndex {
    groups: Slab<WatcherGroup>,
    /// The groups that watch a single key.
    by_key: BTreeMap<Bytes, GroupSlot>,
    /// The groups that watch a range of keys.
    ranges: RangeTree,
    /// The watchers of all groups. Those of one group are adjacent.
    members: BTreeSet<(GroupSlot, WatcherSlot)>,
}

struct WatcherGroup {
    range: KeyRange,
    member_count: u32,
}

impl WatcherIndex {
    /// Adds a watcher to the group for `range`, creating the group if needed. Returns the group.
    pub(super) fn add(&mut self, range: &KeyRange, watcher: WatcherSlot) -> GroupSlot {
        let existing = if range.is_single() {
            self.by_key.get(&range.key).copied()
        } else {
            self.ranges.get(range)
        };
        let group = existing.unwrap_or_else(|| self.add_group(range));

        self.groups[group].member_count += 1;
        self.members.insert((group, watcher));
        group
    }

    fn add_group(&mut self, range: &KeyRange) -> GroupSlot {
        let group = self.groups.insert(WatcherGroup { range: range.clone(), member_count: 0 });
        if range.is_single() {
            self.by_key.insert(range.key.clone(), group);
        } else {
            self.ranges.insert(range.clone(), group);
        }
        group
    }

    /// Removes a watcher, and its group if that becomes empty.
    pub(super) fn remove(&mut self, group: GroupSlot, watcher: WatcherSlot) {
        let was_member = self.members.remove(&(group, watcher));
        assert!(was_member, "watcher {watcher} is not in group {group}");

        self.groups[group].member_count -= 1;
        if self.groups[group].member_count == 0 {
            self.remove_group(group);
        }
    }

    fn remove_group(&mut self, group: GroupSlot) {
        let WatcherGroup { range, .. } = self.groups.remove(group);
        if range.is_single() {
            self.by_key.remove(&range.key);
        } else {
            self.ranges.remove(&range);
        }
    }

    pub(super) fn range(&self, group: GroupSlot) -> &KeyRange {
        &self.groups[group].range
    }

    /// Calls `visit` with every group that has the key in its range.
    pub(super) fn groups_of(&self, key: &Bytes, visit: &mut impl FnMut(GroupSlot)) {
        if let Some(&group) = self.by_key.get(key) {
            visit(group);
        }
        self.ranges.find(key, visit);
    }

    pub(super) fn members(&self, group: GroupSlot) -> impl Iterator<Item = WatcherSlot> + '_ {
        self.members.range((group, 0)..=(group, WatcherSlot::MAX)).map(|&(_, watcher)| watcher)
    }
}
