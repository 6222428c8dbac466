//! Sends requests to a node's engine, and continues when their results arrive. On a server, each
//! request has a task that waits for it. Here it has a [`Waiter`] with the next step.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use solder_base::types::{Command, Error, NodeId};
use solder_engine::storage::oneshot::{self, Query, Slot};
use solder_engine::storage::store_worker::StoreWorker;
use solder_engine::{Applied, Proposer, Request, command_name};
use solder_mvcc::store::ReadError;

use crate::simulator::simulation::Simulation;
use crate::simulator::{SimResult, trace};

/// What to do with a result. It is dropped if the node crashes first.
pub trait Then<T>: FnOnce(&mut Simulation, Result<T, Error>) -> SimResult + 'static {}

impl<T, F: FnOnce(&mut Simulation, Result<T, Error>) -> SimResult + 'static> Then<T> for F {}

type NextStep = Box<dyn FnOnce(&mut Simulation) -> SimResult>;

pub struct Waiter {
    result: Pin<Box<dyn Future<Output = NextStep>>>,
    /// The node's own tick count, because its clock may be slow or paused.
    pub since_tick: u64,
    pub is_linearizable_read: bool,
}

/// All of these do nothing if the node has no power.
impl Simulation {
    pub fn request<T: 'static>(
        &mut self,
        id: NodeId,
        request: impl FnOnce(Rc<Slot<Result<T, Error>>>) -> Request,
        then: impl Then<T>,
    ) -> SimResult {
        let slot = Slot::new();
        self.submit(id, request(slot.clone()), async move { slot.get().await }, then)
    }

    /// Runs `work` on the store worker. `kind` decides whether Raft confirms it first.
    pub fn query<T: Send + 'static>(
        &mut self,
        id: NodeId,
        kind: fn(Box<dyn Query>) -> Request,
        work: impl FnOnce(&mut StoreWorker) -> Result<T, ReadError> + Send + 'static,
        then: impl Then<T>,
    ) -> SimResult {
        let (query, reply) = oneshot::query(work);
        self.submit(id, kind(query), async move { reply.get().await }, then)
    }

    /// Checks the quota, and proposes the command.
    pub fn propose(&mut self, id: NodeId, command: Command, then: impl Then<Applied>) -> SimResult {
        let Some(process) = &self.nodes[&id].process else { return Ok(()) };
        if !process.engine.status().is_supported_by_all(&command) {
            return then(self, Err(Error::NotCapable));
        }

        let data = command.encode();
        let bytes = data.len() as u64;
        let fits = process.engine.check_quota(&command, bytes);
        let propose = move |sim: &mut Simulation, checked: Result<(), Error>| {
            if let Err(error) = checked {
                return then(sim, Err(error));
            }
            let now = sim.set_clock(id);
            let proposer = |slot| Proposer::new(command_name(&command), slot, now);
            sim.request(id, |slot| Request::Propose(data, proposer(slot)), then)
        };

        match fits {
            Ok(false) => {
                self.check_quota_is_near(id, bytes)?;
                self.request(id, |slot| Request::EnforceQuota(bytes, slot), propose)
            }
            fits => propose(self, fits.map(drop)),
        }
    }

    pub fn submit<T: 'static>(
        &mut self,
        id: NodeId,
        mut request: Request,
        result: impl Future<Output = Result<T, Error>> + 'static,
        then: impl Then<T>,
    ) -> SimResult {
        let since_tick = self.nodes[&id].ticks;
        if self.nodes[&id].process.is_none() {
            return Ok(());
        }
        trace::log(self.now, || format!("{id} <- {}", trace::describe_request(&request)));
        let is_linearizable_read = matches!(request, Request::Read(_));

        // A trace must change nothing, so any request may have one.
        let now = self.set_clock(id);
        let is_traced = self.rng.u32(..50) == 0;
        let engine = &mut self.process_mut(id).engine;
        let recorder = if is_traced { engine.start_trace(now) } else { None };
        if let Some(recorder) = &recorder {
            request = Request::Traced(recorder.clone(), Box::new(request));
        }

        let result = Box::pin(async move {
            let result = result.await;
            Box::new(move |sim: &mut Simulation| {
                if let Some(recorder) = recorder {
                    let now = sim.set_clock(id);
                    let engine = &mut sim.process_mut(id).engine;
                    assert!(engine.finish_trace(now, &recorder, result.is_ok()).len() >= 3);
                    engine.drop_trace(&recorder);
                }
                then(sim, result)
            }) as NextStep
        });
        self.process_mut(id).waiters.push(Waiter { result, since_tick, is_linearizable_read });
        self.send_input(id, |inputs| inputs.requests.push(request))
    }

    /// Called after each turn.
    pub(super) fn poll_waiters(&mut self, id: NodeId) -> SimResult {
        let context = &mut Context::from_waker(Waker::noop());
        let mut steps = Vec::new();
        self.process_mut(id).waiters.retain_mut(|waiter| {
            match waiter.result.as_mut().poll(context) {
                Poll::Ready(step) => {
                    steps.push(step);
                    false
                }
                Poll::Pending => true,
            }
        });

        let incarnation = self.nodes[&id].incarnation;
        for step in steps {
            if self.has_process(id, incarnation) {
                step(self)?;
            }
        }
        Ok(())
    }
}
