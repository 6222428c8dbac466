//! Raises and clears alarms, and explains them to operators.
//!
//! ```text
//!   a needed member has no space to flush  --> Activate     by the leader or the member (`Node::needed_despite_full`)
//!   it has free space again                --> Deactivate   by the member, since only it knows
//!   it is no longer needed, or was removed --> Deactivate   by the leader
//! ```
//!
//! An alarm takes effect only once it is in the Raft log, so all members reject the same writes.
//!
//! A member is *needed* if there is no quorum without it. A member with a full disk that is not
//! needed is *paused* instead: the leader sends it no entries. NOSPACE is also raised when the
//! store reaches its quota, and CORRUPT when the members' checksums differ. `NodeId(0)` in a
//! CORRUPT alarm means that no majority agrees on the data.

use solder_base::types::{AlarmAction, AlarmKind, AlarmRequest, Command, NodeId, Revision};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{ALARM_CORRUPT, ALARM_NOSPACE};

use super::Core;
use crate::engine::checksums::Checksums;
use crate::engine::quota::Reserve;
use crate::threads::reports::AppliedReport;

/// The cluster's alarms, and the checks that make this member raise or clear one.
#[derive(Default)]
pub(crate) struct AlarmState {
    pub(super) active: Vec<(NodeId, AlarmKind)>,
    /// A change of an alarm has been proposed and is not applied yet.
    pub(super) is_proposed: bool,
    /// This member's alarm was caused by a full disk, not by its quota.
    pub(super) is_for_full_disk: bool,
    pub(super) checksums: Checksums,
    /// This member's data differs from the majority's, so it refuses all requests.
    pub(crate) is_corrupt: bool,
    /// The revision at which the members' keys are to be compared, after a compaction.
    pub(crate) checksum_revision: Option<Revision>,
}

impl AlarmState {
    pub(super) fn new(active: Vec<(NodeId, AlarmKind)>) -> AlarmState {
        AlarmState { active, ..AlarmState::default() }
    }
}

impl Core {
    /// Proposes the next alarm change, if one is due. Further changes wait until that one is
    /// applied.
    pub(super) fn maybe_propose_alarm(&mut self) {
        if self.alarms.is_proposed {
            return;
        }
        if let Some(change) = self.next_alarm_change() {
            self.alarms.is_proposed = true;
            self.propose_internal(&Command::Alarm(change));
        }
    }

    /// Returns the first of these changes that applies:
    ///
    /// 1. Clear this member's NOSPACE alarm, if a full disk caused it and the disk has space again.
    /// 2. Raise NOSPACE for a needed member with a full disk.
    /// 3. On the leader: clear any alarm of a removed member, or the NOSPACE alarm of a paused
    ///    member.
    fn next_alarm_change(&self) -> Option<AlarmRequest> {
        let node = self.replica.node();
        let change = |action, member, kind| AlarmRequest { action, member, kind };
        if self.alarms.is_for_full_disk
            && self.storage.quota.has_disk_space()
            && self.has_own_alarm()
        {
            return Some(change(AlarmAction::Deactivate, self.id(), AlarmKind::NoSpace));
        }
        let is_raised = |id| self.alarms.active.contains(&(id, AlarmKind::NoSpace));
        if let Some(id) = node.needed_despite_full().into_iter().find(|id| !is_raised(*id)) {
            return Some(change(AlarmAction::Activate, id, AlarmKind::NoSpace));
        }
        // Until the removal is applied, its entry may still be replaced.
        let is_removed =
            |id| node.membership().removed.contains(&id) && self.member_table.row(id).is_none();
        let is_obsolete = |(id, kind): &&(NodeId, AlarmKind)| {
            is_removed(*id) || (*kind == AlarmKind::NoSpace && node.is_peer_paused(*id))
        };
        let obsolete = self.alarms.active.iter().find(is_obsolete).filter(|_| self.is_leader());
        obsolete.map(|(id, kind)| change(AlarmAction::Deactivate, *id, *kind))
    }

    /// Raises the NOSPACE alarm because the store has reached its quota, and logs the fix once.
    pub(crate) fn raise_quota_alarm(&mut self) {
        if self.alarms.is_proposed || self.has_own_alarm() {
            return;
        }
        log::error!(
            "the store has reached its quota of {} bytes, so puts are rejected (NOSPACE). Run `solder \
             compaction REVISION`, `solder defrag` and `solder alarm disarm`, or raise --quota-backend-bytes",
            self.metrics.quota_bytes
        );
        (self.alarms.is_proposed, self.alarms.is_for_full_disk) = (true, false);
        self.raise_alarm(self.id(), AlarmKind::NoSpace);
    }

    pub(super) fn raise_alarm(&mut self, member: NodeId, kind: AlarmKind) {
        self.propose_internal(&Command::Alarm(AlarmRequest {
            action: AlarmAction::Activate,
            member,
            kind,
        }));
    }

    /// Adopts an alarm that was raised before this member restarted. The cause (quota or full disk)
    /// is not stored. If the store is well below its quota, the cause was a full disk, and this
    /// member clears the alarm once it has free space.
    pub(crate) fn adopt_alarm(&mut self) {
        self.alarms.is_for_full_disk |=
            self.has_own_alarm() && !self.storage.quota.is_nearly_full();
    }

    /// Takes the new list of alarms out of `report`, if it has one, and reacts to the changes. An
    /// alarm that arrives by log replay or with a copy of the store may predate this process, so it
    /// is adopted.
    pub(super) fn apply_alarms(&mut self, report: &mut AppliedReport) {
        if let Some(alarms) = report.alarms.take() {
            let before = std::mem::replace(&mut self.alarms.active, alarms);
            self.apply_corrupt_alarm(&before);
            self.log_alarm_changes(&before);
            if self.alarms.active.is_empty() && self.storage.quota.allows(0) {
                self.storage.quota.reserve = Reserve::default();
            }
            let is_replaying = self.storage.progress.applied < self.storage.progress.replay_until;
            // `all_leases` is set if a transfer has replaced the store.
            if is_replaying || report.all_leases.is_some() {
                self.adopt_alarm();
            }
            self.alarms.is_proposed = false;
            self.maybe_propose_alarm();
        }
    }

    fn log_alarm_changes(&self, before: &[(NodeId, AlarmKind)]) {
        for alarm in self.alarms.active.iter().filter(|alarm| !before.contains(alarm)) {
            log::warn!("{}", self.alarm_condition(*alarm));
        }
        for (member, kind) in before.iter().filter(|alarm| !self.alarms.active.contains(alarm)) {
            log::info!("alarm {} on {} is cleared", name(*kind), self.describe_member(*member));
        }
    }

    /// The active alarms, including those that the leader cannot commit because full disks block
    /// all writes.
    pub(crate) fn active_alarms(&self) -> Vec<(NodeId, AlarmKind)> {
        let node = self.replica.node();
        let blocking =
            node.needed_despite_full().into_iter().filter(|_| node.is_blocked_by_full_disk());
        let blocking = blocking
            .map(|id| (id, AlarmKind::NoSpace))
            .filter(|alarm| !self.alarms.active.contains(alarm));
        self.alarms.active.iter().copied().chain(blocking).collect()
    }

    pub(crate) fn alarm_condition(&self, (member, kind): (NodeId, AlarmKind)) -> Condition {
        let alarm = format!("alarm {} on {}", name(kind), self.describe_member(member));
        let condition = match kind {
            AlarmKind::NoSpace => {
                let rejected =
                    if self.replica.node().is_blocked_by_full_disk() { "all writes" } else { "puts" };
                let remove = if self.has_others() {
                    format!(
                        ". If that board is lost for good, `solder member remove {member}` also clears the alarm"
                    )
                } else {
                    String::new()
                };
                let fix = format!(
                    "if the disk is full, free some space, and the alarm clears automatically. If the store \
                     has reached its quota, delete keys, and then run `solder compaction REVISION`, \
                     `solder defrag` and `solder alarm disarm`{remove}"
                );
                ALARM_NOSPACE.with(format!("{alarm}. All members reject {rejected}"), fix)
            }
            AlarmKind::Corrupt if member == NodeId(0) => {
                let fix = "compare the members with `solder endpoint hashkv --cluster`, and decide whose \
                    data to keep. Remove the other members, and join them again with empty data directories. \
                    Then run `solder alarm disarm`";
                return ALARM_CORRUPT.with(format!("{alarm}. Writes are rejected"), fix);
            }
            AlarmKind::Corrupt => ALARM_CORRUPT.with(
                format!("{alarm}. Its data differs from the other members' data, so writes are rejected"),
                format!(
                    "run `solder member remove {member}` to clear the alarm. Then empty that board's \
                    data directory, and {}",
                    self.rejoin_advice()
                ),
            ),
        };
        self.attribute_to(member, condition)
    }

    pub(crate) fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.alarms.active.iter().any(|(_, raised)| *raised == kind)
    }

    pub(crate) fn worst_alarm(&self) -> Option<AlarmKind> {
        [AlarmKind::Corrupt, AlarmKind::NoSpace].into_iter().find(|kind| self.has_alarm(*kind))
    }

    fn has_own_alarm(&self) -> bool {
        self.alarms.active.contains(&(self.id(), AlarmKind::NoSpace))
    }
}

fn name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}
