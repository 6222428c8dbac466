//! Remembers which discovery URL has founded a cluster, so that boards that were invited later
//! recognize that URL too. The URL's own record expires, and the founder may be replaced.
//!
//! The hash is an extra row of the `members` table, which works like the row in `cluster_identity`:
//!
//! ```text
//! | 0    | 1 .. 9                        |
//! | 0xff | hash of the token, big endian |
//! ```

use std::path::Path;

use solder_base::types::reserved::{FOUNDING_TOKEN_ROW, ROW_TAG};
use solder_base::types::{Bytes, ClusterId, NodeId};
use solder_replica::snapshot;

use crate::board::ids::derive_id;

pub(super) fn encode(token: &str) -> (NodeId, Bytes) {
    let mut row = vec![ROW_TAG];
    row.extend(derive_id([token.as_bytes()]).to_be_bytes());
    (FOUNDING_TOKEN_ROW, row.into())
}

/// Whether the cluster of a stopped member was founded with this discovery token. Returns `None` if
/// the store does not tell: it is unreadable, was restored, or has no row for the token.
pub fn was_founded_with(data_dir: &Path, token: &str) -> Option<bool> {
    let store = snapshot::open_offline(data_dir, snapshot::Replay::Nothing).ok()??.store;
    // Damaged pages could crash LMDB.
    store.check_now().ok()?;

    let rows = store.members().ok()?;
    if let Some(row) = rows.iter().find(|(id, _)| *id == FOUNDING_TOKEN_ROW) {
        return Some(*row == encode(token));
    }

    let membership = store.membership();
    let all_members = membership.members().chain(membership.removed.iter().copied());
    was_founded_alone(store.cluster(), all_members).then_some(false)
}

/// Whether one of these current or removed members has started the cluster without any URL. The
/// cluster's ID is then derived from that member's ID.
pub fn was_founded_alone(cluster: ClusterId, mut members: impl Iterator<Item = NodeId>) -> bool {
    members.any(|id| derive_id([&id.0.to_be_bytes()[..]]) == cluster.0)
}
