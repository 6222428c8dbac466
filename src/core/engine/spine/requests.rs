//! Passes requests to the replica, and delivers its results to the tasks that wait for them.
//!
//! The replica produces exactly one result for each request. A write is *deferred* while the store
//! holds too many pending changes (see `storage`).

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use solder_base::types::{Bytes, Command, Error, MembershipChange, Outcome};
use solder_replica::autopilot::MembershipStep;
use solder_replica::{Event, RequestId, RequestResult};

use super::Engine;
use crate::input::Recipient;
use crate::members::command_name;
use crate::policy::admission;
use crate::storage::oneshot::{Query, ResultSlot};
use crate::storage::pins::HistoryPin;
use crate::storage::store_worker::{StoreJob, revision_to_pin};
use crate::{Applied, Proposer, Request};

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
    /// The read that brings the size of the store up to date before a write of this size fails.
    QuotaBarrier(u64, ResultSlot<()>),
    /// A membership change that autopilot has proposed, and its reason.
    Autopilot(MembershipStep, String),
    /// A task that only needs to know whether its request succeeded.
    Done(ResultSlot<()>),
}

/// A write that may have to wait for the store.
pub(super) struct Write {
    data: Bytes,
    /// `None` if `data` is a command.
    change: Option<MembershipChange>,
    proposer: Proposer,
}

/// Requests that are in progress or held back.
#[derive(Default)]
pub(crate) struct Requests {
    pub(super) waiting: HashMap<RequestId, RequestWaiter>,
    last_id: u64,
    /// The proposals of this turn that the replica has not seen yet. See `Engine::step`.
    pub(super) batched_proposals: Vec<Event>,
    /// Proposals that are waiting until the store can accept more pending changes.
    pub(super) deferred: VecDeque<Write>,
    /// Keeps the history that the current batch of outcomes refers to readable despite a
    /// compaction.
    pub(super) pin: Option<Rc<HistoryPin>>,
    /// Gets the result of the check that applied writes have caused. There is one at a time.
    pub(super) quota_check: Option<ResultSlot<()>>,
}

impl Requests {
    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.deferred.len()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.len() == 0
    }

    /// The id that `Engine::submit` assigns next.
    fn next_id(&self) -> RequestId {
        RequestId(self.last_id + 1)
    }
}

impl Engine {
    pub(super) fn handle_request(&mut self, incoming: Request) {
        match incoming {
            Request::Propose(data, proposer) => self.propose(data, proposer),
            Request::ChangeMembers(change, data, proposer) => {
                self.submit_write(Write { data, change: Some(change), proposer })
            }
            Request::Read(query) => match self.check_serving() {
                Err(error) => query.fail(error),
                Ok(()) if self.view.can_read_locally() => {
                    self.outputs.to_store.push(StoreJob::Query(query))
                }
                Ok(()) => self.submit_read(RequestWaiter::Read(query)),
            },
            Request::ReadLocal(query) => match self.check_intact() {
                Err(error) => query.fail(error),
                Ok(()) => self.outputs.to_store.push(StoreJob::Query(query)),
            },
            Request::Barrier(slot) => match self.check_can_catch_up() {
                Ok(()) if !self.view.can_read_locally() => {
                    self.submit_read(RequestWaiter::Barrier(slot))
                }
                result => slot.put(result),
            },
            Request::EnforceQuota(bytes, slot) => self.enforce_quota(bytes, slot),
            Request::CallDone(call, result) => self.on_call_done(call, result),
            Request::TransferLeader(to, slot) => {
                let event = |request| Event::TransferLeader { request, to };
                self.submit(RequestWaiter::Done(slot), event);
            }
            Request::Lease(command, slot) => self.propose_lease(command, Some(slot)),
            Request::Store(job) => self.outputs.to_store.push(job),
            Request::SendToPeer(message) => self.outputs.to_peers.push(message),
            Request::Traced(recorder, request) => {
                recorder.borrow_mut().follow(&self.view, &request, self.requests.next_id());
                self.handle_request(*request);
            }
        }
    }

    /// Fails unless this member may serve writes and linearizable reads.
    pub(crate) fn check_serving(&self) -> Result<(), Error> {
        self.check_intact()?;
        self.check_no_conflict()
    }

    /// Unlike `check_serving`, this ignores a CORRUPT alarm, so that a member can learn of its end.
    pub(super) fn check_can_catch_up(&self) -> Result<(), Error> {
        self.check_no_conflict()?;
        if self.view.is_repairing() { Err(Error::NotReady) } else { Ok(()) }
    }

    fn propose(&mut self, data: Bytes, mut proposer: Proposer) {
        let reserve = proposer.reserve.take();
        if let Err(error) = self.check_serving() {
            return self.respond(proposer, Err(error));
        }
        if let Some((purpose, bytes)) = reserve
            && !self.policies.quotas.spend_reserve(&self.view, purpose, bytes)
        {
            return self.respond(proposer, Err(Error::NoSpace));
        }

        self.submit_write(Write { data, change: None, proposer: Proposer { reserve, ..proposer } });
    }

    /// Proposes one of the engine's own commands.
    pub(super) fn propose_internal(&mut self, command: &Command, recipient: Recipient) {
        self.assert_supported(command);

        let name = command_name(command);
        let proposer =
            Proposer { command: name, recipient, submitted_at: self.view.now, reserve: None };
        self.submit_write(Write { data: command.encode(), change: None, proposer });
    }

    pub(super) fn submit_write(&mut self, write: Write) {
        if !self.view.storage.store_has_space {
            return self.defer(write);
        }

        let Write { data, change, proposer } = write;
        let Some(change) = change else {
            let event = |request| Event::Propose { request, data };
            return self.submit(RequestWaiter::Proposal(proposer), event);
        };

        if let Some(reason) = admission::rejection_reason(&self.view, change, &data) {
            return self.respond(proposer, Err(reason.into()));
        }
        let event = |request| Event::ChangeMembers { request, change, info: data };
        self.submit(RequestWaiter::Proposal(proposer), event);
    }

    fn respond(&mut self, proposer: Proposer, result: Result<Applied, Error>) {
        if let (Some((purpose, bytes)), Err(error)) = (proposer.reserve, &result) {
            self.policies.quotas.on_reserved_write_failed(purpose, bytes, error);
        }

        match proposer.recipient {
            Recipient::Task(slot) => slot.put(result),
            Recipient::QuotaCheck(slot) => slot.put(Err(Error::NoSpace)),
            Recipient::Nobody => {}
        }
    }

    /// A member would fail on a command that is above its feature level.
    pub(super) fn assert_supported(&self, command: &Command) {
        assert!(
            self.view.is_supported_by_all(command),
            "proposed {command:?}, which a member does not support"
        );
    }

    /// Queues a write until a flush has reduced the pending changes.
    fn defer(&mut self, write: Write) {
        if self.requests.deferred.len() < self.view.options.limits.requests_max {
            self.requests.deferred.push_back(write);
        } else {
            self.respond(write.proposer, Err(Error::TooManyRequests));
        }
    }

    /// Rejects the deferred writes that have timed out.
    pub(super) fn expire_deferred(&mut self) {
        let (now, timeout) = (self.view.now, self.view.timing.request_timeout);
        let has_expired = |write: &mut Write| now - write.proposer.submitted_at >= timeout;
        while let Some(write) = self.requests.deferred.pop_front_if(has_expired) {
            self.respond(write.proposer, Err(Error::TooManyRequests));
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
                Ok(()) => self.outputs.to_store.push(StoreJob::Query(query)),
                Err(error) => query.fail(error),
            },
            RequestWaiter::Barrier(slot) => slot.put(self.check_confirmed(result)),
            RequestWaiter::Lease(command, slot) => self.handle_lease_result(&command, slot, result),
            RequestWaiter::LeaseBarrier => {
                let is_confirmed = matches!(result, RequestResult::ReadAt(_));
                self.leases.on_barrier_done(
                    is_confirmed,
                    self.view.leader_term(),
                    self.view.uptime(),
                );
            }
            RequestWaiter::QuotaBarrier(bytes, slot) => match self.check_confirmed(result) {
                Ok(()) => self.finish_quota_check(bytes, slot),
                Err(_) => slot.put(Err(Error::NoSpace)),
            },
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
        let took = self.view.now - proposer.submitted_at;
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
        self.respond(proposer, result);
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

fn to_error(result: RequestResult) -> Error {
    match result {
        // Clients try another member after these errors, but give up after `Corrupt`.
        RequestResult::Refused(Error::Corrupt) => Error::NotReady,
        RequestResult::Unknown(Error::Corrupt) => Error::Timeout,
        RequestResult::Refused(error) | RequestResult::Unknown(error) => error,
        result => unreachable!("unexpected result for this request: {result:?}"),
    }
}
