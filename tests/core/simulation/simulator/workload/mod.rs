//! Carries requests to the nodes of the simulated cluster, and their results back to the senders.
//!
//! A request goes to the node's replica (Solder's Raft core), and is pending until the replica
//! responds. The submodules decide what is sent:
//!
//! | Sender | Requests | How the results are checked |
//! |---|---|---|
//! | [`clients`] | Gets, puts, deletes, compare-and-swaps, compactions | Linearizability |
//! | [`watchers`] | Reads of the change history | Each change arrives once, in order |
//! | [`background`] | Leases, range deletes, transactions | All stores must be equal |
//! | [`probes`] | One put to each member after the faults have ended | It must be acknowledged |

mod background;
mod clients;
mod convert;
mod probes;
mod watchers;

use std::collections::BTreeMap;

use solder_base::types::{NodeId, Revision};
use solder_mvcc::store::Store;
use solder_replica::{Event, RequestId, RequestResult};
use test_support::checkers::history::Op;

pub use self::clients::ClientResponse;
use self::clients::{Client, ClientCall};
pub use self::convert::to_logged_event;
pub use self::probes::Probe;
use self::watchers::Watcher;
use super::node::SimNode;
use super::queue::SimEvent;
use super::rng::RngExt;
use super::simulation::{Phase, Simulation};
use super::{MILLI, Micros, SimResult};

pub struct Workload {
    clients: Vec<Client>,
    watchers: Vec<Watcher>,
    /// The requests that a replica has received, but not responded to.
    pub pending: BTreeMap<RequestId, PendingRequest>,
    last_request_id: u64,
    /// The highest revision that any client has asked to compact, or -1 before the first request. A
    /// watcher must never be told of a higher compaction.
    highest_compaction: Revision,
    /// When a client last got a response to a put. It is used for `Stats::longest_write_gap`.
    last_put_acked_at: Micros,
}

impl Workload {
    pub fn new() -> Workload {
        Workload {
            clients: Vec::new(),
            watchers: Vec::new(),
            pending: BTreeMap::new(),
            last_request_id: 0,
            highest_compaction: Revision(-1),
            last_put_acked_at: 0,
        }
    }

    pub fn has_pending_read(&self, node: NodeId) -> bool {
        self.pending
            .values()
            .any(|request| request.node == node && matches!(request.op, Some(Op::Get { .. })))
    }
}

/// A request on its way to a node.
pub struct Request {
    pub node: NodeId,
    sender: Sender,
    op: Op,
}

pub struct PendingRequest {
    pub node: NodeId,
    /// The node's own tick count, because its clock may be slow or paused. At the end of a run, no
    /// request may have been pending for longer than the request timeout.
    pub received_at_tick: u64,
    sender: Sender,
    /// `None` for an unchecked request.
    op: Option<Op>,
}

#[derive(Clone, Copy)]
enum Sender {
    Client(ClientCall),
    Probe,
    /// A membership change, a leader transfer or a background write. The response is ignored.
    Unchecked,
}

impl Simulation {
    pub fn start_workload(&mut self) {
        self.start_clients();
        self.start_watchers();
    }

    /// Delivers a request or a response after a short delay. In the fault phase, it may be lost.
    fn send_over_client_link(&mut self, delivery: SimEvent) {
        let is_lost =
            self.phase == Phase::Faults && self.rng.per_mille(self.config.network.loss_per_mille);
        let delay = self.rng.u64(100..2 * MILLI);
        if !is_lost {
            self.schedule(delay, delivery);
        }
    }

    pub fn receive_request(&mut self, request: Request) -> SimResult {
        let Request { node, sender, op } = request;
        if !self.is_running(node) {
            return Ok(());
        }

        // A serializable read goes directly to the local store, without Raft.
        if let Op::Get { key, at, serializable: true } = &op {
            if let Sender::Client(call) = sender
                && let Some(store) = readable_store(&self.nodes[&node])
                && let Some(response) = convert::read_key(store, key, *at)?
            {
                self.send_response(call, response);
            }
            return Ok(());
        }

        let command = convert::to_command(&op);
        let request = self.register_request(node, sender, Some(op));
        match command {
            Some(command) => {
                self.step_replica(node, Event::Propose { request, data: command.encode() })
            }
            None => self.step_replica(node, Event::Read { request }),
        }
    }

    /// Returns the ID for a request whose result does not matter. It must still get a response.
    pub fn register_unchecked_request(&mut self, node: NodeId) -> RequestId {
        self.register_request(node, Sender::Unchecked, None)
    }

    fn register_request(&mut self, node: NodeId, sender: Sender, op: Option<Op>) -> RequestId {
        self.workload.last_request_id += 1;
        let id = RequestId(self.workload.last_request_id);
        let received_at_tick = self.nodes[&node].ticks;
        self.workload.pending.insert(id, PendingRequest { node, received_at_tick, sender, op });
        id
    }

    /// Routes a replica's result to the sender of the request.
    pub fn complete_request(
        &mut self,
        node: NodeId,
        id: RequestId,
        result: RequestResult,
    ) -> SimResult {
        let request = self.workload.pending.remove(&id).expect("a request gets only one response");
        if matches!(result, RequestResult::Applied(_)) && !self.config.may_fork() {
            // The request's entry is at or below this index. At the end of the run, every member
            // must have applied that far.
            let applied = self.process(node).store.applied().index;
            self.checkers.raft_safety.on_acknowledge(applied)?;
        }

        // A result may be older than the snapshot that is replacing a suspect store.
        let is_suspect =
            self.config.injects_damage() && readable_store(&self.nodes[&node]).is_none();
        let is_from_store = matches!(result, RequestResult::Applied(_) | RequestResult::ReadAt(_));

        match request.sender {
            Sender::Client(_) if is_suspect && is_from_store => self.stats.responses_withheld += 1,
            Sender::Client(call) => {
                let op = request.op.expect("a client's request has an operation");
                let store = &self.process(node).store;
                if let Some(response) = convert::to_response(store, &op, result)? {
                    self.send_response(call, response);
                }
            }
            Sender::Probe => self.node_mut(node).probe.record_result(&result),
            Sender::Unchecked => {}
        }
        Ok(())
    }

    /// Maps a client's or watcher's endpoint number to a node, which may be down or removed.
    fn resolve_endpoint(&self, endpoint: usize) -> NodeId {
        let nodes = self.nodes_with_disk();
        nodes[endpoint % nodes.len()]
    }

    fn random_endpoint(&mut self) -> usize {
        self.rng.usize(..64)
    }
}

/// Returns a node's store, unless the node is down, catching up or suspect (see `damage_checks`).
pub fn readable_store(node: &SimNode) -> Option<&Store> {
    let process = node.process.as_ref()?;
    let is_catching_up = process.raft().is_catching_up() || process.is_receiving_snapshot();
    (!is_catching_up && !node.storage.damage.is_store_suspect).then_some(&process.store)
}
