//! What others can read of the engine. Everything is a copy as of the last turn, so nothing outside
//! this crate sees a policy, or keeps a borrow.
//!
//! [`Status`] has the facts that are cheap to copy. Lists and texts have their own methods.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use solder_base::types::{AlarmKind, Command, Error, Index, NodeId, Revision, Term};
use solder_client::rpc::Condition;
use solder_raft::Node;
use solder_replica::autopilot::RoleReason;

use crate::options::TimingOptions;
use crate::policy::{formation, links, quotas, repair, timeouts};
use crate::storage::failure::StorageFailure;
use crate::storage::reports::DatabaseSpace;
use crate::{DataStatement, Difference, Engine, MemberMetrics, Members, StoreReport};

#[derive(Clone, derive_more::Deref)]
pub struct Status {
    #[deref(forward)]
    members: Rc<Members>,
    pub leader: Option<NodeId>,
    pub is_leader: bool,
    pub term: Term,
    /// Another member has confirmed that this one was removed.
    pub is_removed: bool,
    /// This member can tell whether the cluster is still forming.
    pub knows_formation: bool,
    pub storage: StorageStatus,
    pub data: DataStatus,
}

#[derive(Clone, Copy)]
pub struct StorageStatus {
    pub applied: Index,
    pub flushed: Index,
    /// The first index after the entries that the log held when this process started.
    pub replay_until: Index,
    /// The applied index and its goal, while reads wait for the log to be replayed.
    pub replay_progress: Option<(Index, Index)>,
    /// What counts against the quota, and the part of it that is not flushed yet.
    pub used_bytes: u64,
    pub pending_bytes: u64,
    pub space: DatabaseSpace,
    /// When the write began that a hung disk has not finished.
    pub hung_since: Option<Instant>,
    /// The member has halted. `Engine::failure` says why.
    pub has_failed: bool,
    /// How many entries other than bulk writes this process has appended to the log.
    pub small_entries: u64,
    /// The number of finished checks of the WAL.
    pub wal_checks: u64,
}

/// How far the store's content can be trusted.
#[derive(Clone, Copy)]
pub struct DataStatus {
    pub revision: Revision,
    pub compacted: Revision,
    /// Set while the store is damaged, its replacement is not verified yet, or storage has failed.
    pub repairing_since: Option<Instant>,
    /// When the next repair may start, if repairs have been frequent.
    pub repair_delayed_until: Option<Instant>,
    /// The progress of a copy of the leader's store.
    pub received_records: Option<u64>,
    /// Since when the data is in doubt. A conflict begins a moment later.
    pub disputed_since: Option<Instant>,
    pub is_in_conflict: bool,
}

impl Status {
    pub fn has_leader(&self) -> bool {
        self.leader.is_some()
    }

    pub fn has_disk_space(&self) -> bool {
        self.storage.space == DatabaseSpace::Available
    }

    pub fn is_map_full(&self) -> bool {
        self.storage.space == DatabaseSpace::MapFull
    }

    pub fn is_repairing(&self) -> bool {
        self.data.repairing_since.is_some()
    }
}

impl Engine {
    #[inline]
    pub fn status(&self) -> Status {
        let Engine { view, policies, .. } = self;
        let storage = &view.storage;

        Status {
            members: view.members.clone(),
            leader: view.leader(),
            is_leader: view.is_leader(),
            term: view.node().term(),
            is_removed: policies.eviction.is_removed(),
            knows_formation: policies.formation.is_known(view),
            storage: StorageStatus {
                applied: storage.progress.applied,
                flushed: storage.progress.flushed,
                replay_until: storage.progress.replay_until,
                replay_progress: view.replay_progress(),
                used_bytes: storage.usage.total_bytes(),
                pending_bytes: storage.usage.size().pending_bytes,
                space: storage.space,
                hung_since: policies.hung_disk.since(),
                has_failed: view.has_storage_failed(),
                small_entries: storage.small_entries,
                wal_checks: storage.wal_checks,
            },
            data: DataStatus {
                revision: storage.revision,
                compacted: storage.compacted,
                repairing_since: storage.repairing_since,
                repair_delayed_until: policies.repair.delayed_until(),
                received_records: policies.transfers.received(),
                disputed_since: policies.conflicts.disputed_since(),
                is_in_conflict: policies.conflicts.is_in_conflict(),
            },
        }
    }

    pub fn raft(&self) -> &Node {
        self.view.node()
    }

    /// The timeouts in use.
    pub fn timing(&self) -> TimingOptions {
        self.view.timing
    }

    /// Returns whether no requests are in progress.
    pub fn is_idle(&self) -> bool {
        self.requests.is_idle()
    }

    pub fn failure(&self) -> Option<StorageFailure> {
        self.view.storage.failure.clone()
    }

    pub fn metrics(&self) -> MemberMetrics {
        let node = self.view.node();
        let hub = &self.watches.hub;
        let size = self.view.storage.usage.size();

        MemberMetrics {
            watchers: hub.watchers() as u64,
            slow_watchers: hub.slow_watchers() as u64,
            watch_streams: hub.streams() as u64,
            pending_events: hub.held_events() as u64,
            has_leader: node.leader().is_some(),
            is_leader: self.view.is_leader(),
            is_catching_up: node.is_catching_up(),
            proposals_committed: node.commit().0,
            proposals_pending: self.requests.len() as u64,
            db_file_bytes: size.database.file_bytes,
            db_used_bytes: size.database.used_bytes,
            pending_bytes: size.pending_bytes,
            quota_bytes: self.view.options.storage.quota_bytes,
            slow_requests: self.policies.slow_requests.count(),
            revision: self.view.storage.revision,
            compacted: self.view.storage.compacted,
            ..self.metrics.clone()
        }
    }
}

/// The checks before a request. A turn repeats those that safety depends on.
impl Engine {
    /// Fails if the store is damaged, or if a CORRUPT alarm names this member.
    pub fn check_intact(&self) -> Result<(), Error> {
        if self.view.is_repairing() {
            return Err(Error::NotReady);
        }
        if self.policies.alarms.is_corrupt() { Err(Error::Corrupt) } else { Ok(()) }
    }

    /// Fails while this member's data is in conflict with another member's.
    pub fn check_no_conflict(&self) -> Result<(), Error> {
        self.policies.conflicts.check_no_conflict(&self.view)
    }

    /// Returns whether a command of this size fits. If it may not, `Request::EnforceQuota` decides.
    pub fn check_quota(&self, command: &Command, bytes: u64) -> Result<bool, Error> {
        quotas::check_write(&self.view, &self.policies.alarms, command, bytes)
    }

    /// Returns whether clients with a restricted access token may still write.
    pub fn allows_restricted_writes(&self) -> bool {
        quotas::allows_restricted_writes(&self.view)
    }

    /// Returns whether linearizable reads need no confirmation, because this is the only member.
    pub fn can_read_locally(&self) -> bool {
        self.view.can_read_locally()
    }
}

/// Members and their roles.
impl Engine {
    /// The number of missing founding boards and their total number, until the cluster has formed.
    pub fn missing_boards(&self) -> Option<(u32, u32)> {
        formation::missing_boards(&self.view)
    }

    /// Returns whether this founder has yet to store its settings of autopilot.
    pub fn has_pending_settings(&self) -> bool {
        formation::pending_settings(&self.view).is_some()
    }

    pub fn client_urls(&self) -> Vec<String> {
        self.policies.publisher.client_urls().to_vec()
    }

    /// The command that would bring this member's row up to date, if it is out of date.
    pub fn next_member_update(&self) -> Option<Command> {
        self.policies.publisher.next_member_update(&self.view)
    }

    /// Returns whether this member became the leader so recently that the others may not have
    /// responded yet.
    pub fn is_new_leader(&self) -> bool {
        self.policies.autopilot.is_new_leader(&self.view)
    }

    /// On the leader: returns whether the voter is up to date, and its storage is healthy.
    pub fn can_lead(&self, id: NodeId) -> bool {
        links::handover::can_lead(&self.view, &self.policies.alarms, id)
    }

    /// The reason for each member's role, or `None` if this member is not the leader.
    pub fn role_reasons(&self) -> Option<Vec<RoleReason>> {
        self.policies.autopilot.role_reasons(&self.view, &self.policies.link_reports)
    }

    /// The next learner that must get the CA key before this leader promotes it.
    pub fn next_key_recipient(&self) -> Option<NodeId> {
        self.policies.autopilot.awaiting_key(&self.view).first().copied()
    }
}

/// Alarms and space.
impl Engine {
    /// The alarms that the cluster has stored.
    pub fn has_alarm(&self, member: NodeId, kind: AlarmKind) -> bool {
        self.policies.alarms.contains(member, kind)
    }

    pub fn worst_alarm(&self) -> Option<AlarmKind> {
        self.policies.alarms.worst()
    }

    /// All alarms, including those that full disks keep the leader from storing.
    pub fn alarms(&self) -> Vec<(NodeId, AlarmKind)> {
        self.policies.alarms.active(&self.view)
    }

    /// Returns a member whose NOSPACE alarm is probably due to its quota.
    pub fn find_quota_alarm(&self) -> Option<NodeId> {
        self.policies.alarms.find_quota_alarm(&self.view)
    }

    /// Returns false if the member's quota is unknown.
    pub fn is_well_below_quota_of(&self, member: NodeId) -> bool {
        quotas::nearly_fills_quota_of(&self.view, member) == Some(false)
    }

    pub fn store_report(&self) -> StoreReport {
        StoreReport::new(&self.view, self.check_serving().is_ok())
    }
}

/// The comparison with other members' data.
impl Engine {
    pub fn own_statement(&self) -> DataStatement {
        self.policies.conflicts.own_statement(&self.view)
    }

    /// Returns false at the first doubt about this member's data.
    pub fn is_trusted(&self) -> bool {
        self.policies.conflicts.is_trusted(&self.view)
    }

    /// Returns whether another member has the same results up to this entry.
    pub fn is_confirmed(&self, index: Index) -> bool {
        self.policies.conflicts.comparison().is_confirmed(index)
    }

    /// The members whose results differ from this member's.
    pub fn dissenters(&self) -> Vec<NodeId> {
        self.policies.conflicts.comparison().dissenters().collect()
    }

    /// The conflicts that the caller must save, and pass to the next start.
    pub fn lasting_conflicts(&self) -> BTreeMap<NodeId, Difference> {
        self.policies.conflicts.lasting(&self.view)
    }

    pub fn has_history_conflict(&self) -> bool {
        self.policies.conflicts.has_history_conflict(&self.view)
    }

    /// Returns whether the dispute has no further evidence to wait for.
    pub fn is_deadlocked(&self) -> bool {
        self.policies.conflicts.is_deadlocked(&self.view)
    }

    /// About the revision that `solder recover` would keep. `None` if the store is unusable.
    pub fn recoverable_revision(&self) -> Option<Revision> {
        self.view.recoverable_revision()
    }

    /// The `recoverable_revision` of this member, and of the members that it has heard from.
    pub fn recoverable_revisions(&self) -> Vec<(NodeId, Option<Revision>)> {
        self.policies.conflicts.recoverable_revisions(&self.view)
    }

    /// Returns whether another member could lead, and then send its store to this member.
    pub fn has_repair_source(&self) -> bool {
        repair::has_source(&self.view)
    }
}

/// Problems with their fixes, for operators.
impl Engine {
    pub fn alarm_condition(&self, alarm: (NodeId, AlarmKind)) -> Condition {
        self.policies.alarms.condition(&self.view, alarm)
    }

    pub fn quota_condition(&self) -> Option<Condition> {
        quotas::conditions::nearly_full(&self.view, &self.policies.alarms)
    }

    pub fn full_map_condition(&self, member: NodeId) -> Option<Condition> {
        quotas::conditions::full_map(&self.view, member)
    }

    pub fn formation_condition(&self) -> Option<Condition> {
        formation::condition(&self.view)
    }

    pub fn timeouts_condition(&self) -> Option<Condition> {
        timeouts::profile_condition(&self.view)
    }

    pub fn link_conditions(&self) -> Vec<Condition> {
        links::conditions::all(&self.view, &self.policies.link_reports)
    }

    pub fn transfer_conditions(&self) -> Vec<Condition> {
        self.policies.transfers.conditions(&self.view)
    }
}
