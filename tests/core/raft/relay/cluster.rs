//! A cluster for the relay tests. Messages arrive and writes are synced immediately, unless a test
//! breaks a link or blocks a disk. Node 1 is always the leader.
//!
//! To take load off the leader, a learner gets committed entries from another member, its *source*,
//! which *feeds* it. The leader assigns the sources, but only among members that announced support
//! for relaying in their connection handshake.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bugs, Bytes, Error, MembershipChange, NodeId, ProposalId};
use solder_raft::{Envelope, InitialState, Node, Options, Role};

use crate::raft::sim_node::voters;

pub(super) const LEADER: u64 = 1;
pub(crate) const ELECTION_TICKS: u32 = 10;
/// The interval at which the leader checks the position of each learner.
pub(super) const CHECK_TICKS: u32 = 150;
/// The most learners that one source feeds.
pub(super) const FANOUT: usize = 8;

/// The voters get the first ids, and the learners the following ones.
pub(super) struct Size {
    pub(super) voters: u64,
    pub(super) learners: u64,
}

#[derive(Default)]
pub(super) struct RelayCluster {
    nodes: BTreeMap<u64, Node>,
    /// Links that drop all messages, as (sender, receiver).
    broken_links: BTreeSet<(u64, u64)>,
    /// The node whose disk never finishes a write.
    pub(super) blocked_disk: Option<u64>,
    /// All messages so far, including dropped ones.
    pub(super) sent: Vec<Envelope>,
    /// The events that any node has reported to its server, such as a source with a different log.
    /// The errors of all rejected requests.
    pub(super) errors: Vec<Error>,
}

impl RelayCluster {
    /// Starts a cluster, and runs it until the learners have their sources.
    pub(super) fn start(size: Size) -> RelayCluster {
        let mut membership = voters(size.voters);
        membership.learners.extend((1..=size.learners).map(|n| NodeId(size.voters + n)));

        let mut cluster = RelayCluster::default();
        for id in membership.members() {
            let state = InitialState { membership: membership.clone(), ..InitialState::default() };
            let node = Node::new(options(id), state, fastrand::Rng::with_seed(id.0));
            cluster.nodes.insert(id.0, node);
        }

        // Only one clock runs at first, so that node wins the election.
        for _ in 0..2 * ELECTION_TICKS {
            cluster.node_mut(LEADER).tick();
            cluster.stabilize();
        }
        assert_eq!(cluster.node(LEADER).role(), Role::Leader);

        // New learners stay with the leader for two election timeouts. The remaining time lets the
        // leader assign their sources, one level of the tree after the other.
        cluster.tick(5 * ELECTION_TICKS);
        cluster
    }

    pub(super) fn node(&self, id: u64) -> &Node {
        &self.nodes[&id]
    }

    pub(super) fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    /// Syncs, applies and delivers until all nodes are idle.
    pub(super) fn stabilize(&mut self) {
        while let Some((&id, node)) = self.nodes.iter_mut().find(|(_, node)| node.has_ready()) {
            let mut ready = node.ready();
            // A Raft node does no I/O, and returns its work as a `Ready`. Nothing is stored here: a
            // write is just reported as synced. Votes and acknowledgements must wait for that
            // (`send_after_persist`), so a node with a blocked disk never sends them.
            if let Some(persist) = ready.persist
                && self.blocked_disk != Some(id)
            {
                node.persisted(persist.ticket);
                ready.send.append(&mut ready.send_after_persist);
            }
            // Even a node with a blocked disk applies entries, because a majority has synced them.
            if let Some(entry) = ready.apply.last() {
                node.applied(entry.index());
            }
            node.check_invariants();

            self.errors.extend(ready.refused.into_iter().map(|request| request.error));
            for envelope in ready.send {
                self.sent.push(envelope.clone());
                if !self.broken_links.contains(&(id, envelope.to.0)) {
                    let receiver = self.node_mut(envelope.to.0);
                    receiver.step(envelope);
                    receiver.check_invariants();
                }
            }
        }
    }

    pub(super) fn tick(&mut self, count: u32) {
        for _ in 0..count {
            for node in self.nodes.values_mut() {
                node.tick();
                node.check_invariants();
            }
            self.stabilize();
        }
    }

    /// Commits `count` entries, one after the other, while no time passes.
    pub(super) fn commit_entries(&mut self, count: usize) {
        for _ in 0..count {
            self.node_mut(LEADER).propose(ProposalId::default(), Bytes::new());
            self.stabilize();
        }
    }

    pub(super) fn change_members(&mut self, change: MembershipChange) {
        self.node_mut(LEADER).change_members(ProposalId::default(), change, Bytes::new());
    }

    /// Drops all messages between a node and these peers.
    pub(super) fn partition(&mut self, id: u64, peers: &[u64]) {
        for &peer in peers {
            self.broken_links.extend([(id, peer), (peer, id)]);
        }
    }

    pub(super) fn isolate(&mut self, id: u64) {
        self.partition(id, &self.ids());
    }

    pub(super) fn heal(&mut self) {
        self.broken_links.clear();
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    /// Returns the member from which a node gets its entries.
    pub(super) fn source_of(&self, id: u64) -> Option<u64> {
        self.node(id).source().map(|source| source.0)
    }

    /// Returns the members that get their entries from `source`.
    pub(super) fn fed_by(&self, source: u64) -> Vec<u64> {
        self.ids().into_iter().filter(|&id| self.source_of(id) == Some(source)).collect()
    }

    /// Returns the members whose commit index is lower than the leader's.
    pub(super) fn lagging(&self) -> Vec<u64> {
        let commit = self.node(LEADER).commit();
        self.ids().into_iter().filter(|&id| self.node(id).commit() < commit).collect()
    }

    /// Returns the most hops that an entry needs from the leader to a member.
    pub(super) fn depth(&self) -> usize {
        self.ids().into_iter().map(|id| self.hops_from_leader(id)).max().unwrap()
    }

    fn hops_from_leader(&self, mut id: u64) -> usize {
        let mut hops = 0;
        while let Some(source) = self.source_of(id) {
            id = source;
            hops += 1;
            assert!(hops < self.nodes.len(), "the sources form a cycle");
        }
        hops
    }
}

pub(crate) fn options(id: NodeId) -> Options {
    Options {
        id,
        election_ticks: ELECTION_TICKS,
        heartbeat_ticks: 1,
        power_cut_ticks: 600,
        append_bytes_max: 10_000,
        window_bytes: 100_000,
        uncommitted_bytes_max: 1_000_000,
        tail_bytes_max: 100_000,
        lag_bytes_max: 100_000,
        apply_bytes_max: 1_000_000,
        reads_max: 8,
        relay_fanout: FANOUT,
        relay_check_ticks: CHECK_TICKS,
        // A tick with this many commits is busy. After several busy ticks, a large cluster relays
        // entries only once per tick.
        relay_busy_entries: 5,
        auto_repair: true,
        bugs: Bugs::default(),
    }
}
