//! Collects changes, and writes them to the target in one transaction with the checkpoint.
//!
//! The target is the cluster that the mirror writes. The checkpoint records how far the source has
//! been copied, and which target revisions are *foreign*, which means written by other clients.
//! The mirror must not delete their keys. The checkpoint also keeps a sample of a copied value, by
//! which a restarted mirror recognizes its source.
//!
//! The transaction succeeds only if the stored checkpoint is unchanged. So the keys and the
//! checkpoint stay in step, even after a crash, a lost response, or the start of a second mirror.
//!
//! `.on(target)` adds the cluster's name to an error, and classifies it as retryable or fatal.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::mem;

use solder_base::types::limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX, TXN_OPS_MAX};
use solder_base::types::{Bytes, is_private};
use solder_cli_base::{go, store};
use solder_client::rpc::{KeyValue, PutRequest, RangeRequest, RequestOp};

use super::checkpoint::{Checkpoint, FOREIGN_MAX};
use super::leases::LeaseCopier;
use super::{MirrorError, MirrorResult, OnSide as _, Route, is_copied};

/// One operation of each transaction is reserved for the checkpoint.
const CHANGES_MAX: usize = TXN_OPS_MAX - 1;

/// The rest of a request is for the checkpoint, and for the framing of each change.
const BYTES_MAX: usize = COMMAND_BYTES_MAX - (16 << 10);

/// How much of a rejected key an error message shows. The key may be very long.
const KEY_PREVIEW_BYTES: usize = 100;

pub(super) fn fits_transaction(changes: usize, bytes: usize) -> bool {
    changes <= CHANGES_MAX && bytes <= BYTES_MAX
}

/// How many keys the mirror has changed at the target.
#[derive(Clone, Copy, Default, derive_more::Display, serde::Serialize)]
#[display("{written} written, {deleted} deleted")]
pub(crate) struct Counts {
    written: usize,
    deleted: usize,
}

pub(super) struct BatchWriter<'a> {
    route: &'a Route,
    /// The checkpoint as it will be once the collected changes are written.
    pub(super) checkpoint: Checkpoint,
    /// The batch: the latest unwritten change of each key.
    changes: BTreeMap<Bytes, RequestOp>,
    /// The size of the keys and values that were added since the checkpoint was last written.
    bytes: usize,
    /// `None`: keys are copied without their leases.
    leases: Option<LeaseCopier<'a>>,
    counts: &'a Cell<Counts>,
}

impl<'a> BatchWriter<'a> {
    pub(super) fn new(
        route: &'a Route,
        checkpoint: Checkpoint,
        copies_leases: bool,
        counts: &'a Cell<Counts>,
    ) -> BatchWriter<'a> {
        let leases = if copies_leases { Some(LeaseCopier::new(route)) } else { None };
        BatchWriter { route, checkpoint, changes: BTreeMap::new(), bytes: 0, leases, counts }
    }

    pub(super) fn copies_leases(&self) -> bool {
        self.leases.is_some()
    }

    /// Returns the lease that a source key gets at the target, or `None` if the lease and its key
    /// no longer exist. `Some(0)` means that the key is copied without a lease.
    pub(super) async fn lease_of(&mut self, kv: &KeyValue) -> MirrorResult<Option<i64>> {
        self.renew_leases().await?;

        match &mut self.leases {
            Some(leases) if kv.lease != 0 => {
                let exists = leases.copy(kv.lease).await?;
                if exists { Ok(Some(kv.lease)) } else { Ok(None) }
            }
            _ => Ok(Some(0)),
        }
    }

    /// Whether `copy`, read earlier from the target, still exists on `lease`. If the mirror had to
    /// grant the lease, then it expired after that read and the key was deleted.
    pub(super) fn is_on_lease(&self, copy: &KeyValue, lease: i64) -> bool {
        let was_granted =
            self.leases.as_ref().is_some_and(|leases| leases.granted.contains(&lease));
        copy.lease == lease && !was_granted
    }

    pub(super) async fn renew_leases(&mut self) -> MirrorResult {
        let Some(leases) = &mut self.leases else { return Ok(()) };
        leases.renew_due().await
    }

    /// Renews the copied leases for the last time, and returns how many there are.
    pub(super) async fn finish_leases(&mut self) -> MirrorResult<usize> {
        let Some(leases) = &mut self.leases else { return Ok(0) };
        leases.finish().await
    }

    /// Whether the batch already has a change of `key`.
    pub(super) fn is_pending(&self, key: &Bytes) -> bool {
        self.changes.contains_key(key)
    }

    /// Writes what is collected, unless this much more fits into the same transaction.
    pub(super) async fn reserve(&mut self, changes: usize, bytes: usize) -> MirrorResult {
        if !fits_transaction(self.changes.len() + changes, self.bytes + bytes) {
            self.flush().await?;
        }
        Ok(())
    }

    pub(super) async fn put(&mut self, kv: KeyValue, lease: i64) -> MirrorResult {
        self.checkpoint.record_value(&kv);
        if lease != 0 {
            self.checkpoint.has_leases = true;
        }

        self.push(kv.key.clone(), kv.value.len(), store::put(kv.key, kv.value, lease)).await
    }

    pub(super) async fn delete(&mut self, key: Bytes) -> MirrorResult {
        self.push(key.clone(), 0, store::delete(key)).await
    }

    /// Adds a change to the batch. Writes the batch first if the change does not fit.
    async fn push(&mut self, key: Bytes, value_bytes: usize, change: RequestOp) -> MirrorResult {
        if key.len() > KEY_BYTES_MAX || is_private(&key) {
            let reason = format!(
                "Solder rejects keys longer than {KEY_BYTES_MAX} bytes and keys under /_solder/"
            );
            return self.reject_key(&key, &reason).await;
        }

        let bytes = key.len() + value_bytes;
        self.reserve(1, bytes).await?;

        match change {
            RequestOp::Put(put) if bytes > BYTES_MAX => self.put_separately(&put).await?,
            _ => {
                self.changes.insert(key, change);
            }
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Writes a value that is too large to share a transaction with the checkpoint. If the mirror
    /// is interrupted right after the put, it writes the value again, which is harmless.
    async fn put_separately(&mut self, put: &PutRequest) -> MirrorResult {
        let target = &self.route.target;
        let response = match target.client.put(put).await.on(target) {
            Err(MirrorError::Fatal(reason)) => {
                return self.reject_key(&put.key, &reason.to_string()).await;
            }
            result => result?,
        };

        self.checkpoint.record_write(store::revision_of(&response.header));
        self.add_counts(Counts { written: 1, deleted: 0 });
        Ok(())
    }

    /// Fails because `key` cannot be copied. Even after the user deletes the key, replaying the
    /// source's history would run into it again. So this sets `is_comparing`, which makes the next
    /// run compare the current keys instead.
    async fn reject_key(&mut self, key: &[u8], reason: &str) -> MirrorResult {
        self.checkpoint.is_comparing = true;
        self.save().await?;

        let name = go::quote(&key[..key.len().min(KEY_PREVIEW_BYTES)]);
        Err(MirrorError::fatal(format!(
            "the key {name} cannot be copied: {reason}. Delete it at the source, and run this again"
        )))
    }

    /// Like `save`, but writes nothing if no key has changed.
    pub(super) async fn flush(&mut self) -> MirrorResult {
        if self.bytes == 0 { Ok(()) } else { self.save().await }
    }

    /// Writes the checkpoint, with all changes that are collected.
    pub(super) async fn save(&mut self) -> MirrorResult {
        if self.checkpoint.foreign.len() >= FOREIGN_MAX {
            self.shrink_foreign().await?;
        }
        self.renew_leases().await?;

        let changes: Vec<RequestOp> = mem::take(&mut self.changes).into_values().collect();
        let written = changes.iter().filter(|change| matches!(change, RequestOp::Put(_))).count();
        let deleted = changes.len() - written;

        let Route { target, prefix, .. } = self.route;
        let request = self.checkpoint.txn(prefix, changes);
        let response = target.client.txn(&request).await.on(target)?;
        if !response.succeeded {
            return Err(MirrorError::Conflict);
        }

        self.checkpoint.record_stored(store::revision_of(&response.header));
        self.bytes = 0;
        self.add_counts(Counts { written, deleted });
        Ok(())
    }

    fn add_counts(&self, added: Counts) {
        let mut total = self.counts.get();
        total.written += added.written;
        total.deleted += added.deleted;
        self.counts.set(total);
    }

    /// Shrinks the list of foreign revisions. Most writes of other clients are outside the prefix
    /// and can be forgotten.
    async fn shrink_foreign(&mut self) -> MirrorResult {
        let Route { target, range, .. } = self.route;
        let min_mod_revision = self.checkpoint.foreign[0].first;
        let request = RangeRequest { min_mod_revision, ..store::keys_at(range.clone(), 0) };
        let mut keys = store::RangeCursor::new(&target.client, request);

        let mut has_key = vec![false; self.checkpoint.foreign.len()];
        while let Some(kv) = keys.next().await.on(target)? {
            if is_copied(&kv.key)
                && let Some(span) = self.checkpoint.foreign_span(kv.mod_revision)
            {
                has_key[span] = true;
            }
            self.renew_leases().await?;
        }

        self.checkpoint.retain_foreign(&has_key);
        Ok(())
    }
}
