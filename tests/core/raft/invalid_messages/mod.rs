//! A Raft node must not panic or use unbounded memory, even if its peers violate the protocol.
//!
//! Each test runs one real node, and makes up the messages of its peers. A Raft node does no I/O.
//! It returns its work as a `Ready`: a write for the disk, messages to send, and committed entries
//! to apply. `SimNode` queues the writes in `unsynced` until `sync`, and the entries until `apply`.
//! `EntryId::new` takes a term and an index.

mod generate;

use arbtest::arbitrary::{Result, Unstructured};
use solder_base::types::{Bugs, Bytes, EntryId, Index, Membership, NodeId, Term};
use solder_raft::{Envelope, Message, Options};

use super::sim_node::{ALL, Disk, SimNode, empty_entry, voters};

const NODE: NodeId = NodeId(1);
const LEADER: NodeId = NodeId(2);
const LEADER_TERM: u64 = 7;

#[test]
#[ignore = "slow"]
fn tolerates_arbitrary_messages() {
    arbtest::arbtest(|u| {
        let mut node = random_node(u)?;
        for _ in 0..u.int_in_range(1..=60)? {
            give_random_input(u, &mut node)?;

            // Sometimes the disk and the store lag behind.
            if u.ratio(2, 3)? {
                stabilize(&mut node);
            }
            assert_memory_is_bounded(&node);
        }
        Ok(())
    })
    .budget_ms(3_000);
}

#[test]
fn does_not_commit_past_the_end_of_a_truncated_log() {
    let mut node = new_follower();

    // The leader replaces three entries with one, all in the same term. No correct leader does
    // that.
    receive(&mut node, append(&[EntryId::new(5, 1), EntryId::new(5, 2), EntryId::new(5, 3)]));
    stabilize(&mut node);
    receive(&mut node, append(&[EntryId::new(6, 1)]));
    stabilize(&mut node);

    receive(&mut node, Message::Heartbeat { commit: Index(3), round: 1 });
    stabilize(&mut node);

    // The heartbeat commits index 3, which the log no longer has, so the node commits nothing.
    assert_eq!(node.raft.last(), EntryId::new(6, 1));
    assert_eq!(node.raft.status().commit, Index(0));
}

/// A full disk may sync nothing for days, while the leader keeps resending its entries.
#[test]
fn limits_pending_writes_while_the_disk_is_blocked() {
    /// The most unsynced writes that a node may have requested.
    const PENDING_WRITES_MAX: usize = 1024;
    let mut node = new_follower();
    let message = append(&[EntryId::new(LEADER_TERM, 1)]);

    for _ in 0..10 * PENDING_WRITES_MAX {
        receive(&mut node, message.clone());
    }
    assert!(node.unsynced.len() <= PENDING_WRITES_MAX, "{} pending writes", node.unsynced.len());

    // When the disk recovers, the node acknowledges the entry and needs no further writes.
    for response in node.sync(ALL) {
        assert_eq!(response.message, Message::AppendAccepted { matched: Index(1) });
    }
    receive(&mut node, message);
    assert_eq!(node.raft.durable(), Index(1));
    assert!(node.unsynced.is_empty());
}

/// Starts an empty node in a cluster whose other voter is `LEADER`.
fn new_follower() -> SimNode {
    let seed = 1;
    SimNode::start(options(), Disk::new(voters(2)), seed)
}

/// Starts a voter, or a node that belongs to no cluster yet, with a short log of a few terms.
fn random_node(u: &mut Unstructured) -> Result<SimNode> {
    let members = voters(u.int_in_range(1..=4)?);
    let mut disk = Disk::new(if u.ratio(1, 6)? { Membership::default() } else { members });

    let mut term = 1;
    for index in 1..=u.int_in_range(0..=8)? {
        term += u.int_in_range(0..=1)?;
        disk.entries.push(empty_entry(EntryId::new(term, index)));
    }
    disk.hard_state.term = Term(term);

    let seed = u.arbitrary()?;
    Ok(SimNode::start(options(), disk, seed))
}

fn give_random_input(u: &mut Unstructured, node: &mut SimNode) -> Result<()> {
    let raft = &mut node.raft;
    match u.int_in_range(0..=9)? {
        0 => {
            for _ in 0..u.int_in_range(1..=12)? {
                raft.tick();
                raft.check_invariants();
            }
        }
        1 => raft.propose(generate::request_id(u)?, vec![0; u.int_in_range(0..=300)?].into()),
        2 => raft.read_index(generate::request_id(u)?),
        3 => {
            let request = generate::request_id(u)?;
            raft.change_members(request, generate::membership_change(u)?, Bytes::new());
        }
        _ => raft.step(generate::envelope(u, raft)?),
    }
    raft.check_invariants();
    Ok(())
}

fn assert_memory_is_bounded(node: &SimNode) {
    let status = node.raft.status();

    // The node must keep an entry in memory until it is both applied and durable. The bound is
    // generous because empty entries do not count towards the size limits.
    let in_memory = status.last.index.0 - status.applied.min(status.durable).0;
    assert!(in_memory < 2_000, "{in_memory} entries in memory: {status:?}");
}

/// Returns an Append that starts at the beginning of the log.
fn append(ids: &[EntryId]) -> Message {
    let entries = ids.iter().copied().map(empty_entry).collect();
    Message::Append { prev: EntryId::default(), entries, commit: Index(0) }
}

/// Delivers a message from the leader. The resulting writes are queued, but not synced.
fn receive(node: &mut SimNode, message: Message) {
    node.raft.step(Envelope { from: LEADER, to: NODE, term: Term(LEADER_TERM), message });
    node.raft.check_invariants();
    while node.raft.has_ready() {
        node.ready();
    }
}

/// Syncs and applies everything, and discards the node's messages. The node must become idle.
fn stabilize(node: &mut SimNode) {
    for _ in 0..20 {
        while node.raft.has_ready() {
            node.ready();
        }
        node.sync(ALL);
        node.apply(ALL);
    }
    assert!(!node.raft.has_ready(), "the node never becomes idle: {:?}", node.raft.status());
}

/// Returns options with limits so small that a few messages reach them.
fn options() -> Options {
    Options {
        id: NODE,
        election_ticks: 4,
        heartbeat_ticks: 1,
        power_cut_ticks: 600,
        append_bytes_max: 400,
        window_bytes: 800,
        uncommitted_bytes_max: 2_000,
        tail_bytes_max: 1_000,
        lag_bytes_max: 1_000,
        apply_bytes_max: 2_000,
        reads_max: 4,
        relay_fanout: 2,
        relay_check_ticks: 40,
        relay_busy_entries: 2,
        auto_repair: true,
        bugs: Bugs::default(),
    }
}
