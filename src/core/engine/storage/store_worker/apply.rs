//! Applies committed entries to the store, and reports their effects to the engine in batches.
//!
//! Applied changes are *pending* in memory until a *flush* writes them to the database. Entries
//! wait while pending changes are at their limit. An entry's *outcome* is its result for the
//! request that proposed it. An outcome refers to history instead of copying values, so a *pin*
//! keeps that history from being removed until the response is sent.

use std::collections::VecDeque;
use std::time::Instant;

use solder_base::types::{
    Command, Entry, EntryId, Index, OpOutcome, Outcome, Payload, ProposalId, Revision, pause_point,
};
use solder_mvcc::lease::LeaseChange;
use solder_mvcc::store::{ApplyStatus, StoreError};
use solder_replica::TransferDone;

use super::{OrderedJob, StoreWorker};
use crate::storage::operation_counts::OperationCounts;
use crate::storage::reports::{AppliedReport, StorageReport, StoreSize};
use crate::storage::token_feed::TokenRow;

/// The results of applying some entries.
#[derive(Default)]
struct AppliedBatch {
    entries: u64,
    outcomes: Vec<(ProposalId, Outcome)>,
    /// The oldest revision that the outcomes refer to.
    pin: Option<Revision>,
    leases: Vec<LeaseChange>,
    compaction: Option<Revision>,
    checksums: Vec<(EntryId, u32)>,
    operations: OperationCounts,
    /// This flag and the next two say that the alarms, the member table or the access tokens may
    /// have changed.
    alarms_changed: bool,
    members_changed: bool,
    tokens_changed: bool,
    /// Another member's store has replaced this one.
    replaced: bool,
    finished_transfer: Option<TransferDone>,
}

impl AppliedBatch {
    /// Adds an outcome that a request on this member is waiting for.
    fn add_outcome(&mut self, id: ProposalId, outcome: Outcome) {
        // The response may read previous values, so the revision before the change must stay
        // readable. One pin, at the oldest such revision, covers the whole batch.
        if let Some(revision) = revision_to_pin(&outcome) {
            let previous = Revision(revision.0 - 1);
            if self.pin.is_none_or(|oldest| previous < oldest) {
                self.pin = Some(previous);
            }
        }

        self.outcomes.push((id, outcome));
    }
}

impl StoreWorker {
    /// Applies entries, and returns those that have to wait for a flush.
    pub(super) fn apply(
        &mut self,
        mut entries: VecDeque<Entry>,
    ) -> Result<Option<OrderedJob>, StoreError> {
        if entries.front().is_some_and(|entry| entry.index() <= self.options.replay_until) {
            // Tests can hold the process here, while it replays the WAL at startup.
            pause_point("replay");
        }
        pause_point("apply");

        let started = self.work.long_command.started_at().unwrap_or_else(|| self.host.now());
        let pending_before = self.store.pending_bytes();
        let used_saved_access = self.access.in_place_of(&self.store).is_some();
        let mut batch = AppliedBatch::default();
        while let Some(entry) = entries.front()
            && self.may_apply(entry.index())
        {
            let is_done = self.apply_one(entry, &mut batch)?;
            if !is_done {
                break;
            }
            entries.pop_front();
        }

        if used_saved_access && self.access.in_place_of(&self.store).is_none() {
            batch.members_changed = true;
            batch.tokens_changed = true;
        }
        if batch.entries > 0 {
            self.report_applied(batch, started)?;
        }
        self.throttle(pending_before);
        self.set_waits_for_flush(!entries.is_empty());

        if entries.is_empty() {
            return Ok(None);
        }
        Ok(Some(OrderedJob::Apply(entries)))
    }

    /// Delays the next batch if pending changes are close to their limit. Replay is not delayed.
    fn throttle(&mut self, pending_bytes_before: u64) {
        if self.store.applied().index <= self.options.replay_until {
            return;
        }

        let now = self.host.now();
        let delay = self.flush.throttle_delay(&self.store, pending_bytes_before, now);
        // A deadline of now would make the caller spin while the entries wait for the flush.
        self.work.not_before = delay.filter(|delay| !delay.is_zero()).map(|delay| now + delay);
    }

    /// Entries wait while pending changes are at their limit. Entries that are replayed from the
    /// WAL at startup are exempt, because reads wait for them, and would wait forever on a full
    /// disk. A command that is applied in parts is never exempt, because its changes are unbounded.
    fn may_apply(&self, index: Index) -> bool {
        let is_exempt = index <= self.options.replay_until && self.store.partly_applied().is_none();
        is_exempt || !self.store.pending_full()
    }

    /// Returns false if the entry is only partly applied. The store pauses in a command that
    /// changes very many keys, and continues when it is given the same entry again.
    fn apply_one(&mut self, entry: &Entry, batch: &mut AppliedBatch) -> Result<bool, StoreError> {
        if is_compaction(entry) {
            // Watchers may still need what the compaction removes.
            self.watch_feed.collect_events(&self.store)?;
            self.pin_all_history();
        }

        let ApplyStatus::Done(outcome) = self.store.apply(entry)? else {
            self.work.long_command.on_paused(&self.store, self.host.now());
            return Ok(false);
        };

        self.work.long_command.on_done(&self.store, self.host.now());
        batch.entries += 1;
        batch.checksums.push((entry.id, self.store.state_hash()));
        self.flush.on_applied(entry);

        if let Payload::Command { id, .. } | Payload::Membership { id, .. } = entry.payload {
            self.record_effects(&entry.payload, &outcome, batch);
            if id.origin == self.options.origin {
                batch.add_outcome(id, outcome);
            }
        }
        Ok(true)
    }

    /// Records how an applied entry affects the state that the engine keeps in memory.
    fn record_effects(&self, payload: &Payload, outcome: &Outcome, batch: &mut AppliedBatch) {
        match payload {
            Payload::Command { data, .. } => {
                let lease_change = LeaseChange::from_applied(data, outcome);
                if self.tokens.is_affected(data, outcome, lease_change.as_ref()) {
                    batch.tokens_changed = true;
                }
                if let Some(change) = lease_change {
                    batch.leases.push(change);
                }
            }
            Payload::Membership { .. } => batch.members_changed = true,
            _ => {}
        }

        batch.operations.record(outcome);
        match outcome {
            Outcome::Compacted { .. } => batch.compaction = Some(self.store.compacted()),
            Outcome::Alarm { .. } => batch.alarms_changed = true,
            Outcome::ClusterChanged { .. } => batch.members_changed = true,
            _ => {}
        }
    }

    /// Reports the store's whole state again after a copy from another member has replaced it.
    pub(super) fn report_replaced(
        &mut self,
        finished_transfer: Option<TransferDone>,
    ) -> Result<(), StoreError> {
        let now = self.host.now();
        let batch = AppliedBatch {
            alarms_changed: true,
            members_changed: true,
            tokens_changed: true,
            replaced: true,
            finished_transfer,
            checksums: vec![(self.store.applied(), self.store.state_hash())],
            ..Default::default()
        };
        self.report_applied(batch, now)
    }

    fn report_applied(&mut self, batch: AppliedBatch, started: Instant) -> Result<(), StoreError> {
        self.watch_feed.collect_events(&self.store)?;
        let watch_events = self.watch_feed.take();
        let pin = batch.pin.map(|revision| self.pin(revision));
        let took = self.host.now() - started;

        // These tables are sent whole, but only if they may have changed.
        let all_leases = if batch.replaced { Some(self.store.leases()?) } else { None };
        let alarms = if batch.alarms_changed { Some(self.store.alarms().collect()) } else { None };
        let mut members = if batch.members_changed { Some(self.store.members()?) } else { None };
        if let Some(rows) = &mut members
            && let Some(saved) = self.access.in_place_of(&self.store)
        {
            saved.override_users(rows);
        }
        let has_access_changed = batch.members_changed || batch.tokens_changed;
        let tokens = if has_access_changed { Some(self.refresh_access()?) } else { None };

        let report = AppliedReport {
            index: self.store.applied().index,
            outcomes: batch.outcomes,
            pin,
            revision: self.store.revision(),
            compacted: self.store.compacted(),
            size: StoreSize::of(&self.store),
            operations: batch.operations,
            took,
            entries: batch.entries,
            leases: batch.leases,
            compaction: batch.compaction,
            checksums: batch.checksums,
            all_leases,
            finished_transfer: batch.finished_transfer,
            watch_events,
            alarms,
            members,
            tokens: tokens.filter(|_| batch.tokens_changed),
        };
        self.inbox.send(StorageReport::Applied(Box::new(report)));
        Ok(())
    }

    /// Updates the saved access rules, unless they are newer than the store. Returns the tokens.
    pub(super) fn refresh_access(&mut self) -> Result<Vec<TokenRow>, StoreError> {
        if let Some(saved) = self.access.in_place_of(&self.store) {
            return Ok(saved.tokens.clone());
        }

        let tokens = self.tokens.read(&self.store)?;
        self.access.update(&self.store, tokens.clone());
        Ok(tokens)
    }

    /// Tells the engine when entries start or stop waiting. While they wait, a leader accepts no
    /// proposals.
    pub(super) fn set_waits_for_flush(&mut self, waits: bool) {
        if self.work.waits_for_flush != waits {
            self.work.waits_for_flush = waits;
            self.inbox.send(StorageReport::StoreSpace(!waits));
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
        Outcome::Put(put) if put.prev.is_some() => Some(put.revision),
        Outcome::Delete(delete) if delete.prev.is_some() => Some(delete.revision),
        Outcome::Txn(txn) if txn.parts.iter().any(part_needs_pin) => Some(txn.revision),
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
    use solder_base::types::{EntryId, LeaseId, PutRequest};

    use super::*;

    fn entry(command: Command) -> Entry {
        let payload = Payload::Command { id: ProposalId::default(), data: command.encode() };
        Entry { id: EntryId::default(), payload }
    }

    #[test]
    fn distinguishes_a_compaction_from_other_commands() {
        let compact = Command::Compact { revision: Revision(1) };
        let put = Command::Put(PutRequest { key: "a".into(), ..PutRequest::default() });
        let grant = Command::LeaseGrant { id: LeaseId(3), ttl_s: 3 };

        assert!(is_compaction(&entry(compact)));
        assert!(!is_compaction(&entry(put)));
        assert!(!is_compaction(&entry(grant)));
    }
}
