//! Generates Raft messages and requests from the fuzzer's bytes.
//!
//! A node would discard almost any purely random message because of its term or index. So the
//! generators read the node's state, and choose most values close to it.
//!
//! The messages go to node 1, in a cluster of up to four voters (see `mod.rs`). Higher ids and id 0
//! stand for unknown nodes. `u` is the source of random bytes.

use arbtest::arbitrary::{Result, Unstructured};
use solder_base::types::{
    Bytes, Entry, EntryId, Index, MembershipChange, NodeId, Payload, ProposalId, Term,
};
use solder_raft::{Envelope, Message, Node, RejectReason, RelayMessage, RelayRequest};

/// Returns a number that is usually within 2 of `value`, so that it passes the node's first checks.
/// Sometimes the number is huge, tiny or arbitrary.
fn near(u: &mut Unstructured, value: u64) -> Result<u64> {
    Ok(match u.int_in_range(0..=12)? {
        0 => u64::MAX - u.int_in_range(0..=2)?,
        1 => u.arbitrary()?,
        2 => u.int_in_range(0..=3)?,
        _ => value.saturating_add(u.int_in_range(0..=4)?).saturating_sub(2),
    })
}

/// Returns a member or an unknown node.
fn any_node(u: &mut Unstructured) -> Result<NodeId> {
    Ok(NodeId(u.int_in_range(0..=6)?))
}

fn zeros_up_to(u: &mut Unstructured, bytes_max: usize) -> Result<Bytes> {
    Ok(Bytes::from(vec![0; u.int_in_range(0..=bytes_max)?]))
}

pub(super) fn request_id(u: &mut Unstructured) -> Result<ProposalId> {
    Ok(ProposalId { origin: NodeId(u.int_in_range(0..=5)?), number: u.int_in_range(0..=9)? })
}

pub(super) fn membership_change(u: &mut Unstructured) -> Result<MembershipChange> {
    let id = any_node(u)?;
    Ok(match u.int_in_range(0..=4)? {
        0 => MembershipChange::AddVoter(id),
        1 => MembershipChange::AddLearner(id),
        2 => MembershipChange::Promote(id),
        3 => MembershipChange::Demote(id),
        _ => MembershipChange::Remove(id),
    })
}

/// Generates a message from any sender. One in twenty is addressed to another node.
pub(super) fn envelope(u: &mut Unstructured, node: &Node) -> Result<Envelope> {
    let term = Term(near(u, node.term().0)?);
    let from = any_node(u)?;
    let to = NodeId(if u.ratio(1, 20)? { 2 } else { 1 });
    Ok(Envelope { from, to, term, message: message(u, node)? })
}

fn message(u: &mut Unstructured, node: &Node) -> Result<Message> {
    let last = node.last();
    let index = Index(near(u, last.index.0)?);
    let id = EntryId { term: Term(near(u, last.term.0)?), index };
    // `pre` selects a pre-vote. `flag` is the other boolean field of a message, if it has one.
    let pre = u.arbitrary()?;
    let flag = u.arbitrary()?;

    Ok(match u.int_in_range(0..=24)? {
        0 => Message::VoteRequest { pre, last: id, transfer: flag },
        1 => Message::VoteResponse { pre, granted: flag },
        2..=4 => {
            let Append { prev, entries, commit } = append(u, node)?;
            Message::Append { prev, entries, commit }
        }
        5 => Message::AppendAccepted { matched: index },
        6 => Message::AppendRejected {
            prev: Index(near(u, last.index.0)?),
            hint: id,
            catching_up: flag,
        },
        7 => Message::Heartbeat { commit: index, round: near(u, 1)? },
        8 => Message::HeartbeatAck { round: near(u, 1)?, has_space: flag },
        9 => Message::Propose { id: request_id(u)?, data: zeros_up_to(u, 500)? },
        10 => Message::ChangeMembers {
            id: request_id(u)?,
            change: membership_change(u)?,
            info: Bytes::new(),
        },
        11 => Message::ReadIndex { id: request_id(u)? },
        12 => Message::ReadIndexAt { id: request_id(u)?, index },
        13 => Message::Refuse {
            id: request_id(u)?,
            reason: RejectReason::NotLeader,
            is_certain: u.arbitrary()?,
        },
        14 => Message::TimeoutNow,
        15 => Message::DiskFull,
        16 => Message::RolledBack { last: id, catching_up: flag },
        17 => Message::ProbeRequest { last: id },
        18 => Message::CommitUpdate { commit: index },
        19 => Message::Alive { has_space: flag },
        _ => Message::Relay(relay_message(u, node, index)?),
    })
}

/// Generates a message of the protocol in which members pass committed entries on to learners
/// (non-voting members). `number` identifies the leader's assignment of a learner to a sender.
fn relay_message(u: &mut Unstructured, node: &Node, index: Index) -> Result<RelayMessage> {
    let number = near(u, 1)?;
    let other = any_node(u)?;
    let request = RelayRequest { assignment: number, responses: near(u, 0)? };
    let kind = u.int_in_range(0..=7)?;
    let Append { prev, entries, .. } = append(u, node)?;

    Ok(match kind {
        0 | 1 => RelayMessage::Assign { number, source: u.ratio(4, 5)?.then_some(other) },
        2 => RelayMessage::Position { number, is_fed: u.arbitrary()?, commit: index },
        3 => RelayMessage::Want { request, after: index },
        4 | 5 => RelayMessage::Entries {
            request,
            leader: node.leader().unwrap_or(other),
            silent_ticks: near(u, 0)? as u32,
            prev,
            entries,
        },
        6 => RelayMessage::End { number },
        _ => RelayMessage::Silent { number, learner: other },
    })
}

struct Append {
    prev: EntryId,
    entries: Vec<Entry>,
    commit: Index,
}

/// Generates entries that usually continue the node's log, and sometimes have gaps or wrong terms.
fn append(u: &mut Unstructured, node: &Node) -> Result<Append> {
    let prev_index = Index(near(u, node.last().index.0)?);
    let prev_term = node.term_at(prev_index).unwrap_or_default();
    let prev = EntryId {
        term: if u.ratio(4, 5)? { prev_term } else { Term(near(u, prev_term.0)?) },
        index: prev_index,
    };

    let mut entries = Vec::new();
    let mut id = prev;
    for _ in 0..u.int_in_range(0..=6)? {
        id = EntryId {
            term: Term(id.term.0.saturating_add(u.int_in_range(0..=1)?)),
            index: Index(id.index.0.saturating_add(1)),
        };
        if u.ratio(1, 20)? {
            id.index = Index(near(u, id.index.0)?);
        }
        entries.push(Entry { id, payload: payload(u)? });
    }

    Ok(Append { prev, entries, commit: Index(near(u, prev_index.0)?) })
}

fn payload(u: &mut Unstructured) -> Result<Payload> {
    Ok(match u.int_in_range(0..=5)? {
        0 => Payload::Empty,
        1 => Payload::Membership {
            id: request_id(u)?,
            change: membership_change(u)?,
            info: Bytes::new(),
        },
        _ => Payload::Command { id: request_id(u)?, data: zeros_up_to(u, 900)? },
    })
}
