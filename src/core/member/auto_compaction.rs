//! The background task for automatic compaction. `compactor` decides what to compact.
//!
//! The leader's setting applies, including an explicit 0, which disables compaction. If the leader
//! has no setting, or runs a version that cannot report it, each follower that has a setting
//! compacts instead.
//!
//! The ages of revisions survive restarts in `db/compaction.toml`. The file is in `db/` so that
//! every version of Solder removes it together with the store.
//!
//! ```toml
//! store = "cdf818194e3a8c32-5d1c0b7e"    # the cluster ID and this member's incarnation
//! [[samples]]
//! revision = 1200
//! age_ms = 3600000
//! ```

use std::future::pending;
use std::time::Instant;

use async_io::Timer;
use serde::{Deserialize, Serialize};
use solder_base::blocking::unblock;
use solder_base::types::{Command, Error, Revision};
use solder_datadir::board::record::COMPACTION;
use solder_event_loop::EngineHandle;
use solder_replica::{PeerRequest, PeerResponse};

use crate::compactor::{Compactor, Sample};

#[derive(Deserialize, Serialize)]
struct SavedSamples {
    /// Identifies the store to which the revisions belong: the cluster ID and the *incarnation*,
    /// the random ID of the data directory.
    store: String,
    samples: Vec<Sample>,
}

fn store_id(engine: &EngineHandle) -> String {
    let identity = engine.identity();
    format!("{}-{:x}", identity.cluster, identity.incarnation)
}

/// Returns no samples if the file is lost or belongs to another store.
async fn load_samples(engine: &EngineHandle) -> Vec<Sample> {
    let file = COMPACTION.file(&engine.options().data_dir);
    match unblock(move || file.load_toml::<SavedSamples>()).await {
        Ok(Some(saved)) if saved.store == store_id(engine) => saved.samples,
        _ => Vec::new(),
    }
}

async fn save_samples(engine: &EngineHandle, samples: Vec<Sample>) {
    let file = COMPACTION.file(&engine.options().data_dir);
    let saved = SavedSamples { store: store_id(engine), samples };
    if let Err(error) = unblock(move || file.store_toml(&saved)).await {
        log::warn!("{error}. A restart will delay automatic compaction");
    }
}

/// Compacts the store according to this member's setting. Never returns.
pub(super) async fn run(engine: &EngineHandle) {
    let setting = engine.options().storage.auto_compaction;
    let Some(mut compactor) = setting.and_then(Compactor::new) else {
        return pending().await;
    };

    engine.wait_replayed().await;
    compactor.restore(load_samples(engine).await);

    let started = Instant::now();
    loop {
        let uptime = started.elapsed();
        let due =
            compactor.tick(uptime, engine.status().data.revision, engine.status().data.compacted);

        if let Some(samples) = compactor.take_unsaved() {
            save_samples(engine, samples).await;
        }
        if let Some(revision) = due {
            let is_compacted = try_compact(engine, revision).await;
            if is_compacted {
                compactor.finish();
            }
        }

        Timer::at(started + uptime + compactor.tick_interval()).await;
    }
}

/// Returns whether the store is now compacted at `revision`.
pub(super) async fn try_compact(engine: &EngineHandle, revision: Revision) -> bool {
    if !is_responsible(engine).await {
        return false;
    }

    log::debug!("automatic compaction at revision {revision}");
    match engine.propose(&Command::Compact { revision }).await {
        Ok(_) | Err(Error::Compacted(_)) => true,
        Err(error) => {
            log::debug!("automatic compaction failed, and will be retried: {error}");
            false
        }
    }
}

/// Returns whether this member's setting applies: it is the leader, or the leader has no setting.
async fn is_responsible(engine: &EngineHandle) -> bool {
    let Some(leader) = engine.status().leader else { return false };
    if leader == engine.id() {
        return true;
    }

    let response = engine.peer_calls().call(leader, PeerRequest::HasRetention).await;
    response == Some(PeerResponse::HasRetention(false))
}
