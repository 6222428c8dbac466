//! Brings a mirror's target up to date by comparing its keys with those of the source. A mirror
//! does this for the first copy, and whenever it cannot `follow` the source's history.
//!
//! The source is the cluster that is read, and the target is the cluster that is written. The
//! checkpoint records the source revision that the target has reached. A *foreign* key is one that
//! another client wrote at the target.
//!
//! The link to the source may be slow, so a repeated comparison avoids reading values again. If the
//! target was complete at revision 100, the mirror lists only the names of the source's keys, and
//! reads the values of those modified after 100. It fetches an older value only if the target's
//! copy is missing, foreign or on the wrong lease.
//!
//! `is_copied` is false for the few keys that are never mirrored, such as checkpoints. `.on(side)`
//! names the cluster in a request's error.

use solder_base::types::Bytes;
use solder_cli_base::store::{self, RangeCursor};
use solder_cli_base::{Progress, go};
use solder_client::rpc::{KeyValue, RangeRequest};

use super::checkpoint::Checkpoint;
use super::order::{LeasedKeys, TargetCopy};
use super::writer::BatchWriter;
use super::{MirrorResult, OnSide as _, Route, Side, is_copied};

/// Makes the target equal to the source as it is now. Only what differs is written.
///
/// Walks both sides in key order. A key that only the target has is deleted, unless it is foreign.
/// Keys that keep their leases are created last, in their original order. If `should_warn`, prints
/// a warning about foreign keys.
pub(super) async fn compare(
    route: &Route,
    writer: &mut BatchWriter<'_>,
    should_warn: bool,
) -> MirrorResult {
    let source = &route.source;
    let revision = source.header(&route.range).await?.revision;
    let copied_revision = verified_revision(source, &writer.checkpoint, revision).await?;
    writer.checkpoint.is_comparing = true;

    let mut comparison = Comparison::new(route, revision, copied_revision);
    let progress = Progress::start("copying keys");
    let mut keys_read = 0_u64;
    while let Some(kv) = comparison.source_keys.next().await.on(source)? {
        comparison.delete_extra_keys(Some(&kv.key), writer).await?;
        keys_read += 1;
        progress.set_amount(keys_read, comparison.source_keys.total.unwrap_or_default());
        comparison.copy_key(&kv, writer).await?;
    }
    comparison.delete_extra_keys(None, writer).await?;
    if should_warn {
        comparison.warn_about_foreign_keys();
    }

    drop(progress);
    comparison.leased_keys.write(source, revision, writer).await?;

    writer.checkpoint.complete_revision(revision);
    writer.checkpoint.is_comparing = false;
    writer.checkpoint.has_leases = writer.copies_leases();
    writer.save().await
}

/// Returns the revision up to which values need not be read again, or 0. The stored revision is
/// trusted only if the source still has the newest copied value. Otherwise the source may have been
/// restored from an older backup.
async fn verified_revision(
    source: &Side,
    checkpoint: &Checkpoint,
    revision: i64,
) -> MirrorResult<i64> {
    let Some(sample) = &checkpoint.sample else { return Ok(0) };

    match store::get(&source.client, &sample.key(), revision).await.on(source)? {
        Some(kv) if sample.matches(&kv) => Ok(checkpoint.revision),
        _ => Ok(0),
    }
}

/// The position of a comparison on both sides. All three cursors advance in key order.
struct Comparison<'a> {
    route: &'a Route,
    /// The source revision that is being copied.
    revision: i64,
    /// An earlier copy is trusted up to this source revision. It is 0 if there is no such copy.
    copied_revision: i64,
    /// All keys of the source. They include their values only if `copied_revision` is 0.
    source_keys: RangeCursor<'a>,
    /// The source keys that changed after `copied_revision`, with their values.
    changed_keys: RangeCursor<'a>,
    target_keys: RangeCursor<'a>,
    leased_keys: LeasedKeys,
    foreign_keys_kept: usize,
    /// The example for the warning about foreign keys.
    last_foreign_key: Option<Bytes>,
}

impl<'a> Comparison<'a> {
    fn new(route: &'a Route, revision: i64, copied_revision: i64) -> Comparison<'a> {
        let Route { source, target, range, .. } = route;
        let snapshot = store::range_at(range.clone(), revision);
        let all = RangeRequest { keys_only: copied_revision > 0, ..snapshot.clone() };
        let changed = RangeRequest { min_mod_revision: copied_revision + 1, ..snapshot };

        Comparison {
            route,
            revision,
            copied_revision,
            source_keys: RangeCursor::new(&source.client, all),
            changed_keys: RangeCursor::new(&source.client, changed),
            target_keys: RangeCursor::new(&target.client, store::range_at(range.clone(), 0)),
            leased_keys: LeasedKeys::default(),
            foreign_keys_kept: 0,
            last_foreign_key: None,
        }
    }

    /// Deletes the target's keys that sort before `next_source_key`, because the source does not
    /// have them. `None` means that the source has no more keys. Foreign keys are kept.
    async fn delete_extra_keys(
        &mut self,
        next_source_key: Option<&Bytes>,
        writer: &mut BatchWriter<'_>,
    ) -> MirrorResult {
        let is_extra = |key: &Bytes| next_source_key.is_none_or(|next| key < next);
        while let Some(extra) = self.target_keys.next_if(is_extra).await.on(&self.route.target)? {
            if !is_copied(&extra.key) {
                continue;
            }

            if writer.checkpoint.is_foreign(&extra) {
                self.foreign_keys_kept += 1;
                self.last_foreign_key = Some(extra.key);
            } else {
                writer.delete(extra.key).await?;
            }
        }
        Ok(())
    }

    /// Writes a key from `source_keys` to the target, unless the target has an up-to-date copy.
    /// A leased key is only updated here. `leased_keys` creates it.
    async fn copy_key(&mut self, kv: &KeyValue, writer: &mut BatchWriter<'_>) -> MirrorResult {
        // Read this even for a key that is skipped, so that `changed_keys` moves past the key.
        let original = self.read_if_changed(kv).await?;
        if !is_copied(&kv.key) {
            return Ok(());
        }

        // If the key's lease has expired, the next `delete_extra_keys` deletes its copy.
        let Some(lease) = writer.lease_of(kv).await? else { return Ok(()) };
        let copy = self.target_keys.next_if(|key| *key == kv.key).await.on(&self.route.target)?;

        if lease != 0 {
            let state = match &copy {
                None => TargetCopy::Missing,
                Some(copy) if !writer.is_on_lease(copy, lease) => TargetCopy::WrongLease,
                Some(copy) => TargetCopy::CreatedAt(copy.create_revision),
            };
            self.leased_keys.add(kv, state, original.clone());
            if !matches!(state, TargetCopy::CreatedAt(_)) {
                return Ok(());
            }
        }
        self.update_copy(kv, original, copy, lease, writer).await
    }

    /// Writes the source's key `kv` unless `copy` matches it. `original` is that key with its
    /// value, if it has been read.
    async fn update_copy(
        &self,
        kv: &KeyValue,
        mut original: Option<KeyValue>,
        copy: Option<KeyValue>,
        lease: i64,
        writer: &mut BatchWriter<'_>,
    ) -> MirrorResult {
        // A foreign key must be rewritten even if its value matches, so that the mirror owns it.
        let copy = copy
            .filter(|copy| writer.is_on_lease(copy, lease) && !writer.checkpoint.is_foreign(copy));

        if original.is_none() {
            let is_up_to_date = kv.mod_revision <= self.copied_revision && copy.is_some();
            if is_up_to_date {
                return Ok(());
            }
            let source = &self.route.source;
            original = store::get(&source.client, &kv.key, self.revision).await.on(source)?;
        }
        let Some(original) = original else { return Ok(()) };

        if copy.is_some_and(|copy| copy.value == original.value) {
            // Nothing to write, but this may be the newest copied value, which the checkpoint keeps
            // as its `sample`.
            writer.checkpoint.record_value(&original);
            return Ok(());
        }
        writer.put(original, lease).await
    }

    /// Returns a source key with its value, or `None` if the key has not changed since the earlier
    /// copy.
    async fn read_if_changed(&mut self, kv: &KeyValue) -> MirrorResult<Option<KeyValue>> {
        if self.copied_revision == 0 {
            Ok(Some(kv.clone()))
        } else if kv.mod_revision > self.copied_revision {
            self.changed_keys.next_if(|key| *key == kv.key).await.on(&self.route.source)
        } else {
            Ok(None)
        }
    }

    fn warn_about_foreign_keys(&self) {
        if let Some(key) = &self.last_foreign_key {
            errln!(
                "Warning: {} has keys that other clients wrote ({}, such as {}). The mirror \
                 keeps them. Pass --overwrite to delete them",
                self.route.target.name,
                self.foreign_keys_kept,
                go::quote(key)
            );
        }
    }
}
