//! The leader's checks on a new member, made just before it appends the membership change. The
//! requester's earlier checks may be out of date, because other members can admit boards
//! concurrently.
//!
//! Nothing can slip in between this check and the append: membership changes happen one at a time,
//! and a row counts as soon as its entry is appended (`MemberTable::latest_row`). Raft makes its
//! own checks separately.

use solder_base::types::{MemberRow, MembershipChange, NodeId};
use solder_core::raft::{Envelope, Message, RejectReason};
use solder_core::replica::PeerMessage;

use super::{Core, autopilot};

impl Core {
    /// Returns the rejection to send if `message` is a forwarded membership change that fails the
    /// checks.
    pub(super) fn reject_forwarded_change(&self, message: &PeerMessage) -> Option<PeerMessage> {
        let PeerMessage::Raft(envelope) = message else { return None };
        let Message::ChangeMembers { id, change, info } = &envelope.message else { return None };
        let node = self.replica.node();
        if envelope.to != node.id() || envelope.term != node.term() {
            return None;
        }
        let reason = self.rejection_reason(*change, info)?;
        // The rejection is certain. If an earlier copy of the request had been accepted, the new
        // member would be in the table, and the change would pass the checks.
        let refuse = Message::Refuse { id: *id, reason, is_certain: true };
        let response =
            Envelope { from: node.id(), to: envelope.from, term: node.term(), message: refuse };
        Some(PeerMessage::Raft(response))
    }

    /// Returns the reason to reject the change. Returns `None` if it is acceptable, or if this
    /// member does not decide.
    ///
    /// `info` is the new member's encoded row (its record in the member table). The checks, in
    /// order:
    ///
    /// 1. A learner must not exceed the cluster's limit on learners, if there is one.
    /// 2. Its TLS key, if it has one, must not belong to another member.
    /// 3. A member without a name, as `solder member add` creates it, must not share a peer URL
    ///    with another member.
    /// 4. A member with a name must not share that name, except as `may_take_name` allows.
    pub(super) fn rejection_reason(
        &self,
        change: MembershipChange,
        info: &[u8],
    ) -> Option<RejectReason> {
        let (MembershipChange::AddVoter(id) | MembershipChange::AddLearner(id)) = change else {
            return None;
        };
        let membership = self.membership();
        // Members at feature level 1 do not understand these rejections.
        let is_supported = self.member_table.cluster.level >= autopilot::LEVEL;
        if !is_supported
            || !self.is_leader()
            || membership.contains(id)
            || membership.removed.contains(&id)
        {
            return None;
        }
        let row = MemberRow::decode(info).unwrap_or_default();
        let learners_max = self.member_table.cluster.learners_max as usize;
        let is_learner = matches!(change, MembershipChange::AddLearner(_));
        if is_learner && learners_max > 0 && membership.learners.len() >= learners_max {
            return Some(RejectReason::TooManyLearners);
        }
        let others =
            || membership.members().filter_map(|id| Some((id, self.member_table.latest_row(id)?)));
        if !row.key.is_empty() && others().any(|(_, other)| other.key == row.key) {
            return Some(RejectReason::MemberExists);
        }
        // A board that joins with a key and a name may reuse another member's URL.
        if row.name.is_empty() {
            let shares_url =
                |other: &MemberRow| other.peer_urls.iter().any(|url| row.peer_urls.contains(url));
            return others()
                .any(|(_, other)| shares_url(other))
                .then_some(RejectReason::PeerUrlExists);
        }
        let mut namesakes = others().filter(|(_, other)| other.name == row.name);
        namesakes
            .any(|(id, other)| !self.may_take_name(id, other, &row))
            .then_some(RejectReason::NameTaken)
    }

    /// Returns whether the new member may take the name of member `id`. A board that returns
    /// without its data gets its old name back. A member that has just joined keeps its name, even
    /// if the leader has not heard from it yet.
    ///
    /// So the rows must have the same hardware id (`board`), and the old member must have run
    /// before, be offline now, and not be this leader.
    fn may_take_name(&self, id: NodeId, old: &MemberRow, new: &MemberRow) -> bool {
        let node = self.replica.node();
        let is_same_board = !old.board.is_empty() && old.board == new.board;
        let is_offline = || !node.is_responsive(id) || self.peers.exited.contains(&id);
        is_same_board && old.has_served() && id != node.id() && is_offline()
    }
}
