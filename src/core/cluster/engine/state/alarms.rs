//! Raises and clears alarms. `alarm_conditions` explains them to operators.
//!
//! - If a needed member has no space to flush, the leader or that member raises NOSPACE
//!   (`Node::needed_despite_full`).
//! - Once the member has free space again, it clears the alarm itself, since only it knows.
//! - If the member is no longer needed, or was removed, the leader clears the alarm.
//!
//! An alarm takes effect only once it is in the Raft log, so all members reject the same writes.
//!
//! A member is *needed* if there is no quorum without it. A member with a full disk that is not
//! needed is *paused* instead: the leader sends it no entries. NOSPACE is also raised when the
//! store reaches a voter's quota (see `quotas`), until an operator or `quota_recovery` clears it.
//! CORRUPT is raised when the members' keys differ at a compaction, and nothing shows who is right.
//! Only operators and older versions raise it for one member, which then rejects all requests.

use std::mem;

use solder_base::types::{AlarmAction, AlarmKind, AlarmRequest, Command, NodeId, Revision};

use super::EngineState;
use crate::engine::quota::Reserve;
use crate::threads::reports::{AppliedReport, DatabaseSpace};

/// Takes the place of a member in a CORRUPT alarm if no majority agrees on the data.
pub(super) const WHOLE_CLUSTER: NodeId = NodeId(0);

/// The cluster's alarms, and the checks that make this member raise or clear one.
#[derive(Default)]
pub(crate) struct AlarmState {
    pub(super) active: Vec<(NodeId, AlarmKind)>,
    /// A change of an alarm has been proposed and is not applied yet.
    pub(super) is_proposed: bool,
    /// This member's alarm was caused by a full disk, not by its quota.
    pub(super) is_for_full_disk: bool,
    /// The voter for whose quota this member has raised the current alarm.
    raised_for_quota_of: Option<NodeId>,
    /// A CORRUPT alarm names this member, so it refuses all requests.
    pub(crate) is_corrupt: bool,
    /// The compaction at which the members' checksums are to be compared.
    pub(crate) next_comparison: Option<Revision>,
}

impl AlarmState {
    pub(super) fn new(active: Vec<(NodeId, AlarmKind)>) -> AlarmState {
        AlarmState { active, ..AlarmState::default() }
    }
}

impl EngineState {
    /// Proposes the next alarm change, if one is due. Further changes wait until that one is
    /// applied.
    pub(super) fn maybe_propose_alarm(&mut self) {
        if self.alarms.is_proposed || self.is_repairing() {
            return;
        }

        if let Some(change) = self.next_alarm_change() {
            self.alarms.is_proposed = true;
            self.propose_internal(&Command::Alarm(change));
        }
    }

    fn next_alarm_change(&self) -> Option<AlarmRequest> {
        let change = |action, member, kind| AlarmRequest { action, member, kind };

        // Clear this member's alarm if a full disk caused it, and the disk has space again.
        let has_recovered = self.alarms.is_for_full_disk
            && self.storage.space == DatabaseSpace::Available
            && !self.replica.node().is_catching_up()
            && !self.is_alarm_for_quota(self.id());
        if has_recovered && self.has_no_space_alarm(self.id()) {
            return Some(change(AlarmAction::Deactivate, self.id(), AlarmKind::NoSpace));
        }

        for id in self.replica.node().needed_despite_full() {
            if self.is_voter(id) && !self.has_no_space_alarm(id) {
                return Some(change(AlarmAction::Activate, id, AlarmKind::NoSpace));
            }
        }

        if self.is_leader() {
            for &(id, kind) in &self.alarms.active {
                if self.is_alarm_obsolete(id, kind) {
                    return Some(change(AlarmAction::Deactivate, id, kind));
                }
            }
        }
        None
    }

    /// Any alarm of a removed member is obsolete, and so is the alarm for the full disk of a paused
    /// member.
    fn is_alarm_obsolete(&self, id: NodeId, kind: AlarmKind) -> bool {
        // Until the removal is applied, its entry may still be replaced.
        let is_removed =
            self.membership().removed.contains(&id) && self.member_table.row(id).is_none();

        let awaits_limits = self.storage.quota.peers.awaited().contains(&id) && self.is_online(id);
        let may_be_for_quota = awaits_limits || self.is_alarm_for_quota(id);
        let is_for_disk = kind == AlarmKind::NoSpace && !may_be_for_quota;
        is_removed || (is_for_disk && self.replica.node().is_peer_paused(id))
    }

    /// Returns whether the member's NOSPACE alarm is known to be due to its quota.
    pub(super) fn is_alarm_for_quota(&self, id: NodeId) -> bool {
        let is_exceeded = self.alarms.raised_for_quota_of == Some(id) || self.exceeds_quota_of(id);
        is_exceeded && self.is_voter(id)
    }

    /// Returns a member whose NOSPACE alarm is probably due to its quota. The store can be a little
    /// below that quota, because the write that raised the alarm was rejected.
    pub(crate) fn find_quota_alarm(&self) -> Option<NodeId> {
        let mut members = self.alarms.active.iter().map(|(id, _)| *id);
        members.find(|&id| {
            let is_full =
                self.is_alarm_for_quota(id) || self.nearly_fills_quota_of(id) == Some(true);
            is_full && self.has_no_space_alarm(id)
        })
    }

    /// Returns the command that raises the alarm for the member's quota, and records that cause.
    /// Returns `None` for a learner, or if puts are rejected already.
    pub(crate) fn begin_quota_alarm(&mut self, member: NodeId) -> Option<Command> {
        if !self.is_voter(member) || self.has_alarm(AlarmKind::NoSpace) {
            return None;
        }

        self.alarms.raised_for_quota_of = Some(member);
        let kind = AlarmKind::NoSpace;
        Some(Command::Alarm(AlarmRequest { action: AlarmAction::Activate, member, kind }))
    }

    pub(super) fn raise_alarm(&mut self, member: NodeId, kind: AlarmKind) {
        let request = AlarmRequest { action: AlarmAction::Activate, member, kind };
        self.propose_internal(&Command::Alarm(request));
    }

    pub(crate) fn clear_own_corrupt_alarm(&mut self) {
        let request = AlarmRequest {
            action: AlarmAction::Deactivate,
            member: self.id(),
            kind: AlarmKind::Corrupt,
        };
        self.propose_internal(&Command::Alarm(request));
    }

    /// Adopts an alarm that was raised before this member restarted. The cause (quota or full disk)
    /// is not stored. If the store is well below its quota, the cause was a full disk, and this
    /// member clears the alarm once it has free space.
    pub(crate) fn adopt_alarm(&mut self) {
        if self.has_no_space_alarm(self.id()) && !self.is_near_own_quota() {
            self.alarms.is_for_full_disk = true;
        }
    }

    fn is_near_own_quota(&self) -> bool {
        self.storage.quota.usage.nearly_fills(self.own_quota().bytes)
    }

    /// Forgets the causes of earlier alarms, which must not be taken for those of a later alarm.
    fn forget_old_causes(&mut self, before: &[(NodeId, AlarmKind)]) {
        if !self.has_alarm(AlarmKind::NoSpace) {
            self.alarms.raised_for_quota_of = None;
        }

        let had_alarm = before.contains(&(self.id(), AlarmKind::NoSpace));
        if !had_alarm && self.storage.space == DatabaseSpace::Available && self.is_near_own_quota()
        {
            self.alarms.is_for_full_disk = false;
        }
    }

    /// Takes the new list of alarms out of `report`, if it has one, and reacts to the changes.
    pub(super) fn apply_alarms(&mut self, report: &mut AppliedReport) {
        let Some(alarms) = report.alarms.take() else { return };

        let before = mem::replace(&mut self.alarms.active, alarms);
        self.apply_corrupt_alarm(&before);
        self.forget_old_causes(&before);
        self.log_alarm_changes(&before);

        // The reserve is an allowance for device commands beyond the quota. Refill it once the
        // store accepts ordinary writes again.
        if self.alarms.active.is_empty() && self.quota_exceeded_by(0).is_none() {
            self.storage.quota.reserve = Reserve::default();
        }

        // An alarm that arrives by log replay or with a copy of the store may predate this process.
        let is_replaying = self.storage.progress.applied < self.storage.progress.replay_until;
        let is_store_replaced = report.all_leases.is_some();
        if is_replaying || is_store_replaced {
            self.adopt_alarm();
        }

        self.alarms.is_proposed = false;
        self.maybe_propose_alarm();
    }

    /// Called when the alarms may have changed. An alarm about this member survives restarts until
    /// an operator clears it, or until the store has been replaced.
    pub(crate) fn apply_corrupt_alarm(&mut self, alarms_before: &[(NodeId, AlarmKind)]) {
        let own_alarm = (self.id(), AlarmKind::Corrupt);
        let had_alarm = alarms_before.contains(&own_alarm);
        let has_alarm = self.alarms.active.contains(&own_alarm);

        if had_alarm && !has_alarm {
            self.alarms.is_corrupt = false;
        }

        // A sole member has the only copy of the data, so it keeps serving.
        let is_new_alarm = has_alarm && !had_alarm;
        if is_new_alarm && self.has_others() && !self.alarms.is_corrupt {
            log::error!("this member rejects all requests, because a CORRUPT alarm names it");
            self.alarms.is_corrupt = true;
            self.watches.wake_all();
        }
    }

    /// The active alarms, including those that the leader cannot commit because full disks block
    /// all writes.
    pub(crate) fn active_alarms(&self) -> Vec<(NodeId, AlarmKind)> {
        let mut alarms = self.alarms.active.clone();

        let node = self.replica.node();
        if node.is_blocked_by_full_disk() {
            for id in node.needed_despite_full() {
                if !self.has_no_space_alarm(id) {
                    alarms.push((id, AlarmKind::NoSpace));
                }
            }
        }
        alarms
    }

    pub(crate) fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.alarms.active.iter().any(|(_, raised)| *raised == kind)
    }

    pub(crate) fn worst_alarm(&self) -> Option<AlarmKind> {
        [AlarmKind::Corrupt, AlarmKind::NoSpace].into_iter().find(|kind| self.has_alarm(*kind))
    }

    pub(crate) fn has_no_space_alarm(&self, member: NodeId) -> bool {
        self.alarms.active.contains(&(member, AlarmKind::NoSpace))
    }
}
