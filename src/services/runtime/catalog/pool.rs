//! Bounds the entries that clients hold while the cache is not loaded. There is no I/O here.
//!
//! Each lookup then reads its own entries from the store, and keeps them until its client has
//! received the response. The pool makes concurrent lookups share equal entries.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::rc::{Rc, Weak};

use solder_base::types::Error;

use super::entry::Entry;
use crate::budget::entry_bytes;

#[derive(Default)]
pub(super) struct EntryPool {
    /// The entries and their sizes, by the hash of the entry.
    entries: HashMap<u64, (Weak<Entry>, usize)>,
}

impl EntryPool {
    /// Replaces each entry with an equal entry that is still in use. Fails if all entries in use
    /// would exceed `bytes_max`.
    pub(super) fn share(
        &mut self,
        entries: &mut [Rc<Entry>],
        bytes_max: usize,
    ) -> Result<(), Error> {
        self.entries.retain(|_, (entry, _)| entry.strong_count() > 0);
        let mut used_bytes: usize = self.entries.values().map(|(_, bytes)| bytes).sum();

        for entry in entries {
            let hash = self.entries.hasher().hash_one(&**entry);
            let known = self.entries.get(&hash).and_then(|(known, _)| known.upgrade());
            if let Some(known) = known.filter(|known| **known == **entry) {
                *entry = known;
                continue;
            }

            let bytes = entry_bytes(&entry.id, &entry.instance) + entry.board.len();
            used_bytes += bytes;
            if used_bytes > bytes_max {
                return Err(Error::TooManyRequests);
            }
            self.entries.insert(hash, (Rc::downgrade(entry), bytes));
        }
        Ok(())
    }
}
