//! `View`: the facts about this member that everything else decides from.
//!
//! Only the spine (`state`) changes them. Policies get `&View`, and the modules above the engine
//! borrow it with `Engine::view`. `names` has the methods that describe members to operators.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::{
    ClusterId, Command, Index, MemberRow, Membership, NodeId, Revision, Term,
};
use solder_raft::{Node, Role};
use solder_replica::Replica;

use super::member_table::MemberTable;
use super::policy::quotas::PeerLimits;
use super::state::{LogProgress, StorageState};
use crate::board::identity::Identity;
use crate::board::options::{Options, TimingOptions};
use crate::threads::reports::DatabaseSpace;

pub(crate) struct View {
    pub(super) replica: Replica,
    /// The current contents of `member.toml`.
    pub(crate) identity: Identity,
    /// The options at startup, shared with `Engine`.
    pub(super) options: Rc<Options>,
    /// The timeouts in use. The cluster's settings override those of `options`.
    pub(super) timing: TimingOptions,
    pub(super) member_table: MemberTable,
    /// The corrected Unix times of role changes that were recorded while a board's clock was wrong,
    /// keyed by the timestamp in the member's row.
    pub(crate) role_time_corrections: BTreeMap<u64, u64>,
    /// Members whose process has exited and that have not reconnected since.
    pub(super) exited: BTreeSet<NodeId>,
    /// How much data the other members can store.
    pub(crate) peer_limits: PeerLimits,
    /// Time zero for the clocks of autopilot and the handover.
    pub(super) started_at: Instant,
    pub(crate) storage: StorageState,
}

/// The cluster's members and their roles.
impl View {
    /// The id of this member.
    pub(crate) fn id(&self) -> NodeId {
        self.identity.member
    }

    pub(crate) fn name(&self) -> String {
        self.member_table.name(self.id()).to_owned()
    }

    pub(super) fn uptime(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.started_at)
    }

    pub(crate) fn node(&self) -> &Node {
        self.replica.node()
    }

    /// The IDs of this cluster and of the cluster that it was restored from (0 if there is none).
    /// Tokens of both are valid here.
    pub(crate) fn own_cluster_ids(&self) -> [ClusterId; 2] {
        [self.identity.cluster, ClusterId(self.member_table.cluster.follows)]
    }

    pub(super) fn own_row(&self) -> Option<&MemberRow> {
        self.member_table.row(self.id())
    }

    /// The membership according to the Raft log, including changes that are not committed yet.
    pub(crate) fn membership(&self) -> &Membership {
        self.node().membership()
    }

    /// Returns whether this is the only member.
    pub(crate) fn is_alone(&self) -> bool {
        self.membership().members().eq([self.id()])
    }

    /// Unlike `!is_alone`, this is false on a new board that does not know the membership yet.
    pub(crate) fn has_others(&self) -> bool {
        self.membership().members().any(|id| id != self.id())
    }

    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.membership().voters.iter().copied().collect()
    }

    pub(crate) fn is_voter(&self, id: NodeId) -> bool {
        self.membership().voters.contains(&id)
    }

    pub(crate) fn is_learner(&self, id: NodeId) -> bool {
        self.membership().learners.contains(&id)
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.node().leader()
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.leader().is_some()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.node().role() == Role::Leader
    }

    /// The current term, if this member is the leader.
    pub(super) fn leader_term(&self) -> Option<Term> {
        if self.is_leader() { Some(self.node().term()) } else { None }
    }

    /// Returns whether `id` is this member, or responds to this member as the leader.
    pub(super) fn is_online(&self, id: NodeId) -> bool {
        id == self.id() || self.node().is_responsive(id)
    }

    /// Returns whether this member is the leader and autopilot is enabled.
    pub(super) fn runs_autopilot(&self) -> bool {
        self.is_leader() && self.member_table.cluster.voters_max > 0
    }

    /// The highest feature level that all members have published.
    pub(crate) fn common_level(&self) -> u32 {
        self.member_table.level(self.membership())
    }

    /// Returns whether all members support this command. A cluster without a feature level is
    /// treated as level 1.
    pub(crate) fn is_supported_by_all(&self, command: &Command) -> bool {
        command.level() <= self.member_table.cluster.level.max(1)
    }

    /// The Unix time at which a member got its role, or 0 if that is unknown.
    pub(crate) fn role_since_s(&self, id: NodeId) -> u64 {
        let issued_s = self.member_table.row(id).map_or(0, |row| row.since_s);
        self.role_time_corrections.get(&issued_s).copied().unwrap_or(issued_s)
    }
}

/// This member's storage.
impl View {
    pub(crate) fn revision(&self) -> Revision {
        self.storage.revision
    }

    pub(crate) fn applied_index(&self) -> Index {
        self.storage.progress.applied
    }

    pub(crate) fn has_disk_space(&self) -> bool {
        self.storage.space == DatabaseSpace::Available
    }

    pub(crate) fn is_map_full(&self) -> bool {
        self.storage.space == DatabaseSpace::MapFull
    }

    /// Returns whether the store is damaged, or its replacement is not verified yet.
    pub(crate) fn is_repairing(&self) -> bool {
        self.storage.repairing_since.is_some()
    }

    /// If this is true, so is `is_repairing`.
    pub(crate) fn has_storage_failed(&self) -> bool {
        self.storage.failure.is_some()
    }

    /// Returns whether linearizable reads can skip Raft because this is the only member. Reads then
    /// need not wait for committed entries that cannot be applied while the disk is full.
    ///
    /// This is safe because a sole member has applied every acknowledged write. No other member
    /// could have acknowledged one, and once an entry of the current term is applied, so are all
    /// entries of earlier terms. A removed member may have acknowledged writes before its removal,
    /// so its row must be gone too, which happens when the removal is applied.
    pub(crate) fn can_read_locally(&self) -> bool {
        let is_sole_member = self.is_alone() && !self.member_table.has_other_rows(self.id());
        if !is_sole_member || !self.is_leader() {
            return false;
        }

        let node = self.node();
        node.term_at(node.applied_index()) == Some(node.term())
    }

    /// While the log is being replayed, returns the applied index and the index that must be
    /// applied before reads are served. Waiting ensures that the member never serves older data
    /// than it did before the restart.
    ///
    /// Returns `None` once replay is complete, or while the member is receiving a store, which
    /// replaces its data.
    pub(crate) fn replay_progress(&self) -> Option<(Index, Index)> {
        let LogProgress { applied, serves_from, .. } = self.storage.progress;
        let is_replaying =
            applied < serves_from && !self.is_repairing() && !self.node().is_catching_up();
        if is_replaying { Some((applied, serves_from)) } else { None }
    }

    /// About the revision that `solder recover` would keep, because it applies the whole log.
    /// `None` if the store is unusable.
    pub(crate) fn recoverable_revision(&self) -> Option<Revision> {
        let node = self.node();
        let unapplied = node.last().index.0.saturating_sub(self.storage.progress.applied.0);
        let revision = Revision(self.storage.revision.0.saturating_add_unsigned(unapplied));
        (!self.is_repairing() && !node.is_catching_up()).then_some(revision)
    }
}
