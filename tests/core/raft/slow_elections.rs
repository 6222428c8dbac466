//! Measures elections in virtual time, with slow disks and lost messages. A message takes one tick,
//! which is 100 ms with the default timeouts.

use std::mem;

use solder_base::types::{Bytes, NodeId, ProposalId};
use solder_raft::{Envelope, Message, Node, Notice, Role};
use test_support::random;

use super::relay::cluster::{ELECTION_TICKS, options};
use super::sim_node::{ALL, Disk, SimNode, voters};

struct Board {
    node: SimNode,
    sync_ticks: u32,
    /// When the running sync ends, and how many writes it covers.
    sync: Option<(u32, usize)>,
    is_isolated: bool,
}

impl Board {
    /// Like the WAL thread, syncs all waiting writes together. Returns the released messages.
    fn run_disk(&mut self, now: u32) -> Vec<Envelope> {
        let writes = &self.node.unsynced;
        if self.sync.is_none() && !writes.is_empty() {
            let has_data = writes.iter().any(|write| {
                write.persist.hard_state.is_some() || !write.persist.entries.is_empty()
            });
            let ticks = if has_data { self.sync_ticks } else { 0 };
            self.sync = Some((now + ticks, writes.len()));
        }

        match self.sync.take_if(|(ends_at, _)| *ends_at <= now) {
            Some((_, count)) => self.node.sync(count),
            None => Vec::new(),
        }
    }
}

#[derive(Default)]
struct TimedCluster {
    boards: Vec<Board>,
    now: u32,
    in_flight: Vec<Envelope>,
    notices: Vec<Notice>,
    /// Pre-votes succeed, but elections fail.
    loses_votes: bool,
    /// Boards grant pre-votes even while they sync a vote, like version 0.3.
    grants_all_pre_votes: bool,
}

impl TimedCluster {
    /// Returns a cluster with a stable leader, and that leader.
    fn start(size: u64, seed: u64) -> (TimedCluster, usize) {
        let mut cluster = TimedCluster::default();
        for id in 1..=size {
            let node = SimNode::start(options(NodeId(id)), Disk::new(voters(size)), seed * 10 + id);
            cluster.boards.push(Board { node, sync_ticks: 0, sync: None, is_isolated: false });
        }

        let leader = cluster.expect_stable_leader(20 * ELECTION_TICKS);
        (cluster, leader)
    }

    fn raft(&mut self, board: usize) -> &mut Node {
        &mut self.boards[board].node.raft
    }

    fn run(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now += 1;
            for envelope in mem::take(&mut self.in_flight) {
                self.deliver(envelope);
            }

            for board in &mut self.boards {
                board.node.raft.tick();
                let ready = board.node.ready();
                board.node.apply(ALL);
                self.notices.extend(ready.notices);
                self.in_flight.extend(ready.send);
                self.in_flight.extend(board.run_disk(self.now));
            }
        }
    }

    fn deliver(&mut self, envelope: Envelope) {
        let Envelope { from, to, term, .. } = envelope;
        let [sender, receiver] = [from, to].map(|id| id.0 as usize - 1);
        if self.boards[sender].is_isolated || self.boards[receiver].is_isolated {
            return;
        }

        match envelope.message {
            Message::VoteResponse { pre: false, .. } if self.loses_votes => {}
            Message::VoteRequest { pre: true, .. } if self.grants_all_pre_votes => {
                let message = Message::VoteResponse { pre: true, granted: true };
                self.in_flight.push(Envelope { from: to, to: from, term, message });
            }
            _ => self.raft(receiver).step(envelope),
        }
        self.raft(receiver).check_invariants();
    }

    fn leader(&self) -> Option<usize> {
        let leads = |board: &Board| !board.is_isolated && board.node.raft.role() == Role::Leader;
        self.boards.iter().position(leads)
    }

    /// Asserts that a leader is elected in time, commits its log, and stays.
    #[track_caller]
    fn expect_stable_leader(&mut self, ticks_max: u32) -> usize {
        let deadline = self.now + ticks_max;
        while self.leader().is_none() && self.now < deadline {
            self.run(1);
        }
        // A rival's request may still be on its way.
        self.run(ELECTION_TICKS);
        let leader = self.leader().expect("a leader is elected in time");
        let term = self.raft(leader).term();

        self.run(30 * ELECTION_TICKS);
        let status = self.raft(leader).status();
        assert_eq!((status.role, status.term), (Role::Leader, term));
        assert_eq!(status.commit, status.last.index);
        leader
    }

    /// Isolates the leader, after an entry that all boards but `lagging` have received.
    fn fail_leader(&mut self, leader: usize, lagging: Option<usize>) {
        if let Some(lagging) = lagging {
            self.boards[lagging].is_isolated = true;
            self.raft(leader).propose(ProposalId::default(), Bytes::new());
            self.run(2);
            self.boards[lagging].is_isolated = false;
        }
        self.boards[leader].is_isolated = true;
    }
}

/// Isolates the leader and as many others as the quorum allows. The survivors have random disks and
/// logs. Returns the cluster, and the duration of the slowest sync.
fn fail_with_slow_survivors(seed: u64) -> (TimedCluster, u32) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let size = if rng.bool() { 3 } else { 5 };
    let (mut cluster, leader) = TimedCluster::start(size as u64, seed);

    let slow_ticks = if rng.bool() { 40 } else { 80 };
    for board in &mut cluster.boards {
        board.sync_ticks = if rng.bool() { slow_ticks } else { 0 };
    }
    cluster.fail_leader(leader, rng.bool().then_some((leader + rng.usize(1..3)) % size));
    if size == 5 {
        cluster.boards[(leader + 4) % size].is_isolated = true;
    }
    (cluster, slow_ticks)
}

#[test]
fn slow_disks_delay_an_election_by_a_few_syncs() {
    let mut durations = Vec::new();
    for seed in random::seeds(0..300) {
        let (mut cluster, slow_ticks) = fail_with_slow_survivors(seed);
        let failed_at = cluster.now;

        // Split votes have no bound, so this limit is generous. A rival can still replace a leader
        // whose first messages have not arrived.
        let mut led_ticks = 0;
        while led_ticks < ELECTION_TICKS && cluster.now < failed_at + 15 * slow_ticks {
            cluster.run(1);
            led_ticks = if cluster.leader().is_some() { led_ticks + 1 } else { 0 };
        }
        durations.push((cluster.now - led_ticks - failed_at).div_ceil(slow_ticks));
        cluster.expect_stable_leader(0);
    }

    // A running sync, the candidate's sync, the voter's sync, and the timeout.
    let slower = durations.iter().filter(|&&syncs| syncs > 4).count();
    assert!(slower <= durations.len().div_ceil(20), "syncs per election: {durations:?}");
}

#[test]
fn the_timeout_grows_until_a_slow_vote_arrives() {
    for seed in random::seeds(0..30) {
        let (mut cluster, leader) = TimedCluster::start(3, seed);
        cluster.grants_all_pre_votes = true;
        cluster.boards[(leader + 1) % 3].sync_ticks = 80;

        cluster.fail_leader(leader, None);

        cluster.expect_stable_leader(50 * ELECTION_TICKS);
    }
}

#[test]
fn failed_elections_and_partitions_do_not_delay_recovery() {
    for seed in random::seeds(0..60) {
        let (mut cluster, leader) = TimedCluster::start(3, seed);
        let survivor = (leader + 1) % 3;
        cluster.fail_leader(leader, Some(survivor));
        cluster.loses_votes = true;
        cluster.run(100 * ELECTION_TICKS);
        cluster.boards[survivor].is_isolated = true;
        cluster.run(seed as u32 % 60 * ELECTION_TICKS);

        cluster.loses_votes = false;
        cluster.boards[survivor].is_isolated = false;

        cluster.expect_stable_leader(2 * ELECTION_TICKS);
    }
}

#[test]
fn the_timeout_is_capped_and_a_stable_leader_resets_it() {
    let (mut cluster, leader) = TimedCluster::start(3, 0);
    let [candidate, voter] = [1, 2].map(|offset| (leader + offset) % 3);
    let count_elections = |cluster: &mut TimedCluster, timeouts: u32| {
        let before = cluster.raft(candidate).term();
        cluster.run(timeouts * ELECTION_TICKS);
        cluster.raft(candidate).term().0 - before.0
    };

    cluster.fail_leader(leader, Some(voter));
    cluster.loses_votes = true;
    let elections = count_elections(&mut cluster, 320);
    assert!((10..=23).contains(&elections), "{elections} elections");

    cluster.loses_votes = false;
    assert_eq!(cluster.expect_stable_leader(2 * ELECTION_TICKS), candidate);

    // The same board loses its quorum, and must campaign again.
    cluster.fail_leader(candidate, Some(voter));
    cluster.run(3 * ELECTION_TICKS);
    cluster.boards[candidate].is_isolated = false;
    cluster.loses_votes = true;
    assert!(count_elections(&mut cluster, 5) >= 2);
}

#[test]
fn only_a_leader_that_times_out_and_returns_is_reported() {
    let (mut cluster, first) = TimedCluster::start(3, 0);

    // Neither a stalled disk nor a transfer is a failure.
    cluster.boards[first].sync_ticks = 75;
    cluster.raft(first).propose(ProposalId::default(), Bytes::new());
    assert_eq!(cluster.expect_stable_leader(0), first);
    cluster.boards[first].sync_ticks = 0;
    cluster.raft(first).transfer_leader(None).unwrap();
    let second = cluster.expect_stable_leader(0);

    cluster.fail_leader(second, None);
    cluster.run(30);
    assert_eq!(cluster.notices, []);

    cluster.boards[second].is_isolated = false;
    cluster.run(ELECTION_TICKS);
    let notices = &cluster.notices[..];
    assert!(
        matches!(notices, [Notice::LeaderWasSilent { silent_ticks: 30..40 }, ..]),
        "{notices:?}"
    );
}
