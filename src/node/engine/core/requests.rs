//! Passes requests to the replica, and delivers its results to the tasks that wait for them.

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::time::Instant;

use solder_base::types::{Command, Error, Outcome};
use solder_core::autopilot::MembershipStep;
use solder_core::replica::{Event, RequestId, RequestResult};

use super::stages::RequestTimings;
use super::{Core, trace};
use crate::engine::{Applied, EngineRequest, Proposer};
use crate::threads::oneshot::{Query, ResultSlot};
use crate::threads::pins::HistoryPin;
use crate::threads::store_thread::{StoreJob, revision_to_pin};

/// The recipient of the replica's result for a request.
pub(super) enum RequestWaiter {
    Proposal(Proposer),
    /// A linearizable read, and when it was submitted.
    Read(Box<dyn Query>, Instant),
    Lease(Command, Option<ResultSlot<()>>),
    /// The read that confirms leadership before the lessor is promoted.
    LeaseBarrier,
    /// A membership change that autopilot has proposed, and its reason.
    Autopilot(MembershipStep, String),
    Done(ResultSlot<()>),
}

/// Requests that are in progress or held back.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) waiting: HashMap<RequestId, RequestWaiter>,
    pub(super) last_id: u64,
    /// Proposals that are waiting until the store can accept more pending changes.
    pub(super) deferred: VecDeque<EngineRequest>,
    /// Pins the history that the `AppliedReport` being processed refers to.
    pub(super) pin: Option<Rc<HistoryPin>>,
    pub(super) timings: RequestTimings,
    pub(super) traces: Vec<trace::SharedTimeline>,
}

impl Core {
    pub(super) fn handle_request(&mut self, incoming: EngineRequest) {
        let is_write =
            matches!(incoming, EngineRequest::Propose(..) | EngineRequest::ChangeMembers(..));
        match incoming {
            _ if is_write && !self.storage.store_has_space => self.defer(incoming),
            EngineRequest::Propose(data, proposer) => {
                self.submit(RequestWaiter::Proposal(proposer), |request| Event::Propose {
                    request,
                    data,
                });
            }
            EngineRequest::Read(query) if !self.can_read_locally() => {
                self.submit_read(RequestWaiter::Read(query, Instant::now()))
            }
            EngineRequest::Read(query) | EngineRequest::ReadLocal(query) => {
                self.outbox.to_store.push(StoreJob::Query(query))
            }
            EngineRequest::Barrier(slot) if self.can_read_locally() => slot.put(Ok(())),
            EngineRequest::Barrier(slot) => self.submit_read(RequestWaiter::Done(slot)),
            EngineRequest::ChangeMembers(change, info, proposer) => {
                match self.rejection_reason(change, &info) {
                    Some(reason) => proposer.slot.put(Err(reason.into())),
                    None => {
                        let event = |request| Event::ChangeMembers { request, change, info };
                        self.submit(RequestWaiter::Proposal(proposer), event);
                    }
                }
            }
            EngineRequest::TransferLeader(to, slot) => {
                self.submit(RequestWaiter::Done(slot), |request| Event::TransferLeader {
                    request,
                    to,
                });
            }
            EngineRequest::Lease(command, slot) => self.propose_lease(command, Some(slot)),
            EngineRequest::Store(job) => self.outbox.to_store.push(job),
            EngineRequest::SendToPeer(message) => self.outbox.to_peers.push(message),
            EngineRequest::Traced(timeline, request) => {
                timeline.borrow_mut().follow(self, &request);
                self.handle_request(*request);
            }
        }
    }

    /// Returns whether linearizable reads can skip Raft because this is the only member. Reads then
    /// need not wait for committed entries that cannot be applied while the disk is full.
    ///
    /// This is safe because a sole member has applied every acknowledged write. No other member
    /// could have acknowledged one, and once an entry of the current term is applied, so are all
    /// entries of earlier terms. A removed member may have acknowledged writes before its removal,
    /// so its row must be gone too, which happens when the removal is applied.
    pub(super) fn can_read_locally(&self) -> bool {
        let node = self.replica.node();
        self.is_alone()
            && !self.member_table.has_other_rows(self.id())
            && self.is_leader()
            && node.term_at(node.applied_index()) == Some(node.term())
    }

    /// Queues a write until a flush has reduced the pending changes.
    fn defer(&mut self, incoming: EngineRequest) {
        if self.requests.deferred.len() >= self.options.limits.requests_max {
            reject_overloaded(incoming);
        } else {
            self.requests.deferred.push_back(incoming);
        }
    }

    /// Rejects the deferred writes that have timed out.
    pub(super) fn expire_deferred(&mut self, now: Instant) {
        while let Some(
            EngineRequest::Propose(.., proposer) | EngineRequest::ChangeMembers(.., proposer),
        ) = self.requests.deferred.front()
            && now.saturating_duration_since(proposer.submitted_at)
                >= self.options.timing.request_timeout
        {
            reject_overloaded(self.requests.deferred.pop_front().expect("the queue is not empty"));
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

    pub(super) fn complete_request(&mut self, request: RequestId, answer: RequestResult) {
        let waiter = self.requests.waiting.remove(&request);
        match waiter.unwrap_or_else(|| panic!("{request:?} got a second result: {answer:?}")) {
            RequestWaiter::Proposal(proposer) => {
                let is_applied = matches!(answer, RequestResult::Applied(_));
                self.log_if_slow(proposer.command, proposer.submitted_at, is_applied);
                let result = self.to_result(answer);
                self.metrics.proposals_failed += u64::from(result.is_err());
                proposer.slot.put(result);
            }
            RequestWaiter::Read(query, submitted_at) => {
                self.record_read_wait(submitted_at, matches!(answer, RequestResult::ReadAt(_)));
                match answer {
                    RequestResult::ReadAt(_) => self.outbox.to_store.push(StoreJob::Query(query)),
                    answer => query.fail(to_error(answer)),
                }
            }
            RequestWaiter::Lease(command, slot) => self.handle_lease_result(&command, slot, answer),
            RequestWaiter::LeaseBarrier => {
                let term = self.leader_term();
                self.leases.on_barrier_done(matches!(answer, RequestResult::ReadAt(_)), term);
            }
            RequestWaiter::Autopilot(step, why) => self.handle_step_result(step, &why, &answer),
            RequestWaiter::Done(slot) => slot.put(match answer {
                RequestResult::ReadAt(_) | RequestResult::Accepted => Ok(()),
                answer => Err(to_error(answer)),
            }),
        }
    }

    pub(super) fn to_result(&self, answer: RequestResult) -> Result<Applied, Error> {
        match answer {
            RequestResult::Applied(Outcome::Rejected(error)) => Err(error),
            RequestResult::Applied(outcome) => {
                let pin = revision_to_pin(&outcome).and(self.requests.pin.clone());
                Ok(Applied { outcome, _pin: pin })
            }
            answer => Err(to_error(answer)),
        }
    }
}

fn reject_overloaded(incoming: EngineRequest) {
    if let EngineRequest::Propose(.., proposer) | EngineRequest::ChangeMembers(.., proposer) =
        incoming
    {
        proposer.slot.put(Err(Error::TooManyRequests));
    }
}

fn to_error(answer: RequestResult) -> Error {
    match answer {
        RequestResult::Refused(error) | RequestResult::Unknown(error) => error,
        answer => unreachable!("unexpected result for this request: {answer:?}"),
    }
}
