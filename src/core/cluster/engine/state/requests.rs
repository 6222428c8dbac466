//! Passes requests to the replica, and delivers its results to the tasks that wait for them.
//!
//! The *replica* is the Raft state machine. It produces exactly one result for each request. A
//! write is *deferred* while the store holds too many pending changes, which are applied in memory
//! but not flushed to the database yet.

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::time::Instant;

use solder_base::types::{Bytes, Command, Error, MembershipChange, Outcome};
use solder_replica::autopilot::MembershipStep;
use solder_replica::{Event, RequestId, RequestResult};

use super::EngineState;
use super::slow_requests::RequestTimings;
use super::trace::SharedRecorder;
use crate::engine::{Applied, EngineRequest, Proposer};
use crate::threads::oneshot::{Query, ResultSlot};
use crate::threads::pins::HistoryPin;
use crate::threads::store_thread::{StoreJob, revision_to_pin};

/// The recipient of the replica's result for a request.
pub(super) enum RequestWaiter {
    Proposal(Proposer),
    /// A linearizable read, and when it was submitted.
    Read(Box<dyn Query>, Instant),
    /// A task that reads for itself once Raft has confirmed the read, and when it began to wait.
    Barrier(ResultSlot<()>, Instant),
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
    pub(super) last_id: u64,
    /// The proposals of this turn that the replica has not seen yet. See `EngineState::step`.
    pub(super) batched_proposals: Vec<Event>,
    /// Proposals that are waiting until the store can accept more pending changes.
    pub(super) deferred: VecDeque<EngineRequest>,
    /// Keeps the history that the current batch of outcomes refers to readable despite a
    /// compaction.
    pub(super) pin: Option<Rc<HistoryPin>>,
    pub(super) timings: RequestTimings,
    pub(super) traces: Vec<SharedRecorder>,
}

impl EngineState {
    pub(super) fn handle_request(&mut self, incoming: EngineRequest) {
        let is_write = proposer_of(&incoming).is_some();
        if is_write && !self.storage.store_has_space {
            self.defer(incoming);
            return;
        }

        match incoming {
            EngineRequest::Barrier(slot) if self.is_repairing() => slot.put(Err(Error::NotReady)),
            EngineRequest::Propose(data, proposer) => {
                let event = |request| Event::Propose { request, data };
                self.submit(RequestWaiter::Proposal(proposer), event);
            }
            EngineRequest::Read(query) if !self.can_read_locally() => {
                self.submit_read(RequestWaiter::Read(query, Instant::now()))
            }
            EngineRequest::Read(query) | EngineRequest::ReadLocal(query) => {
                self.outbox.to_store.push(StoreJob::Query(query))
            }
            EngineRequest::Barrier(slot) if self.can_read_locally() => slot.put(Ok(())),
            EngineRequest::Barrier(slot) => {
                self.submit_read(RequestWaiter::Barrier(slot, Instant::now()))
            }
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
                recorder.borrow_mut().follow(self, &request);
                self.handle_request(*request);
            }
        }
    }

    fn change_members(&mut self, change: MembershipChange, info: Bytes, proposer: Proposer) {
        if let Some(reason) = self.rejection_reason(change, &info) {
            proposer.slot.put(Err(reason.into()));
            return;
        }

        let event = |request| Event::ChangeMembers { request, change, info };
        self.submit(RequestWaiter::Proposal(proposer), event);
    }

    /// Returns whether linearizable reads can skip Raft because this is the only member. Reads then
    /// need not wait for committed entries that cannot be applied while the disk is full.
    ///
    /// This is safe because a sole member has applied every acknowledged write. No other member
    /// could have acknowledged one, and once an entry of the current term is applied, so are all
    /// entries of earlier terms. A removed member may have acknowledged writes before its removal,
    /// so its row must be gone too, which happens when the removal is applied.
    pub(crate) fn can_read_locally(&self) -> bool {
        let is_sole_member = self.is_alone() && !self.member_table.has_other_rows(self.id());
        if !is_sole_member || !self.is_leader() {
            return false;
        }

        let node = self.replica.node();
        node.term_at(node.applied_index()) == Some(node.term())
    }

    /// Queues a write until a flush has reduced the pending changes.
    fn defer(&mut self, incoming: EngineRequest) {
        if self.requests.deferred.len() < self.options.limits.requests_max {
            self.requests.deferred.push_back(incoming);
        } else if let Some(proposer) = proposer_of(&incoming) {
            proposer.slot.put(Err(Error::TooManyRequests));
        }
    }

    /// Rejects the deferred writes that have timed out.
    pub(super) fn expire_deferred(&mut self, now: Instant) {
        while let Some(oldest) = self.requests.deferred.front().and_then(proposer_of) {
            let waited = now.saturating_duration_since(oldest.submitted_at);
            if waited < self.options.timing.request_timeout {
                break;
            }

            oldest.slot.put(Err(Error::TooManyRequests));
            self.requests.deferred.pop_front();
        }
    }

    /// Submits a request to the replica. The result goes to `waiter`.
    pub(super) fn submit(&mut self, waiter: RequestWaiter, event: impl FnOnce(RequestId) -> Event) {
        self.requests.last_id += 1;
        let request = RequestId(self.requests.last_id);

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
            RequestWaiter::Read(query, submitted_at) => {
                match self.finish_read_wait(submitted_at, result) {
                    Ok(()) => self.outbox.to_store.push(StoreJob::Query(query)),
                    Err(error) => query.fail(error),
                }
            }
            RequestWaiter::Barrier(slot, submitted_at) => {
                slot.put(self.finish_read_wait(submitted_at, result));
            }
            RequestWaiter::Lease(command, slot) => self.handle_lease_result(&command, slot, result),
            RequestWaiter::LeaseBarrier => {
                let is_confirmed = matches!(result, RequestResult::ReadAt(_));
                self.leases.on_barrier_done(is_confirmed, self.leader_term());
            }
            RequestWaiter::Autopilot(step, why) => self.handle_step_result(step, &why, &result),
            RequestWaiter::Done(slot) => match result {
                RequestResult::Accepted => slot.put(Ok(())),
                failure => slot.put(Err(to_error(failure))),
            },
        }
    }

    fn complete_proposal(&mut self, proposer: Proposer, result: RequestResult) {
        let is_applied = matches!(result, RequestResult::Applied(_));
        self.log_if_slow(proposer.command, proposer.submitted_at, is_applied);

        let result = self.to_result(result);
        if result.is_err() {
            self.metrics.proposals_failed += 1;
        }
        proposer.slot.put(result);
    }

    /// Succeeds if Raft has confirmed the read. Also records the wait, to explain a slow read.
    fn finish_read_wait(
        &mut self,
        submitted_at: Instant,
        result: RequestResult,
    ) -> Result<(), Error> {
        let is_confirmed = matches!(result, RequestResult::ReadAt(_));
        self.record_read_wait(submitted_at, is_confirmed);

        if !is_confirmed {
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
