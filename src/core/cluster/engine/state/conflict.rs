//! Acts on a difference between this member's data and another member's data.
//!
//! A member is *in conflict* if Raft has found different committed entries, or if the results of
//! the same entries differ and `Comparison` cannot tell who is wrong. It is then not current, and
//! rejects writes and linearizable reads. Serializable reads work, so that an operator can inspect
//! each copy. A member that is outvoted is repaired like a damaged member.
//!
//! A conflict outlasts a restart in `db/conflicts.json`. The member would otherwise serve again for
//! as long as the other member is offline.
//!
//! The outvoted member's old file stays in `db/data.mdb.damaged` until an operator deletes it. In a
//! conflict, neither copy is replaced, because either may be the only one with an acknowledged
//! write.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use solder_base::types::{AlarmKind, Error, Index, NodeId, Revision};
use solder_mvcc::store::Store;
use solder_replica::DigestScope;
use solder_replica::comparison::{Comparison, Verdict};

use super::EngineState;
use super::alarms::WHOLE_CLUSTER;
use crate::board::client_writes::ClientWrites;
use crate::board::record::CONFLICTS;
use crate::threads::reports::AppliedReport;
use crate::threads::store_thread::StoreJob;

/// A third member or a failed check ends most disputes within this time, so that the intact member
/// never stops serving.
const DISPUTE_GRACE: Duration = Duration::from_secs(2);

/// How another member differs from this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Difference {
    History,
    /// The results differ from this entry on.
    Results(Index),
}

#[derive(Default)]
pub(crate) struct ConflictState {
    pub(crate) comparison: Comparison,
    /// The last `recoverable_revision` that each other member has reported.
    pub(crate) revisions: BTreeMap<NodeId, Option<Revision>>,
    /// The conflicts from before the start, until their members have been compared again.
    pub(crate) remembered: BTreeMap<NodeId, Difference>,
    /// The writes of each copy, with the `recoverable_revision` at which they were listed.
    pub(crate) writes: BTreeMap<NodeId, (Revision, ClientWrites)>,
    /// Another member is waiting for this member's writes.
    pub(crate) is_listing_requested: bool,
    /// Some clients that may read the status may not read all keys.
    pub(crate) hides_keys: bool,
    /// Counts the changes of this member's checksums.
    pub(crate) version: u64,
    /// Since when this member's data is in doubt.
    pub(crate) disputed_since: Option<Instant>,
    is_in_conflict: bool,
}

impl ConflictState {
    pub(super) fn new(store: &Store, data_dir: &Path, now: Instant) -> ConflictState {
        let mut comparison = Comparison::default();
        if !store.is_damaged() && store.receive_mark().is_none() {
            comparison.record_applied(&[(store.applied(), store.state_hash())]);
        }

        let saved: Vec<_> = CONFLICTS.file(data_dir).load_if_intact().unwrap_or_default();
        let is_in_conflict = !saved.is_empty();
        ConflictState {
            comparison,
            remembered: BTreeMap::from_iter(saved),
            disputed_since: is_in_conflict.then_some(now),
            is_in_conflict,
            ..ConflictState::default()
        }
    }
}

impl EngineState {
    pub(crate) fn is_in_conflict(&self) -> bool {
        self.conflict.is_in_conflict
    }

    pub(crate) fn has_history_conflict(&self) -> bool {
        self.replica.node().has_history_conflict()
            || self.conflict.remembered.values().any(|it| *it == Difference::History)
    }

    /// The members with which this member is in conflict. A mismatch only in the keys is left out,
    /// because the alarm CORRUPT records it.
    pub(crate) fn lasting_conflicts(&self) -> BTreeMap<NodeId, Difference> {
        let mut conflicts = self.conflict.remembered.clone();
        if self.is_in_conflict() {
            for (peer, index) in self.conflict.comparison.first_differences() {
                conflicts.entry(peer).or_insert(Difference::Results(index));
            }
        }
        for conflict in self.replica.node().history_conflicts() {
            conflicts.insert(conflict.peer, Difference::History);
        }
        conflicts
    }

    /// Forgets a remembered conflict once the statement of `peer` has replaced it with current
    /// evidence. Raft has compared the histories before any statement arrives.
    pub(crate) fn review_remembered(&mut self, peer: NodeId, is_intact: bool) {
        // A failed check on either side shows who was wrong.
        let is_settled = !is_intact || self.is_repairing();
        let ConflictState { comparison, remembered, .. } = &mut self.conflict;
        remembered.retain(|&id, difference| match *difference {
            Difference::History => id != peer,
            Difference::Results(index) => {
                let is_known = is_settled || comparison.dissenters().any(|other| other == id);
                !comparison.is_confirmed(index) && (id != peer || !is_known)
            }
        });
    }

    pub(crate) fn check_no_conflict(&self) -> Result<(), Error> {
        if !self.is_in_conflict() {
            return Ok(());
        }
        if self.has_history_conflict() {
            return Err(Error::NoLeader);
        }
        // Clients try another member after `NotReady`, but give up after `Corrupt`.
        Err(if self.is_deadlocked() { Error::Corrupt } else { Error::NotReady })
    }

    /// Returns whether the dispute has no further evidence to wait for.
    pub(crate) fn is_deadlocked(&self) -> bool {
        let others = self.membership().members().filter(|id| *id != self.id());
        self.conflict.comparison.has_all_evidence(others) && self.verdict() == Verdict::Disputed
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.conflict.comparison.verdict(self.leader(), self.has_history_conflict())
    }

    /// About the revision that `solder recover` would keep, because it applies the whole log. `None`
    /// if the store is unusable.
    pub(crate) fn recoverable_revision(&self) -> Option<Revision> {
        let node = self.replica.node();
        let unapplied = node.last().index.0.saturating_sub(self.storage.progress.applied.0);
        let revision = Revision(self.metrics.revision.0.saturating_add_unsigned(unapplied));
        (!self.is_repairing() && !node.is_catching_up()).then_some(revision)
    }

    pub(super) fn record_checksums(&mut self, report: &AppliedReport) {
        let is_store_replaced = report.all_leases.is_some();
        if is_store_replaced {
            self.conflict.comparison = Comparison::default();
            self.conflict.remembered.retain(|_, difference| *difference == Difference::History);
        }
        self.conflict.comparison.record_applied(&report.checksums);
        self.conflict.version += 1;
    }

    /// Records the checksum of all keys at a compaction.
    pub(crate) fn record_key_checksum(&mut self, scope: DigestScope, hash: u32) {
        if self.is_repairing() {
            return;
        }
        self.conflict.comparison.record_keys(scope, hash);
        self.conflict.version += 1;
    }

    /// Called at each tick.
    pub(super) fn update_conflict(&mut self, now: Instant) {
        let node = self.replica.node();
        let removed = &node.membership().removed;
        self.conflict.comparison.retain(|id| !removed.contains(&id));
        self.conflict.revisions.retain(|id, _| !removed.contains(id));
        self.conflict.remembered.retain(|id, _| !removed.contains(id));

        let is_certain = node.has_history_conflict() || !self.conflict.remembered.is_empty();
        if is_certain || self.verdict() != Verdict::Trusted {
            if self.conflict.disputed_since.is_none() {
                // A member may have lost or added writes since its last report.
                self.conflict.revisions.clear();
                self.conflict.writes.clear();
            }
            let since = *self.conflict.disputed_since.get_or_insert(now);
            self.conflict.is_in_conflict |= is_certain || now - since >= DISPUTE_GRACE;
        } else {
            self.conflict.disputed_since = None;
            self.conflict.is_in_conflict = false;
        }
    }

    /// Called once the other members have had the chance to support this member.
    pub(crate) fn act_on_verdict(&mut self) {
        if self.verdict() == Verdict::Outvoted {
            let others: Vec<_> =
                self.conflict.comparison.dissenters().map(|id| self.display_name(id)).collect();
            let what = format!("its data differs from the data of {}", others.join(", "));
            self.stop_serving();
            self.outbox.to_store.push(StoreJob::Diverged(what));
            return;
        }

        // Any other mismatch is remembered by the members that have it.
        let needs_alarm = self.conflict.comparison.differs_only_in_keys() && self.is_deadlocked();
        if needs_alarm && self.is_leader() && !self.has_alarm(AlarmKind::Corrupt) {
            self.raise_alarm(WHOLE_CLUSTER, AlarmKind::Corrupt);
        }
    }
}
