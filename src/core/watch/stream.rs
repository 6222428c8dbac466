//! The watches of one connection.

use std::collections::{BTreeSet, VecDeque};

use solder_base::types::KeyRev;

use super::{WatchId, index::Number};

/// Identifies an open stream. Numbers are small, and used again once their stream is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u32);

#[derive(Default)]
pub(super) struct Stream {
    /// In order of the ids.
    watches: Vec<(WatchId, Number)>,
    /// Watchers that have something to send, each listed once. A watcher that no longer has anything is skipped.
    pub(super) ready: VecDeque<Number>,
    /// Watchers that are behind and wait for a slice.
    pub(super) behind: BTreeSet<(KeyRev, Number)>,
    /// The watcher with an incomplete message: no other may send.
    pub(super) speaker: Option<Number>,
    /// A progress message is to be sent under this id once all watches are up to date.
    pub(super) progress: Option<WatchId>,
    /// The client waits for the stream's next message.
    pub(super) waiting: bool,
    /// The cursor with which the stream is registered for the next scan.
    pub(super) asks: Option<KeyRev>,
}

impl Stream {
    pub(super) fn get(&self, id: WatchId) -> Option<Number> {
        let place = self.watches.binary_search_by_key(&id, |&(id, _)| id).ok()?;
        Some(self.watches[place].1)
    }

    pub(super) fn add(&mut self, id: WatchId, watcher: Number) {
        match self.watches.binary_search_by_key(&id, |&(id, _)| id) {
            Ok(_) => panic!("{id:?} is in use on its stream"),
            Err(place) => {
                // Most streams have one watch.
                if self.watches.is_empty() {
                    self.watches.reserve_exact(1);
                }
                self.watches.insert(place, (id, watcher));
            }
        }
    }

    pub(super) fn remove(&mut self, id: WatchId) {
        self.watches.retain(|&(other, _)| other != id);
    }

    pub(super) fn numbers(&self) -> Vec<Number> {
        self.watches.iter().map(|&(_, watcher)| watcher).collect()
    }

    /// Removes a watcher that has caught up or is gone.
    pub(super) fn leave_behind(&mut self, cursor: KeyRev, watcher: Number) {
        self.behind.remove(&(cursor, watcher));
        if self.behind.is_empty() {
            // An empty set would keep its memory.
            self.behind = BTreeSet::new();
        }
    }

    /// The watchers that are behind and may send, by cursor. Empty if the client does not wait for a message.
    pub(super) fn askers(&self) -> impl Iterator<Item = (KeyRev, Number)> + '_ {
        let may_speak = |number| self.speaker.is_none_or(|speaker| speaker == number);
        let behind = self.behind.iter().copied().filter(|_| self.waiting);
        behind.filter(move |&(_, number)| may_speak(number))
    }
}
