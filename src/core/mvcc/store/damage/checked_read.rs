//! Keeps a read of all records, which is an export or a checked hash, from succeeding on a damaged
//! store.
//!
//! The read ends with a check of the whole store, which also finds damage that has appeared in the
//! meantime. A card may return wrong data only once, so records are also verified as they are read,
//! provided that an earlier check has passed.

use solder_base::types::KeyRev;

use crate::store::{CHECK_SLICE, CheckSource, CheckTicket, Store, StoreError};

#[derive(Debug)]
pub(in crate::store) struct CheckedRead {
    /// The first record that is not verified. `None`: the rest is left to the final check.
    unverified: Option<KeyRev>,
    final_check: Option<CheckTicket>,
}

impl CheckedRead {
    pub(in crate::store) fn new(store: &Store) -> CheckedRead {
        let unverified = store.was_checked().then(KeyRev::default);
        CheckedRead { unverified, final_check: None }
    }

    /// Must be called after each slice, with the position of the next record. Returns whether the
    /// read has succeeded.
    pub(in crate::store) fn after_slice(
        &mut self,
        store: &Store,
        next: KeyRev,
        is_at_end: bool,
    ) -> Result<bool, StoreError> {
        if is_at_end {
            let begin = || store.begin_check(CheckSource::Cache);
            let ticket = *self.final_check.get_or_insert_with(begin);
            return store.continue_check(ticket, CHECK_SLICE);
        }

        if let Some(first) = self.unverified.filter(|&first| first < next) {
            self.unverified = store.ledger.verify_records(store.database()?, first, next)?;
        }
        Ok(false)
    }
}
