//! A *stream*: the watches of one connection, and the order in which they send.
//!
//! A watcher's *cursor* is the next position in history that it has to send. A watcher that is
//! *behind* (or *lagging*) waits for a *scan*, in which the store reads a *slice* of history. A
//! stream only takes part in scans while its client waits for a message.

use std::collections::{BTreeSet, VecDeque, btree_set};
use std::ops::{Index, IndexMut};

use solder_base::types::KeyRev;

use super::WatchId;
use super::index::WatcherSlot;
use super::slab::Slab;
use super::watcher::Watcher;

/// Identifies an open stream. Numbers are small, and used again once their stream is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u32);

#[derive(Default)]
pub(super) struct Stream {
    /// Each watch's ID, with the slot that holds its state (its *watcher*). Sorted by ID.
    watches: Vec<(WatchId, WatcherSlot)>,
    /// Watchers that have something to send, each listed once. A watcher that no longer has
    /// anything is skipped.
    pub(super) ready: VecDeque<WatcherSlot>,
    /// Watchers that are behind and wait for a slice, with their cursors.
    pub(super) behind: BTreeSet<(KeyRev, WatcherSlot)>,
    /// The watcher that has sent only part of a revision. No other may send until it has finished.
    pub(super) partial_sender: Option<WatcherSlot>,
    /// The watcher in `behind` that gets a slice before the others do (see `turns`).
    pub(super) next_in_line: Option<WatcherSlot>,
    /// A progress message is to be sent under this id once all watches are up to date.
    pub(super) progress: Option<WatchId>,
    /// The client waits for the stream's next message.
    pub(super) waiting: bool,
    /// The cursor with which the stream is registered for the next scan.
    pub(super) scan_cursor: Option<KeyRev>,
}

impl Stream {
    pub(super) fn get(&self, id: WatchId) -> Option<WatcherSlot> {
        let position = self.watches.binary_search_by_key(&id, |&(id, _)| id).ok()?;
        let (_, watcher) = self.watches[position];
        Some(watcher)
    }

    pub(super) fn add(&mut self, id: WatchId, watcher: WatcherSlot) {
        let Err(position) = self.watches.binary_search_by_key(&id, |&(id, _)| id) else {
            panic!("{id:?} is in use on its stream");
        };

        // Most streams have only one watch, so do not allocate space for more.
        if self.watches.is_empty() {
            self.watches.reserve_exact(1);
        }
        self.watches.insert(position, (id, watcher));
    }

    pub(super) fn remove(&mut self, id: WatchId) {
        self.watches.retain(|&(other, _)| other != id);

        // The limit on watches does not cover the memory of cancelled watches.
        if self.watches.len() < self.watches.capacity() / 4 {
            self.watches.shrink_to_fit();
            self.ready.shrink_to_fit();
        }
    }

    pub(super) fn watcher_slots(&self) -> Vec<WatcherSlot> {
        self.watches.iter().map(|&(_, watcher)| watcher).collect()
    }

    /// Removes a watcher that has caught up or was cancelled.
    pub(super) fn remove_lagging(&mut self, cursor: KeyRev, watcher: WatcherSlot) {
        if self.next_in_line == Some(watcher) {
            self.next_in_line = None;
        }

        self.behind.remove(&(cursor, watcher));
        if self.behind.is_empty() {
            // An empty set would keep its memory.
            self.behind = BTreeSet::new();
        }
    }

    /// The watchers that take part in the next scan, by cursor. Empty if the client does not wait
    /// for a message.
    pub(super) fn lagging_watchers(
        &self,
        watchers: &Slab<Watcher>,
    ) -> btree_set::Range<'_, (KeyRev, WatcherSlot)> {
        if !self.waiting {
            return btree_set::Range::default();
        }

        match self.partial_sender.or(self.next_in_line) {
            Some(slot) => {
                let only = (watchers[slot].cursor, slot);
                self.behind.range(only..=only)
            }
            None => self.behind.range(..),
        }
    }

    /// A watcher may send unless another watcher's message is incomplete.
    pub(super) fn may_send(&self, watcher: WatcherSlot) -> bool {
        self.partial_sender.is_none_or(|sender| sender == watcher)
    }
}

impl Index<StreamId> for Slab<Stream> {
    type Output = Stream;

    fn index(&self, id: StreamId) -> &Stream {
        &self[id.0]
    }
}

impl IndexMut<StreamId> for Slab<Stream> {
    fn index_mut(&mut self, id: StreamId) -> &mut Stream {
        &mut self[id.0]
    }
}
