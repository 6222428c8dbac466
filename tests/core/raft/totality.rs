//! Invalid messages: whatever arrives, a node neither panics nor uses unlimited memory.

use arbtest::arbitrary::{Result, Unstructured};
use solder_base::types::{
    Bugs, Bytes, Entry, EntryId, Index, Membership, MembershipChange, NodeId, Payload, ProposalId,
    Term,
};
use solder_core::raft::{Envelope, Message, Options, RejectReason, RelayMessage, RelayRequest};

use crate::raft::board::{Board, Disk, Store};

const HELD_BYTES_MAX: u64 = 4_000;

#[test]
fn invalid_messages_are_tolerated() {
    arbtest::arbtest(|u| {
        let mut board = board(u)?;
        for _ in 0..u.int_in_range(1..=60)? {
            match u.int_in_range(0..=9)? {
                0 => (0..u.int_in_range(1..=12)?).for_each(|_| board.node.tick()),
                1 => {
                    board.node.propose(proposal(u)?, Bytes::from(vec![0; u.int_in_range(0..=300)?]))
                }
                2 => board.node.read_index(proposal(u)?),
                3 => board.node.change_members(proposal(u)?, change(u)?, Bytes::new()),
                _ => board.node.step(envelope(u, &board)?),
            }
            if u.ratio(2, 3)? {
                settle(&mut board);
            }
            check_bounds(&board);
        }
        Ok(())
    })
    .budget_ms(3_000);
}

/// A voter, a learner, or a node without a cluster, with a log of a few terms.
fn board(u: &mut Unstructured) -> Result<Board> {
    let mut initial = Membership::from_voters((1..=u.int_in_range(1..=4)?).map(NodeId));
    if u.ratio(1, 6)? {
        initial = Membership::default();
    }
    let mut disk = Disk { store: Store { initial, history: Vec::new() }, ..Disk::default() };
    let mut term = 1;
    for index in 1..=u.int_in_range(0..=8)? {
        term += u.int_in_range(0..=1)?;
        disk.entries.push(Entry { id: EntryId::new(term, index), payload: Payload::Empty });
    }
    disk.hard_state.term = Term(term);
    Ok(Board::boot(options(), disk, u.arbitrary()?))
}

fn options() -> Options {
    Options {
        id: NodeId(1),
        election_ticks: 4,
        heartbeat_ticks: 1,
        append_bytes_max: 400,
        window_bytes: 800,
        uncommitted_bytes_max: HELD_BYTES_MAX / 2,
        tail_bytes_max: 1_000,
        lag_bytes_max: 1_000,
        apply_bytes_max: HELD_BYTES_MAX / 2,
        reads_max: 4,
        relay_fanout: 2,
        relay_check_ticks: 40,
        relay_busy_entries: 2,
        bugs: Bugs::default(),
    }
}

fn settle(board: &mut Board) {
    for _ in 0..20 {
        while board.node.has_ready() {
            board.ready();
        }
        let (_, ticket) = board.sync(usize::MAX);
        if let Some(ticket) = ticket {
            board.node.persisted(ticket);
        }
        board.apply(usize::MAX);
    }
    assert!(
        !board.node.has_ready(),
        "the node creates work without end: {:?}",
        board.node.status()
    );
}

fn check_bounds(board: &Board) {
    let status = board.node.status();
    let held = status.last.index.0 - status.applied.0.min(status.durable.0);
    // Empty entries do not count against the limits. There are at most 60 rounds of them.
    assert!(held < 2_000, "{held} entries held: {status:?}");
    assert!(
        status.durable <= status.last.index && status.commit <= status.last.index,
        "{status:?}"
    );
    assert!(status.applied <= status.commit, "{status:?}");
}

/// Mostly close to a valid value, so that it passes the first check, and sometimes far from it.
fn near(u: &mut Unstructured, value: u64) -> Result<u64> {
    Ok(match u.int_in_range(0..=12)? {
        0 => u64::MAX - u.int_in_range(0..=2)?,
        1 => u.arbitrary()?,
        2 => u.int_in_range(0..=3)?,
        _ => value.saturating_add(u.int_in_range(0..=4)?).saturating_sub(2),
    })
}

fn proposal(u: &mut Unstructured) -> Result<ProposalId> {
    Ok(ProposalId { origin: NodeId(u.int_in_range(0..=5)?), number: u.int_in_range(0..=9)? })
}

fn change(u: &mut Unstructured) -> Result<MembershipChange> {
    let id = NodeId(u.int_in_range(0..=6)?);
    Ok(match u.int_in_range(0..=4)? {
        0 => MembershipChange::AddVoter(id),
        1 => MembershipChange::AddLearner(id),
        2 => MembershipChange::Promote(id),
        3 => MembershipChange::Demote(id),
        _ => MembershipChange::Remove(id),
    })
}

fn envelope(u: &mut Unstructured, board: &Board) -> Result<Envelope> {
    let term = Term(near(u, board.node.term().0)?);
    let from = NodeId(u.int_in_range(0..=6)?);
    let to = NodeId(if u.ratio(1, 20)? { 2 } else { 1 });
    Ok(Envelope { from, to, term, message: message(u, board)? })
}

fn message(u: &mut Unstructured, board: &Board) -> Result<Message> {
    let last = board.node.last();
    let index = Index(near(u, last.index.0)?);
    let id = EntryId { term: Term(near(u, last.term.0)?), index };
    let (pre, yes) = (u.arbitrary()?, u.arbitrary()?);
    Ok(match u.int_in_range(0..=24)? {
        0 => Message::VoteRequest { pre, last: id, transfer: yes },
        1 => Message::VoteResponse { pre, granted: yes },
        2..=4 => append(u, board)?,
        5 => Message::AppendAccepted { matched: index },
        6 => Message::AppendRejected {
            prev: Index(near(u, last.index.0)?),
            hint: id,
            catching_up: yes,
        },
        7 => Message::Heartbeat { commit: index, round: near(u, 1)? },
        8 => Message::HeartbeatAck { round: near(u, 1)?, has_room: yes },
        9 => Message::Propose {
            id: proposal(u)?,
            data: Bytes::from(vec![0; u.int_in_range(0..=500)?]),
        },
        10 => Message::ChangeMembers { id: proposal(u)?, change: change(u)?, info: Bytes::new() },
        11 => Message::ReadIndex { id: proposal(u)? },
        12 => Message::ReadIndexAt { id: proposal(u)?, index },
        13 => Message::Refuse {
            id: proposal(u)?,
            reason: RejectReason::NotLeader,
            is_certain: u.arbitrary()?,
        },
        14 => Message::TimeoutNow,
        15 => Message::DiskFull,
        16 => Message::RolledBack { last: id, catching_up: yes },
        17 => Message::ProbeRequest { last: id },
        18 => Message::CommitUpdate { commit: index },
        19 => Message::Alive { has_room: yes },
        _ => Message::Relay(relay(u, board, index)?),
    })
}

fn relay(u: &mut Unstructured, board: &Board, index: Index) -> Result<RelayMessage> {
    let (number, other) = (near(u, 1)?, NodeId(u.int_in_range(0..=6)?));
    let request = RelayRequest { assignment: number, responses: near(u, 0)? };
    Ok(match (u.int_in_range(0..=7)?, append(u, board)?) {
        (0 | 1, _) => RelayMessage::Assign { number, source: u.ratio(4, 5)?.then_some(other) },
        (2, _) => RelayMessage::Position { number, is_fed: u.arbitrary()?, commit: index },
        (3, _) => RelayMessage::Want { request, after: index },
        (4 | 5, Message::Append { prev, entries, .. }) => RelayMessage::Entries {
            request,
            leader: board.node.leader().unwrap_or(other),
            silent_ticks: near(u, 0)? as u32,
            prev,
            entries,
        },
        (6, _) => RelayMessage::End { number },
        _ => RelayMessage::Silent { number, learner: other },
    })
}

fn append(u: &mut Unstructured, board: &Board) -> Result<Message> {
    let prev_index = Index(near(u, board.node.last().index.0)?);
    let known = board.node.term_at(prev_index).unwrap_or_default();
    let prev = EntryId {
        term: if u.ratio(4, 5)? { known } else { Term(near(u, known.0)?) },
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
    Ok(Message::Append { prev, entries, commit: Index(near(u, prev_index.0)?) })
}

fn payload(u: &mut Unstructured) -> Result<Payload> {
    Ok(match u.int_in_range(0..=5)? {
        0 => Payload::Empty,
        1 => Payload::Membership { id: proposal(u)?, change: change(u)?, info: Bytes::new() },
        _ => Payload::Command {
            id: proposal(u)?,
            data: Bytes::from(vec![0; u.int_in_range(0..=900)?]),
        },
    })
}

/// A correct leader never replaces entries that it has sent in the same term.
#[test]
fn a_leader_that_shortens_the_log_cannot_commit_past_its_end() {
    let mut board = Board::new(options(), Membership::from_voters([NodeId(1), NodeId(2)]), 1);
    let append = |term, count| {
        let entries = (1..=count)
            .map(|index| Entry { id: EntryId::new(term, index), payload: Payload::Empty });
        Message::Append { prev: EntryId::default(), entries: entries.collect(), commit: Index(0) }
    };
    for message in [append(5, 3), append(6, 1), Message::Heartbeat { commit: Index(3), round: 1 }] {
        board.node.step(Envelope { from: NodeId(2), to: NodeId(1), term: Term(7), message });
        settle(&mut board);
    }
    assert_eq!((board.node.last(), board.node.status().commit), (EntryId::new(6, 1), Index(0)));
}

/// A disk that is full for days writes nothing, while the leader continues to send requests.
#[test]
fn a_blocked_disk_does_not_fill_the_memory() {
    const TICKETS_MAX: usize = 1024;
    let mut board = Board::new(options(), Membership::from_voters([NodeId(1), NodeId(2)]), 1);
    let follower = board.node.id();
    let say = |board: &mut Board, message| {
        board.node.step(Envelope { from: NodeId(2), to: follower, term: Term(7), message });
        while board.node.has_ready() {
            board.ready();
        }
    };
    let entry = Entry { id: EntryId::new(7, 1), payload: Payload::Empty };
    let append =
        Message::Append { prev: EntryId::default(), entries: vec![entry], commit: Index(0) };
    for _ in 0..10 * TICKETS_MAX {
        say(&mut board, append.clone());
    }
    assert!(board.writing.len() <= TICKETS_MAX, "{} writes under way", board.writing.len());
    let (leave, ticket) = board.sync(usize::MAX);
    assert!(
        leave
            .iter()
            .all(|envelope| envelope.message == Message::AppendAccepted { matched: Index(1) })
    );
    board.node.persisted(ticket.expect("something was written"));
    say(&mut board, append);
    assert_eq!((board.node.durable(), board.writing.len()), (Index(1), 0), "all is well again");
}
