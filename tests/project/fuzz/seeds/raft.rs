//! Generates valid inputs (*seeds*) from which the fuzz target `raft_step` starts its mutations:
//! each kind of Raft message, sent to a node in each role. IDs and other sample values are
//! arbitrary.
//!
//! An input is one byte for the node's initial state, and then a list of steps.
//! `fuzz/targets/raft.rs` defines their encoding.

use solder_base::types::{
    Bytes, Entry, EntryId, Index, MembershipChange, NodeId, Payload, ProposalId, Term,
};
use solder_raft::{Envelope, Message, RejectReason};

use super::Seed;

const SENDER: NodeId = NodeId(2);
const RECEIVER: NodeId = NodeId(1);
/// The term in which the receiver starts.
const TERM: Term = Term(2);

// The bytes that the target decodes to these initial states. Each node has three log entries, and
// all but the learner are one of three voters.
const FOLLOWER: u8 = 0xc3;
const CANDIDATE: u8 = 0xc8;
const LEADER: u8 = 0xdc;
const LEARNER: u8 = 0xc1;

const INITIAL_STATES: [(&str, u8); 4] =
    [("follower", FOLLOWER), ("candidate", CANDIDATE), ("leader", LEADER), ("learner", LEARNER)];

// The steps. A message step is followed by the length of the message and its bytes.
const TICK_3_TIMES: u8 = 0x02;
const TICK_6_TIMES: u8 = 0x05;
const FINISH_WRITES: u8 = 0x10;
const PROPOSE: u8 = 0x20;
const READ_INDEX: u8 = 0x24;
/// The target adjusts the sender, term and log position of the message to fit the node.
const FULLY_ADJUSTED_MESSAGE: u8 = 0xe0;
/// The target adjusts only the term.
const TERM_ADJUSTED_MESSAGE: u8 = 0x40;

pub(super) fn seeds() -> Vec<Seed> {
    let mut seeds = Vec::new();
    for (message_name, message) in messages() {
        let steps = steps_around(message);
        for (role, state) in INITIAL_STATES {
            let input = [&[state], steps.as_slice()].concat();
            seeds.push(Seed::new("raft_step", &format!("{role}_{message_name}"), &input));
        }
    }
    seeds
}

/// Returns steps that deliver the message twice, with other work in between.
fn steps_around(message: Message) -> Vec<u8> {
    let envelope = Envelope { from: SENDER, to: RECEIVER, term: TERM, message };
    let bytes = postcard::to_vec(&envelope).unwrap();
    let length = u8::try_from(bytes.len()).unwrap();

    let mut steps = vec![TICK_3_TIMES, FULLY_ADJUSTED_MESSAGE, length];
    steps.extend(&bytes);
    steps.extend([FINISH_WRITES, READ_INDEX, PROPOSE, TICK_6_TIMES, TERM_ADJUSTED_MESSAGE, length]);
    steps.extend(&bytes);
    steps
}

fn messages() -> Vec<(&'static str, Message)> {
    let id = ProposalId { origin: SENDER, number: 1 };
    let change = MembershipChange::AddVoter(NodeId(4));
    let data = Bytes::from(vec![0; 20]);
    let entry = |index, payload| Entry { id: EntryId { term: TERM, index: Index(index) }, payload };
    let entries = vec![
        entry(3, Payload::Empty),
        entry(4, Payload::Command { id, data: data.clone() }),
        entry(5, Payload::Membership { id, change, info: Bytes::new() }),
    ];
    let last = EntryId { term: TERM, index: Index(3) };
    let prev = EntryId { term: Term(1), index: Index(2) };
    let hint = EntryId { term: Term(1), index: Index(1) };

    vec![
        ("append", Message::Append { prev, entries, commit: Index(4) }),
        ("accepted", Message::AppendAccepted { matched: Index(1) }),
        ("rejected", Message::AppendRejected { prev: Index(3), hint, catching_up: false }),
        ("catching_up", Message::AppendRejected { prev: Index(3), hint, catching_up: true }),
        ("pre_vote", Message::VoteRequest { pre: true, last, transfer: false }),
        ("vote", Message::VoteRequest { pre: false, last, transfer: true }),
        ("voted", Message::VoteResponse { pre: false, granted: true }),
        ("heartbeat", Message::Heartbeat { commit: Index(1), round: 1 }),
        ("heartbeat_ack", Message::HeartbeatAck { round: 1, has_space: true }),
        ("propose", Message::Propose { id, data }),
        ("change", Message::ChangeMembers { id, change, info: Bytes::new() }),
        ("read", Message::ReadIndex { id }),
        ("read_at", Message::ReadIndexAt { id, index: Index(2) }),
        ("refuse", Message::Refuse { id, reason: RejectReason::NoSpace, is_certain: true }),
        ("timeout_now", Message::TimeoutNow),
    ]
}
