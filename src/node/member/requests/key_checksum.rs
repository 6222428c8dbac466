//! Computes the checksum of all keys, for comparison with other members (`engine::checksums`).

use solder_core::replica::DigestScope;
use solder_core::store::RevisionHash;

use crate::member::engine::handle::Member;

/// A background task that computes the checksum of all keys after each compaction.
pub(crate) async fn compute_checksums<T>(member: Member) -> T {
    loop {
        let revision = member.engine.checksum_revision.get().await;
        match member.maintenance().hash_kv(revision).await {
            Ok(RevisionHash { hash, revision, compact_revision: compacted }) => {
                let subject = DigestScope::Keys { revision, compacted };
                member.engine.with_core(|core| core.broadcast_checksum(subject, hash));
                member.engine.schedule_turn();
            }
            Err(error) => log::debug!("cannot compare the keys at revision {revision}: {error}"),
        }
    }
}
