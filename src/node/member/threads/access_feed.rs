//! Sends the access tokens from the store thread to the engine. The full set is sent whenever a token may have changed.
//!
//! Tokens are ordinary keys that are hidden from clients. Reading them once after each change lets the engine check a
//! credential without querying the store.

use std::collections::BTreeSet;

use memchr::memmem;
use solder_base::types::{Bytes, KeyRange, KeyRev, LeaseId, Outcome, RangeAt, RangeRequest};
use solder_core::{
    lease::Change,
    store::{RangeCursor, ReadError, SliceLimits, Store, StoreError},
};

/// The key prefix of access tokens. The token's name follows it.
pub(crate) const ACCESSES: &str = "/_solder/access/";

const SLICE: SliceLimits = SliceLimits { rows: 1000, bytes: 64 << 10 };

/// An access token's row, before it is decoded.
pub(crate) struct StoredAccess {
    pub(crate) name: String,
    pub(crate) value: Bytes,
    pub(crate) lease: LeaseId,
}

/// Tracks the tokens' leases, because revoking a lease deletes its tokens.
pub(super) struct AccessFeed {
    leases: BTreeSet<LeaseId>,
}

impl AccessFeed {
    pub(super) fn new(store: &Store) -> AccessFeed {
        let mut feed = AccessFeed { leases: BTreeSet::new() };
        // The engine has just read the same keys, and has logged any error.
        let _ = feed.read(store);
        feed
    }

    /// Returns whether this applied command may have changed a token. Only Solder writes tokens, always in
    /// transactions.
    pub(super) fn is_concerned(&self, data: &[u8], outcome: &Outcome, change: Option<&Change>) -> bool {
        match (outcome, change) {
            (Outcome::Txn(txn), _) => txn.succeeded && memmem::find(data, ACCESSES.as_bytes()).is_some(),
            (_, Some(Change::Revoked { id })) => self.leases.contains(id),
            _ => false,
        }
    }

    pub(super) fn read(&mut self, store: &Store) -> Result<Vec<StoredAccess>, StoreError> {
        let accesses = read(store)?;
        self.leases = accesses.iter().map(|access| access.lease).filter(|lease| !lease.is_none()).collect();
        Ok(accesses)
    }
}

pub(crate) fn read(store: &Store) -> Result<Vec<StoredAccess>, StoreError> {
    let request = RangeRequest { range: KeyRange::prefix(ACCESSES.as_bytes()), ..RangeRequest::default() };
    let mut cursor = RangeCursor::new(RangeAt { request, at: KeyRev::end_of(store.revision()) });
    let mut accesses = Vec::new();
    loop {
        let slice = match store.range(&mut cursor, SLICE) {
            Ok(slice) => slice,
            Err(ReadError::Store(error)) => return Err(error),
            // A transfer from another member is replacing the store. The tokens are read again afterwards.
            Err(ReadError::Refused(_)) => return Ok(accesses),
        };
        accesses.extend(slice.rows.iter().filter_map(|row| {
            let name = str::from_utf8(row.key.strip_prefix(ACCESSES.as_bytes())?).ok()?.to_owned();
            Some(StoredAccess { name, value: row.value.into(), lease: row.lease })
        }));
        if slice.end.is_some() {
            return Ok(accesses);
        }
    }
}
