//! Read-only access to the member's current state.
//!
//! A returned `Ref` borrows the engine's state. Drop it before an `await`, and before calling a
//! method in `controls`.

use std::cell::Ref;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use solder_base::types::{
    AlarmKind, CallTimeouts, ClusterId, ClusterRow, Command, Error, Index, MemberRow, Membership,
    NodeId, Revision,
};
use solder_client::rpc::Condition;
use solder_raft::Node;

use super::member_table::MemberTable;
use super::{Engine, MemberMetrics};
use crate::board::identity::Identity;
use crate::board::options::Options;
use crate::board::record::RememberedFile;
use crate::board::repair_log::RepairLog;
use crate::board::storage_failure::StorageFailure;
use crate::threads::liveness::Liveness;
use crate::threads::reports::DatabaseSpace;

/// This member's identity and settings.
impl Engine {
    pub(crate) fn id(&self) -> NodeId {
        self.identity.member
    }

    pub(crate) fn name(&self) -> String {
        self.member_table().name(self.id()).to_owned()
    }

    /// The identity at startup. See `saved_identity` for fields that can change later.
    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Calls `read` with the current contents of `member.toml`.
    pub(crate) fn saved_identity<T>(&self, read: impl FnOnce(&Identity) -> T) -> T {
        read(&self.saved_identity.borrow())
    }

    /// The ids of this cluster and of the cluster that it was restored from. Tokens of both are
    /// valid here.
    pub(crate) fn own_cluster_ids(&self) -> [ClusterId; 2] {
        self.state().own_cluster_ids()
    }

    /// The options at startup.
    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    /// The options, updated with the current client URLs and timeouts.
    pub(crate) fn current_options(&self) -> Ref<'_, Options> {
        Ref::map(self.state(), |state| &state.options)
    }

    pub(crate) fn heartbeat_interval(&self) -> Duration {
        self.state().options.timing.heartbeat
    }

    pub(crate) fn election_timeout(&self) -> Duration {
        self.state().options.timing.election
    }

    pub(crate) fn call_timeouts(&self) -> CallTimeouts {
        self.state().call_timeouts()
    }

    /// How long a request waits for its response.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.state().options.timing.request_timeout
    }

    pub(crate) fn tls_dir(&self) -> PathBuf {
        self.dir.tls_dir()
    }

    pub(crate) fn identity_file(&self) -> Arc<RememberedFile> {
        self.dir.identity_file()
    }

    /// The small files whose last write has failed. None once the storage has failed as a whole.
    pub(crate) fn unsaved_files(&self) -> Vec<Arc<RememberedFile>> {
        let repairs = self.workers.repairs.file.clone();
        let files = [self.identity_file(), repairs, self.workers.access_file.clone()];
        files.into_iter().filter(|file| file.has_failed() && !self.has_storage_failed()).collect()
    }

    pub(crate) fn db_dir(&self) -> PathBuf {
        self.dir.db()
    }
}

/// The cluster's members and their roles.
impl Engine {
    pub(crate) fn raft(&self) -> Ref<'_, Node> {
        Ref::map(self.state(), |state| state.replica.node())
    }

    /// The membership according to the Raft log, including changes that are not committed yet.
    pub(crate) fn membership(&self) -> Ref<'_, Membership> {
        Ref::map(self.raft(), Node::membership)
    }

    /// The replicated record (*row*) of each member, and the cluster's settings.
    pub(crate) fn member_table(&self) -> Ref<'_, MemberTable> {
        Ref::map(self.state(), |state| &state.member_table)
    }

    /// A copy of a member's record in the member table.
    pub(crate) fn member_row(&self, id: NodeId) -> Option<MemberRow> {
        self.member_table().row(id).cloned()
    }

    pub(crate) fn cluster_settings(&self) -> ClusterRow {
        self.member_table().cluster.clone()
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.state().leader()
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.leader().is_some()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.state().is_leader()
    }

    /// Returns whether this member has led so briefly that the others may not have responded yet.
    pub(crate) fn is_new_leader(&self) -> bool {
        self.state().is_new_leader()
    }

    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.state().voters()
    }

    pub(crate) fn is_voter(&self, id: NodeId) -> bool {
        self.state().is_voter(id)
    }

    pub(crate) fn is_learner(&self, id: NodeId) -> bool {
        self.state().is_learner(id)
    }

    /// Returns whether this is the cluster's only member.
    pub(crate) fn is_alone(&self) -> bool {
        self.state().is_alone()
    }

    /// Unlike `!is_alone`, this is false on a new board that does not know the membership yet.
    pub(crate) fn has_others(&self) -> bool {
        self.state().has_others()
    }

    /// Returns whether all members are known to run a version that can apply `command`.
    pub(crate) fn is_supported_by_all(&self, command: &Command) -> bool {
        self.state().is_supported_by_all(command)
    }

    /// The number of missing founding boards and their total number, while the cluster is forming.
    pub(crate) fn missing_boards(&self) -> Option<(u32, u32)> {
        self.state().missing_boards()
    }

    /// Returns whether this member knows that all founding boards have joined.
    pub(crate) fn is_formed(&self) -> bool {
        self.state().has_cluster_state() && self.missing_boards().is_none()
    }

    /// Returns whether this board has founded a cluster and has not stored its settings yet.
    pub(crate) fn has_pending_settings(&self) -> bool {
        self.state().pending_autopilot().is_some()
    }

    /// The command that would bring this member's row up to date, if it is out of date.
    pub(crate) fn next_member_update(&self) -> Option<Command> {
        self.state().next_member_update()
    }

    /// On the leader: a learner whose promotion waits until it has the CA key.
    pub(crate) fn learner_awaiting_key(&self) -> Option<NodeId> {
        self.state().awaiting_key().first().copied()
    }

    /// The corrected Unix times of role changes that were recorded while a board's clock was wrong,
    /// keyed by the timestamp in the member's row.
    pub(crate) fn role_time_corrections(&self) -> Ref<'_, BTreeMap<u64, u64>> {
        Ref::map(self.state(), |state| &state.role_time_corrections)
    }
}

/// This member's storage.
impl Engine {
    pub(crate) fn revision(&self) -> Revision {
        self.state().metrics.revision
    }

    pub(crate) fn compacted_revision(&self) -> Revision {
        self.state().metrics.compacted
    }

    pub(crate) fn applied_index(&self) -> Index {
        self.state().storage.progress.applied
    }

    /// The index after the last entry that this member had when it started.
    pub(crate) fn first_new_index(&self) -> Index {
        self.state().storage.progress.replay_until
    }

    /// While the WAL is being replayed, the applied index and the index that reads wait for.
    pub(crate) fn replay_progress(&self) -> Option<(Index, Index)> {
        self.state().replay_progress()
    }

    /// The number of records so far, while this member is receiving a copy of the store.
    pub(crate) fn received_records(&self) -> Option<u64> {
        self.state().received_records()
    }

    pub(crate) fn has_disk_space(&self) -> bool {
        self.state().storage.space == DatabaseSpace::Available
    }

    pub(crate) fn is_map_full(&self) -> bool {
        self.state().storage.space == DatabaseSpace::MapFull
    }

    /// The size of the store, as it counts against a quota.
    pub(crate) fn store_bytes(&self) -> u64 {
        self.state().storage.quota.usage.total_bytes()
    }

    /// Returns whether clients with a restricted access token may still write. They may fill only
    /// part of the quota.
    pub(crate) fn allows_restricted_writes(&self) -> bool {
        self.state().allows_restricted_writes()
    }

    /// Fails if the store is damaged, or if a CORRUPT alarm names this member.
    pub(crate) fn check_intact(&self) -> Result<(), Error> {
        if self.is_repairing() {
            return Err(Error::NotReady);
        }
        if self.state().alarms.is_corrupt { Err(Error::Corrupt) } else { Ok(()) }
    }

    /// Returns whether the store is damaged, or its replacement is not verified yet.
    pub(crate) fn is_repairing(&self) -> bool {
        self.state().is_repairing()
    }

    /// If this is true, so is `is_repairing`.
    pub(crate) fn has_storage_failed(&self) -> bool {
        self.state().has_storage_failed()
    }

    pub(crate) fn storage_failure(&self) -> Option<StorageFailure> {
        self.state().storage.failure.clone()
    }

    pub(crate) fn repairing_since(&self) -> Option<Instant> {
        self.state().storage.repair.since
    }

    /// The time until the next repair may start, if repairs have been frequent.
    pub(crate) fn repair_delay(&self) -> Option<Duration> {
        Some(self.state().storage.repair.delayed_until?.saturating_duration_since(Instant::now()))
    }

    pub(crate) fn has_repair_source(&self) -> bool {
        self.state().has_repair_source()
    }

    pub(crate) fn is_repair_blocked_by_disk(&self) -> bool {
        self.is_repairing() && self.state().is_transfer_blocked()
    }

    pub(crate) fn repairs(&self) -> &Arc<RepairLog> {
        &self.workers.repairs
    }

    pub(crate) fn active_alarms(&self) -> Vec<(NodeId, AlarmKind)> {
        self.state().active_alarms()
    }

    /// The most severe alarm that this member has applied.
    pub(crate) fn worst_alarm(&self) -> Option<AlarmKind> {
        self.state().worst_alarm()
    }

    pub(crate) fn metrics(&self) -> MemberMetrics {
        self.state().metrics()
    }

    /// When the write began that a hung disk has not finished.
    pub(crate) fn disk_hung_since(&self) -> Option<Instant> {
        self.state().storage.hung_disk.since
    }

    /// How long ago the engine, WAL and store threads were last active, to detect a hung thread.
    pub(crate) fn liveness(&self) -> Liveness {
        let mut liveness = self.workers.liveness.snapshot();
        if self.has_storage_failed() {
            // These threads have no work left, and a restart would interrupt the devices.
            liveness.log = Duration::ZERO;
            liveness.store = Duration::ZERO;
        }
        liveness
    }
}

/// Descriptions of the engine's own work, for operators. A `Condition` is a problem or notice in
/// the member's status.
impl Engine {
    /// A member's name for display. Includes the id if the name is missing or not unique.
    pub(crate) fn display_name(&self, id: NodeId) -> String {
        self.state().display_name(id)
    }

    /// Describes a member as `member ID (NAME)`.
    pub(crate) fn describe_member(&self, id: NodeId) -> String {
        self.state().describe_member(id)
    }

    /// Advice on how a board without data can rejoin.
    pub(crate) fn rejoin_advice(&self) -> String {
        self.state().rejoin_advice()
    }

    pub(crate) fn alarm_condition(&self, alarm: (NodeId, AlarmKind)) -> Condition {
        self.state().alarm_condition(alarm)
    }

    pub(crate) fn quota_condition(&self) -> Option<Condition> {
        self.state().quota_condition()
    }

    pub(crate) fn full_map_condition(&self, member: NodeId) -> Option<Condition> {
        self.state().full_map_condition(member)
    }

    pub(crate) fn formation_condition(&self) -> Option<Condition> {
        self.state().formation_condition()
    }

    pub(crate) fn link_conditions(&self) -> Vec<Condition> {
        self.state().link_conditions()
    }

    pub(crate) fn transfer_conditions(&self) -> Vec<Condition> {
        self.state().transfer_conditions()
    }

    /// Reports that the cluster's timeouts are shorter than recommended for this kind of board.
    pub(crate) fn profile_timeouts_condition(&self) -> Option<Condition> {
        self.state().profile_timeouts_condition()
    }
}
