//! The state of a run, and the event loop that advances it.
//!
//! The loop takes the earliest event from the queue, sets the clock to its time, and handles it.
//! Handlers never block: anything that takes time schedules another event. The handlers are methods
//! of [`Simulation`], and are defined in the module for their topic.
//!
//! A run simulates a whole cluster in one thread, from a seed. In the fault phase, clients send
//! requests while faults are injected. In the recovery phase, the faults are repaired, and the
//! cluster must recover. Checkers observe both phases, and a broken guarantee ends the run with an
//! error.

use std::collections::BTreeMap;

use fastrand::Rng;
use solder_base::types::{Bugs, Index, Membership, NodeId};
use solder_peer::PeerEvent;
use solder_raft as raft;
use test_support::checkers::event_log::EventLog;
use test_support::checkers::history::History;
use test_support::checkers::raft_safety::RaftSafetyChecker;

use super::config::Config;
use super::damage_checks::ReferenceStore;
use super::faults::FaultState;
use super::fork_checks::ForkChecker;
use super::network::Network;
use super::node::{NodeProcess, SimNode};
use super::policy_checks::PolicyChecker;
use super::queue::{EventQueue, SimEvent};
use super::scenarios::ScenarioState;
use super::workload::Workload;
use super::{MILLI, Micros, SECOND, SimResult, Stats, trace};

/// Most runs have a few thousand events, and a few have 100,000. More than this is a livelock.
const EVENTS_MAX: u64 = 5_000_000;

/// Is mixed into the seed, so that events do not repeat the random sequence that drew the config.
const SEED_SALT: u64 = 0x0050_1DE2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Faults,
    Recovery,
}

pub struct Simulation {
    pub config: Config,
    /// The deliberate bugs that are enabled in Solder's code, to prove that the checkers find them.
    pub bugs: Bugs,
    pub rng: Rng,
    pub now: Micros,
    pub phase: Phase,
    pub queue: EventQueue,

    /// All nodes that have ever existed, including removed and crashed nodes.
    pub nodes: BTreeMap<NodeId, SimNode>,
    pub network: Network,

    pub workload: Workload,
    pub faults: FaultState,
    /// The progress of the scripted sequence of faults, if the config has such a script.
    pub scenario: Option<ScenarioState>,

    pub checkers: Checkers,
    /// The result of a successful run. Tests read it to check that the runs cover enough.
    pub stats: Stats,
}

/// The checkers that observe the whole cluster. Each node has further checkers for its own disk.
#[derive(Default)]
pub struct Checkers {
    /// All client calls and responses, for the linearizability check.
    pub history: History,
    /// Every change to a key, recorded from the first node that applied it.
    pub event_log: EventLog,
    pub raft_safety: RaftSafetyChecker,
    /// The highest commit index of any node. `raft_safety` sees only the entries given to a store.
    pub highest_commit: Index,
    /// `None` in runs that may fork.
    pub reference: Option<ReferenceStore>,
    /// Replaces the other checkers if `Config::may_fork` is true.
    pub forks: ForkChecker,
    pub policies: PolicyChecker,
}

impl Simulation {
    /// Starts a cluster with an empty store, and schedules the first requests and faults.
    pub fn new(seed: u64, config: Config, bugs: Bugs) -> SimResult<Simulation> {
        let membership = config.initial_membership();
        let reference = (!config.may_fork()).then(|| ReferenceStore::new(&config));
        let mut sim = Simulation {
            config,
            bugs,
            rng: Rng::with_seed(seed ^ SEED_SALT),
            now: 0,
            phase: Phase::Faults,
            queue: EventQueue::default(),
            nodes: BTreeMap::new(),
            network: Network::default(),
            workload: Workload::new(),
            faults: FaultState::new(membership.clone()),
            scenario: None,
            checkers: Checkers { reference, ..Checkers::default() },
            stats: Stats::default(),
        };

        for id in membership.members() {
            sim.add_node(id, membership.clone());
        }
        sim.start_all_nodes()?;
        sim.put_nodes_behind_nat(&membership);
        sim.start_workload();
        sim.start_faults();
        sim.start_scenario();
        Ok(sim)
    }

    /// Runs the fault phase and the recovery phase.
    pub fn run(mut self) -> SimResult<Stats> {
        let result =
            self.run_until(self.config.fault_phase_duration).and_then(|()| self.run_recovery());
        if let Err(reason) = result {
            return Err(format!("at {:.6} s: {reason}", self.now as f64 / SECOND as f64));
        }

        let calls = self.checkers.history.calls();
        let acknowledged = calls.iter().filter(|call| call.response().is_some());
        self.stats.simulated_time = self.now;
        self.stats.calls = calls.len() as u64;
        self.stats.acknowledged_calls = acknowledged.count() as u64;
        Ok(self.stats)
    }

    pub fn run_until(&mut self, deadline: Micros) -> SimResult {
        while let Some((time, event)) = self.queue.pop_until(deadline) {
            self.now = time;
            trace::set_time(time);
            self.stats.events += 1;
            if self.stats.events > EVENTS_MAX {
                return Err(format!("the run has not ended after {EVENTS_MAX} events"));
            }

            match event.handled_by() {
                Some(id) if self.is_paused(id) => self.defer_until_resumed(id, event),
                _ => self.dispatch(event)?,
            }
        }
        self.now = deadline;
        Ok(())
    }

    pub fn schedule(&mut self, delay: Micros, event: SimEvent) {
        self.queue.push(self.now + delay, event);
    }

    fn dispatch(&mut self, event: SimEvent) -> SimResult {
        match event {
            SimEvent::StartNode(id) => self.start_node(id)?,
            SimEvent::RunTask { node, incarnation, task } => {
                self.run_task(node, incarnation, task)?
            }
            SimEvent::Message(message) => self.receive_message(*message)?,
            SimEvent::PeerConnected { node, peer } => self.on_peer_connected(node, peer)?,
            SimEvent::PeerLost { node, peer } => {
                self.send_peer_event(node, PeerEvent::Disconnected(peer))?
            }
            SimEvent::Call(message) => self.on_call_message(*message)?,
            SimEvent::Handshake(handshake) => self.try_handshake(handshake)?,
            SimEvent::WakeClient { client, after_call } => self.wake_client(client, after_call)?,
            SimEvent::Request(request) => self.receive_request(*request)?,
            SimEvent::Response(response) => self.receive_response(*response),
            SimEvent::PollWatcher(watcher) => self.poll_watcher(watcher)?,
            SimEvent::WakeOperator => self.wake_operator()?,
            SimEvent::UseToken => self.use_token()?,
            SimEvent::Fault(fault) => self.on_fault_due(fault)?,
            SimEvent::TargetedFault { fault, target } => {
                self.on_targeted_fault_due(fault, target)?
            }
            SimEvent::PollScenario => self.poll_scenario()?,
        }
        Ok(())
    }

    /// Reschedules an event for shortly after a paused node resumes. The node's own tasks stay in
    /// order, and so do the messages from each sender. Everything else is shuffled.
    fn defer_until_resumed(&mut self, id: NodeId, event: SimEvent) {
        let resumes_at = self.nodes[&id].paused_until;
        let jitter = match &event {
            SimEvent::RunTask { .. } => 0,
            SimEvent::Message(message) => {
                // This gives the same jitter to all messages from one sender.
                let (from, _to) = message.endpoints();
                Rng::with_seed(resumes_at ^ (from.0 << 32)).u64(..5 * MILLI)
            }
            _ => self.rng.u64(..5 * MILLI),
        };
        self.queue.push(resumes_at + jitter, event);
    }
}

/// Queries about the cluster. They see the true state of all nodes, which no real node can.
impl Simulation {
    pub fn node_mut(&mut self, id: NodeId) -> &mut SimNode {
        self.nodes.get_mut(&id).expect("nodes are never deleted")
    }

    /// Returns the process of a node that must have one. It may have halted.
    pub fn process(&self, id: NodeId) -> &NodeProcess {
        self.nodes[&id].process.as_ref().expect("the node is running")
    }

    pub fn process_mut(&mut self, id: NodeId) -> &mut NodeProcess {
        self.node_mut(id).process.as_mut().expect("the node is running")
    }

    /// The processes that take part in the cluster.
    pub fn processes(&self) -> impl Iterator<Item = &NodeProcess> {
        let all = self.nodes.values().filter_map(|node| node.process.as_ref());
        all.filter(|process| !process.is_halted)
    }

    /// Returns a node's Raft state, or `None` if the node is not running.
    pub fn raft(&self, id: NodeId) -> Option<&raft::Node> {
        self.nodes.get(&id)?.process.as_ref().filter(|it| !it.is_halted).map(NodeProcess::raft)
    }

    /// A paused node counts as running, but a halted node does not.
    pub fn is_running(&self, id: NodeId) -> bool {
        self.raft(id).is_some()
    }

    pub fn is_paused(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.paused_until > self.now)
    }

    pub fn node_ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// Returns the nodes that are running or can be restarted.
    pub fn nodes_with_disk(&self) -> Vec<NodeId> {
        self.nodes.values().filter(|node| !node.is_disk_lost).map(|node| node.id).collect()
    }

    /// Returns the leader with the highest term. Leaders of older terms may still be running.
    pub fn leader(&self) -> Option<NodeId> {
        let leaders = self.processes().filter(|process| process.is_leader());
        leaders.map(NodeProcess::raft).max_by_key(|raft| raft.term()).map(raft::Node::id)
    }

    pub fn leader_membership(&self) -> Option<&Membership> {
        self.raft(self.leader()?).map(raft::Node::membership)
    }
}
