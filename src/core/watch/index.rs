//! Finds the watchers of a key.
//!
//! Watchers of the same range form one group, so that the range is stored and searched once. Groups
//! of a single key are found by that key, those of a range in `RangeTree`.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bytes, KeyRange};

use super::range_tree::RangeTree;
use super::slab::Slab;

/// Slab keys of groups and of watchers.
pub(super) type GroupSlot = u32;
pub(super) type WatcherSlot = u32;

#[derive(Default)]
pub(super) struct WatcherIndex {
    groups: Slab<WatcherGroup>,
    by_key: BTreeMap<Bytes, GroupSlot>,
    ranges: RangeTree,
    members: BTreeSet<(GroupSlot, WatcherSlot)>,
}

struct WatcherGroup {
    range: KeyRange,
    members: u32,
}

impl WatcherIndex {
    pub(super) fn add(&mut self, range: &KeyRange, watcher: WatcherSlot) -> GroupSlot {
        let existing = if range.is_single() {
            self.by_key.get(&range.key).copied()
        } else {
            self.ranges.get(range)
        };
        let group = existing.unwrap_or_else(|| self.add_group(range));
        self.groups[group].members += 1;
        self.members.insert((group, watcher));
        group
    }

    fn add_group(&mut self, range: &KeyRange) -> GroupSlot {
        let group = self.groups.insert(WatcherGroup { range: range.clone(), members: 0 });
        if range.is_single() {
            self.by_key.insert(range.key.clone(), group);
        } else {
            self.ranges.insert(range.clone(), group);
        }
        group
    }

    pub(super) fn remove(&mut self, group: GroupSlot, watcher: WatcherSlot) {
        assert!(
            self.members.remove(&(group, watcher)),
            "watcher {watcher} is not in group {group}"
        );
        self.groups[group].members -= 1;
        if self.groups[group].members > 0 {
            return;
        }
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
