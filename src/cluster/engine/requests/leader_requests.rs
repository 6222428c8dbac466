//! Sends and handles requests that only the leader can serve, such as a lease's remaining TTL.
//!
//! A follower sends such a request as an RPC (see `peer_rpc`). The leader queues it, and then
//! handles it in its own task like a local client's request.
//!
//! These requests are idempotent. If no response arrives, or the recipient is no longer the leader,
//! the request is retried with the next leader.
//!
//! Writes do not use this path, because Raft accepts proposals from any member.

use std::time::Duration;

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::Error;
use solder_raft_store::replica::{PeerRequest, PeerResponse};

use crate::engine::Engine;

/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Engine {
    /// Sends a request to the leader, or handles it locally if this member is the leader. Fails
    /// with `Error::Timeout` if no leader responds.
    pub(crate) async fn call_leader(&self, request: PeerRequest) -> Result<PeerResponse, Error> {
        if self.is_stopping() {
            return Err(Error::NoLeader);
        }

        let attempts = async {
            loop {
                let response = self.call_leader_once(&request).await;
                if !is_retryable(&response) {
                    return response;
                }
                Timer::after(RETRY_DELAY).await;
            }
        };
        within(self.request_timeout(), attempts).await.unwrap_or(Err(Error::Timeout))
    }

    async fn call_leader_once(&self, request: &PeerRequest) -> Result<PeerResponse, Error> {
        let leader = self.wait_for_leader().await;
        if leader == self.id() {
            self.handle_leader_request(request.clone()).await
        } else {
            self.call_peer(leader, request.clone()).await.ok_or(Error::NotLeader)
        }
    }

    /// Handles a request that needs the leader's state. Any other request fails with `NotLeader`.
    pub(crate) async fn handle_leader_request(
        &self,
        request: PeerRequest,
    ) -> Result<PeerResponse, Error> {
        match request {
            PeerRequest::KeepAlive(id) => {
                self.keep_alive_as_leader(id).await.map(PeerResponse::KeptAlive)
            }
            PeerRequest::TimeLeft(id) => {
                self.time_left_as_leader(id).await.map(PeerResponse::TimeLeft)
            }
            PeerRequest::Leases => {
                self.confirm_leadership().await?;
                Ok(PeerResponse::Leases(self.lease_ids()))
            }
            PeerRequest::Roles => {
                self.state().role_reasons().map(PeerResponse::Roles).ok_or(Error::NotLeader)
            }
            PeerRequest::Positions if self.is_leader() => {
                Ok(PeerResponse::Positions(self.raft().replication_statuses()))
            }
            _ => Err(Error::NotLeader),
        }
    }
}

fn is_retryable(response: &Result<PeerResponse, Error>) -> bool {
    matches!(
        response,
        Err(Error::NotLeader | Error::NoLeader | Error::LeaderChanged | Error::Timeout)
    )
}
