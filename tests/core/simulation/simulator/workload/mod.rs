//! Carries requests to the nodes of the simulated cluster, and their results back to the senders.
//! The submodules decide what is sent:
//!
//! | Sender | Requests | How the results are checked |
//! |---|---|---|
//! | [`clients`] | Gets, puts, deletes, compare-and-swaps, compactions | Linearizability |
//! | [`watchers`] | Watches | Each change arrives once, in order |
//! | [`background`] | Leases, range deletes, transactions | All stores must be equal |
//! | [`tokens`] | Access tokens | A revoked token stays rejected |
//! | [`operator`] | The status, defragmentation, and the steps that end a quota's alarm | The cluster must recover |
//! | [`probes`] | One put to each member after the faults have ended | It must be acknowledged |

mod background;
mod clients;
mod convert;
mod operator;
mod probes;
mod tokens;
mod watchers;

use solder_base::types::{Error, NodeId, Outcome, Revision};
use solder_engine::storage::store_worker::StoreWorker;
use solder_engine::{self as engine, Applied};
use test_support::checkers::history::{Op, Response};

pub use self::clients::ClientResponse;
use self::clients::{Client, ClientCall};
pub use self::convert::to_logged_event;
pub use self::operator::conditions;
pub use self::probes::Probe;
use self::tokens::Tokens;
use self::watchers::Watcher;
use super::queue::SimEvent;
use super::rng::RngExt;
use super::simulation::{Phase, Simulation};
use super::{MILLI, Micros, SECOND, SimResult};

pub struct Workload {
    clients: Vec<Client>,
    watchers: Vec<Watcher>,
    tokens: Tokens,
    /// The highest revision that anyone has asked to compact, or -1 before the first request. A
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
            tokens: Tokens::default(),
            highest_compaction: Revision(-1),
            last_put_acked_at: 0,
        }
    }
}

/// A client's request on its way to a node.
pub struct Request {
    pub node: NodeId,
    call: ClientCall,
    op: Op,
}

/// What a node's store may have been through when a request began.
#[derive(Clone, Copy, PartialEq)]
struct Trust {
    is_tainted: bool,
    injections: u64,
}

impl Simulation {
    pub fn start_workload(&mut self) {
        self.start_clients();
        self.start_watchers();
        self.schedule(SECOND, SimEvent::WakeOperator);
        self.schedule(SECOND, SimEvent::UseToken);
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

    fn trust(&self, id: NodeId) -> Trust {
        Trust {
            is_tainted: self.is_tainted(id),
            injections: self.nodes[&id].storage.damage.injections,
        }
    }

    /// Returns whether a node's store has been right at all times since `trust`.
    fn is_trusted_since(&self, id: NodeId, trust: Trust) -> bool {
        !trust.is_tainted && self.trust(id) == trust
    }

    pub fn receive_request(&mut self, request: Request) -> SimResult {
        let Request { node, call, op } = request;
        let Some(process) = &self.nodes[&node].process else { return Ok(()) };
        let has_met_fork = process.has_met_fork;
        let is_replaying = process.engine.status().storage.replay_progress.is_some();

        let trust = self.trust(node);
        let respond = move |sim: &mut Simulation, response: Option<Response>| {
            if !sim.is_trusted_since(node, trust) {
                sim.stats.responses_withheld += 1;
            } else if let Some(response) = response {
                sim.send_response(call, response);
            }
            Ok(())
        };

        let Op::Get { key, at, serializable } = op else { return self.write(node, &op, respond) };
        if serializable && is_replaying {
            return Ok(());
        }
        let kind = if serializable { engine::Request::ReadLocal } else { engine::Request::Read };
        let read = move |worker: &mut StoreWorker| convert::read_key(worker.store(), &key, at);
        self.query(node, kind, read, move |sim, result| {
            if result.is_ok() && has_met_fork && !serializable {
                return Err(format!("{node} keeps serving reads after it has met another history"));
            }
            respond(sim, result.map_or_else(|error| convert::from_error(&error), Some))
        })
    }

    fn write(
        &mut self,
        node: NodeId,
        op: &Op,
        respond: impl FnOnce(&mut Simulation, Option<Response>) -> SimResult + 'static,
    ) -> SimResult {
        self.propose(node, convert::to_command(op), move |sim, result: Result<Applied, Error>| {
            let applied = match result {
                Ok(applied) => applied,
                Err(error) => return respond(sim, convert::from_error(&error)),
            };
            sim.on_acknowledged(node)?;

            let Outcome::Txn(txn) = &applied.outcome else {
                return respond(sim, Some(convert::from_outcome(&applied.outcome)));
            };
            let revision = txn.revision;
            let Some(range) = convert::failed_swap_read(txn) else {
                return respond(sim, Some(Response::CasSucceeded { revision }));
            };

            // The outcome pins the history that the transaction has read.
            let read = move |worker: &mut StoreWorker| convert::read_first(worker.store(), range);
            sim.query(node, engine::Request::ReadLocal, read, move |sim, kv| {
                drop(applied);
                respond(sim, kv.ok().map(|kv| Response::CasFailed { revision, kv }))
            })
        })
    }

    /// The request's entry is at or below the node's applied index. At the end of the run, every
    /// member must have applied that far.
    fn on_acknowledged(&mut self, node: NodeId) -> SimResult {
        if !self.config.may_fork() {
            let applied = self.process(node).engine.status().storage.applied;
            self.checkers.raft_safety.on_acknowledge(applied)?;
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
