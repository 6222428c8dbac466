//! Sends and handles requests that only the leader can serve, such as a lease's remaining TTL. It
//! also handles the leader's request that a learner fetch the CA key before its promotion
//! (`ca_key`).
//!
//! ```text
//!   follower -- request ---> leader: queues it, then handles it in its own task like a local client's request
//!            <-- response --
//! ```
//!
//! These requests are idempotent. If no response arrives, or the recipient is no longer the leader,
//! the request is retried with the next leader.
//!
//! Writes do not use this path, because Raft accepts proposals from any member.

use std::time::{Duration, Instant};

use async_io::Timer;
use smol::LocalExecutor;
use solder_base::signal::within;
use solder_base::types::{Error, NodeId};
use solder_core::replica::{PeerMessage, PeerRequest, PeerResponse};

use crate::member::engine::event_loop::EngineRequest;
use crate::member::engine::handle::Member;

/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Member {
    /// Sends a request to the leader, or handles it locally if this member is the leader. Fails
    /// with `Error::Timeout` if no leader responds.
    pub(super) async fn call_leader(&self, request: PeerRequest) -> Result<PeerResponse, Error> {
        if self.engine.is_stopping() {
            return Err(Error::NoLeader);
        }
        let attempts = async {
            loop {
                let leader = self.engine.wait_for_leader().await;
                let reply = if leader == self.engine.identity.member {
                    self.handle_request(request.clone()).await
                } else {
                    self.engine.call_peer(leader, request.clone()).await.ok_or(Error::NotLeader)
                };
                if !is_retryable(&reply) {
                    return reply;
                }
                Timer::after(RETRY_DELAY).await;
            }
        };
        within(self.engine.request_timeout(), attempts).await.unwrap_or(Err(Error::Timeout))
    }

    /// Handles a request for the leader. Requests that need leadership check for it first.
    async fn handle_request(&self, request: PeerRequest) -> Result<PeerResponse, Error> {
        let (engine, leases) = (&self.engine, self.leases());
        match request {
            PeerRequest::KeepAlive(id) => {
                leases.keep_alive_as_leader(id).await.map(PeerResponse::KeptAlive)
            }
            PeerRequest::TimeLeft(id) => {
                leases.time_left_as_leader(id).await.map(PeerResponse::TimeLeft)
            }
            PeerRequest::Leases => {
                leases.confirm_leadership().await?;
                Ok(PeerResponse::Leases(engine.with_core(|core| core.leases.lessor.ids())))
            }
            PeerRequest::Roles => {
                let reasons = engine.with_core(|core| core.role_reasons());
                Ok(reasons.map_or(PeerResponse::NotLeading, PeerResponse::Roles))
            }
            PeerRequest::Positions => {
                let positions = engine.with_core(|core| {
                    core.is_leader().then(|| core.replica.node().replication_statuses())
                });
                Ok(positions.map_or(PeerResponse::NotLeading, PeerResponse::Positions))
            }
            // A learner without the key requests it from the leader automatically.
            PeerRequest::CaKey => Ok(PeerResponse::CaKey(engine.has_ca_key())),
            PeerRequest::Conditions { of_all } => {
                Ok(self.health().reply_with_conditions(of_all).await)
            }
            PeerRequest::HasRetention => {
                Ok(PeerResponse::HasRetention(engine.options.auto_compaction.is_some()))
            }
            PeerRequest::Login(token) => Ok(self.auth().login_reply(&token)),
        }
    }
}

fn is_retryable(reply: &Result<PeerResponse, Error>) -> bool {
    matches!(
        reply,
        Ok(PeerResponse::NotLeading)
            | Err(Error::NotLeader | Error::NoLeader | Error::LeaderChanged | Error::Timeout)
    )
}

/// A background task that handles requests from other members.
pub(crate) async fn serve_peer_requests<T>(member: Member) -> T {
    let executor = LocalExecutor::new();
    let arrived = member.engine.rpcs.borrow().arrived.clone();
    let accept_loop = async {
        loop {
            let next = member.engine.rpcs.borrow_mut().incoming.pop_front();
            let Some((from, request_id, request)) = next else {
                arrived.notified().await;
                continue;
            };
            member.engine.rpcs.borrow_mut().in_progress += 1;
            executor.spawn(serve_request(member.clone(), from, request_id, request)).detach();
        }
    };
    executor.run(accept_loop).await
}

/// Handles a request from member `to` and sends it the response. Any error becomes `NotLeading`,
/// which makes `call_leader` retry. No response is sent after the request timeout.
async fn serve_request(member: Member, to: NodeId, request_id: u64, request: PeerRequest) {
    let started_at = Instant::now();
    let response = match request {
        PeerRequest::CaKey => {
            PeerResponse::CaKey(member.certificates().prepare_for_promotion(to).await)
        }
        request => member.handle_request(request).await.unwrap_or(PeerResponse::NotLeading),
    };
    member.engine.rpcs.borrow_mut().in_progress -= 1;
    if started_at.elapsed() < member.engine.request_timeout() {
        let from = member.engine.identity.member;
        let message = PeerMessage::Response { from, to, number: request_id, response };
        member.engine.submit(EngineRequest::SendToPeer(message));
    }
}
