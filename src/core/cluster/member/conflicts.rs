//! The background work during a conflict: it saves the conflict for the next start, and collects
//! the [`ClientWrites`] of each copy for the advice in `health::conflict`.
//!
//! ```text
//!   topic "writes":  ()  -->  the receiver's revision and ClientWrites, once it has listed them
//! ```

use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_base::blocking::unblock;
use solder_base::signal::join_all;
use solder_base::types::{Error, NodeId, Revision};
use solder_mvcc::store::SliceLimits;

use super::Member;
use crate::board::client_writes::{ClientWrites, WriteCollector};
use crate::board::record::CONFLICTS;

const TOPIC: &str = "writes";

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Other reads wait for at most one slice.
const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 256, bytes: 64 << 10 };

type Listing = Option<(Revision, ClientWrites)>;

impl Member {
    pub(super) fn serve_client_writes(&self) {
        let engine = self.engine.clone();
        self.board_calls().serve_topic(TOPIC, move |(): ()| {
            let listing: Listing =
                engine.with_policies(|policies, view| policies.conflicts.request_own_writes(view));
            async move { Some(listing) }
        });
    }

    pub(super) async fn handle_conflicts(&self) {
        or(self.save_conflicts(), self.collect_client_writes()).await;
    }

    async fn save_conflicts(&self) {
        let engine = &self.engine;
        let lasting = || engine.policies().conflicts.lasting(&engine.view());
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
        let unlisted = || engine.policies().conflicts.unlisted_copies(&engine.view());
        loop {
            engine.wait_on_ticks(|| !unlisted().is_empty()).await;

            let hides_keys = self.auth().has_client_tokens();
            engine.policies_mut().conflicts.set_hides_keys(hides_keys);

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
            self.board_calls().call_topic::<Listing>(id, TOPIC, (), timeout).await.ok().flatten()
        };

        if let Some((revision, writes)) = listing {
            self.engine.with_policies(|policies, view| {
                policies.conflicts.record_writes(view, id, revision, writes)
            });
        }
    }

    async fn list_own_writes(&self) -> Result<Listing, Error> {
        let engine = &self.engine;
        let Some(revision) = engine.view().recoverable_revision() else { return Ok(None) };
        let unapplied = engine.raft().entries_after(engine.view().applied_index());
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
