//! Reads everything in a store that clients can observe.
//!
//! The cluster simulator compares the [`StoreContents`] of all members at the end of a run. During
//! the run, it collects the changes to keys with [`read_events_from`].

use std::error::Error;

use solder_base::types::{KeyRange, KeyRev, Membership, RangeRequest, Revision};
use solder_mvcc::store::{RangeCursor, RevRecord, SliceLimits, Store};
use test_support::checkers::event_log::Event;

use crate::simulator::workload::to_logged_event;

type ReadResult<T> = Result<T, Box<dyn Error>>;

/// The store returns a long result in slices. Their size does not affect the comparison.
const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 1000, bytes: 1 << 20 };

#[derive(Debug, PartialEq, Eq)]
pub struct StoreContents {
    revision: Revision,
    compacted: Revision,
    membership: Membership,
    keys: Vec<RevRecord>,
    /// One line for each lease.
    leases: Vec<String>,
    /// The hash of all revisions that are not compacted.
    history_hash: u32,
    /// The hash that the simulator also compares between the nodes after each applied entry.
    state_hash: u32,
}

impl StoreContents {
    /// Ignores the history, which a salvage may give up.
    pub fn has_same_data(&self, other: &StoreContents) -> bool {
        (self.revision, &self.keys, &self.leases) == (other.revision, &other.keys, &other.leases)
    }

    /// `include_lease_keys` selects whether the keys that are attached to each lease are read.
    /// The caller turns it off if a store has applied only a part of a command, because that part
    /// may already have attached or detached keys.
    pub fn read(store: &Store, include_lease_keys: bool) -> ReadResult<StoreContents> {
        let lease_keys_max = if include_lease_keys { 1000 } else { 0 };
        let mut leases = Vec::new();
        for (id, lease) in store.leases()? {
            // `None` starts at the lease's first key.
            let keys = store.lease_keys(id, None, lease_keys_max)?;
            leases.push(format!("{id} {lease:?} {keys:?}"));
        }

        Ok(StoreContents {
            revision: store.revision(),
            compacted: store.compacted(),
            membership: store.membership().clone(),
            keys: read_all_keys(store)?,
            leases,
            history_hash: hash_history(store)?,
            state_hash: store.state_hash(),
        })
    }
}

fn read_all_keys(store: &Store) -> ReadResult<Vec<RevRecord>> {
    let request = RangeRequest { range: KeyRange::all(), ..RangeRequest::default() };
    let mut cursor = RangeCursor::new(store.range_at(&request)?);
    let mut keys = Vec::new();
    loop {
        let slice = store.range(&mut cursor, SLICE_LIMITS)?;
        keys.extend(slice.rows.iter().map(RevRecord::from));
        if slice.end.is_some() {
            return Ok(keys);
        }
    }
}

fn hash_history(store: &Store) -> ReadResult<u32> {
    let mut cursor = store.checked_hash_at(store.revision())?;
    loop {
        if let Some(result) = store.hash(&mut cursor, SLICE_LIMITS)? {
            return Ok(result.hash);
        }
    }
}

/// Returns every change to a key in `first_revision` and all later revisions.
pub fn read_events_from(store: &Store, first_revision: Revision) -> ReadResult<Vec<Event>> {
    // `sub` is the position of a change within its revision.
    let mut cursor = KeyRev { main: first_revision, sub: 0 };
    let mut events = Vec::new();
    loop {
        let slice = store.history(cursor, &KeyRange::all(), SLICE_LIMITS)?;
        events.extend(slice.events.into_iter().map(to_logged_event));
        if slice.done {
            return Ok(events);
        }
        cursor = slice.next;
    }
}
