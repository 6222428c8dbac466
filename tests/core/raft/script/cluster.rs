//! The cluster that a golden script controls. It carries messages between the nodes, runs their
//! disks and stores, and prints each event.
//!
//! A *golden script* is a text file of commands, each followed by its expected output. A Raft node
//! does no I/O. It returns its work as a `Ready`: a write for the disk, messages to send, and
//! committed entries to apply. The cluster does that work immediately, except on the nodes in
//! `slow_disks` and `slow_stores`, where the script must call `sync` or `apply`. A *ticket* is the
//! number of a write. A *catch-up* sends a copy of the leader's store to a lagging peer.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{NodeId, ProposalId};
use solder_raft::{Envelope, Node, Options, Ready, Role};

use super::format;
use crate::raft::scripting::ScriptResult;
use crate::raft::sim_node::{ALL, Disk, SimNode};

/// Turns an endless exchange of messages into an error.
const STABILIZE_ROUNDS_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct ScriptCluster {
    /// The options of all nodes, apart from the id. The `cluster` command sets them.
    options: Option<Options>,
    pub(super) nodes: BTreeMap<NodeId, SimNode>,
    /// The disks of the crashed nodes, from which `restart` starts them.
    pub(super) crashed: BTreeMap<NodeId, Disk>,
    pub(super) in_flight: Vec<Envelope>,
    /// Links that drop all messages, as (sender, receiver).
    pub(super) broken_links: BTreeSet<(NodeId, NodeId)>,
    pub(super) slow_disks: BTreeSet<NodeId>,
    pub(super) slow_stores: BTreeSet<NodeId>,
    /// The last known role of each node, as printed. Only changes appear in the output.
    roles: BTreeMap<NodeId, String>,
    request_count: u64,
    /// The output of the current command.
    pub(super) output: String,
}

impl ScriptCluster {
    pub(super) fn new(options: Options) -> ScriptCluster {
        ScriptCluster { options: Some(options), ..ScriptCluster::default() }
    }

    pub(super) fn print(&mut self, line: String) {
        self.output += &line;
        self.output.push('\n');
    }

    pub(super) fn node(&mut self, id: NodeId) -> ScriptResult<&mut SimNode> {
        self.nodes.get_mut(&id).ok_or_else(|| format!("n{id} is not running").into())
    }

    pub(super) fn raft(&mut self, id: NodeId) -> ScriptResult<&mut Node> {
        Ok(&mut self.node(id)?.raft)
    }

    pub(super) fn start_node(&mut self, id: NodeId, disk: Disk) -> ScriptResult {
        let options = self.options.clone().ok_or("the script must begin with `cluster`")?;

        // A fixed seed gives the node the same election timeouts in every run.
        let seed = id.0;
        self.nodes.insert(id, SimNode::start(Options { id, ..options }, disk, seed));
        // Forget the role of the node's previous process.
        self.roles.remove(&id);
        Ok(())
    }

    pub(super) fn next_request_id(&mut self, origin: NodeId) -> ProposalId {
        self.request_count += 1;
        ProposalId { origin, number: self.request_count }
    }

    /// Delivers a message, or drops it if the link is broken or the receiver is not running.
    pub(super) fn deliver(&mut self, envelope: Envelope) -> ScriptResult {
        let to = envelope.to;
        if self.broken_links.contains(&(envelope.from, to)) || !self.nodes.contains_key(&to) {
            self.print(format::dropped(&envelope));
            return Ok(());
        }

        self.print(format::delivered(&envelope));
        self.raft(to)?.step(envelope);
        self.poll(to)
    }

    /// Delivers messages until none is in flight.
    pub(super) fn stabilize(&mut self) -> ScriptResult {
        self.poll_all()?;
        for _ in 0..STABILIZE_ROUNDS_MAX {
            if self.in_flight.is_empty() {
                return Ok(());
            }
            for envelope in std::mem::take(&mut self.in_flight) {
                self.deliver(envelope)?;
            }
        }
        Err("the nodes never stop sending messages".into())
    }

    /// Syncs up to `count` writes, and sends the messages that were waiting for them.
    pub(super) fn sync(&mut self, id: NodeId, count: usize) -> ScriptResult {
        let node = self.node(id)?;
        let last_write = node.unsynced.iter().take(count).next_back();
        let ticket = last_write.map(|write| write.persist.ticket);
        let released = node.sync(count);
        self.in_flight.extend(released);

        if let Some(ticket) = ticket
            && self.slow_disks.contains(&id)
        {
            self.print(format!("n{id} synced #{}", ticket.0));
        }
        Ok(())
    }

    /// Applies up to `count` committed entries.
    pub(super) fn apply(&mut self, id: NodeId, count: usize) -> ScriptResult {
        let node = self.node(id)?;
        let entries: Vec<_> = node.unapplied.iter().take(count).cloned().collect();
        node.apply(count);

        if !entries.is_empty() {
            self.print(format!("n{id} applies {}", format::entries(&entries)));
        }
        Ok(())
    }

    pub(super) fn poll_all(&mut self) -> ScriptResult {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            self.poll(id)?;
        }
        Ok(())
    }

    /// Does the work that a node requests, until it has no more.
    fn poll(&mut self, id: NodeId) -> ScriptResult {
        self.raft(id)?.check_invariants();
        while self.raft(id)?.has_ready() {
            let ready = self.node(id)?.ready();
            self.print_ready(id, &ready);
            self.in_flight.extend(ready.send);

            if !self.slow_disks.contains(&id) {
                self.sync(id, ALL)?;
            }
            if !self.slow_stores.contains(&id) {
                self.apply(id, ALL)?;
            }
        }
        self.print_role_change(id)
    }

    fn print_ready(&mut self, id: NodeId, ready: &Ready) {
        for read in &ready.reads {
            self.print(format!("n{id} serves read {} at index {}", read.id, read.index));
        }
        for request in &ready.refused {
            let suffix = if request.is_certain { "" } else { " (outcome unknown)" };
            self.print(format!("n{id} rejects {}: {}{suffix}", request.id, request.error));
        }
        for peer in &ready.catch_up {
            self.print(format!("n{id} requests catch-up of n{peer}"));
        }
        for notice in &ready.notices {
            self.print(format!("n{id} reports {notice:?}"));
        }
        if let Some(persist) = &ready.persist
            && self.slow_disks.contains(&id)
        {
            self.print(format!("n{id} writes {}", format::write(persist)));
        }
    }

    fn print_role_change(&mut self, id: NodeId) -> ScriptResult {
        let raft = self.raft(id)?;
        let current = format::role(id, raft.term(), raft.role(), raft.leader());
        // Every node starts as a follower without a leader, so that state is not printed at first.
        let initial = format::role(id, raft.term(), Role::Follower, None);

        let previous = self.roles.insert(id, current.clone()).unwrap_or(initial);
        if current != previous {
            self.print(current);
        }
        Ok(())
    }
}
