//! Computes the checksum of all keys, for comparison with other members.
//!
//! The keys are read in slices, so that writes can be applied in between. A *pin* keeps compaction
//! from removing the revision in the meantime.

use std::rc::Rc;

use solder_base::types::{Error, Revision};
use solder_mvcc::store::{CheckSource, RevisionHash, SliceLimits};
use solder_replica::DigestScope;

use crate::engine::Engine;

/// Small enough that applying never waits long. A slice keeps no records in memory.
const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 2000, bytes: 1 << 20 };

impl Engine {
    /// A background task that computes the checksum of all keys after each compaction. That also
    /// checks the store, so a damaged member is never compared.
    pub(crate) async fn compute_checksums(self: &Rc<Self>) {
        loop {
            let revision = self.next_comparison.get().await;
            if !self.has_others() {
                // The store thread acts on any damage.
                let _ = self.check_store(CheckSource::Cache).await;
                continue;
            }

            match self.hash_kv(revision).await {
                Ok(RevisionHash { hash, revision, compact_revision: compacted }) => {
                    let subject = DigestScope::Keys { revision, compacted };
                    self.with_state(|state| state.record_key_checksum(subject, hash));
                    self.schedule_turn();
                }
                Err(error) => {
                    log::debug!("cannot compare the keys at revision {revision}: {error}")
                }
            }
        }
    }

    /// The hash of all keys at `revision`, or at the current revision if it is 0. The revision is
    /// pinned and read in slices.
    pub(crate) async fn hash_kv(
        self: &Rc<Self>,
        revision: Revision,
    ) -> Result<RevisionHash, Error> {
        let begin = self.query_linearizable(move |store_thread| {
            let cursor = store_thread.store().hash_at(revision)?;
            let pin = store_thread.pin(cursor.pinned());
            Ok((cursor, pin))
        });
        let (mut cursor, mut pin) = begin.await?;

        // The cursor and the pin move to the store thread and back for each slice.
        loop {
            let read_next = self.scan(move |store_thread| {
                store_thread.touch(&pin)?;
                let hash = store_thread.store().hash(&mut cursor, SLICE_LIMITS)?;
                Ok((cursor, pin, hash))
            });

            let hash;
            (cursor, pin, hash) = read_next.await?;
            if let Some(hash) = hash {
                return Ok(hash);
            }
        }
    }
}
