//! Adds, promotes, updates and removes members.
//!
//! The checks and their order are etcd's (`mayAddMember`, `mayRemoveMember`, `mayPromote`).
//!
//! A voter has *started* (or *served*) once it has run and published its name in its *row*, its
//! record in the member table. `read_barrier` waits until this member has applied all acknowledged
//! writes, so the checks after it see the current membership.

use std::time::Instant;

use async_io::Timer;
use futures_lite::future;
use solder_base::signal::{returning, within};
use solder_base::types::{Bytes, Command, Error, MemberRow, MembershipChange, NodeId, RoleChange};
use solder_datadir::board::derive_id;
use solder_datadir::clock::role_times::issue_stamp;
use solder_engine::{AUTOPILOT_LEVEL, Engine};

use super::{MemberInfo, MembershipHandle};

impl MembershipHandle<'_> {
    /// Adds a member. Returns it, with its new id, and all members.
    pub async fn add(
        self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<(MemberInfo, Vec<MemberInfo>), Error> {
        self.check_addition(is_learner)?;

        // The API relies on this barrier to notice that the client has lost its right.
        self.engine.read_barrier().await?;

        // A board that has just joined may only now have found out that it is a learner. It could
        // forward the change, but it could not report the result if the leader is the only voter
        // (see `propose_addition`). A learner's own log does not prove that an entry is committed.
        if self.engine.status().is_learner(self.engine.id()) {
            return Err(Error::IsLearner);
        }

        self.wait_founder_settings().await?;
        self.check_admission(&peer_urls, is_learner)?;

        let id = self.new_id(&peer_urls);
        let row = MemberRow { peer_urls, since_s: self.role_timestamp(), ..MemberRow::default() };
        let change = if is_learner {
            MembershipChange::AddLearner(id)
        } else {
            MembershipChange::AddVoter(id)
        };
        self.propose_addition(id, change, row.encode()).await?;

        let added =
            MemberInfo { id, peer_urls: row.peer_urls, is_learner, ..MemberInfo::default() };
        Ok((added, self.local_members()))
    }

    /// Checks that the cluster accepts another member with these URLs and this role.
    fn check_admission(self, peer_urls: &[String], is_learner: bool) -> Result<(), Error> {
        // Members that authenticate each other by their own keys admit boards only by invitation.
        if self.engine.member_table().uses_board_keys() {
            return Err(Error::InviteRequired);
        }
        if self.engine.member_table().has_peer_url(peer_urls, None) {
            return Err(Error::PeerUrlExists);
        }
        if is_learner && !self.has_learner_slot() {
            return Err(Error::TooManyLearners);
        }
        Ok(())
    }

    /// Whether the cluster may have one more learner.
    pub fn has_learner_slot(self) -> bool {
        self.engine.membership().learners.len() < self.learners_max()
    }

    /// The most learners: the cluster's setting, or this member's own if there is none.
    pub(crate) fn learners_max(self) -> usize {
        match self.engine.cluster_settings().learners_max {
            0 => self.engine.options().membership.learners_max,
            stored => stored as usize,
        }
    }

    /// The current Unix time, or 0 if some members cannot read rows that contain a time.
    pub fn role_timestamp(self) -> u64 {
        if self.cluster_level() >= AUTOPILOT_LEVEL { issue_stamp() } else { 0 }
    }

    /// The metadata to attach to a log entry that changes a member's role.
    fn role_change(self) -> Bytes {
        match self.role_timestamp() {
            0 => Bytes::default(),
            since_s => RoleChange { since_s, why: String::new() }.encode(),
        }
    }

    /// If this board has created the cluster, waits until its initial cluster settings are applied.
    /// No other board may join before that.
    pub async fn wait_founder_settings(self) -> Result<(), Error> {
        let stored = self.engine.wait_until(|| !self.engine.read(Engine::has_pending_settings));
        within(self.engine.timing().request_timeout, stored).await.ok_or(Error::NotReady)
    }

    /// Adds a member. The addition of a second voter needs that voter's acknowledgement, but the
    /// voter can start only after this request returns. So, as in etcd, the first voter responds as
    /// soon as its own log has the entry.
    async fn propose_addition(
        self,
        id: NodeId,
        change: MembershipChange,
        info: Bytes,
    ) -> Result<(), Error> {
        self.wait_founder_settings().await?;

        let is_only_voter = self.engine.status().voters() == [self.engine.id()];
        let adds_second_voter = is_only_voter && matches!(change, MembershipChange::AddVoter(_));
        let added = self.change_members(change, info);
        if !adds_second_voter {
            return added.await;
        }

        let durable = self.engine.wait_until(|| {
            self.engine.read_raft(|raft| {
                raft.membership().contains(id) && raft.durable() >= raft.last().index
            })
        });
        future::or(added, returning(durable, Ok(()))).await
    }

    /// Generates a random member id. etcd derives the id from the clock, but a board's clock may
    /// say 1970.
    pub fn new_id(self, peer_urls: &[String]) -> NodeId {
        let nonce = fastrand::u64(..).to_be_bytes();
        let parts = peer_urls.iter().map(String::as_bytes).chain([nonce.as_slice()]);
        NodeId(derive_id(parts))
    }

    /// Removes a member. Returns the remaining members.
    pub async fn remove(self, id: NodeId) -> Result<Vec<MemberInfo>, Error> {
        self.check_removable(id).await?;

        let removal = self.change_members(MembershipChange::Remove(id), Bytes::default());
        if id == self.engine.id() {
            // The leader sends a removed member no more entries, so this member may never apply its
            // own removal. It learns the outcome when the others close their connections.
            let removed = self.engine.wait_until(|| self.engine.status().is_removed);
            future::or(returning(removed, Ok(())), removal).await?;
        } else {
            removal.await?;
        }

        let mut remaining = self.local_members();
        remaining.retain(|member| member.id != id);
        Ok(remaining)
    }

    /// Makes the checks of `remove`, and changes nothing.
    pub async fn check_removable(self, id: NodeId) -> Result<(), Error> {
        self.check_exists(id).await?;
        self.check_removal(id)
    }

    /// Makes a learner a voter. Returns all members.
    pub async fn promote(self, id: NodeId) -> Result<Vec<MemberInfo>, Error> {
        // Only a leader knows whether a learner is caught up.
        if !self.engine.status().has_leader() {
            return Err(Error::NoLeader);
        }

        // As in `add`, the API relies on the read barrier of this check.
        self.check_exists(id).await?;
        self.check_promotion(id)?;

        self.change_members(MembershipChange::Promote(id), self.role_change()).await?;
        Ok(self.local_members())
    }

    /// Changes a member's peer URLs. Returns all members.
    pub async fn update(
        self,
        id: NodeId,
        peer_urls: Vec<String>,
    ) -> Result<Vec<MemberInfo>, Error> {
        self.check_exists(id).await?;
        if self.engine.member_table().has_peer_url(&peer_urls, Some(id)) {
            return Err(Error::PeerUrlExists);
        }

        self.propose(Command::UpdateMember { member: id, peer_urls }).await?;
        Ok(self.local_members())
    }

    async fn check_exists(self, id: NodeId) -> Result<(), Error> {
        self.engine.read_barrier().await?;
        let is_known = self.engine.membership().contains(id);
        if is_known { Ok(()) } else { Err(Error::MemberNotFound) }
    }

    /// With `--strict-reconfig-check`, the voters that have started and are stably connected must
    /// be a quorum even if the new member never starts.
    ///
    /// etcd 3.5.30 counts a new learner like a voter here. A learner does not change the quorum, so
    /// Solder also accepts it while one of three voters is offline.
    fn check_addition(self, is_learner: bool) -> Result<(), Error> {
        if !self.engine.options().membership.strict_reconfig {
            return Ok(());
        }

        let (started, voters) = self.count_started_voters(None);
        let voters_after = if is_learner { voters } else { voters + 1 };
        // A cluster of one voter may always get its second one: otherwise it could never grow.
        let needed = majority_of(voters_after).min(voters);

        if !is_learner && voters > 1 && started < needed {
            return Err(Error::NotEnoughStartedMembers);
        }
        if self.count_connected_voters(None) < needed {
            return Err(Error::UnhealthyCluster);
        }
        Ok(())
    }

    /// Like `check_addition`, but for a promotion. The promoted member counts as started.
    fn check_promotion(self, id: NodeId) -> Result<(), Error> {
        if !self.engine.options().membership.strict_reconfig || !self.engine.status().is_learner(id)
        {
            return Ok(());
        }

        let (started, voters) = self.count_started_voters(None);
        if started + 1 < majority_of(voters + 1) {
            return Err(Error::NotEnoughStartedMembers);
        }
        Ok(())
    }

    /// The `--strict-reconfig-check` for a removal: the remaining voters must still have a quorum.
    ///
    /// A majority of them must have started. If the member to remove is this one or is reachable, a
    /// majority of them must also be stably connected.
    fn check_removal(self, id: NodeId) -> Result<(), Error> {
        let engine = self.engine;
        if !engine.options().membership.strict_reconfig || !engine.status().is_voter(id) {
            return Ok(());
        }

        let (started, remaining_voters) = self.count_started_voters(Some(id));
        let quorum = majority_of(remaining_voters);
        if started < quorum {
            return Err(Error::NotEnoughStartedMembers);
        }

        // Removing a member that is unreachable anyway costs nothing.
        if id != engine.id() && !engine.connections.is_reachable(id) {
            return Ok(());
        }

        if self.count_connected_voters(Some(id)) < quorum {
            return Err(Error::UnhealthyCluster);
        }
        Ok(())
    }

    /// Counts the voters other than `without` that are this member, or stably connected to it.
    fn count_connected_voters(self, without: Option<NodeId>) -> usize {
        let engine = self.engine;
        let is_connected = |id| {
            (id == engine.id() || engine.connections.is_stably_connected(id))
                && !engine.read_raft(|raft| raft.has_hung_disk(id))
        };
        let voters = engine.status().voters();
        voters.into_iter().filter(|&id| Some(id) != without && is_connected(id)).count()
    }

    /// Returns the number of voters that have ever served, and the total number of voters. Both
    /// exclude `without`.
    fn count_started_voters(self, without: Option<NodeId>) -> (usize, usize) {
        let mut voters = self.engine.status().voters();
        voters.retain(|voter| Some(*voter) != without);

        let table = self.engine.member_table();
        let started = voters.iter().filter(|id| table.row(**id).is_some_and(MemberRow::has_served));
        (started.count(), voters.len())
    }

    /// Proposes a membership change, and retries while Raft is busy. Raft accepts one change at a
    /// time, and none until the leader has committed an entry in its term. Both conditions clear
    /// quickly.
    pub async fn change_members(self, change: MembershipChange, info: Bytes) -> Result<(), Error> {
        let deadline = Instant::now() + self.engine.timing().request_timeout;
        loop {
            match self.engine.propose_membership(change, info.clone()).await {
                Err(Error::MembershipBusy) if Instant::now() < deadline => {
                    Timer::after(self.engine.timing().heartbeat).await;
                }
                result => return result,
            }
        }
    }
}

fn majority_of(voters: usize) -> usize {
    voters / 2 + 1
}
