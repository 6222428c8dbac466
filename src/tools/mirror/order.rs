//! Creates the leased keys at the target in the order in which the source created them.
//!
//! A lock or an election is a queue of leased keys, and the key with the lowest create revision
//! holds the lock. All keys of one transaction get the same revision, so copying a queue in one
//! batch would give the lock to every waiter. Instead, a comparison collects the leased keys here,
//! and `LeasedKeys::write` then takes these steps:
//!
//! 1. Sort the keys by their create revision at the source.
//! 2. Skip the oldest keys, as long as an earlier run has copied them in the right order.
//! 3. Delete the copies of the remaining keys, because a put does not change a create revision.
//! 4. Create the remaining keys, with a new transaction for each create revision.
//!
//! An interrupted run leaves the oldest keys in order, so the next run continues after them.
//!
//! The source is the cluster that is read, and the target is the cluster that is written.
//! `.on(side)` names the cluster in a request's error.

use solder_base::types::Bytes;
use solder_cli_base::{Progress, store};
use solder_client::rpc::KeyValue;

use super::writer::BatchWriter;
use super::{MirrorResult, OnSide as _, Side};

/// The memory for values that wait to be written. Further values are read from the source again.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// What the target has under the name of a leased key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetCopy {
    Missing,
    /// The copy lacks the original's lease. If it has another lease, it may expire at any moment.
    WrongLease,
    /// The copy has the right value and lease, and this create revision at the target.
    CreatedAt(i64),
}

struct LeasedKey {
    key: Bytes,
    /// The create revision at the source.
    created: i64,
    copy: TargetCopy,
    /// The key with its value, if it was read and fits into the cache.
    original: Option<Box<KeyValue>>,
}

/// All leased keys of the source at one revision.
#[derive(Default)]
pub(super) struct LeasedKeys {
    keys: Vec<LeasedKey>,
    cached_bytes: usize,
}

impl LeasedKeys {
    /// Adds the source's key `kv`. `original` is that key with its value, if the caller has it.
    pub(super) fn add(&mut self, kv: &KeyValue, copy: TargetCopy, original: Option<KeyValue>) {
        let mut leased =
            LeasedKey { key: kv.key.clone(), created: kv.create_revision, copy, original: None };

        if let Some(original) = original
            && self.cached_bytes < CACHE_BYTES_MAX
        {
            self.cached_bytes += size_of::<KeyValue>() + original.value.len();
            leased.original = Some(Box::new(original));
        }
        self.keys.push(leased);
    }

    /// Writes the keys that are missing or out of order, as the source had them at `revision`.
    pub(super) async fn write(
        mut self,
        source: &Side,
        revision: i64,
        writer: &mut BatchWriter<'_>,
    ) -> MirrorResult {
        self.keys.sort_unstable_by_key(|leased| leased.created);
        self.keys.drain(..count_in_order(&self.keys));

        // Newest first, so that no waiter reaches the front of its queue in the meantime.
        for leased in self.keys.iter().rev() {
            if leased.copy != TargetCopy::Missing {
                writer.delete(leased.key.clone()).await?;
            }
        }

        let progress = Progress::start("copying leased keys");
        let total = self.keys.len();
        let mut previous_created = 0;
        for (index, leased) in self.keys.into_iter().enumerate() {
            progress.set_amount(index, total);
            if leased.created != previous_created {
                writer.flush().await?;
                previous_created = leased.created;
            }

            let original = match leased.original {
                Some(original) => Some(*original),
                None => store::get(&source.client, &leased.key, revision).await.on(source)?,
            };
            if let Some(original) = original {
                let lease = original.lease;
                writer.put(original, lease).await?;
            }
            writer.renew_leases().await?;
        }
        Ok(())
    }
}

/// Counts the keys at the start of `sorted` whose copies are in the right order. Keys that the
/// source created together have no order among themselves, and count only together.
fn count_in_order(sorted: &[LeasedKey]) -> usize {
    let mut count = 0;
    let mut newest_copy = 0;

    for group in sorted.chunk_by(|a, b| a.created == b.created) {
        let newest_before_group = newest_copy;
        for leased in group {
            match leased.copy {
                TargetCopy::CreatedAt(created) if created > newest_before_group => {
                    newest_copy = newest_copy.max(created);
                }
                _ => return count,
            }
        }
        count += group.len();
    }
    count
}
