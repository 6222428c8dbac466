//! RPCs between members, outside Raft, such as a lease renewal that a follower forwards to the
//! leader. `PeerRequest` is the request message, and `PeerResponse` is its response.
//!
//! Incoming requests are queued here until `serve` takes them. Each outgoing request
//! has an id, which its response repeats, so that the response reaches the waiting task.
//!
//! A new call between members is not a `PeerRequest`, but a topic (`board_calls` in
//! `solder_member`).

use std::collections::{HashMap, VecDeque};
use std::mem;
use std::rc::Rc;
use std::time::Instant;

use futures_lite::future::or;
use smol::LocalExecutor;
use solder_base::signal::{Signal, returning, within};
use solder_base::types::NodeId;
use solder_engine::Request;
use solder_engine::storage::oneshot::Slot;
use solder_peer::PeerEvent;
use solder_replica::{PeerMessage, PeerRequest, PeerResponse, REQUEST_NUMBER_MIN};

use crate::handle::{EngineHandle, OnDrop};

/// The maximum number of incoming requests that are queued or in progress, about 1 KB each. Further
/// requests are dropped, and their senders retry.
const INCOMING_MAX: usize = 4096;

/// The most requests that all batches of this member have in flight. The rest of the recipient's
/// queue is for other members.
pub(crate) const BATCHED_MAX: usize = INCOMING_MAX / 8;

struct IncomingRequest {
    from: NodeId,
    /// The request id.
    number: u64,
    request: PeerRequest,
}

/// Incoming requests that are waiting to be handled, and outgoing requests that are waiting for a
/// response.
#[derive(Default)]
pub(crate) struct PeerRpcs {
    incoming: VecDeque<IncomingRequest>,
    /// The number of incoming requests that are being served.
    in_progress: usize,
    /// Raised when a request is queued.
    arrived: Rc<Signal>,
    /// Where to deliver each response, by request id.
    outgoing: HashMap<u64, Rc<Slot<PeerResponse>>>,
    next_id: Option<u64>,
}

impl PeerRpcs {
    /// Consumes the event if it is a request or a response, and returns whether it did.
    pub(crate) fn try_consume(&mut self, event: &mut PeerEvent) -> bool {
        match event {
            PeerEvent::Received(PeerMessage::Request { from, number, request, .. }) => {
                if self.incoming.len() + self.in_progress < INCOMING_MAX {
                    self.incoming.push_back(IncomingRequest {
                        from: *from,
                        number: *number,
                        request: request.clone(),
                    });
                    self.arrived.notify();
                }
            }
            PeerEvent::Received(PeerMessage::Response { number, response, .. }) => {
                // Take the response without a copy. `NotLeading` is only a placeholder, since the
                // caller discards the event.
                let response = mem::replace(response, PeerResponse::NotLeading);
                if let Some(slot) = self.outgoing.remove(number) {
                    slot.put(response);
                }
            }
            _ => return false,
        }
        true
    }

    /// Registers the slot for a response, and returns the request id.
    fn register_request(&mut self, slot: Rc<Slot<PeerResponse>>) -> u64 {
        // Start at a random number, because a response to a request from before a restart may still
        // arrive.
        let request_id = *self.next_id.get_or_insert_with(|| fastrand::u64(REQUEST_NUMBER_MIN..));
        self.next_id = Some(request_id.wrapping_add(1));

        self.outgoing.insert(request_id, slot);
        request_id
    }
}

/// Sends requests to other members, and serves their requests.
#[derive(Clone, Copy)]
pub struct PeerCalls<'a> {
    pub(super) engine: &'a EngineHandle,
}

impl PeerCalls<'_> {
    /// Sends a request to another member. Returns `None` on a timeout, a leader change, or a
    /// `NotLeading` response.
    pub async fn call(self, to: NodeId, request: PeerRequest) -> Option<PeerResponse> {
        self.exchange(to, &[request]).await?.pop()
    }

    /// Like `call`, for requests that share their round trips. Returns all responses in order,
    /// or `None`.
    pub(super) async fn call_batch(
        self,
        to: NodeId,
        requests: &[PeerRequest],
    ) -> Option<Vec<PeerResponse>> {
        // A single request, such as the renewal of this board's lease, never waits for batches.
        if requests.len() == 1 {
            return self.exchange(to, requests).await;
        }

        let leader = self.engine.status().leader;
        let mut responses = Vec::new();
        for part in requests.chunks(BATCHED_MAX) {
            let _permit = self.engine.budgets.batched_rpcs.acquire(part.len()).await;
            if self.engine.status().leader != leader {
                return None;
            }
            responses.append(&mut self.exchange(to, part).await?);
        }
        Some(responses)
    }

    /// Sends all requests, and then waits for their responses.
    async fn exchange(self, to: NodeId, requests: &[PeerRequest]) -> Option<Vec<PeerResponse>> {
        let mut calls = Vec::with_capacity(requests.len());
        for request in requests {
            calls.push(self.call_without_timeout(to, request.clone()));
        }

        let responses = async {
            let mut responses = Vec::with_capacity(calls.len());
            for call in calls {
                match call.await {
                    PeerResponse::NotLeading => return None,
                    response => responses.push(response),
                }
            }
            Some(responses)
        };

        let leader = self.engine.status().leader;
        let leader_changed =
            returning(self.engine.wait_until(|| self.engine.status().leader != leader), None);
        within(self.engine.timing().calls().peer_call, or(responses, leader_changed)).await?
    }

    /// Sends a request to another member immediately. The future never completes if the request or
    /// its response is lost.
    pub fn call_without_timeout(
        self,
        to: NodeId,
        request: PeerRequest,
    ) -> impl Future<Output = PeerResponse> {
        let slot = Slot::new();
        let request_id = self.engine.rpcs.borrow_mut().register_request(slot.clone());
        let guard = OnDrop(move || {
            self.engine.rpcs.borrow_mut().outgoing.remove(&request_id);
        });

        let from = self.engine.id();
        let message = PeerMessage::Request { from, to, number: request_id, request };
        self.engine.submit(Request::SendToPeer(message));

        async move {
            let _guard = guard;
            slot.get().await
        }
    }

    /// Background task that runs `handler` for each request from another member, concurrently.
    pub async fn serve(self, handler: impl AsyncFn(NodeId, PeerRequest) -> PeerResponse) {
        let executor = LocalExecutor::new();
        let arrived = self.engine.rpcs.borrow().arrived.clone();

        let accept_loop = async {
            loop {
                let next = self.engine.rpcs.borrow_mut().incoming.pop_front();
                let Some(incoming) = next else {
                    arrived.notified().await;
                    continue;
                };

                self.engine.rpcs.borrow_mut().in_progress += 1;
                executor.spawn(self.serve_request(incoming, &handler)).detach();
            }
        };
        executor.run(accept_loop).await
    }

    /// Handles one request. No response is sent after the request timeout, unless the request has
    /// its own timeout.
    async fn serve_request(
        self,
        incoming: IncomingRequest,
        handler: &impl AsyncFn(NodeId, PeerRequest) -> PeerResponse,
    ) {
        let IncomingRequest { from, number, request } = incoming;
        let has_own_timeout = matches!(request, PeerRequest::BoardCall { .. });
        let started_at = Instant::now();
        let response = handler(from, request).await;
        self.engine.rpcs.borrow_mut().in_progress -= 1;

        if has_own_timeout || started_at.elapsed() < self.engine.timing().request_timeout {
            let message =
                PeerMessage::Response { from: self.engine.id(), to: from, number, response };
            self.engine.submit(Request::SendToPeer(message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receive_response(rpcs: &mut PeerRpcs, request_id: u64) {
        let message = PeerMessage::Response {
            from: NodeId(1),
            to: NodeId(2),
            number: request_id,
            response: PeerResponse::KeptAlive(None),
        };
        assert!(rpcs.try_consume(&mut PeerEvent::Received(message)));
    }

    #[test]
    fn ignores_a_response_to_a_request_from_before_a_restart() {
        let mut before = PeerRpcs::default();
        let mut after = PeerRpcs::default();

        for _ in 0..100 {
            let old_id = before.register_request(Slot::new());
            let new_id = after.register_request(Slot::new());

            receive_response(&mut after, old_id);
            assert_eq!(after.outgoing.len(), 1, "request {old_id} is from before the restart");

            receive_response(&mut after, new_id);
            assert!(after.outgoing.is_empty());
        }
    }
}
