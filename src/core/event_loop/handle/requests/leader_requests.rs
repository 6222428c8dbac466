//! Sends and handles requests that only the leader can serve, such as a lease's remaining TTL.
//!
//! A follower sends such a request as an RPC (see `peer_calls`). The leader queues it, and then
//! handles it in its own task like a local client's request. A *batch* travels as separate requests
//! that do not wait for each other, so the leader confirms them together, like concurrent reads.
//!
//! These requests are idempotent. If no response arrives, or the recipient is no longer the leader,
//! the request is retried with the next leader.
//!
//! Writes do not use this path, because Raft accepts proposals from any member.

use std::time::Duration;

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::{Error, LeaseId};
use solder_engine::Engine;
use solder_raft::Node;
use solder_replica::{PeerRequest, PeerResponse};

use super::PeerCalls;

/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl PeerCalls<'_> {
    /// Sends a request to the leader, or handles it locally if this member is the leader. Fails
    /// with `Error::Timeout` if no leader responds.
    pub(crate) async fn call_leader(self, request: PeerRequest) -> Result<PeerResponse, Error> {
        Ok(self.call_leader_batch(&[request]).await?.remove(0))
    }

    /// Like `call_leader`, for requests that share their round trips. Returns the responses in
    /// order.
    pub(super) async fn call_leader_batch(
        self,
        requests: &[PeerRequest],
    ) -> Result<Vec<PeerResponse>, Error> {
        if self.engine.is_stopping() {
            return Err(Error::NoLeader);
        }

        let attempts = async {
            loop {
                match self.call_leader_once(requests).await {
                    Err(error) if is_retryable(&error) => Timer::after(RETRY_DELAY).await,
                    result => return result,
                };
            }
        };
        within(self.engine.timing().request_timeout, attempts).await.unwrap_or(Err(Error::Timeout))
    }

    async fn call_leader_once(self, requests: &[PeerRequest]) -> Result<Vec<PeerResponse>, Error> {
        let leader = self.engine.wait_for_leader().await;
        if leader != self.engine.id() {
            return self.call_batch(leader, requests).await.ok_or(Error::NotLeader);
        }

        if let Some(ids) = as_renewals(requests) {
            let ttls = self.engine.leases().keep_alive_as_leader(&ids).await?;
            return Ok(ttls.into_iter().map(PeerResponse::KeptAlive).collect());
        }

        let mut responses = Vec::with_capacity(requests.len());
        for request in requests {
            responses.push(self.handle_leader_request(request.clone()).await?);
        }
        Ok(responses)
    }

    /// Handles a request that needs the leader's state. Any other request fails with `NotLeader`.
    pub async fn handle_leader_request(self, request: PeerRequest) -> Result<PeerResponse, Error> {
        match request {
            PeerRequest::KeepAlive(id) => Ok(PeerResponse::KeptAlive(
                self.engine.leases().keep_alive_as_leader(&[id]).await?[0],
            )),
            PeerRequest::TimeLeft(id) => {
                self.engine.leases().time_left_as_leader(id).await.map(PeerResponse::TimeLeft)
            }
            PeerRequest::Roles => {
                let reasons = self.engine.read(Engine::role_reasons);
                reasons.map(PeerResponse::Roles).ok_or(Error::NotLeader)
            }
            PeerRequest::Positions if self.engine.status().is_leader => {
                Ok(PeerResponse::Positions(self.engine.read_raft(Node::replication_statuses)))
            }
            _ => Err(Error::NotLeader),
        }
    }
}

/// Returns the leases if all requests are renewals.
fn as_renewals(requests: &[PeerRequest]) -> Option<Vec<LeaseId>> {
    let mut ids = Vec::new();
    for request in requests {
        let PeerRequest::KeepAlive(id) = request else { return None };
        ids.push(*id);
    }
    Some(ids)
}

fn is_retryable(error: &Error) -> bool {
    matches!(error, Error::NotLeader | Error::NoLeader | Error::LeaderChanged | Error::Timeout)
}
