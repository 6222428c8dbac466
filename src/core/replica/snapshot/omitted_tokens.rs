//! Records the names of the access tokens that a snapshot omits, so that a restore can list them.
//!
//! ```text
//! | 0    | 1 ..                                   |
//! | 0xff | the names, each followed by a newline  |
//! ```
//!
//! The names are the last row among the snapshot's members, and never reach a store.

use solder_base::types::reserved::{
    ACCESS_PREFIX, BOARD_PREFIX, FOUNDING_TOKEN_ROW, OMITTED_TOKENS_ROW, ROW_TAG,
};
use solder_base::types::{Bytes, NodeId};
use solder_mvcc::store::{ReadError, Store};

use super::inspect::range_prefix;

/// Returns the row with the names of the store's tokens, or `None` if the store has no tokens.
pub(super) fn row(store: &Store) -> Result<Option<(NodeId, Bytes)>, ReadError> {
    let mut row = vec![ROW_TAG];
    for token in range_prefix(store, ACCESS_PREFIX.as_bytes())? {
        let name = &token.key[ACCESS_PREFIX.len()..];
        if !name.starts_with(BOARD_PREFIX.as_bytes()) {
            row.extend_from_slice(name);
            row.push(b'\n');
        }
    }

    if row == [ROW_TAG] {
        return Ok(None);
    }
    Ok(Some((OMITTED_TOKENS_ROW, row.into())))
}

/// Returns the names of the omitted tokens, given a snapshot's member rows.
///
/// The row is optional. It may also have the ID `FOUNDING_TOKEN_ROW`, after the real row with that
/// ID if there is one.
pub fn omitted_tokens(members: &[(NodeId, Bytes)]) -> Vec<String> {
    let last =
        members.last().filter(|(id, _)| [OMITTED_TOKENS_ROW, FOUNDING_TOKEN_ROW].contains(id));
    last.and_then(|(_, row)| decode(row)).unwrap_or_default()
}

/// One in a hundred million hashes of a founding token passes for a list of names.
fn decode(row: &[u8]) -> Option<Vec<String>> {
    let names = row.strip_prefix(&[ROW_TAG])?.strip_suffix(b"\n")?;
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.\n".contains(byte);
    let text = str::from_utf8(names).ok().filter(|_| names.iter().all(is_allowed))?;
    Some(text.lines().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_the_names_from_the_founding_token_in_older_snapshots() {
        let row = |bytes: &[u8]| (FOUNDING_TOKEN_ROW, Bytes::from(bytes));
        let hash = row(b"\xff\x91a\x07b\xc3cd\n");
        let names = row(b"\xffkitchen\n");

        assert_eq!(omitted_tokens(&[hash.clone(), names.clone()]), ["kitchen"]);
        assert_eq!(omitted_tokens(&[names]), ["kitchen"]);
        assert!(omitted_tokens(&[hash]).is_empty());
    }
}
