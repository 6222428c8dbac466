//! Decides whether a mirror may copy keys from its *source* cluster to its *target* cluster, and
//! from which checkpoint. The checkpoint is a key at the target that records which source was
//! copied, and how far.
//!
//! A mirror deletes keys that its source lacks, so a wrong setup destroys data. `check` rejects:
//!
//! - A second mirror into an overlapping prefix (`stored_checkpoint`).
//! - A cycle, such as A to B to A (`source_chain`), or A to A (`reject_same_cluster`).
//! - A source that was wiped or restored since the last run (`source_mismatch`), or a target that
//!   has keys of its own (`describe_existing_keys`). `--overwrite` and `--merge` allow these two.
//!
//! `.on(side)` names the cluster in a request's error.

use solder_cli_base::{go, store};
use solder_client::rpc::{KeyValue, ResponseHeader};

use super::checkpoint::Checkpoint;
use super::identity::{cluster_id, random_identity, reject_same_cluster, source_mismatch};
use super::topology::{source_chain, stored_checkpoint};
use super::{MirrorError, MirrorResult, OnSide as _, Route, is_copied};

/// What to do about keys of the target that did not come from this source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExistingKeys {
    Refuse,
    Overwrite,
    Merge,
}

/// Where a mirror that has passed the check starts.
pub(super) struct Start {
    pub(super) checkpoint: Checkpoint,
    /// The mirror starts from scratch, and has not stored this checkpoint yet.
    pub(super) is_new: bool,
}

/// Returns the checkpoint to start from. If `should_warn`, prints a warning for a check that cannot
/// be made.
///
/// 1. Without `--overwrite`, a stored checkpoint that matches the source is resumed.
/// 2. Otherwise the mirror starts from scratch, which fails if source and target are the same
///    cluster.
/// 3. A checkpoint that does not match, or existing keys without a checkpoint, need `--overwrite`
///    or `--merge`.
pub(super) async fn check(
    route: &Route,
    existing: ExistingKeys,
    should_warn: bool,
) -> MirrorResult<Start> {
    // Read the checkpoint before the source's revision. Otherwise a second mirror could advance it
    // past that revision.
    let stored = stored_checkpoint(route).await?;
    let source = route.source.header(&route.range).await?;
    let target = route.target.header(&route.range).await?;
    let chain = source_chain(route, stored.as_ref(), &source, &target, should_warn).await?;

    let identity = random_identity(&route.source).await?;
    let start = |mut checkpoint: Checkpoint, is_new| {
        // A source that reports no identity now must not erase the one that is known.
        checkpoint.identity = identity.or(checkpoint.identity);
        Start { checkpoint: chain.record_in(checkpoint, &source), is_new }
    };

    // Resume if possible. Otherwise find out whether a new copy would affect existing keys.
    let obstacle = if existing == ExistingKeys::Overwrite {
        None
    } else if let Some(checkpoint) = stored.as_ref().and_then(Checkpoint::parse) {
        let Some(reason) = source_mismatch(route, &checkpoint, &source).await? else {
            return Ok(start(checkpoint, false));
        };
        if existing == ExistingKeys::Refuse {
            record_doubt(route, checkpoint, &source).await?;
        }
        Some(reason)
    } else {
        describe_existing_keys(route, target.revision).await?
    };

    reject_same_cluster(route, &source, &target).await?;
    if existing == ExistingKeys::Refuse
        && let Some(reason) = obstacle
    {
        return Err(MirrorError::fatal(format!(
            "{reason}. Nothing was changed. Pass --overwrite to delete the keys that only the \
             target has, or --merge to keep them"
        )));
    }

    let checkpoint = new_checkpoint(existing, stored.as_ref(), &target);
    Ok(start(checkpoint, true))
}

/// The checkpoint of a mirror that starts from scratch, and that replaces `stored`.
fn new_checkpoint(
    existing: ExistingKeys,
    stored: Option<&KeyValue>,
    target: &ResponseHeader,
) -> Checkpoint {
    // Keys newer than `written` count as other clients' keys, which the mirror keeps. So 0 keeps
    // all existing keys.
    let written = if existing == ExistingKeys::Merge { 0 } else { target.revision };
    let stored_at = stored.map_or(0, |kv| kv.mod_revision);
    Checkpoint { is_comparing: true, written, stored_at, ..Checkpoint::default() }
}

/// Called for a source that does not match `checkpoint`. If only its history differs, and not its
/// ID, stores that finding. The source is then still rejected after it has compacted the evidence.
async fn record_doubt(
    route: &Route,
    mut checkpoint: Checkpoint,
    source: &ResponseHeader,
) -> MirrorResult {
    let has_same_id = checkpoint.sources.first() == Some(&cluster_id(source));
    if has_same_id && !checkpoint.is_doubted {
        checkpoint.is_doubted = true;
        let request = checkpoint.txn(&route.prefix, Vec::new());
        route.target.client.txn(&request).await.on(&route.target)?;
    }
    Ok(())
}

/// Returns an error message if the target already has a key in the mirrored range.
async fn describe_existing_keys(route: &Route, revision: i64) -> MirrorResult<Option<String>> {
    let request = store::keys_at(route.range.clone(), revision);
    let mut keys = store::RangeCursor::new(&route.target.client, request);

    while let Some(kv) = keys.next().await.on(&route.target)? {
        if is_copied(&kv.key) {
            let target = &route.target.name;
            let key = go::quote(&kv.key);
            return Ok(Some(format!(
                "{target} already has keys in the range to copy, such as {key}"
            )));
        }
    }
    Ok(None)
}
