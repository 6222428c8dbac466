//! `View`: the facts about this member that everything else decides from.
//!
//! Only the spine changes them, and policies get `&View`. It includes the [`Members`].

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::{Bug, Index, NodeId, Revision, Term};
use solder_raft::{Node, Role};
use solder_replica::Replica;

use crate::options::TimingOptions;
use crate::policy::quotas::PeerLimits;
use crate::spine::{LogProgress, StorageState};
use crate::storage::reports::DatabaseSpace;
use crate::{MemberTable, Members};

#[derive(derive_more::Deref)]
pub(crate) struct View {
    /// The time of the current turn. It is the only clock of the spine and the policies.
    pub(crate) now: Instant,
    pub(crate) started_at: Instant,
    pub(crate) replica: Replica,
    /// Shared with each `Status`, and copied if it changes while one exists.
    #[deref(forward)]
    pub(crate) members: Rc<Members>,
    /// The timeouts in use. The cluster's settings override those of the options.
    pub(crate) timing: TimingOptions,
    /// Members whose process has exited and that have not reconnected since.
    pub(crate) exited: BTreeSet<NodeId>,
    /// How much data the other members can store.
    pub(crate) peer_limits: PeerLimits,
    pub(crate) storage: StorageState,
}

impl View {
    /// The time on the clocks of leases, watches and autopilot.
    pub(crate) fn uptime(&self) -> Duration {
        self.now - self.started_at
    }

    pub(crate) fn has_bug(&self, bug: Bug) -> bool {
        self.options.bugs.has(bug)
    }

    pub(crate) fn members_mut(&mut self) -> &mut Members {
        Rc::make_mut(&mut self.members)
    }

    pub(crate) fn member_table_mut(&mut self) -> &mut MemberTable {
        Rc::make_mut(&mut self.members_mut().member_table)
    }

    pub(crate) fn node(&self) -> &Node {
        self.replica.node()
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.node().leader()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.node().role() == Role::Leader
    }

    /// The current term, if this member is the leader.
    pub(crate) fn leader_term(&self) -> Option<Term> {
        if self.is_leader() { Some(self.node().term()) } else { None }
    }

    /// Returns whether `id` is this member, or responds to this member as the leader. A follower
    /// knows this of no other member, not even of the leader.
    pub(crate) fn is_online(&self, id: NodeId) -> bool {
        id == self.id() || self.node().is_responsive(id)
    }

    /// Returns whether this member is the leader and autopilot is enabled.
    pub(crate) fn runs_autopilot(&self) -> bool {
        self.is_leader() && self.member_table.cluster.voters_max > 0
    }
}

/// This member's storage.
impl View {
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
