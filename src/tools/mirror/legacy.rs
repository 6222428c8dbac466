//! Reads the checkpoints of older versions, which record a mark only for the first of `sources`.
//!
//! The missing marks cannot be supplied. The gap lasts until the mirror that wrote the checkpoint
//! runs again, and it passes on to the checkpoints of the mirrors that follow it in a chain.

use super::checkpoint::Checkpoint;

/// Tells whether the checkpoint may have no mark for a source with this cluster ID.
pub(super) fn may_lack_mark(checkpoint: &Checkpoint, id: &str) -> bool {
    let Some((_, upstream_ids)) = checkpoint.sources.split_first() else { return false };
    checkpoint.upstream.len() < upstream_ids.len() && upstream_ids.iter().any(|it| it == id)
}
