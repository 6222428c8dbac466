//! The leader's checks on a new member, made just before it appends the membership change. The
//! requester's earlier checks may be out of date, because other members can admit boards
//! concurrently.
//!
//! Nothing can slip in between this check and the append: membership changes happen one at a time,
//! and a member's record (its *row*) counts as soon as its entry is appended
//! (`MemberTable::latest_row`). Raft makes its own checks separately.

use solder_base::types::{MemberRow, MembershipChange, NodeId};
use solder_raft::{Envelope, Message, RejectReason};
use solder_replica::PeerMessage;

use super::{EngineState, autopilot};

impl EngineState {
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
    /// `info` is the new member's encoded row (its record in the member table).
    pub(super) fn rejection_reason(
        &self,
        change: MembershipChange,
        info: &[u8],
    ) -> Option<RejectReason> {
        if let MembershipChange::Promote(id) = change
            && self.is_leader()
            && self.is_too_small_to_vote(id)
        {
            return Some(RejectReason::LearnerNotReady);
        }

        let (MembershipChange::AddVoter(id) | MembershipChange::AddLearner(id)) = change else {
            return None;
        };

        // The cluster's feature level is one that the versions of all members support. Members at
        // level 1 do not understand these rejections. A known ID is left for Raft to reject.
        let is_supported = self.member_table.cluster.level >= autopilot::LEVEL;
        let is_known_id = self.membership().contains(id) || self.membership().removed.contains(&id);
        if !is_supported || !self.is_leader() || is_known_id {
            return None;
        }

        if matches!(change, MembershipChange::AddLearner(_)) && self.is_at_learner_limit() {
            return Some(RejectReason::TooManyLearners);
        }

        self.find_conflict(&MemberRow::decode(info).unwrap_or_default())
    }

    fn is_at_learner_limit(&self) -> bool {
        // 0 means no limit.
        let learners_max = self.member_table.cluster.learners_max as usize;
        learners_max > 0 && self.membership().learners.len() >= learners_max
    }

    /// Checks the new member's TLS key, peer URLs and name against those of the current members.
    fn find_conflict(&self, new: &MemberRow) -> Option<RejectReason> {
        if !new.key.is_empty() && self.member_rows().any(|(_, row)| row.key == new.key) {
            return Some(RejectReason::MemberExists);
        }

        for (id, row) in self.member_rows() {
            // A member without a name, as `solder member add` creates it, needs its own peer URLs.
            // A board that joins with a key and a name may reuse another member's URL.
            if new.name.is_empty() {
                if row.peer_urls.iter().any(|url| new.peer_urls.contains(url)) {
                    return Some(RejectReason::PeerUrlExists);
                }
            } else if row.name == new.name && !self.may_take_name(id, row, new) {
                return Some(RejectReason::NameTaken);
            }
        }
        None
    }

    fn member_rows(&self) -> impl Iterator<Item = (NodeId, &MemberRow)> {
        self.membership().members().filter_map(|id| {
            let row = self.member_table.latest_row(id)?;
            Some((id, row))
        })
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
        let is_offline = !node.is_responsive(id) || self.peers.exited.contains(&id);
        is_same_board && old.has_served() && id != node.id() && is_offline
    }
}
