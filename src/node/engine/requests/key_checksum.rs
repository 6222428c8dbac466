//! Computes the checksum of all keys, for comparison with other members (`engine::checksums`).

use std::rc::Rc;

use solder_core::replica::DigestScope;
use solder_core::store::RevisionHash;

use crate::engine::Engine;

impl Engine {
    /// A background task that computes the checksum of all keys after each compaction.
    pub(crate) async fn compute_checksums(self: &Rc<Self>) {
        loop {
            let revision = self.checksum_revision.get().await;
            match self.hash_kv(revision).await {
                Ok(RevisionHash { hash, revision, compact_revision: compacted }) => {
                    let subject = DigestScope::Keys { revision, compacted };
                    self.with_core(|core| core.broadcast_checksum(subject, hash));
                    self.schedule_turn();
                }
                Err(error) => {
                    log::debug!("cannot compare the keys at revision {revision}: {error}")
                }
            }
        }
    }
}
