//! Applies committed entries to the store, and reports their effects to the engine in batches.

use std::collections::VecDeque;
use std::time::Instant;

use solder_base::types::{
    Command, Entry, Index, OpOutcome, Outcome, Payload, ProposalId, Revision, pause_point,
};
use solder_core::lease::LeaseChange;
use solder_core::store::{ApplyStatus, StoreError};

use super::{OrderedJob, StoreThread};
use crate::threads::reports::{AppliedReport, Compaction, ThreadReport};

/// The results of applying some entries.
#[derive(Default)]
struct AppliedBatch {
    entries: u64,
    outcomes: Vec<(ProposalId, Outcome)>,
    pin: Option<Revision>,
    leases: Vec<LeaseChange>,
    compactions: Vec<Compaction>,
    /// This flag and the next two say that the alarms, the member table or the access tokens may
    /// have changed.
    alarms: bool,
    members: bool,
    tokens: bool,
    /// Another member's store has replaced this one.
    replaced: bool,
}

impl StoreThread {
    /// Applies entries, and returns those that have to wait for a flush.
    pub(super) fn apply(
        &mut self,
        mut entries: VecDeque<Entry>,
        queued_at: Instant,
    ) -> Result<Option<OrderedJob>, StoreError> {
        if entries.front().is_some_and(|entry| entry.index() <= self.options.replay_until) {
            pause_point("replay");
        }
        let started = self.work.long_command.started_at().unwrap_or_else(Instant::now);
        let pending_before = self.store.pending_bytes();
        let mut batch = AppliedBatch::default();
        while let Some(entry) = entries.front()
            && self.may_apply(entry.index())
        {
            if !self.apply_one(entry, &mut batch)? {
                break;
            }
            entries.pop_front();
        }
        if batch.entries > 0 {
            self.report_applied(batch, queued_at, started)?;
        }
        if self.store.applied().index > self.options.replay_until {
            let now = Instant::now();
            let pause = self.flush.throttle_delay(&self.store, pending_before, now);
            self.work.not_before = pause.map(|pause| now + pause);
        }
        self.set_waits_for_flush(!entries.is_empty());
        Ok((!entries.is_empty()).then_some(OrderedJob::Apply { entries, queued_at }))
    }

    /// Entries wait while pending changes are at their limit, except during replay: see
    /// `Options::replay_until`.
    fn may_apply(&self, index: Index) -> bool {
        let is_replayed =
            index <= self.options.replay_until && self.store.partly_applied().is_none();
        is_replayed || !self.store.pending_full()
    }

    /// Returns false if the entry is only partly applied.
    fn apply_one(&mut self, entry: &Entry, batch: &mut AppliedBatch) -> Result<bool, StoreError> {
        if is_compaction(entry) {
            // Watchers may still need what the compaction removes.
            self.watch_feed.collect_events(&self.store)?;
            self.pin_all_history();
        }
        let ApplyStatus::Done(outcome) = self.store.apply(entry)? else {
            self.work.long_command.on_paused(&self.store, Instant::now());
            return Ok(false);
        };
        self.work.long_command.on_done(&self.store, Instant::now());
        batch.entries += 1;
        let (Payload::Command { id, .. } | Payload::Membership { id, .. }) = entry.payload else {
            return Ok(true);
        };
        if let Payload::Command { data, .. } = &entry.payload {
            let change = LeaseChange::from_applied(data, &outcome);
            batch.tokens |= self.tokens.is_affected(data, &outcome, change.as_ref());
            batch.leases.extend(change);
        }
        if matches!(outcome, Outcome::Compacted { .. }) {
            batch.compactions.push(Compaction {
                entry: self.store.applied(),
                hash: self.store.state_hash(),
                revision: self.store.compacted(),
            });
        }
        batch.alarms |= matches!(outcome, Outcome::Alarm { .. });
        batch.members |= matches!(outcome, Outcome::ClusterChanged { .. });
        batch.members |= matches!(entry.payload, Payload::Membership { .. });
        // A request on this member waits for the outcome. Its response may read previous values, so
        // the revision before the change must stay readable. One pin, at the oldest such revision,
        // covers the whole batch.
        if id.origin == self.options.origin {
            if let Some(revision) = revision_to_pin(&outcome) {
                let before = Revision(revision.0 - 1);
                batch.pin = Some(batch.pin.map_or(before, |pin| pin.min(before)));
            }
            batch.outcomes.push((id, outcome));
        }
        Ok(true)
    }

    /// Reports the store's full state again after a transfer has replaced it.
    pub(super) fn report_replaced(&mut self) -> Result<(), StoreError> {
        let now = Instant::now();
        let batch = AppliedBatch {
            alarms: true,
            members: true,
            tokens: true,
            replaced: true,
            ..Default::default()
        };
        self.report_applied(batch, now, now)
    }

    fn report_applied(
        &mut self,
        batch: AppliedBatch,
        queued_at: Instant,
        started: Instant,
    ) -> Result<(), StoreError> {
        self.watch_feed.collect_events(&self.store)?;
        let watch_events = self.watch_feed.take();
        let pin = batch.pin.map(|revision| self.pin(revision));
        self.inbox.send(ThreadReport::Applied(Box::new(AppliedReport {
            index: self.store.applied().index,
            outcomes: batch.outcomes,
            pin,
            revision: self.store.revision(),
            compacted: self.store.compacted(),
            pending_bytes: self.store.pending_bytes(),
            queued_at,
            took: started.elapsed(),
            entries: batch.entries,
            leases: batch.leases,
            compactions: batch.compactions,
            all_leases: if batch.replaced { Some(self.store.leases()?) } else { None },
            watch_events,
            alarms: batch.alarms.then(|| self.store.alarms().collect()),
            members: if batch.members { Some(self.store.members()?) } else { None },
            tokens: if batch.tokens { Some(self.tokens.read(&self.store)?) } else { None },
        })));
        Ok(())
    }

    fn set_waits_for_flush(&mut self, waits: bool) {
        if self.work.waits_for_flush != waits {
            self.work.waits_for_flush = waits;
            self.inbox.send(ThreadReport::StoreSpace(!waits));
        }
    }
}

fn is_compaction(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command { data, .. } if Command::is_compaction(data))
}

/// Returns the outcome's revision if the outcome refers to records in history, which must then be
/// pinned.
pub(crate) fn revision_to_pin(outcome: &Outcome) -> Option<Revision> {
    match outcome {
        Outcome::Put(put) => put.prev.map(|_| put.revision),
        Outcome::Delete(delete) => delete.prev.as_ref().map(|_| delete.revision),
        Outcome::Txn(txn) => txn.parts.iter().any(part_needs_pin).then_some(txn.revision),
        _ => None,
    }
}

fn part_needs_pin(part: &OpOutcome) -> bool {
    match part {
        OpOutcome::Range { .. } => true,
        OpOutcome::Put(put) => put.prev.is_some(),
        OpOutcome::Delete(delete) => delete.prev.is_some(),
        OpOutcome::Txn { parts, .. } => parts.iter().any(part_needs_pin),
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::PutRequest;

    use super::*;

    #[test]
    fn a_compaction_is_known_by_its_variant() {
        let put = Command::Put(PutRequest { key: "a".into(), ..PutRequest::default() });
        let grant = Command::LeaseGrant { id: solder_base::types::LeaseId(3), ttl_s: 3 };
        for (command, expected) in
            [(Command::Compact { revision: Revision(1) }, true), (put, false), (grant, false)]
        {
            let (id, data) = (ProposalId::default(), command.encode());
            let entry = Entry { id: Default::default(), payload: Payload::Command { id, data } };
            assert_eq!(is_compaction(&entry), expected, "{command:?}");
        }
    }
}
