//! Client requests that read or change the membership and the cluster settings.
//!
//! The checks and their order are etcd's (`mayAddMember`, `mayRemoveMember`, `mayPromote`).
//!
//! A voter has *started* (or *served*) once it has run and published its name in its *row*, its
//! record in the member table. `read_barrier` waits until this member has applied all acknowledged
//! writes, so the checks after it see the current membership. *Autopilot* is the leader's automatic
//! choice of voters, and is off if `voters_max` is 0.

use std::collections::BTreeMap;
use std::time::Instant;

use async_io::Timer;
use futures_lite::future;
use solder_base::logging::with_member_names;
use solder_base::signal::{returning, within};
use solder_base::types::{
    Bytes, ClusterChange, ClusterRow, Command, Error, MemberRow, MembershipChange, NodeId,
    RoleChange,
};
use solder_core::autopilot::Contact;
use solder_core::replica::{PeerRequest, PeerResponse};

use super::identity::names;
use super::settings::{ClusterSettingsChange, MemberRole, check_timeouts_ms};
use crate::member::board::ids::derive_id;
use crate::member::engine::core::{Core, autopilot};
use crate::member::engine::event_loop::{EngineRequest, Proposer};
use crate::member::engine::handle::{MemberInfo, MembershipHandle};
use crate::member::engine::role_times::issue_stamp;
use crate::peer::PeerUrl;

impl MembershipHandle<'_> {
    /// The feature level that all members support; 0: the cluster has none yet.
    pub fn cluster_level(self) -> u32 {
        self.engine.with_core(|core| core.member_table.cluster.level)
    }

    /// The cluster's settings, with the timeouts that this member uses.
    pub async fn cluster_settings(self) -> Result<ClusterRow, Error> {
        self.member.read_barrier().await?;
        Ok(self.local_settings())
    }

    fn local_settings(self) -> ClusterRow {
        self.engine.with_core(|core| {
            let (heartbeat_ms, election_ms) = core.options.timeouts_ms();
            ClusterRow { heartbeat_ms, election_ms, ..core.member_table.cluster.clone() }
        })
    }

    /// Changes cluster-wide settings, and returns the new settings. Fields that are `None` stay
    /// unchanged.
    ///
    /// Fails with `BadTimeouts`, `OutOfRange` or `AlreadyFormed` before anything is proposed. Fails
    /// with `NotCapable` if a member's version does not support the setting.
    pub async fn change_cluster_settings(
        self,
        change: ClusterSettingsChange,
    ) -> Result<ClusterRow, Error> {
        if change.heartbeat_ms.or(change.election_ms).is_some() {
            // The leader of a new cluster proposes its own timeouts. Wait for that, or it could
            // overwrite this change.
            let has_timeouts = |core: &mut Core| core.member_table.cluster.timeouts_ms().is_some();
            self.engine.wait_with_timeout(self.engine.request_timeout(), has_timeouts).await;
        }
        let current = self.cluster_settings().await?;
        let timeouts_ms = change.timeouts_ms(&current);
        timeouts_ms
            .map_or(Ok(()), |(heartbeat, election)| check_timeouts_ms(heartbeat, election))?;
        let autopilot = change.autopilot(&current)?;
        if let Some(size) = change.size {
            self.member.joining().set_formation_size(size).await?;
        }
        if let Some(change) = autopilot {
            self.member.propose(Command::Autopilot(change)).await?;
        }
        if let Some(timeouts_ms) = timeouts_ms {
            let timeouts_ms = Some(ClusterRow::stored_timeouts(timeouts_ms, false));
            self.member
                .propose(Command::UpdateCluster(ClusterChange { timeouts_ms, level: None }))
                .await?;
        }
        let (heartbeat_ms, election_ms) =
            timeouts_ms.unwrap_or((current.heartbeat_ms, current.election_ms));
        Ok(ClusterRow { heartbeat_ms, election_ms, ..self.local_settings() })
    }

    /// Asks the leader why each member has its role. The result is sorted by id, and is empty if
    /// autopilot is off. Without a leader, returns this board's local view.
    pub async fn roles(self) -> Result<Vec<MemberRole>, Error> {
        let contacts = self.contacts().await?;
        Ok(if self.has_autopilot() { contacts } else { Vec::new() })
    }

    pub fn has_autopilot(self) -> bool {
        self.engine.with_core(|core| core.member_table.cluster.voters_max > 0)
    }

    /// Like `roles`, but also reports which members respond if autopilot is off. In that case, a
    /// leader older than version 0.3 returns an empty list.
    pub async fn contacts(self) -> Result<Vec<MemberRole>, Error> {
        if !self.member.health().has_leader() {
            return Ok(self.member.health().local_roles());
        }
        self.member.read_barrier().await?;
        let PeerResponse::Roles(reasons) = self.member.call_leader(PeerRequest::Roles).await?
        else {
            return Err(Error::NotReady);
        };
        let since_s = |id| self.engine.with_core(|core| core.role_since_s(id));
        let role = |(id, why): (NodeId, String)| {
            let (since_s, contact) = (since_s(id), Contact::from_reason(&why));
            MemberRole { id, since_s, contact, why: with_member_names(why) }
        };
        Ok(reasons.into_iter().map(role).collect())
    }

    /// All members, in the order of their ids.
    pub async fn list(self, linearizable: bool) -> Result<Vec<MemberInfo>, Error> {
        if linearizable {
            self.member.read_barrier().await?;
        }
        Ok(self.local_members())
    }

    /// The members according to the local table. Until this member has published its row, its own
    /// name and URLs come from its options.
    pub(crate) fn local_members(self) -> Vec<MemberInfo> {
        let mut infos = self.engine.with_core(|core| core.member_table.infos(core.membership()));
        let options = &self.engine.options;
        if let Some(me) =
            infos.iter_mut().find(|info| info.id == self.member.id() && info.name.is_empty())
        {
            me.name.clone_from(&options.name);
            me.client_urls = self.engine.with_core(|core| core.options.client_urls.clone());
            if me.peer_urls.is_empty() {
                me.peer_urls.clone_from(&options.peer_urls);
            }
        }
        infos
    }

    /// The other members according to the local table.
    pub(crate) fn others(self) -> impl Iterator<Item = MemberInfo> {
        let me = self.member.id();
        self.local_members().into_iter().filter(move |info| info.id != me)
    }

    /// Adds a member. Returns it, with its new id, and all members.
    pub async fn add(
        self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<(MemberInfo, Vec<MemberInfo>), Error> {
        self.check_addition(is_learner)?;
        self.member.read_barrier().await?;
        // A board that has just joined may only now have found out that it is a learner. It could
        // forward the change, but it could not report the result if the leader is the only voter
        // (see `propose_addition`). A learner's own log does not prove that an entry is committed.
        if self.member.is_learner() {
            return Err(Error::IsLearner);
        }
        self.wait_founder_settings().await?;
        // Members that authenticate each other by their own keys admit boards only by invitation.
        if self.engine.with_core(|core| core.member_table.uses_board_keys()) {
            return Err(Error::InviteRequired);
        }
        if self.engine.with_core(|core| core.member_table.has_peer_url(&peer_urls, None)) {
            return Err(Error::PeerUrlExists);
        }
        if is_learner && !self.has_learner_slot() {
            return Err(Error::TooManyLearners);
        }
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

    /// Whether the cluster may have one more learner.
    pub(crate) fn has_learner_slot(self) -> bool {
        self.engine.with_core(|core| core.membership().learners.len()) < self.learners_max()
    }

    /// The most learners: the cluster's setting, or this member's own if there is none.
    pub(crate) fn learners_max(self) -> usize {
        match self.engine.with_core(|core| core.member_table.cluster.learners_max) {
            0 => self.engine.options.learners_max,
            stored => stored as usize,
        }
    }

    /// The current Unix time, or 0 if some members cannot read rows that contain a time.
    pub(crate) fn role_timestamp(self) -> u64 {
        if self.cluster_level() >= autopilot::LEVEL { issue_stamp() } else { 0 }
    }

    /// The metadata to attach to a log entry that changes a member's role.
    fn role_change(self) -> Bytes {
        match self.role_timestamp() {
            0 => Bytes::default(),
            since_s => RoleChange { since_s, why: String::new() }.encode(),
        }
    }

    /// Waits until the founder's settings are applied. No other board may join before that.
    pub(crate) async fn wait_founder_settings(self) -> Result<(), Error> {
        let stored = self.engine.wait_until(|core| core.pending_autopilot().is_none());
        within(self.engine.request_timeout(), stored).await.ok_or(Error::NotReady)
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
        let me = self.engine.identity.member;
        let is_second = matches!(change, MembershipChange::AddVoter(_))
            && self.engine.with_core(|core| core.membership().voters.iter().eq([&me]));
        let added = self.change_members(change, info);
        if !is_second {
            return added.await;
        }
        let durable = self.engine.wait_until(|core| {
            let node = core.replica.node();
            node.membership().contains(id) && node.durable() >= node.last().index
        });
        future::or(added, returning(durable, Ok(()))).await
    }

    /// Generates a random member id. etcd derives the id from the clock, but a board's clock may
    /// say 1970.
    pub(crate) fn new_id(self, peer_urls: &[String]) -> NodeId {
        let nonce = fastrand::u64(..).to_be_bytes();
        NodeId(derive_id(peer_urls.iter().map(String::as_bytes).chain([&nonce[..]])))
    }

    pub async fn remove(self, id: NodeId) -> Result<Vec<MemberInfo>, Error> {
        self.check_exists(id).await?;
        self.check_removal(id)?;
        self.change_members(MembershipChange::Remove(id), Bytes::default()).await?;
        Ok(self.local_members())
    }

    /// Returns whether this id belongs to a removed member.
    pub fn was_removed(self, id: NodeId) -> bool {
        self.engine.with_core(|core| core.membership().removed.contains(&id))
    }

    pub async fn promote(self, id: NodeId) -> Result<Vec<MemberInfo>, Error> {
        // Only a leader knows whether a learner is caught up.
        if !self.member.health().has_leader() {
            return Err(Error::NoLeader);
        }
        self.check_exists(id).await?;
        self.check_promotion(id)?;
        self.change_members(MembershipChange::Promote(id), self.role_change()).await?;
        Ok(self.local_members())
    }

    pub async fn update(
        self,
        id: NodeId,
        peer_urls: Vec<String>,
    ) -> Result<Vec<MemberInfo>, Error> {
        self.check_exists(id).await?;
        if self.engine.with_core(|core| core.member_table.has_peer_url(&peer_urls, Some(id))) {
            return Err(Error::PeerUrlExists);
        }
        self.member.propose(Command::UpdateMember { member: id, peer_urls }).await?;
        Ok(self.local_members())
    }

    async fn check_exists(self, id: NodeId) -> Result<(), Error> {
        self.member.read_barrier().await?;
        let is_known = self.engine.with_core(|core| core.membership().contains(id));
        if is_known { Ok(()) } else { Err(Error::MemberNotFound) }
    }

    /// With `--strict-reconfig-check`, as in etcd: no voter is added while too few voters have
    /// started.
    ///
    /// In addition, no member at all is added unless this member has a stable connection to every
    /// other voter.
    fn check_addition(self, is_learner: bool) -> Result<(), Error> {
        if !self.engine.options.strict_reconfig {
            return Ok(());
        }
        if !is_learner {
            let (started, voters) = self.count_started_voters(None);
            // A cluster of one voter may always get its second one: otherwise it could never grow.
            if voters > 1 && started < majority_of(voters + 1) {
                return Err(Error::NotEnoughStartedMembers);
            }
        }
        if self.engine.is_healthy() { Ok(()) } else { Err(Error::UnhealthyCluster) }
    }

    /// Like `check_addition`, but for a promotion. The promoted member counts as started.
    fn check_promotion(self, id: NodeId) -> Result<(), Error> {
        let is_learner = self.engine.with_core(|core| core.is_learner(id));
        let (started, voters) = self.count_started_voters(None);
        if is_learner
            && self.engine.options.strict_reconfig
            && started + 1 < majority_of(voters + 1)
        {
            Err(Error::NotEnoughStartedMembers)
        } else {
            Ok(())
        }
    }

    /// The `--strict-reconfig-check` for a removal: the remaining voters must still have a quorum.
    ///
    /// A majority of them must have started. If the member to remove is this one or is reachable, a
    /// majority of them must also be stably connected.
    fn check_removal(self, id: NodeId) -> Result<(), Error> {
        let engine = &self.engine;
        let is_voter = engine.with_core(|core| core.is_voter(id));
        if !engine.options.strict_reconfig || !is_voter {
            return Ok(());
        }
        let (started, remaining_voters) = self.count_started_voters(Some(id));
        if started < majority_of(remaining_voters) {
            return Err(Error::NotEnoughStartedMembers);
        }
        // Removing a member that is unreachable anyway costs nothing.
        if id != self.member.id() && !engine.is_reachable(id) {
            return Ok(());
        }
        let is_online = |id: NodeId| id == engine.identity.member || engine.is_stably_connected(id);
        let voters = engine.with_core(|core| core.membership().voters.clone());
        let online = voters.iter().filter(|voter| **voter != id && is_online(**voter)).count();
        if online < majority_of(remaining_voters) { Err(Error::UnhealthyCluster) } else { Ok(()) }
    }

    /// Returns the number of voters that have ever served, and the total number of voters. Both
    /// exclude `without`.
    fn count_started_voters(self, without: Option<NodeId>) -> (usize, usize) {
        self.engine.with_core(|core| {
            let voters = core.membership().voters.iter();
            let voters: Vec<_> = voters.filter(|voter| Some(**voter) != without).collect();
            let started = voters
                .iter()
                .filter(|id| core.member_table.row(***id).is_some_and(MemberRow::has_served));
            (started.count(), voters.len())
        })
    }

    /// Proposes a membership change, and retries while Raft is busy. Raft accepts one change at a
    /// time, and none until the leader has committed an entry in its term. Both conditions clear
    /// quickly.
    pub(crate) async fn change_members(
        self,
        change: MembershipChange,
        info: Bytes,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + self.engine.request_timeout();
        loop {
            match self.try_change(change, info.clone()).await {
                Err(Error::MembershipBusy) if Instant::now() < deadline => {
                    Timer::after(self.engine.with_core(|core| core.options.heartbeat)).await;
                }
                result => return result,
            }
        }
    }

    async fn try_change(self, change: MembershipChange, info: Bytes) -> Result<(), Error> {
        if self.engine.is_stopping() {
            return Err(Error::NoLeader);
        }
        let proposer = |slot| Proposer::new("membership change", slot);
        self.engine
            .request(|slot| EngineRequest::ChangeMembers(change, info, proposer(slot)))
            .await
            .map(drop)
    }

    /// Is this the only member?
    pub fn is_alone(self) -> bool {
        self.engine.with_core(|core| core.is_alone())
    }

    /// The name of each member, by id. A name is empty if the member has not published it yet.
    pub fn names_by_id(self) -> BTreeMap<NodeId, String> {
        self.engine.with_core(|core| names(core).map(|(id, name)| (id, name.to_owned())).collect())
    }
}

/// Is this a valid peer URL?
pub fn is_peer_url(url: &str) -> bool {
    PeerUrl::parse(url).is_ok()
}

fn majority_of(voters: usize) -> usize {
    voters / 2 + 1
}
