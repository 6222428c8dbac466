//! An in-memory database for the MVCC store, and shortcuts that only tests need.
//!
//! The unit tests of `solder-mvcc` include this module by its path, because they cannot use a crate
//! that depends on theirs. So it must not import the rest of the harness.

mod sim_backend;

use solder_base::types::{Entry, LeaseId, Outcome};
use solder_mvcc::store::{ApplyStatus, Lease, Store, StoreError};

pub use self::sim_backend::{Fault, SimBackend};

pub trait StoreExt {
    /// Repeats `apply` until the entry is done, without regard to the pending limit.
    fn apply_fully(&mut self, entry: &Entry) -> Result<Outcome, StoreError>;

    fn lease(&self, id: LeaseId) -> Result<Option<Lease>, StoreError>;
}

impl StoreExt for Store {
    fn apply_fully(&mut self, entry: &Entry) -> Result<Outcome, StoreError> {
        loop {
            if let ApplyStatus::Done(outcome) = self.apply(entry)? {
                return Ok(outcome);
            }
        }
    }

    fn lease(&self, id: LeaseId) -> Result<Option<Lease>, StoreError> {
        let found = self.leases()?.into_iter().find(|(other, _)| *other == id);
        Ok(found.map(|(_, lease)| lease))
    }
}
