//! Serves a read of one key on the main thread, from the store's cache of hot keys.
//!
//! The cache is read at the newest revision that the store thread has reported. That revision
//! includes every write that this member has acknowledged, and every value that it has returned.
//! A linearizable read must also include what other members have acknowledged, so it first waits
//! for Raft's confirmation, like a read from the store.

use solder_base::types::{Error, KeyRev, RangeAt, RangeRequest};
use solder_engine::Engine;
use solder_mvcc::store::RangeSlice;

use super::range::CursorBuilder;
use crate::handle::EngineHandle;

/// The result of looking for a key in the cache.
pub(super) enum HotKeyRead {
    Hit {
        range: RangeAt,
        slice: RangeSlice,
    },
    /// The store thread has to serve the read. `needs_raft`: Raft has yet to confirm it.
    Miss {
        needs_raft: bool,
    },
}

/// Reads from the cache if possible. A `serializable` read does not ask Raft.
pub(super) async fn read_hot_key(
    engine: &EngineHandle,
    request: &RangeRequest,
    serializable: bool,
    build_cursor: CursorBuilder,
) -> Result<HotKeyRead, Error> {
    engine.check_serving()?;
    let miss = HotKeyRead::Miss { needs_raft: !serializable };
    let Some(hit) = find_hot_key(engine, request, build_cursor) else { return Ok(miss) };
    if serializable || engine.read(Engine::can_read_locally) {
        return Ok(hit);
    }

    // The permit limits how many reads wait for Raft, as it does for queries.
    let _permit = engine.query_permit().await?;
    engine.read_barrier().await?;

    // The key may have changed or left the cache during the wait.
    let miss = HotKeyRead::Miss { needs_raft: false };
    Ok(find_hot_key(engine, request, build_cursor).unwrap_or(miss))
}

fn find_hot_key(
    engine: &EngineHandle,
    request: &RangeRequest,
    build_cursor: CursorBuilder,
) -> Option<HotKeyRead> {
    // Until the log is replayed, the store is older than it was before the restart.
    let status = engine.status();
    if status.storage.replay_progress.is_some() {
        return None;
    }

    let revision = status.data.revision;
    let slice = engine.workers.hot_keys.read(request, revision)?;

    // The cache also has Solder's internal keys. A client gets no cursor for those, and then
    // gets its error from the store thread.
    let range = RangeAt { request: request.clone(), at: KeyRev::end_of(revision) };
    build_cursor(range.clone()).ok()?;
    Some(HotKeyRead::Hit { range, slice })
}
