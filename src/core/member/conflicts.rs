//! The background work during a conflict: it saves the conflict for the next start, and collects
//! the `ClientWrites` of each copy for the advice in `solder_health`.
//!
//! ```text
//!   topic "writes":  ()  -->  the receiver's revision and ClientWrites, once it has listed them
//! ```

use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_base::blocking::unblock;
use solder_base::signal::join_all;
use solder_base::types::{Error, NodeId};
use solder_datadir::board::WriteCollector;
use solder_datadir::board::record::CONFLICTS;
use solder_engine::Engine;
use solder_health::Listing;
use solder_mvcc::store::SliceLimits;

use crate::Member;

const TOPIC: &str = "writes";

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Other reads wait for at most one slice.
const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 256, bytes: 64 << 10 };

impl Member {
    pub(super) fn serve_client_writes(&self) {
        let (engine, health) = (self.engine.clone(), self.modules.health.clone());
        self.board_calls().serve_topic(TOPIC, move |(): ()| {
            let listing = health.listings.borrow_mut().request_own(&engine);
            async move { Some(listing) }
        });
    }

    pub(super) async fn handle_conflicts(&self) {
        or(self.save_conflicts(), self.collect_client_writes()).await;
    }

    async fn save_conflicts(&self) {
        let engine = &self.engine;
        let lasting = || engine.read(Engine::lasting_conflicts);
        let mut saved = lasting();
        loop {
            engine.wait_on_ticks(|| lasting() != saved).await;

            let conflicts = lasting();
            let file = CONFLICTS.file(&engine.options().data_dir);
            let list = Vec::from_iter(conflicts.clone());
            let write = move || if list.is_empty() { file.remove() } else { file.store(&list) };
            match unblock(write).await {
                Ok(()) => saved = conflicts,
                // The member reports a full or failed disk.
                Err(_) => _ = Timer::after(RETRY_DELAY).await,
            }
        }
    }

    async fn collect_client_writes(&self) {
        let engine = &self.engine;
        let unlisted = || self.health().listings.borrow().missing(engine);
        loop {
            engine.wait_on_ticks(|| !unlisted().is_empty()).await;

            self.health().listings.borrow_mut().hides_keys = self.auth().has_client_tokens();

            join_all(unlisted().into_iter().map(|id| self.list_copy(id))).await;
            Timer::after(RETRY_DELAY).await;
        }
    }

    /// After a failure, the copy stays unlisted.
    async fn list_copy(&self, id: NodeId) {
        let listing = if id == self.id() {
            self.list_own_writes().await.ok().flatten()
        } else {
            let timeout = self.engine.timing().request_timeout;
            self.board_calls().call_topic(id, TOPIC, (), timeout).await.ok().flatten()
        };

        if let Some(listing) = listing {
            self.health().listings.borrow_mut().record(&self.engine, id, listing);
        }
    }

    async fn list_own_writes(&self) -> Result<Option<Listing>, Error> {
        let engine = &self.engine;
        let Some(revision) = engine.read(Engine::recoverable_revision) else { return Ok(None) };
        let applied = engine.status().storage.applied;
        let unapplied = engine.read_raft(|raft| raft.entries_after(applied));
        let auth_revision = engine.member_table().users.revision;
        let mut collector =
            WriteCollector::new(engine.options().recovery.device_keys, auth_revision);

        let mut cursor = engine.query(|thread| Ok(thread.store().export()?.1)).await?;
        loop {
            let read = engine.scan(move |thread| {
                Ok((thread.store().export_slice(&mut cursor, SLICE_LIMITS)?, cursor))
            });
            let slice;
            (slice, cursor) = read.await?;

            for record in &slice.records {
                collector.add_record(record);
            }
            if slice.done {
                break;
            }
        }

        for entry in &unapplied {
            collector.add_entry(entry);
        }
        Ok(Some((revision, collector.finish())))
    }
}
