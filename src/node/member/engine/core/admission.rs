//! The leader's checks on a new member, made just before it appends the membership change. The requester's earlier
//! checks may be out of date, because other members can admit boards concurrently.
//!
//! Nothing can slip in between this check and the append: membership changes happen one at a time, and a row counts as
//! soon as its entry is appended (`MemberTable::newest`). Raft makes its own checks separately.

use solder_base::types::{MemberRow, MembershipChange, NodeId};
use solder_core::{
    raft::{Envelope, Message, Refusal},
    replica::PeerMessage,
};

use super::{Core, autopilot};

impl Core {
    /// Returns the rejection to send if `message` is a forwarded membership change that fails the checks.
    pub(super) fn turned_away(&self, message: &PeerMessage) -> Option<PeerMessage> {
        let PeerMessage::Raft(envelope) = message else { return None };
        let Message::ChangeMembers { id, change, info } = &envelope.message else { return None };
        let node = self.replica.node();
        if envelope.to != node.id() || envelope.term != node.term() {
            return None;
        }
        let reason = self.misfit(*change, info)?;
        // The rejection is certain. If an earlier copy of the request had been accepted, the new member would be in the
        // table, and the change would pass the checks.
        let refuse = Message::Refuse { id: *id, reason, is_certain: true };
        let answer = Envelope { from: node.id(), to: envelope.from, term: node.term(), message: refuse };
        Some(PeerMessage::Raft(answer))
    }

    /// Returns the reason to reject the change. Returns `None` if it is acceptable, or if this member does not decide.
    pub(super) fn misfit(&self, change: MembershipChange, info: &[u8]) -> Option<Refusal> {
        let (MembershipChange::AddVoter(id) | MembershipChange::AddLearner(id)) = change else { return None };
        let membership = self.membership();
        // Members at feature level 1 do not understand these rejections.
        let is_known = self.member_table.cluster.level >= autopilot::LEVEL;
        if !is_known || !self.is_leader() || membership.contains(id) || membership.removed.contains(&id) {
            return None;
        }
        let row = MemberRow::decode(info).unwrap_or_default();
        let most = self.member_table.cluster.learners_max as usize;
        let is_learner = matches!(change, MembershipChange::AddLearner(_));
        if is_learner && most > 0 && membership.learners.len() >= most {
            return Some(Refusal::TooManyLearners);
        }
        let others = || membership.members().filter_map(|id| Some((id, self.member_table.newest(id)?)));
        if !row.key.is_empty() && others().any(|(_, other)| other.key == row.key) {
            return Some(Refusal::MemberExists);
        }
        // A board that joins with a key and a name may reuse another member's URL.
        if row.name.is_empty() {
            let is_there = |url| row.peer_urls.contains(url);
            return others()
                .any(|(_, other)| other.peer_urls.iter().any(is_there))
                .then_some(Refusal::PeerUrlExists);
        }
        others()
            .any(|(id, other)| other.name == row.name && !self.gives_way(id, other, &row))
            .then_some(Refusal::NameTaken)
    }

    /// Returns whether the new member may take the name of member `id`. A board that returns without its data gets its
    /// old name back. A member that has just joined keeps its name, even if the leader has not heard from it yet.
    fn gives_way(&self, id: NodeId, old: &MemberRow, new: &MemberRow) -> bool {
        let node = self.replica.node();
        let is_same = !old.board.is_empty() && old.board == new.board;
        is_same && old.has_served() && id != node.id() && (!node.hears(id) || self.peers.gone.contains(&id))
    }
}
