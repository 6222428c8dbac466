//! Methods of the store that only tests use.

use solder_base::types::{Entry, LeaseId, Outcome};

use super::{ApplyStatus, Lease, Store, StoreError};

impl Store {
    /// Repeats `apply` until the entry is done, without regard to the pending limit.
    pub fn apply_fully(&mut self, entry: &Entry) -> Result<Outcome, StoreError> {
        loop {
            if let ApplyStatus::Done(outcome) = self.apply(entry)? {
                return Ok(outcome);
            }
        }
    }

    pub fn lease(&self, id: LeaseId) -> Result<Option<Lease>, StoreError> {
        self.view(&*self.db_snapshot()?).lease(id)
    }
}
