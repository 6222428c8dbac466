//! Passes requests to the replica, and delivers its results to the tasks that wait for them.
//!
//! The replica produces exactly one result for each request. A write is *deferred* while the store
//! holds too many pending changes (see `storage`).

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::time::Instant;

use solder_base::types::{Bytes, Command, Error, MembershipChange, Outcome};
use solder_replica::autopilot::MembershipStep;
use solder_replica::{Event, RequestId, RequestResult};

use super::EngineState;
use crate::engine::names::command_name;
use crate::engine::policy::admission;
use crate::engine::{Applied, EngineRequest, Proposer};
use crate::threads::oneshot::{Query, ResultSlot, Slot};
use crate::threads::pins::HistoryPin;
use crate::threads::store_thread::{StoreJob, revision_to_pin};

/// The recipient of the replica's result for a request.
pub(super) enum RequestWaiter {
    Proposal(Proposer),
    /// A linearizable read.
    Read(Box<dyn Query>),
    /// A task that reads for itself once Raft has confirmed the read.
    Barrier(ResultSlot<()>),
    /// A command of the lessor, which tracks the leases' deadlines, and any task that waits for it.
    Lease(Command, Option<ResultSlot<()>>),
    /// The read that confirms leadership before the lessor starts to renew and expire leases.
    LeaseBarrier,
    /// A membership change that autopilot has proposed, and its reason.
    Autopilot(MembershipStep, String),
    /// A task that only needs to know whether its request succeeded.
    Done(ResultSlot<()>),
}

/// Requests that are in progress or held back.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) waiting: HashMap<RequestId, RequestWaiter>,
    last_id: u64,
    /// The proposals of this turn that the replica has not seen yet. See `EngineState::step`.
    pub(super) batched_proposals: Vec<Event>,
    /// Proposals that are waiting until the store can accept more pending changes.
    pub(super) deferred: VecDeque<EngineRequest>,
    /// Keeps the history that the current batch of outcomes refers to readable despite a
    /// compaction.
    pub(super) pin: Option<Rc<HistoryPin>>,
}

impl Requests {
    /// The id that `EngineState::submit` assigns next.
    fn next_id(&self) -> RequestId {
        RequestId(self.last_id + 1)
    }
}

impl EngineState {
    pub(super) fn handle_request(&mut self, incoming: EngineRequest) {
        let is_write = proposer_of(&incoming).is_some();
        if is_write && !self.view.storage.store_has_space {
            self.defer(incoming);
            return;
        }

        match incoming {
            EngineRequest::Barrier(slot) if self.view.is_repairing() => {
                slot.put(Err(Error::NotReady))
            }
            EngineRequest::Propose(data, proposer) => {
                let event = |request| Event::Propose { request, data };
                self.submit(RequestWaiter::Proposal(proposer), event);
            }
            EngineRequest::Read(query) if !self.view.can_read_locally() => {
                self.submit_read(RequestWaiter::Read(query))
            }
            EngineRequest::Read(query) | EngineRequest::ReadLocal(query) => {
                self.outbox.to_store.push(StoreJob::Query(query))
            }
            EngineRequest::Barrier(slot) if self.view.can_read_locally() => slot.put(Ok(())),
            EngineRequest::Barrier(slot) => self.submit_read(RequestWaiter::Barrier(slot)),
            EngineRequest::ChangeMembers(change, info, proposer) => {
                self.change_members(change, info, proposer);
            }
            EngineRequest::TransferLeader(to, slot) => {
                let event = |request| Event::TransferLeader { request, to };
                self.submit(RequestWaiter::Done(slot), event);
            }
            EngineRequest::Lease(command, slot) => self.propose_lease(command, Some(slot)),
            EngineRequest::Store(job) => self.outbox.to_store.push(job),
            EngineRequest::SendToPeer(message) => self.outbox.to_peers.push(message),
            EngineRequest::Traced(recorder, request) => {
                recorder.borrow_mut().follow(&self.view, &request, self.requests.next_id());
                self.handle_request(*request);
            }
        }
    }

    fn change_members(&mut self, change: MembershipChange, info: Bytes, proposer: Proposer) {
        if let Some(reason) = admission::rejection_reason(&self.view, change, &info) {
            proposer.slot.put(Err(reason.into()));
            return;
        }

        let event = |request| Event::ChangeMembers { request, change, info };
        self.submit(RequestWaiter::Proposal(proposer), event);
    }

    /// Proposes a command for which no client waits.
    pub(crate) fn propose_internal(&mut self, command: &Command) {
        self.assert_supported(command);

        let proposer = Proposer::new(command_name(command), Slot::new());
        self.handle_request(EngineRequest::Propose(command.encode(), proposer));
    }

    /// A member would fail on a command that is above its feature level.
    pub(super) fn assert_supported(&self, command: &Command) {
        assert!(
            self.view.is_supported_by_all(command),
            "proposed {command:?}, which a member does not support"
        );
    }

    /// Queues a write until a flush has reduced the pending changes.
    fn defer(&mut self, incoming: EngineRequest) {
        if self.requests.deferred.len() < self.view.options.limits.requests_max {
            self.requests.deferred.push_back(incoming);
        } else if let Some(proposer) = proposer_of(&incoming) {
            proposer.slot.put(Err(Error::TooManyRequests));
        }
    }

    /// Rejects the deferred writes that have timed out.
    pub(super) fn expire_deferred(&mut self, now: Instant) {
        while let Some(oldest) = self.requests.deferred.front().and_then(proposer_of) {
            let waited = now.saturating_duration_since(oldest.submitted_at);
            if waited < self.view.timing.request_timeout {
                break;
            }

            oldest.slot.put(Err(Error::TooManyRequests));
            self.requests.deferred.pop_front();
        }
    }

    /// Submits a request to the replica. The result goes to `waiter`.
    pub(super) fn submit(&mut self, waiter: RequestWaiter, event: impl FnOnce(RequestId) -> Event) {
        let request = self.requests.next_id();
        self.requests.last_id = request.0;

        self.requests.waiting.insert(request, waiter);
        self.step(event(request));
    }

    /// Asks Raft to confirm a linearizable read.
    pub(super) fn submit_read(&mut self, waiter: RequestWaiter) {
        self.submit(waiter, |request| Event::Read { request });
    }

    pub(super) fn complete_request(&mut self, request: RequestId, result: RequestResult) {
        let Some(waiter) = self.requests.waiting.remove(&request) else {
            panic!("{request:?} got a second result: {result:?}");
        };

        match waiter {
            RequestWaiter::Proposal(proposer) => self.complete_proposal(proposer, result),
            RequestWaiter::Read(query) => match self.check_confirmed(result) {
                Ok(()) => self.outbox.to_store.push(StoreJob::Query(query)),
                Err(error) => query.fail(error),
            },
            RequestWaiter::Barrier(slot) => slot.put(self.check_confirmed(result)),
            RequestWaiter::Lease(command, slot) => self.handle_lease_result(&command, slot, result),
            RequestWaiter::LeaseBarrier => {
                let is_confirmed = matches!(result, RequestResult::ReadAt(_));
                self.leases.on_barrier_done(is_confirmed, self.view.leader_term());
            }
            RequestWaiter::Autopilot(step, why) => {
                self.policies.autopilot.on_step_result(step, &why, &result)
            }
            RequestWaiter::Done(slot) => match result {
                RequestResult::Accepted => slot.put(Ok(())),
                failure => slot.put(Err(to_error(failure))),
            },
        }
    }

    fn complete_proposal(&mut self, proposer: Proposer, result: RequestResult) {
        let took = proposer.submitted_at.elapsed();
        if let Some(suppressed) = self.policies.slow_requests.record(&self.view, took) {
            log::warn!(
                "slow request: {} took {} ms{suppressed}",
                proposer.command,
                took.as_millis()
            );
        }

        let result = self.to_result(result);
        if result.is_err() {
            self.metrics.proposals_failed += 1;
        }
        proposer.slot.put(result);
    }

    /// Succeeds if Raft has confirmed the read.
    fn check_confirmed(&mut self, result: RequestResult) -> Result<(), Error> {
        if !matches!(result, RequestResult::ReadAt(_)) {
            self.metrics.failed_reads += 1;
            return Err(to_error(result));
        }
        Ok(())
    }

    /// Converts the result of a proposal, and attaches the pin if the outcome refers to history.
    pub(super) fn to_result(&self, result: RequestResult) -> Result<Applied, Error> {
        match result {
            RequestResult::Applied(Outcome::Rejected(error)) => Err(error),
            RequestResult::Applied(outcome) => {
                let needs_pin = revision_to_pin(&outcome).is_some();
                let pin = if needs_pin { self.requests.pin.clone() } else { None };
                Ok(Applied { outcome, _pin: pin })
            }
            failure => Err(to_error(failure)),
        }
    }
}

/// The task that waits for `request`, if the request is a write that can be deferred.
fn proposer_of(request: &EngineRequest) -> Option<&Proposer> {
    match request {
        EngineRequest::Propose(.., proposer) | EngineRequest::ChangeMembers(.., proposer) => {
            Some(proposer)
        }
        _ => None,
    }
}

fn to_error(result: RequestResult) -> Error {
    match result {
        // Clients try another member after these errors, but give up after `Corrupt`.
        RequestResult::Refused(Error::Corrupt) => Error::NotReady,
        RequestResult::Unknown(Error::Corrupt) => Error::Timeout,
        RequestResult::Refused(error) | RequestResult::Unknown(error) => error,
        result => unreachable!("unexpected result for this request: {result:?}"),
    }
}
