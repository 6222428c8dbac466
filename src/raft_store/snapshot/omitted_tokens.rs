//! Records the names of the access tokens that a snapshot omits, so that a restore can list them.
//!
//! ```text
//! | 0    | 1 ..                                   |
//! | 0xff | the names, each followed by a newline  |
//! ```
//!
//! The names are an extra row among the snapshot's members, and never reach a store. No member's
//! row starts with `0xff`, so older versions skip the row.

use solder_base::types::{Bytes, NodeId};

use super::inspect::range_prefix;
use crate::store::{ReadError, Store};

/// No member has this ID.
const ROW: NodeId = NodeId(u64::MAX - 2);
const TAG: u8 = 0xff;

const TOKEN_PREFIX: &[u8] = b"/_solder/access/";

/// Starts the names of the tokens that Solder creates for itself.
const INTERNAL_NAME_PREFIX: &[u8] = b"~";

/// Returns the row with the names of the store's tokens, or `None` if the store has no tokens.
pub(super) fn row(store: &Store) -> Result<Option<(NodeId, Bytes)>, ReadError> {
    let mut row = vec![TAG];
    for token in range_prefix(store, TOKEN_PREFIX)? {
        let name = &token.key[TOKEN_PREFIX.len()..];
        if !name.starts_with(INTERNAL_NAME_PREFIX) {
            row.extend_from_slice(name);
            row.push(b'\n');
        }
    }

    if row == [TAG] {
        return Ok(None);
    }
    Ok(Some((ROW, row.into())))
}

/// Returns the names of the omitted tokens, given a snapshot's member rows. Snapshots from before
/// version 0.3 do not record the names.
pub fn omitted_tokens(members: &[(NodeId, Bytes)]) -> Vec<String> {
    let Some((_, row)) = members.iter().find(|(id, _)| *id == ROW) else { return Vec::new() };
    let names = row.strip_prefix(&[TAG]).unwrap_or_default();
    String::from_utf8_lossy(names).lines().map(str::to_owned).collect()
}
