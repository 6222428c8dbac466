//! Simulates a Raft cluster with random faults. Each step picks a running node and an action, and
//! reports the effects to the safety checker. The seed determines the whole run.
//!
//! A Raft node does no I/O. It returns its work as a `Ready`: a write for the disk, messages to
//! send, and committed entries to apply. `SimNode` queues writes and entries until a `Sync` or
//! `Apply` action. A `Flush` saves the node's store (its state machine) to its disk. A crash keeps
//! only the disk.
//!
//! A *catch-up* is Raft's snapshot transfer: the leader sends a copy of its store to a peer that
//! needs entries which the leader no longer has.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use solder_base::types::{Bugs, Bytes, Membership, MembershipChange, NodeId, Payload, ProposalId};
use solder_raft::{Envelope, Options, Role};

use super::network::Network;
use super::safety::{CheckResult, SafetyChecker};
use super::workload::{Action, Workload, random_options};
use crate::raft::sim_node::{Disk, SimNode, voters};

const RUNNING_NODES_MAX: usize = 7;

/// Once the faults stop, the cluster must commit a proposal within this many ticks.
const RECOVERY_TICKS_MAX: u32 = 600;
/// A leader change can lose that proposal, so it is repeated at this interval.
const RETRY_TICKS: u32 = 50;
/// Without faults, a tick has several rounds that deliver, sync and apply. The counts only need to
/// be generous: work that is left over continues in the next tick.
const ROUNDS_PER_TICK: u32 = 8;
const SYNCS_PER_ROUND: u32 = 4;

pub(super) struct RandomCluster {
    rng: Rng,
    workload: Workload,
    /// The options of all nodes, apart from the id.
    options: Options,
    nodes: BTreeMap<NodeId, SimNode>,
    /// The disks of the nodes that are not running. A restart moves a node back to `nodes`.
    crashed: BTreeMap<NodeId, Disk>,
    network: Network,
    /// The copies of the store that leaders have requested, as (sender, receiver).
    catch_ups: BTreeSet<(NodeId, NodeId)>,
    next_node_id: u64,
    last_request_number: u64,
    checker: SafetyChecker,
}

impl RandomCluster {
    pub(super) fn new(seed: u64, bugs: Bugs) -> RandomCluster {
        let mut rng = Rng::with_seed(seed);
        let workload = Workload::random(&mut rng);
        let options = random_options(&mut rng, bugs);
        let members = voters(workload.voter_count);

        let mut cluster = RandomCluster {
            rng,
            next_node_id: workload.voter_count + 1,
            network: Network::new(&workload),
            workload,
            options,
            nodes: BTreeMap::new(),
            crashed: BTreeMap::new(),
            catch_ups: BTreeSet::new(),
            last_request_number: 1,
            checker: SafetyChecker::default(),
        };
        for &id in &members.voters {
            cluster.start_node(id, Disk::new(members.clone()));
        }
        cluster
    }

    /// Performs one random action on a random node.
    pub(super) fn step(&mut self) -> CheckResult {
        let Some(id) = self.rng.choice(self.running_ids()) else {
            self.restart_random_node();
            return Ok(());
        };

        match self.workload.next_action(&mut self.rng) {
            Action::Deliver => self.deliver_some(),
            Action::Tick => self.node(id).raft.tick(),
            Action::Sync => self.sync_some(id),
            Action::Apply => self.apply_some(id)?,
            Action::Request => self.send_request(id),
            Action::Flush => self.node(id).flush(),
            Action::Crash => self.crash(id),
            Action::Restart => self.restart_random_node(),
            Action::Partition => self.partition(),
            Action::Heal => self.network.heal(),
            Action::Reconfigure => self.reconfigure(id),
            Action::CatchUp => self.advance_catch_up(),
        }
        self.poll_all()
    }

    /// Ends all faults. The cluster must then elect a leader, and apply a new entry on all members.
    pub(super) fn check_recovery(&mut self) -> CheckResult {
        self.network.heal();
        while !self.crashed.is_empty() {
            self.restart_random_node();
        }

        // Time is divided into periods of `RETRY_TICKS`. If there is a leader at the start of a
        // period, it gets one proposal, which all members must apply before the period ends.
        let mut proposal = None;
        for tick in 1..=RECOVERY_TICKS_MAX {
            self.tick_without_faults()?;
            let Some(leader) = self.newest_leader() else { continue };

            if tick % RETRY_TICKS == 0 && proposal.is_none() {
                let request = self.next_request_id(leader);
                self.node(leader).raft.propose(request, Bytes::from("probe"));
                proposal = Some(request);
            }
            if proposal.is_some_and(|request| self.is_applied_by_all(leader, request)) {
                return Ok(());
            }
            // Give up on this proposal, so that the next tick makes a new one.
            if (tick + 1) % RETRY_TICKS == 0 {
                proposal = None;
            }
        }

        let statuses: Vec<_> = self.nodes.values().map(|node| node.raft.status()).collect();
        Err(format!("the cluster did not recover: {statuses:#?}"))
    }

    fn node(&mut self, id: NodeId) -> &mut SimNode {
        self.nodes.get_mut(&id).unwrap()
    }

    fn running_ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    fn start_node(&mut self, id: NodeId, disk: Disk) {
        let options = Options { id, ..self.options.clone() };
        self.nodes.insert(id, SimNode::start(options, disk, self.rng.u64(..)));
    }

    fn next_request_id(&mut self, origin: NodeId) -> ProposalId {
        self.last_request_number += 1;
        ProposalId { origin, number: self.last_request_number }
    }

    fn deliver_some(&mut self) {
        for envelope in self.network.take_some(&mut self.rng) {
            self.deliver(envelope);
        }
    }

    fn deliver(&mut self, envelope: Envelope) {
        if let Some(receiver) = self.nodes.get_mut(&envelope.to) {
            receiver.raft.step(envelope);
            receiver.raft.check_invariants();
        }
    }

    fn sync_some(&mut self, id: NodeId) {
        let count = 1 + self.rng.usize(..4);
        let released = self.node(id).sync(count);
        self.network.send(released);
    }

    fn apply_some(&mut self, id: NodeId) -> CheckResult {
        let count = 1 + self.rng.usize(..8);
        for entry in self.nodes[&id].unapplied.iter().take(count) {
            self.checker.check_applied(entry)?;
        }
        self.node(id).apply(count);
        Ok(())
    }

    fn send_request(&mut self, id: NodeId) {
        let request = self.next_request_id(id);
        if self.rng.bool() {
            let data = Bytes::from(vec![7; self.rng.usize(..200)]);
            self.node(id).raft.propose(request, data);
        } else {
            self.checker.begin_read(request);
            self.node(id).raft.read_index(request);
        }
    }

    fn reconfigure(&mut self, id: NodeId) {
        let is_leader_transfer = self.rng.u32(..4) == 0;
        if is_leader_transfer {
            // This fails unless the node is the leader and has a voter to transfer to.
            let any_voter = None;
            let _ = self.node(id).raft.transfer_leader(any_voter);
            return;
        }

        let request = self.next_request_id(id);
        if let Some(change) = self.random_membership_change(id) {
            self.node(id).raft.change_members(request, change, Bytes::new());
        }
    }

    /// Picks a change that fits the membership known to `id`. If it adds a learner, starts that
    /// node.
    fn random_membership_change(&mut self, id: NodeId) -> Option<MembershipChange> {
        let membership = self.nodes[&id].raft.membership();
        let members: Vec<NodeId> = membership.members().collect();
        let member = self.rng.choice(members);
        let learner = self.rng.choice(&membership.learners).copied();

        let roll = self.rng.u32(..10);
        match roll {
            0..3 => self.start_new_node().map(MembershipChange::AddLearner),
            3..7 => learner.map(MembershipChange::Promote),
            _ => {
                let member = member?;
                if self.rng.bool() {
                    Some(MembershipChange::Demote(member))
                } else if roll >= 8 {
                    Some(MembershipChange::Remove(member))
                } else {
                    None
                }
            }
        }
    }

    /// Starts a node that knows no members yet, unless too many nodes are running.
    fn start_new_node(&mut self) -> Option<NodeId> {
        if self.nodes.len() >= RUNNING_NODES_MAX {
            return None;
        }

        let id = NodeId(self.next_node_id);
        self.next_node_id += 1;
        self.start_node(id, Disk::new(Membership::default()));
        Some(id)
    }

    fn crash(&mut self, id: NodeId) {
        let SimNode { mut disk, unsynced, .. } = self.nodes.remove(&id).unwrap();

        // Some pending writes reach the disk, although the node never learns that.
        let surviving_writes = self.rng.usize(..=unsynced.len());
        for write in unsynced.into_iter().take(surviving_writes) {
            disk.write(write.persist);
        }
        self.crashed.insert(id, disk);
        self.catch_ups.retain(|&(sender, _)| sender != id);

        // A node often restarts before its peers have noticed the crash.
        if self.rng.bool() {
            self.restart_random_node();
        }
    }

    fn restart_random_node(&mut self) {
        if let Some(&id) = self.rng.choice(self.crashed.keys()) {
            let disk = self.crashed.remove(&id).unwrap();
            self.start_node(id, disk);
        }
    }

    fn partition(&mut self) {
        let ids: Vec<NodeId> = self.nodes.keys().chain(self.crashed.keys()).copied().collect();
        self.network.partition(&ids, &mut self.rng);
    }

    /// Begins a requested catch-up, or ends one that has begun. Other actions happen between the
    /// two calls, as they would during a real transfer. One in five fails.
    ///
    /// After a failure, the receiver stays in its catch-up. The leader requests another copy if the
    /// receiver still needs one.
    fn advance_catch_up(&mut self) {
        let Some(&(from, to)) = self.rng.choice(&self.catch_ups) else { return };

        let is_possible = self.can_catch_up(from, to);
        if is_possible && !self.nodes[&to].raft.is_catching_up() {
            self.node(to).begin_catch_up();
            return;
        }

        self.catch_ups.remove(&(from, to));
        let succeeds = is_possible && self.rng.u32(..10) < 8;
        if succeeds {
            self.copy_store(from, to);
        }
        // The sender learns that the catch-up is over, whether it succeeded or failed.
        if let Some(sender) = self.nodes.get_mut(&from) {
            sender.raft.catch_up_ended(to);
        }
    }

    fn copy_store(&mut self, from: NodeId, to: NodeId) {
        let store = self.nodes[&from].store.clone();
        // The leader must keep the entries that follow the copy, because the peer needs them next.
        self.node(from).raft.pin_log_for(to, store.applied().index);
        self.node(to).finish_catch_up(store);
    }

    /// Checks the preconditions of a catch-up, which may have changed since it was requested. A
    /// Raft node panics if it begins one as the leader, or installs a store that is not ahead.
    fn can_catch_up(&self, from: NodeId, to: NodeId) -> bool {
        let Some(sender) = self.nodes.get(&from) else { return false };
        let Some(receiver) = self.nodes.get(&to) else { return false };

        sender.raft.role() == Role::Leader
            && receiver.raft.role() != Role::Leader
            && sender.store.applied().index > receiver.raft.applied_index()
    }

    /// Collects the output of every node, and checks it.
    fn poll_all(&mut self) -> CheckResult {
        for (&id, node) in &mut self.nodes {
            node.raft.check_invariants();
            if node.raft.has_ready() {
                let ready = node.ready();
                // One `Ready` must contain all the work that the node has.
                if node.raft.has_ready() {
                    return Err(format!("n{id} still has work after {ready:?}"));
                }
                self.checker.check_ready(&ready)?;
                self.catch_ups.extend(ready.catch_up.iter().map(|&peer| (id, peer)));
                self.network.send(ready.send);
            }

            if node.raft.role() == Role::Leader {
                self.checker.check_leader(&node.raft)?;
            }
        }
        Ok(())
    }

    /// Ticks all nodes once, and allows time for several exchanges of messages.
    fn tick_without_faults(&mut self) -> CheckResult {
        for node in self.nodes.values_mut() {
            node.raft.tick();
        }

        for _ in 0..ROUNDS_PER_TICK {
            self.poll_all()?;
            for envelope in self.network.take_all() {
                self.deliver(envelope);
            }
            self.poll_all()?;

            for id in self.running_ids() {
                for _ in 0..SYNCS_PER_ROUND {
                    self.sync_some(id);
                }
                self.apply_some(id)?;
            }
            self.advance_catch_up();
        }
        Ok(())
    }

    fn newest_leader(&self) -> Option<NodeId> {
        let leaders = self.nodes.values().filter(|node| node.raft.role() == Role::Leader);
        let newest = leaders.max_by_key(|node| node.raft.term())?;
        Some(newest.raft.id())
    }

    fn is_applied_by_all(&self, leader: NodeId, request: ProposalId) -> bool {
        let membership = self.nodes[&leader].raft.membership();
        membership.members().all(|id| has_recently_applied(&self.nodes[&id], request))
    }
}

/// Looks only at the newest entries, because few are added after the faults have stopped.
fn has_recently_applied(node: &SimNode, request: ProposalId) -> bool {
    let mut recent = node.store.history.iter().rev().take(20);
    recent.any(|entry| matches!(entry.payload, Payload::Command { id, .. } if id == request))
}
