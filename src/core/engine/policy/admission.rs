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

use super::autopilot;
use super::quotas;
use crate::view::View;

/// Returns the rejection to send if `message` is a forwarded membership change that fails the
/// checks.
pub(crate) fn reject_forwarded_change(view: &View, message: &PeerMessage) -> Option<PeerMessage> {
    let PeerMessage::Raft(envelope) = message else { return None };
    let Message::ChangeMembers { id, change, info } = &envelope.message else { return None };

    let node = view.node();
    if envelope.to != node.id() || envelope.term != node.term() {
        return None;
    }

    let reason = rejection_reason(view, *change, info)?;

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
pub(crate) fn rejection_reason(
    view: &View,
    change: MembershipChange,
    info: &[u8],
) -> Option<RejectReason> {
    if let MembershipChange::Promote(id) = change
        && view.is_leader()
        && quotas::is_too_small_to_vote(view, id)
    {
        return Some(RejectReason::LearnerNotReady);
    }

    let (MembershipChange::AddVoter(id) | MembershipChange::AddLearner(id)) = change else {
        return None;
    };

    // The cluster's feature level is one that the versions of all members support. Members at
    // level 1 do not understand these rejections. A known ID is left for Raft to reject.
    let is_supported = view.member_table.cluster.level >= autopilot::LEVEL;
    let is_known_id = view.membership.contains(id) || view.membership.removed.contains(&id);
    if !is_supported || !view.is_leader() || is_known_id {
        return None;
    }

    if matches!(change, MembershipChange::AddLearner(_)) && is_at_learner_limit(view) {
        return Some(RejectReason::TooManyLearners);
    }

    find_conflict(view, &MemberRow::decode(info).unwrap_or_default())
}

fn is_at_learner_limit(view: &View) -> bool {
    // 0 means no limit.
    let learners_max = view.member_table.cluster.learners_max as usize;
    learners_max > 0 && view.membership.learners.len() >= learners_max
}

/// Checks the new member's TLS key, peer URLs and name against those of the current members.
fn find_conflict(view: &View, new: &MemberRow) -> Option<RejectReason> {
    if !new.key.is_empty() && member_rows(view).any(|(_, row)| row.key == new.key) {
        return Some(RejectReason::MemberExists);
    }

    for (id, row) in member_rows(view) {
        // A member without a name, as `solder member add` creates it, needs its own peer URLs.
        // A board that joins with a key and a name may reuse another member's URL.
        if new.name.is_empty() {
            if row.peer_urls.iter().any(|url| new.peer_urls.contains(url)) {
                return Some(RejectReason::PeerUrlExists);
            }
        } else if row.name == new.name && !may_take_name(view, id, row, new) {
            return Some(RejectReason::NameTaken);
        }
    }
    None
}

fn member_rows(view: &View) -> impl Iterator<Item = (NodeId, &MemberRow)> {
    view.membership.members().filter_map(|id| {
        let row = view.member_table.latest_row(id)?;
        Some((id, row))
    })
}

/// Returns whether the new member may take the name of member `id`. A board that returns
/// without its data gets its old name back. A member that has just joined keeps its name, even
/// if the leader has not heard from it yet.
///
/// So the rows must have the same hardware id (`board`), and the old member must have run
/// before, be offline now, and not be this leader.
fn may_take_name(view: &View, id: NodeId, old: &MemberRow, new: &MemberRow) -> bool {
    let node = view.node();
    let is_same_board = !old.board.is_empty() && old.board == new.board;
    let is_offline = !node.is_responsive(id) || view.exited.contains(&id);
    is_same_board && old.has_served() && id != node.id() && is_offline
}
