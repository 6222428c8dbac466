//! Tests how committed entries are relayed to learners.
//!
//! To take load off the leader, each learner gets its entries from another member, its *source*,
//! which *feeds* it. The sources form a tree with the leader at the root. If anything goes wrong,
//! the learner falls back to the leader. `tests/core/simulation` covers relaying under random faults.
//!
//! `RelayCluster::start` numbers the voters from 1 and then the learners, elects node 1, and runs
//! until all learners have their sources. Messages arrive immediately, and time passes only in
//! `tick`. A source feeds at most `FANOUT` (8) learners. `depth` is the most hops from the leader
//! to any member.
//!
//! The election timeout is `ELECTION_TICKS` (10). Every `CHECK_TICKS` (150), the leader makes a
//! *periodic check*: it asks each learner that has a source for its commit index. Unless a comment
//! names a deadline, a wait for a multiple of these times just lets the cluster settle.

pub(super) mod cluster;

use std::collections::BTreeSet;

use solder_base::types::{EntryId, Error, Index, MembershipChange, NodeId, ProposalId};
use solder_raft::{Envelope, Message, PeerMemory, RelayMessage};

use self::cluster::{CHECK_TICKS, ELECTION_TICKS, FANOUT, LEADER, RelayCluster, Size};
use super::sim_node::empty_entry;

/// The first learner in a cluster of three voters.
const LEARNER: u64 = 4;
/// A tick that commits this many entries is busy, with the options of `RelayCluster`.
const BUSY: usize = 5;
const IDLE: usize = 0;
/// The only entry in the log of a new cluster.
const FIRST_ENTRY: EntryId = EntryId::new(1, 1);

#[test]
fn leader_sends_to_only_two_peers_with_a_hundred_learners() {
    for voters in [1, 3] {
        let mut cluster = RelayCluster::start(Size { voters, learners: 100 });
        cluster.sent.clear();

        cluster.commit_entries(1);
        cluster.tick(2 * ELECTION_TICKS);

        let from_leader = cluster.sent.iter().filter(|envelope| envelope.from.0 == LEADER);
        let receivers: BTreeSet<u64> = from_leader.map(|envelope| envelope.to.0).collect();
        // With three voters, 2 and 3 are the followers. A sole voter feeds two learners in their
        // place. These two feed 16 learners, which feed all others, so the depth is 3.
        assert_eq!(receivers, BTreeSet::from([2, 3]));
        assert_none_lagging(&cluster);
        assert_eq!(cluster.depth(), 3);
        for id in cluster.ids() {
            assert!(cluster.fed_by(id).len() <= FANOUT);
        }

        // The periodic check still tells the leader where each learner is.
        cluster.tick(CHECK_TICKS);
        for status in cluster.node(LEADER).replication_statuses() {
            assert_eq!(Some(status.source.0), cluster.source_of(status.id.0));
            assert_eq!(status.behind, Some(0));
            assert!(status.age_ticks < CHECK_TICKS.into());
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum SourceFault {
    Isolated,
    PartitionedFromLeader,
    DiskBlocked,
    Corrupt,
    DiskFull,
    Removed,
}

#[test]
fn learners_leave_a_faulty_source() {
    use SourceFault::*;
    const SOURCE: u64 = 2;

    for fault in [Isolated, PartitionedFromLeader, DiskBlocked, Corrupt, DiskFull, Removed] {
        let mut cluster = RelayCluster::start(Size { voters: 3, learners: 24 });
        assert_eq!(cluster.fed_by(SOURCE).len(), FANOUT);

        match fault {
            Isolated => cluster.isolate(SOURCE),
            PartitionedFromLeader => cluster.partition(SOURCE, &[LEADER]),
            DiskBlocked => cluster.blocked_disk = Some(SOURCE),
            Corrupt => cluster.node_mut(SOURCE).store_damaged(),
            DiskFull => cluster.node_mut(SOURCE).set_has_space(false),
            Removed => cluster.change_members(MembershipChange::Remove(NodeId(SOURCE))),
        }
        cluster.commit_entries(1);
        cluster.tick(ELECTION_TICKS);

        // Within one election timeout, only the source itself is still affected.
        assert!(cluster.fed_by(SOURCE).is_empty(), "{fault:?}");
        assert!(cluster.lagging().iter().all(|&id| id == SOURCE), "{fault:?}");

        // Later, all learners have new sources, and the leader feeds only voters.
        cluster.tick(4 * CHECK_TICKS);
        assert!(cluster.fed_by(LEADER).iter().all(|&id| id < LEARNER), "{fault:?}");
    }
}

#[test]
fn tree_becomes_shallow_again_when_a_source_returns() {
    // Two followers can feed 16 learners directly, but one cannot.
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 16 });
    cluster.isolate(2);
    cluster.tick(CHECK_TICKS);
    assert_eq!(cluster.depth(), 3);

    cluster.heal();
    // Healing does not simulate a reconnection, so report the handshake here. It makes the leader
    // forget that node 2 failed as a source.
    cluster.node_mut(LEADER).on_handshake(NodeId(2), PeerMemory::NONE);
    cluster.tick(2 * CHECK_TICKS);

    assert_eq!(cluster.depth(), 2);
}

#[test]
fn leader_and_learner_both_notice_a_partition() {
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 2 });
    cluster.isolate(4);
    cluster.partition(5, &[LEADER]);
    cluster.commit_entries(1);

    cluster.tick(3 * ELECTION_TICKS);
    // Learner 4 is isolated, so both sides notice within a few election timeouts.
    assert!(!cluster.node(LEADER).is_responsive(NodeId(4)));
    assert_eq!(cluster.node(4).leader(), None);

    // Learner 5 still reaches its source, so only the periodic check reveals its partition.
    cluster.tick(CHECK_TICKS + 3 * ELECTION_TICKS);
    assert!(!cluster.node(LEADER).is_responsive(NodeId(5)));
    assert_eq!(cluster.node(5).leader(), None);

    // The leader's status of learner 4 is older than a check interval, because the learner has not
    // responded since.
    let statuses = cluster.node(LEADER).replication_statuses();
    let isolated = statuses.iter().find(|status| status.id == NodeId(4)).unwrap();
    assert!(isolated.age_ticks > CHECK_TICKS.into());
}

#[test]
fn learner_that_reaches_only_the_leader_never_lags() {
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 1 });
    cluster.partition(LEARNER, &[2, 3]);
    cluster.tick(ELECTION_TICKS);

    // The leader's attempts to assign a source must not interrupt replication.
    for _ in 0..2 * CHECK_TICKS {
        cluster.commit_entries(1);
        assert_none_lagging(&cluster);
        cluster.tick(1);
    }
}

#[test]
fn learner_returns_to_the_leader_before_its_promotion() {
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 1 });
    let promotion = MembershipChange::Promote(NodeId(LEARNER));

    // A learner must return from its source to the leader before it can be promoted. So the first
    // attempt is rejected, and makes the leader feed the learner directly.
    cluster.change_members(promotion);
    cluster.tick(3 * ELECTION_TICKS);
    assert_eq!(cluster.node(LEARNER).membership().voters.len(), 3);
    assert_eq!(cluster.source_of(LEARNER), Some(LEADER));

    // The second attempt succeeds, so `errors` has only the rejection of the first.
    cluster.change_members(promotion);
    cluster.tick(3 * ELECTION_TICKS);
    assert_eq!(cluster.node(LEARNER).membership().voters.len(), 4);
    assert_eq!(cluster.source_of(LEARNER), Some(LEADER));
    assert_eq!(cluster.errors, [Error::MembershipBusy]);
}

#[test]
fn learner_rejects_relayed_entries_after_a_gap() {
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 1 });

    // The learner's log ends at index 1, so it cannot append an entry that follows index 5. It
    // falls back to the leader. A gap does not prove that the logs differ, so it is no conflict.
    relay_entry_after(&mut cluster, EntryId { index: Index(5), ..FIRST_ENTRY });

    assert_eq!(cluster.node(LEARNER).last(), FIRST_ENTRY);
    assert_eq!(cluster.source_of(LEARNER), Some(LEADER));
    assert!(!cluster.node(LEARNER).has_history_conflict());
}

#[test]
fn learner_rejects_and_reports_a_source_with_a_different_log() {
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 1 });

    // Sources relay only committed entries, so another term at index 1 means that one log is wrong.
    let first_entry_with_wrong_term = EntryId::new(0, 1);
    relay_entry_after(&mut cluster, first_entry_with_wrong_term);

    assert_eq!(cluster.node(LEARNER).last(), FIRST_ENTRY);
    assert_eq!(cluster.source_of(LEARNER), None);
    assert!(cluster.node(LEARNER).has_history_conflict());
}

#[test]
fn learner_applies_immediately_and_writes_once_per_tick() {
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 1 });

    cluster.commit_entries(5);
    // The five entries follow `FIRST_ENTRY`. `durable` is the last index synced to disk.
    assert_eq!(cluster.node(LEARNER).applied_index(), Index(6));
    assert_eq!(cluster.node(LEARNER).durable(), Index(1));

    cluster.tick(1);
    assert_eq!(cluster.node(LEARNER).applied_index(), Index(6));
    assert_eq!(cluster.node(LEARNER).durable(), Index(6));
}

#[test]
fn sources_batch_entries_under_sustained_load_in_a_large_cluster() {
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 17 });

    // A cluster is large if it has more than `2 * FANOUT` (16) learners. From the fourth busy tick
    // on, all 17 learners get their entries only at the end of the tick.
    for _ in 0..3 {
        assert_eq!(count_delayed_in_tick(&mut cluster, BUSY), 0);
    }
    assert_eq!(count_delayed_in_tick(&mut cluster, BUSY), 17);

    // One idle tick ends the batching.
    assert_eq!(count_delayed_in_tick(&mut cluster, IDLE), 0);
    assert_eq!(count_delayed_in_tick(&mut cluster, BUSY), 0);
}

/// 16 learners are one too few for the batching in the previous test.
#[test]
fn sources_never_batch_entries_in_a_small_cluster() {
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 16 });

    for entry_count in [BUSY, BUSY, BUSY, BUSY, IDLE, BUSY] {
        assert_eq!(count_delayed_in_tick(&mut cluster, entry_count), 0);
    }
}

#[test]
fn source_relays_a_burst_that_exceeds_its_log_tail() {
    let mut cluster = RelayCluster::start(Size { voters: 2, learners: 2 });

    // The log tail is the applied entries that a node keeps in memory for lagging peers. The
    // fixture limits it to 100,000 bytes. The source must keep more until its learners have them.
    for _ in 0..4 {
        cluster.node_mut(LEADER).propose(ProposalId::default(), vec![0; 60_000].into());
    }
    cluster.stabilize();

    assert_none_lagging(&cluster);
    // The leader feeds only the other voter, so no learner had to fall back to the leader.
    assert_eq!(cluster.fed_by(LEADER), [2]);
}

#[test]
fn learners_get_sources_again_soon_after_short_partitions() {
    let mut cluster = RelayCluster::start(Size { voters: 3, learners: 2 });

    for _ in 0..2 {
        cluster.partition(4, &[2, 3]);
        cluster.partition(5, &[2, 3]);
        cluster.tick(ELECTION_TICKS);
        assert_eq!(cluster.fed_by(LEADER), [2, 3, 4, 5]);

        cluster.heal();
        cluster.tick(5 * ELECTION_TICKS);
        assert_eq!(cluster.fed_by(LEADER), [2, 3]);
    }
}

#[track_caller]
fn assert_none_lagging(cluster: &RelayCluster) {
    let lagging = cluster.lagging();
    assert!(lagging.is_empty(), "these members lag behind the leader: {lagging:?}");
}

/// Commits entries and then ticks. Returns how many members got the entries only with the tick.
fn count_delayed_in_tick(cluster: &mut RelayCluster, entry_count: usize) -> usize {
    cluster.commit_entries(entry_count);
    let delayed = cluster.lagging().len();

    cluster.tick(1);
    assert_none_lagging(cluster);
    delayed
}

/// Responds to the learner's pending request in place of its source, with an entry after `prev`.
fn relay_entry_after(cluster: &mut RelayCluster, prev: EntryId) {
    let pending = cluster.sent.iter().rfind(|envelope| envelope.from.0 == LEARNER).unwrap();
    let Envelope { from: learner, to: source, term, .. } = *pending;
    let Message::Relay(RelayMessage::Want { request, .. }) = pending.message else {
        panic!("the learner is not waiting for entries: {pending:?}");
    };

    let message = Message::Relay(RelayMessage::Entries {
        request,
        leader: NodeId(LEADER),
        // The source claims that it has just heard from the leader.
        silent_ticks: 0,
        prev,
        entries: vec![empty_entry(EntryId { term, index: prev.index.next() })],
    });
    cluster.node_mut(LEARNER).step(Envelope { from: source, to: learner, term, message });
    cluster.stabilize();
}
