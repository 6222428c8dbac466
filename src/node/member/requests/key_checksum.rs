//! Computes the checksum of all keys, for comparison with other members (`engine::checksums`).

use solder_core::{replica::DigestOf, store::HashAt};

use crate::member::engine::handle::Member;

/// A background task that computes the checksum of all keys after each compaction.
pub(crate) async fn answer_checks<T>(member: Member) -> T {
    loop {
        let revision = member.engine.to_check.get().await;
        match member.maintenance().hash_kv(revision).await {
            Ok(HashAt { hash, revision, compact_revision: compacted }) => {
                let of = DigestOf::Keys { revision, compacted };
                member.engine.look(|core| core.digested(of, hash));
                member.engine.nudge();
            }
            Err(error) => log::debug!("the keys at revision {revision} are not compared: {error}"),
        }
    }
}
