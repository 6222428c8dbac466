//! Sends the access tokens from the store worker to the engine. The full set is sent whenever a
//! token may have changed.
//!
//! Tokens are ordinary keys that are hidden from clients. Reading them once after each change lets
//! the engine check a credential without querying the store.
//!
//! Names that start with `~` hold internal state, such as key renewal requests. This module treats
//! them like tokens, so they reach the engine in the same way.

use std::collections::BTreeSet;

use memchr::memmem;
use serde::{Deserialize, Serialize};
use solder_base::types::reserved::ACCESS_PREFIX;
use solder_base::types::{Bytes, KeyRange, KeyRev, LeaseId, Outcome, RangeAt, RangeRequest};
use solder_mvcc::lease::LeaseChange;
use solder_mvcc::store::{RangeCursor, ReadError, SliceLimits, Store, StoreError};

/// How much is read from the store at a time.
const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 1000, bytes: 64 << 10 };

/// An access token's row, before it is decoded.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRow {
    pub name: String,
    pub value: Bytes,
    pub lease: LeaseId,
}

/// Tracks the tokens' leases, because revoking a lease deletes its tokens.
#[derive(Default)]
pub(super) struct TokenFeed {
    leases: BTreeSet<LeaseId>,
}

impl TokenFeed {
    /// Returns whether this applied command may have changed a token. Only Solder writes tokens,
    /// always in transactions.
    pub(super) fn is_affected(
        &self,
        data: &[u8],
        outcome: &Outcome,
        change: Option<&LeaseChange>,
    ) -> bool {
        match (outcome, change) {
            (Outcome::Txn(txn), _) => {
                txn.succeeded && memmem::find(data, ACCESS_PREFIX.as_bytes()).is_some()
            }
            (_, Some(LeaseChange::Revoked { id })) => self.leases.contains(id),
            _ => false,
        }
    }

    /// Reads all access tokens, and remembers their leases.
    pub(super) fn read(&mut self, store: &Store) -> Result<Vec<TokenRow>, StoreError> {
        let rows = read(store)?;
        self.leases = rows.iter().map(|row| row.lease).filter(|lease| !lease.is_none()).collect();
        Ok(rows)
    }
}

/// Reads all access tokens at the current revision.
pub fn read(store: &Store) -> Result<Vec<TokenRow>, StoreError> {
    let request = RangeRequest {
        range: KeyRange::prefix(ACCESS_PREFIX.as_bytes()),
        ..RangeRequest::default()
    };
    let mut cursor = RangeCursor::new(RangeAt { request, at: KeyRev::end_of(store.revision()) });

    let mut rows = Vec::new();
    loop {
        let slice = match store.range(&mut cursor, SLICE_LIMITS) {
            Ok(slice) => slice,
            Err(ReadError::Store(error)) => return Err(error),
            // A transfer from another member is replacing the store. The tokens are read again
            // afterwards.
            Err(ReadError::Refused(_)) => return Ok(rows),
        };

        for row in slice.rows.iter() {
            if let Some(name) = token_name(row.key) {
                rows.push(TokenRow { name, value: row.value.into(), lease: row.lease });
            }
        }

        if slice.end.is_some() {
            return Ok(rows);
        }
    }
}

fn token_name(key: &[u8]) -> Option<String> {
    let name = key.strip_prefix(ACCESS_PREFIX.as_bytes())?;
    str::from_utf8(name).ok().map(str::to_owned)
}
