//! Formats messages, entries and node states for the scripts' output. The parent module explains
//! the notation.
//!
//! A golden script compares this text with its recorded output. `n1@3` is node 1 in term 3, `7@3`
//! is the entry with index 7 and term 3, and `#4` is a node's fourth disk write. `catching_up`
//! means that a node is receiving a copy of the leader's store.

use solder_base::types::{Entry, Membership, MembershipChange, NodeId, Payload, Term};
use solder_raft::{Envelope, Message, PeerStatus, Persist, Role, Status};

/// Longer commands are shown by their size.
const SHOWN_BYTES_MAX: usize = 16;

pub(super) fn delivered(envelope: &Envelope) -> String {
    let Envelope { from, to, term, message } = envelope;
    format!("n{from}@{term} → n{to} {}{}", kind(message), fields(message))
}

pub(super) fn dropped(envelope: &Envelope) -> String {
    let Envelope { from, to, term, message } = envelope;
    format!("n{from}@{term} ⇥ n{to} {}{} (dropped)", kind(message), fields(message))
}

/// Returns the name of a message, which is also the value for the `kind=` filter.
pub(super) fn kind(message: &Message) -> &'static str {
    match message {
        Message::VoteRequest { pre: true, .. } => "PreVoteRequest",
        Message::VoteRequest { pre: false, .. } => "VoteRequest",
        Message::VoteResponse { pre: true, .. } => "PreVoteResponse",
        Message::VoteResponse { pre: false, .. } => "VoteResponse",
        Message::Append { .. } => "Append",
        Message::AppendAccepted { .. } => "AppendAccepted",
        Message::AppendRejected { .. } => "AppendRejected",
        Message::DiskFull => "DiskFull",
        Message::DiskHung => "DiskHung",
        Message::RolledBack { .. } => "RolledBack",
        Message::ProbeRequest { .. } => "ProbeRequest",
        Message::Heartbeat { .. } => "Heartbeat",
        Message::HeartbeatAck { .. } => "HeartbeatAck",
        Message::CommitUpdate { .. } => "CommitUpdate",
        Message::Alive { .. } => "Alive",
        Message::Propose { .. } => "Propose",
        Message::ChangeMembers { .. } => "ChangeMembers",
        Message::ReadIndex { .. } => "ReadIndex",
        Message::ReadIndexAt { .. } => "ReadIndexAt",
        Message::Refuse { .. } => "Refuse",
        Message::TimeoutNow => "TimeoutNow",
        Message::Relay(_) => "Relay",
    }
}

fn fields(message: &Message) -> String {
    match message {
        Message::VoteRequest { last, transfer, .. } => {
            format!(" last={last}{}", flag("transfer", *transfer))
        }
        Message::VoteResponse { granted, .. } => format!(" granted={granted}"),
        Message::Append { prev, entries, commit } => {
            format!(" prev={prev} {} commit={commit}", entry_range(entries))
        }
        Message::AppendAccepted { matched } => format!(" matched={matched}"),
        Message::AppendRejected { prev, hint, catching_up } => {
            format!(" prev={prev} hint={hint}{}", flag("catching_up", *catching_up))
        }
        Message::RolledBack { last, catching_up } => {
            format!(" last={last}{}", flag("catching_up", *catching_up))
        }
        Message::ProbeRequest { last } => format!(" last={last}"),
        Message::Heartbeat { commit, round } => format!(" commit={commit} round={round}"),
        Message::HeartbeatAck { round, has_space } => {
            format!(" round={round}{}", flag("no_space", !has_space))
        }
        Message::CommitUpdate { commit } => format!(" commit={commit}"),
        Message::Alive { has_space } => flag("no_space", !has_space),
        Message::Propose { id, .. } | Message::ReadIndex { id } => format!(" id={id}"),
        Message::ChangeMembers { id, change, .. } => {
            format!(" id={id} {}", membership_change(*change))
        }
        Message::ReadIndexAt { id, index } => format!(" id={id} index={index}"),
        Message::Refuse { id, reason, is_certain } => {
            format!(" id={id} {reason:?}{}", flag("outcome_unknown", !is_certain))
        }
        Message::Relay(relay) => format!(" {relay:?}"),
        Message::DiskFull | Message::DiskHung | Message::TimeoutNow => String::new(),
    }
}

/// Returns the name after a space if the flag is set, and nothing otherwise.
fn flag(name: &str, is_set: bool) -> String {
    if is_set { format!(" {name}") } else { String::new() }
}

fn entry_range(entries: &[Entry]) -> String {
    match entries {
        [] => "[]".to_owned(),
        [only] => format!("[{}]", only.id),
        [first, .., last] => format!("[{}..{}]", first.id, last.id),
    }
}

/// Lists entries with their payloads.
pub(super) fn entries<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    let items: Vec<String> = entries.into_iter().map(entry).collect();
    format!("[{}]", items.join(", "))
}

fn entry(entry: &Entry) -> String {
    let id = entry.id;
    match &entry.payload {
        Payload::Empty => id.to_string(),
        Payload::Command { data, .. } if data.len() > SHOWN_BYTES_MAX => {
            format!("{id} ({} bytes)", data.len())
        }
        Payload::Command { data, .. } => format!("{id} {data:?}"),
        Payload::Membership { change, .. } => format!("{id} {}", membership_change(*change)),
    }
}

fn membership_change(change: MembershipChange) -> String {
    match change {
        MembershipChange::AddVoter(id) => format!("add_voter n{id}"),
        MembershipChange::AddLearner(id) => format!("add_learner n{id}"),
        MembershipChange::Promote(id) => format!("promote n{id}"),
        MembershipChange::Demote(id) => format!("demote n{id}"),
        MembershipChange::Remove(id) => format!("remove n{id}"),
    }
}

/// Formats a disk write: its number, then any new term and vote, log restart, and entries.
pub(super) fn write(persist: &Persist) -> String {
    let mut text = format!("#{}", persist.ticket.0);
    if let Some(hard_state) = persist.hard_state {
        text += &format!(" term={}", hard_state.term);
        if let Some(vote) = hard_state.vote {
            text += &format!(" vote=n{vote}");
        }
    }
    if let Some(base) = persist.log_start {
        text += &format!(" log_base={base}");
    }
    if !persist.entries.is_empty() {
        text += &format!(" {}", entry_range(&persist.entries));
    }
    text
}

pub(super) fn nodes<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    let names: Vec<String> = ids.into_iter().map(|id| format!("n{id}")).collect();
    format!("[{}]", names.join(" "))
}

pub(super) fn membership(membership: &Membership) -> String {
    let mut text = format!("voters={}", nodes(&membership.voters));
    if !membership.learners.is_empty() {
        text += &format!(" learners={}", nodes(&membership.learners));
    }
    if !membership.removed.is_empty() {
        text += &format!(" removed={}", nodes(&membership.removed));
    }
    text
}

/// Formats a node with its term and role, such as `n2@1 follower(n1)`.
pub(super) fn role(id: NodeId, term: Term, role: Role, leader: Option<NodeId>) -> String {
    let role = format!("{role:?}").to_lowercase();
    match leader {
        Some(leader) if leader != id => format!("n{id}@{term} {role}(n{leader})"),
        _ => format!("n{id}@{term} {role}"),
    }
}

pub(super) fn status(status: &Status) -> String {
    let Status { last, durable, commit, applied, .. } = status;
    assert_eq!(status.role == Role::Leader, status.leader == Some(status.id));

    let mut text = role(status.id, status.term, status.role, status.leader);
    text += &format!(" first={} last={last}", status.before.index.next());
    text += &format!(" durable={durable} commit={commit} applied={applied}");
    text += &flag("catching_up", status.catching_up);

    for PeerStatus { id, stage, matched, next } in &status.peers {
        text += &format!("\n  n{id} {stage:?} matched={matched} next={next}");
    }
    text
}
