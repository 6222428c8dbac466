//! Performs the calls of a node's engine: its requests to other members, and its checks of the
//! store. It also scans the storage now and then, as a server does once a day.

use solder_base::types::{NodeId, Revision};
use solder_engine::storage::store_worker::{StoreJob, StoreWorker};
use solder_engine::storage::wal_worker::WalJob;
use solder_engine::{Call, CallResult, Control, DataStatement, Request, Work};
use solder_mvcc::store::{CheckSource, ReadError, RevisionHash, SliceLimits};

use super::Task;
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SECOND, SimResult};

/// After this time, a call that was lost counts as failed.
const CALL_TIMEOUT: Micros = 2 * SECOND;

const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 1000, bytes: 1 << 20 };

/// A call on its way. It is dropped if the caller crashes.
pub struct CallMessage {
    caller: NodeId,
    incarnation: u64,
    call: Call,
    stage: Stage,
}

enum Stage {
    Starting,
    Request { to: NodeId, statement: Option<DataStatement> },
    Response(CallResult),
}

impl CallMessage {
    pub fn recipient(&self) -> NodeId {
        match self.stage {
            Stage::Request { to, .. } => to,
            Stage::Starting | Stage::Response(_) => self.caller,
        }
    }
}

impl Simulation {
    pub(super) fn start_call(&mut self, caller: NodeId, call: Call) {
        let incarnation = self.nodes[&caller].incarnation;
        let message = CallMessage { caller, incarnation, call, stage: Stage::Starting };
        self.schedule(0, SimEvent::Call(Box::new(message)));
    }

    pub fn on_call_message(&mut self, message: CallMessage) -> SimResult {
        let CallMessage { caller, incarnation, call, stage } = message;
        if !self.has_process(caller, incarnation) {
            return Ok(());
        }

        let next = match (stage, call.work) {
            (Stage::Response(result), _) => return self.finish_call(caller, call, result),
            (Stage::Request { to, statement }, _) => {
                Stage::Response(self.serve_call(caller, to, statement)?)
            }
            (Stage::Starting, Work::Compare(to)) => {
                Stage::Request { to, statement: Some(self.process(caller).engine.own_statement()) }
            }
            (Stage::Starting, Work::FetchStoreReport(to)) => Stage::Request { to, statement: None },
            (Stage::Starting, Work::CheckStore) => {
                return self.check_store(caller, move |sim, has_passed| {
                    let result =
                        if has_passed { CallResult::CheckPassed } else { CallResult::Failed };
                    sim.finish_call(caller, call, result)
                });
            }
            (Stage::Starting, Work::HashKeys(revision)) => {
                let hash = move |worker: &mut StoreWorker| hash_keys(worker, revision);
                return self.query(caller, Request::Read, hash, move |sim, hash| {
                    sim.finish_call(
                        caller,
                        call,
                        hash.map_or(CallResult::Failed, CallResult::KeyHash),
                    )
                });
            }
        };

        let network = &self.config.network;
        let is_lost = matches!(next, Stage::Response(CallResult::Failed))
            || self.rng.per_mille(network.loss_per_mille);
        let (stage, delay) = if is_lost {
            (Stage::Response(CallResult::Failed), CALL_TIMEOUT)
        } else {
            (next, self.rng.u64(network.delay_min..=network.delay_max))
        };
        let message = CallMessage { caller, incarnation, call, stage };
        self.schedule(delay, SimEvent::Call(Box::new(message)));
        Ok(())
    }

    fn serve_call(
        &mut self,
        caller: NodeId,
        id: NodeId,
        statement: Option<DataStatement>,
    ) -> SimResult<CallResult> {
        // The leader forwards a call between boards that have no connection.
        let leader = self.process(caller).raft().leader();
        let is_forwarded =
            leader.is_some_and(|it| self.can_exchange(caller, it) && self.can_exchange(it, id));
        if self.can_exchange(caller, id) {
            self.open_connection(caller, id)?;
            self.open_connection(id, caller)?;
        } else if !is_forwarded {
            return Ok(CallResult::Failed);
        }
        if !self.is_running(id) {
            return Ok(CallResult::Failed);
        }

        let Some(statement) = statement else {
            return Ok(CallResult::StoreReport(self.process(id).engine.store_report()));
        };
        self.stats.comparisons += 1;
        self.process_mut(id).has_old_conflict = false;
        self.process_mut(caller).has_old_conflict = false;
        self.control(id, Control::Statement(statement));
        Ok(CallResult::Statement(Some(self.process(id).engine.own_statement())))
    }

    fn finish_call(&mut self, id: NodeId, call: Call, result: CallResult) -> SimResult {
        if self.nodes[&id].process.is_none() {
            return Ok(());
        }
        self.send_input(id, |inputs| inputs.requests.push(Request::CallDone(call, result)))
    }

    /// `then` learns whether the store has passed. The store worker acts on any damage.
    fn check_store(
        &mut self,
        id: NodeId,
        then: impl FnOnce(&mut Simulation, bool) -> SimResult + 'static,
    ) -> SimResult {
        let injections = self.nodes[&id].storage.damage.injections;
        let as_scan = |query| Request::Store(StoreJob::Scan(query));

        self.query(id, as_scan, check_whole_store, move |sim, result| {
            let damage = &mut sim.node_mut(id).storage.damage;
            if result.is_ok() && damage.injections == injections {
                damage.clear_suspicion();
            }
            if result.is_ok() && sim.is_running(id) {
                sim.send_wal_job(id, WalJob::StoreVerified)?;
            }
            then(sim, result.is_ok())
        })
    }

    pub fn schedule_scan(&mut self, id: NodeId) {
        let delay_max = self.rng.pick(&[50 * MILLI, 2 * SECOND]);
        let delay = self.rng.u64(..delay_max);
        self.schedule_task(id, delay, Task::Scan);
    }

    /// The WAL's repair relies on the store, so the store comes first.
    pub(super) fn scan(&mut self, id: NodeId) -> SimResult {
        self.check_store(id, move |sim, has_passed| {
            if !sim.is_running(id) {
                return Ok(());
            }
            if !has_passed || sim.nodes[&id].storage.damage.is_store_suspect {
                sim.schedule_task(id, SECOND, Task::Scan);
                return Ok(());
            }
            sim.send_wal_job(id, WalJob::Check)
        })
    }
}

fn check_whole_store(worker: &mut StoreWorker) -> Result<(), ReadError> {
    let ticket = worker.store().begin_check(CheckSource::Cache);
    while !worker.store().continue_check(ticket, SLICE_LIMITS)? {}
    Ok(worker.on_verified()?)
}

fn hash_keys(worker: &StoreWorker, revision: Revision) -> Result<RevisionHash, ReadError> {
    let mut cursor = worker.store().checked_hash_at(revision)?;
    loop {
        if let Some(hash) = worker.store().hash(&mut cursor, SLICE_LIMITS)? {
            return Ok(hash);
        }
    }
}
