//! Raises and clears alarms. `conditions` explains them to operators.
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
//! Only operators raise it for one member, which then rejects all requests.

mod conditions;

use std::mem;
use std::time::Instant;

use solder_base::types::{AlarmAction, AlarmKind, AlarmRequest, Bug, Command, NodeId, Term};

use super::quotas;
use crate::view::View;

/// Takes the place of a member in a CORRUPT alarm if no majority agrees on the data.
pub const WHOLE_CLUSTER: NodeId = NodeId(0);

/// The cluster's alarms, and the checks that make this member raise or clear one.
#[derive(Default)]
pub(crate) struct Alarms {
    active: Vec<(NodeId, AlarmKind)>,
    /// A change of an alarm has been proposed and is not applied yet.
    is_proposed: bool,
    /// This member's alarm was caused by a full disk, not by its quota.
    is_for_full_disk: bool,
    /// The voter for whose quota this member has raised the current alarm.
    raised_for_quota_of: Option<NodeId>,
    /// A CORRUPT alarm names this member, so it refuses all requests.
    is_corrupt: bool,
    restart: Restart,
}

/// The leader may raise an alarm for the full disk of a process that has ended since.
#[derive(Clone, Copy, Default, PartialEq)]
enum Restart {
    /// This member has run before, and has no leader yet.
    Recent,
    HasLeaderSince(Instant),
    /// Any alarm that was raised for an earlier process has arrived.
    #[default]
    Over,
}

impl Alarms {
    pub(super) fn new(active: Vec<(NodeId, AlarmKind)>) -> Alarms {
        Alarms { active, ..Alarms::default() }
    }

    /// Puts the stored alarms into effect at startup.
    pub(crate) fn on_start(&mut self, view: &View) {
        // There were no alarms before, so a stored CORRUPT alarm about this member takes effect
        // like a new one.
        self.apply_corrupt_alarm(view, &[]);
        self.adopt_alarm(view);

        // A member that is catching up may know neither its term nor the other members.
        let node = view.node();
        if node.is_catching_up() || (view.has_others() && node.term() > Term(0)) {
            self.restart = Restart::Recent;
        }
    }

    pub(crate) fn on_tick(&mut self, view: &View) {
        let is_up_to_date = view.applied_index() >= view.node().leader_commit();
        self.restart = match self.restart {
            Restart::Over => Restart::Over,
            _ if view.leader().is_none() => Restart::Recent,
            Restart::Recent => Restart::HasLeaderSince(view.now),
            Restart::HasLeaderSince(since)
                if is_up_to_date && view.now - since >= view.timing.request_timeout =>
            {
                Restart::Over
            }
            waiting => waiting,
        };
    }

    /// Takes over the store's new list of alarms.
    pub(crate) fn on_applied(
        &mut self,
        view: &View,
        active: Vec<(NodeId, AlarmKind)>,
        is_store_replaced: bool,
    ) {
        let before = mem::replace(&mut self.active, active);
        self.apply_corrupt_alarm(view, &before);
        self.forget_old_causes(view, &before);
        self.log_changes(view, &before);

        // An alarm that arrives by log replay, with a copy of the store or soon after a restart may
        // predate this process.
        let is_replaying = view.storage.progress.applied < view.storage.progress.replay_until;
        if is_replaying || is_store_replaced || self.restart != Restart::Over {
            self.adopt_alarm(view);
        }
        self.is_proposed = false;
    }

    pub(crate) fn on_disk_full(&mut self) {
        self.is_for_full_disk = true;
    }

    /// Allows another proposal, because the last one may have been lost.
    pub(crate) fn allow_retry(&mut self) {
        self.is_proposed = false;
    }

    /// The alarm change to propose now, if one is due. Further changes wait until that one is
    /// applied.
    pub(crate) fn take_proposal(&mut self, view: &View) -> Option<Command> {
        if self.is_proposed || view.is_repairing() {
            return None;
        }

        let change = self.next_alarm_change(view)?;
        self.is_proposed = true;
        Some(Command::Alarm(change))
    }

    fn next_alarm_change(&self, view: &View) -> Option<AlarmRequest> {
        let change = |action, member, kind| AlarmRequest { action, member, kind };

        // Clear this member's alarm if a full disk caused it, and the disk has space again.
        let has_recovered = self.is_for_full_disk
            && view.has_disk_space()
            && !view.node().is_catching_up()
            && !self.is_alarm_for_quota(view, view.id())
            && !view.has_bug(Bug::DiskAlarmStays);
        if has_recovered && self.has_no_space_alarm(view.id()) {
            return Some(change(AlarmAction::Deactivate, view.id(), AlarmKind::NoSpace));
        }

        for id in view.node().needed_despite_full() {
            if view.is_voter(id) && !self.has_no_space_alarm(id) {
                return Some(change(AlarmAction::Activate, id, AlarmKind::NoSpace));
            }
        }

        if view.is_leader() {
            for &(id, kind) in &self.active {
                if self.is_alarm_obsolete(view, id, kind) {
                    return Some(change(AlarmAction::Deactivate, id, kind));
                }
            }
        }
        None
    }

    /// Any alarm of a removed member is obsolete, and so is the alarm for the full disk of a paused
    /// member.
    fn is_alarm_obsolete(&self, view: &View, id: NodeId, kind: AlarmKind) -> bool {
        // Until the removal is applied, its entry may still be replaced.
        let is_removed =
            view.membership.removed.contains(&id) && view.member_table.row(id).is_none();

        let awaits_limits = view.peer_limits.awaited().contains(&id) && view.is_online(id);
        let may_be_for_quota = awaits_limits || self.is_alarm_for_quota(view, id);
        let is_for_disk = kind == AlarmKind::NoSpace && !may_be_for_quota;
        is_removed || (is_for_disk && view.node().is_peer_paused(id))
    }

    /// Returns whether the member's NOSPACE alarm is known to be due to its quota.
    fn is_alarm_for_quota(&self, view: &View, id: NodeId) -> bool {
        let is_exceeded =
            self.raised_for_quota_of == Some(id) || quotas::exceeds_quota_of(view, id);
        is_exceeded && view.is_voter(id)
    }

    /// Returns a member whose NOSPACE alarm is probably due to its quota. The store can be a little
    /// below that quota, because the write that raised the alarm was rejected.
    pub(crate) fn find_quota_alarm(&self, view: &View) -> Option<NodeId> {
        let mut members = self.active.iter().map(|(id, _)| *id);
        members.find(|&id| {
            let is_full = self.is_alarm_for_quota(view, id)
                || quotas::nearly_fills_quota_of(view, id) == Some(true);
            is_full && self.has_no_space_alarm(id)
        })
    }

    /// Returns the command that raises the alarm for the member's quota, and records that cause.
    /// Returns `None` for a learner, or if puts are rejected already.
    pub(crate) fn begin_quota_alarm(&mut self, view: &View, member: NodeId) -> Option<Command> {
        if !view.is_voter(member) || self.has(AlarmKind::NoSpace) {
            return None;
        }

        self.raised_for_quota_of = Some(member);
        let kind = AlarmKind::NoSpace;
        Some(Command::Alarm(AlarmRequest { action: AlarmAction::Activate, member, kind }))
    }

    /// Adopts an alarm that was raised before this member restarted. The cause (quota or full disk)
    /// is not stored. If the store is well below its quota, the cause was a full disk, and this
    /// member clears the alarm once it has free space.
    fn adopt_alarm(&mut self, view: &View) {
        if self.has_no_space_alarm(view.id()) && !quotas::is_near_own_quota(view) {
            self.is_for_full_disk = true;
        }
    }

    /// Forgets the causes of earlier alarms, which must not be taken for those of a later alarm.
    fn forget_old_causes(&mut self, view: &View, before: &[(NodeId, AlarmKind)]) {
        if !self.has(AlarmKind::NoSpace) {
            self.raised_for_quota_of = None;
        }

        let had_alarm = before.contains(&(view.id(), AlarmKind::NoSpace));
        if !had_alarm && view.has_disk_space() && quotas::is_near_own_quota(view) {
            self.is_for_full_disk = false;
        }
    }

    /// Called when the alarms may have changed. An alarm about this member survives restarts until
    /// an operator clears it, or until the store has been replaced.
    fn apply_corrupt_alarm(&mut self, view: &View, alarms_before: &[(NodeId, AlarmKind)]) {
        let own_alarm = (view.id(), AlarmKind::Corrupt);
        let had_alarm = alarms_before.contains(&own_alarm);
        let has_alarm = self.active.contains(&own_alarm);

        if had_alarm && !has_alarm {
            self.is_corrupt = false;
        }

        // A sole member has the only copy of the data, so it keeps serving.
        let is_new_alarm = has_alarm && !had_alarm;
        if is_new_alarm && view.has_others() && !self.is_corrupt {
            log::error!("this member rejects all requests, because a CORRUPT alarm names it");
            self.is_corrupt = true;
        }
    }

    /// The active alarms, including those that the leader cannot commit because full disks block
    /// all writes.
    pub(crate) fn active(&self, view: &View) -> Vec<(NodeId, AlarmKind)> {
        let mut alarms = self.active.clone();

        let node = view.node();
        if node.is_blocked_by_full_disk() {
            for id in node.needed_despite_full() {
                if !self.has_no_space_alarm(id) {
                    alarms.push((id, AlarmKind::NoSpace));
                }
            }
        }
        alarms
    }

    pub(crate) fn has(&self, kind: AlarmKind) -> bool {
        self.active.iter().any(|(_, raised)| *raised == kind)
    }

    pub(crate) fn worst(&self) -> Option<AlarmKind> {
        [AlarmKind::Corrupt, AlarmKind::NoSpace].into_iter().find(|kind| self.has(*kind))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty()
    }

    /// Returns whether this member refuses all requests, because a CORRUPT alarm names it.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.is_corrupt
    }

    pub(crate) fn contains(&self, member: NodeId, kind: AlarmKind) -> bool {
        self.active.contains(&(member, kind))
    }

    pub(crate) fn has_corrupt_alarm(&self, member: NodeId) -> bool {
        self.contains(member, AlarmKind::Corrupt)
    }

    pub(crate) fn has_no_space_alarm(&self, member: NodeId) -> bool {
        self.contains(member, AlarmKind::NoSpace)
    }
}
