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

mod statements;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, Bug, Error, Index, NodeId, Revision,
};
use solder_mvcc::store::Store;
use solder_replica::DigestScope;
use solder_replica::comparison::{Comparison, Verdict};

pub use self::statements::{DataStatement, choose_witnesses};
use super::alarms::{Alarms, WHOLE_CLUSTER};
use crate::storage::reports::AppliedReport;
use crate::view::View;

/// A third member or a failed check ends most disputes within this time, so that the intact member
/// never stops serving.
const DISPUTE_GRACE: Duration = Duration::from_secs(2);

/// How another member differs from this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Difference {
    History,
    /// The results differ from this entry on.
    Results(Index),
}

/// How a dispute is settled.
pub(crate) enum Settlement {
    /// This member is outvoted, so its store must be replaced. Holds the reason.
    ReplaceStore(String),
    RaiseAlarm(AlarmRequest),
}

#[derive(Default)]
pub(crate) struct Conflicts {
    comparison: Comparison,
    /// The last `recoverable_revision` that each other member has reported.
    revisions: BTreeMap<NodeId, Option<Revision>>,
    /// The conflicts from before the start, until their members have been compared again.
    remembered: BTreeMap<NodeId, Difference>,
    /// Counts the changes of this member's checksums.
    version: u64,
    /// Since when this member's data is in doubt.
    disputed_since: Option<Instant>,
    is_in_conflict: bool,
}

impl Conflicts {
    pub(super) fn new(view: &View, store: &Store, saved: Vec<(NodeId, Difference)>) -> Conflicts {
        let mut comparison = Comparison::default();
        if !store.is_damaged() && store.receive_mark().is_none() {
            comparison.record_applied(&[(store.applied(), store.state_hash())]);
        }

        let is_in_conflict = !saved.is_empty() && !view.has_bug(Bug::ConflictForgotten);
        Conflicts {
            comparison,
            remembered: BTreeMap::from_iter(saved),
            disputed_since: is_in_conflict.then_some(view.now),
            is_in_conflict,
            ..Conflicts::default()
        }
    }

    pub(crate) fn is_in_conflict(&self) -> bool {
        self.is_in_conflict
    }

    /// Since when this member's data is in doubt. A conflict begins a moment later.
    pub(crate) fn disputed_since(&self) -> Option<Instant> {
        self.disputed_since
    }

    pub(crate) fn comparison(&self) -> &Comparison {
        &self.comparison
    }

    /// A number that changes whenever there is something new to compare.
    pub(crate) fn checksums_version(&self) -> u64 {
        self.version
    }

    /// Returns false at the first doubt about this member's data.
    pub(crate) fn is_trusted(&self, view: &View) -> bool {
        self.verdict(view) == Verdict::Trusted
    }

    pub(crate) fn has_history_conflict(&self, view: &View) -> bool {
        view.node().has_history_conflict()
            || self.remembered.values().any(|it| *it == Difference::History)
    }

    /// The members with which this member is in conflict. A mismatch only in the keys is left out,
    /// because the alarm CORRUPT records it.
    pub(crate) fn lasting(&self, view: &View) -> BTreeMap<NodeId, Difference> {
        let mut conflicts = self.remembered.clone();
        if self.is_in_conflict() {
            for (peer, index) in self.comparison.first_differences() {
                conflicts.entry(peer).or_insert(Difference::Results(index));
            }
        }
        for conflict in view.node().history_conflicts() {
            conflicts.insert(conflict.peer, Difference::History);
        }
        conflicts
    }

    /// Forgets a remembered conflict once the statement of `peer` has replaced it with current
    /// evidence. Raft has compared the histories before any statement arrives.
    fn review_remembered(&mut self, view: &View, peer: NodeId, is_intact: bool) {
        // A failed check on either side shows who was wrong.
        let is_settled = !is_intact || view.is_repairing();
        let Conflicts { comparison, remembered, .. } = self;
        remembered.retain(|&id, difference| match *difference {
            Difference::History => id != peer,
            Difference::Results(index) => {
                let is_known = is_settled || comparison.dissenters().any(|other| other == id);
                let is_superseded = id == peer && is_known;
                !(is_superseded || comparison.is_confirmed(index))
            }
        });
    }

    pub(crate) fn check_no_conflict(&self, view: &View) -> Result<(), Error> {
        if !self.is_in_conflict() {
            return Ok(());
        }
        if self.has_history_conflict(view) {
            return Err(Error::NoLeader);
        }
        // Clients try another member after `NotReady`, but give up after `Corrupt`.
        Err(if self.is_deadlocked(view) { Error::Corrupt } else { Error::NotReady })
    }

    /// Returns whether the dispute has no further evidence to wait for.
    pub(crate) fn is_deadlocked(&self, view: &View) -> bool {
        let others = view.membership.members().filter(|id| *id != view.id());
        self.comparison.has_all_evidence(others) && self.verdict(view) == Verdict::Disputed
    }

    fn verdict(&self, view: &View) -> Verdict {
        self.comparison.verdict(view.leader(), self.has_history_conflict(view))
    }

    pub(crate) fn on_applied(&mut self, report: &AppliedReport) {
        let is_store_replaced = report.all_leases.is_some();
        if is_store_replaced {
            self.comparison = Comparison::default();
            self.remembered.retain(|_, difference| *difference == Difference::History);
        }
        self.comparison.record_applied(&report.checksums);
        self.version += 1;
    }

    /// The checksums of a damaged store prove nothing.
    pub(crate) fn on_store_damaged(&mut self) {
        self.comparison = Comparison::default();
    }

    pub(crate) fn record_passed_check(&mut self) {
        self.comparison.record_passed_check();
    }

    /// Records the checksum of all keys at a compaction.
    pub(crate) fn record_key_checksum(&mut self, view: &View, scope: DigestScope, hash: u32) {
        if view.is_repairing() {
            return;
        }
        self.comparison.record_keys(scope, hash);
        self.version += 1;
    }

    /// Returns whether a dispute has begun.
    pub(crate) fn on_tick(&mut self, view: &View) -> bool {
        let node = view.node();
        let removed = &node.membership().removed;
        self.comparison.retain(|id| !removed.contains(&id));
        self.revisions.retain(|id, _| !removed.contains(id));
        self.remembered.retain(|id, _| !removed.contains(id));

        let is_certain = node.has_history_conflict() || !self.remembered.is_empty();
        if !is_certain && self.is_trusted(view) {
            self.disputed_since = None;
            self.is_in_conflict = false;
            return false;
        }

        let is_new = self.disputed_since.is_none();
        if is_new {
            // A member may have lost or added writes since its last report.
            self.revisions.clear();
        }
        let since = *self.disputed_since.get_or_insert(view.now);
        let is_grace_over =
            view.now - since >= DISPUTE_GRACE && !view.has_bug(Bug::DisputeNeverStops);
        self.is_in_conflict |= is_certain || is_grace_over;
        is_new
    }

    /// What to do about a dispute, once the other members have had the chance to support this
    /// member.
    pub(crate) fn settlement(&self, view: &View, alarms: &Alarms) -> Option<Settlement> {
        let gives_up = view.has_bug(Bug::OneWitnessOutvotes) && self.is_deadlocked(view);
        if self.verdict(view) == Verdict::Outvoted || gives_up {
            let others: Vec<_> =
                self.comparison.dissenters().map(|id| view.display_name(id)).collect();
            let reason = format!("its data differs from the data of {}", others.join(", "));
            return Some(Settlement::ReplaceStore(reason));
        }

        // Any other mismatch is remembered by the members that have it.
        let kind = AlarmKind::Corrupt;
        let needs_alarm = self.comparison.differs_only_in_keys() && self.is_deadlocked(view);
        if !needs_alarm || !view.is_leader() || alarms.has(kind) {
            return None;
        }

        let request = AlarmRequest { action: AlarmAction::Activate, member: WHOLE_CLUSTER, kind };
        Some(Settlement::RaiseAlarm(request))
    }
}
