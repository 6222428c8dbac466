//! Observes the leader of an election, and fails over to another endpoint if the stream breaks.
//!
//! These are the elections that applications hold through the API, not Raft's. The leader is the
//! candidate with the oldest key under the election's name.

use std::time::Duration;

use async_io::Timer;
use solder_common::types::Bytes;

use super::{Client, ClientError, Stream};
use crate::rpc::{self, LeaderRequest, LeaderResponse, StreamCall};

/// The delay before trying another endpoint.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The successive leaders of an election. `Client::leaders` creates it.
pub struct Leaders<'a> {
    client: &'a Client,
    /// The encoded `LeaderRequest`, which is sent again on each reconnect.
    request: Vec<u8>,
    stream: Option<Stream>,
    /// True once an endpoint has accepted the request. Until then, errors are returned instead of
    /// retried.
    is_established: bool,
    /// The leader that was returned last, to skip duplicates after a reconnect.
    last_leader: Option<LeaderVersion>,
}

/// Identifies a leader, and the value that it has published.
#[derive(PartialEq)]
struct LeaderVersion {
    key: Bytes,
    mod_revision: i64,
}

impl Client {
    /// Observes the leaders of an election, starting with the current leader.
    #[doc(hidden)]
    pub fn leaders(&self, name: &[u8]) -> Leaders<'_> {
        let request = rpc::encode(&LeaderRequest { name: name.into() });
        Leaders { client: self, request, stream: None, is_established: false, last_leader: None }
    }
}

impl Leaders<'_> {
    /// Returns the current leader and its value. Later calls wait for a new value or a new leader.
    pub async fn next(&mut self) -> Result<LeaderResponse, ClientError> {
        loop {
            // The failover count lets `fail_over` do nothing if a concurrent call has already
            // failed over.
            let failovers = self.client.failover_count();
            let response = match self.receive().await {
                Ok(response) => response,
                Err(error) => {
                    self.prepare_retry(error, failovers).await?;
                    continue;
                }
            };
            self.is_established = true;

            let leader = response
                .kv
                .as_ref()
                .map(|kv| LeaderVersion { key: kv.key.clone(), mod_revision: kv.mod_revision });
            if self.last_leader != leader {
                self.last_leader = leader;
                return Ok(response);
            }
        }
    }

    /// Fails over to the next endpoint and waits, or returns `error` if it should not be retried.
    async fn prepare_retry(
        &mut self,
        error: ClientError,
        failovers: u64,
    ) -> Result<(), ClientError> {
        // A server sends nothing while the election has no leader, so it may have accepted the
        // request before the connection broke.
        if matches!(error, ClientError::Broken { .. }) {
            self.is_established = true;
        }
        if !self.is_established || !error.is_transient() {
            return Err(error);
        }

        log::debug!("election: {error}");
        self.stream = None;
        self.client.fail_over(failovers);
        Timer::after(RETRY_DELAY).await;
        Ok(())
    }

    /// Reads one message, connecting first if needed.
    async fn receive(&mut self) -> Result<LeaderResponse, ClientError> {
        if self.stream.is_none() {
            let path = <LeaderRequest as StreamCall>::TARGET.path;
            // This stream ends if the member loses its Raft leader, so that the client fails over.
            self.stream = Some(self.client.stream_requiring_leader(path, &self.request).await?);
        }

        let stream = self.stream.as_mut().expect("it was just opened");
        stream.next_or_fail("the stream ended").await
    }
}
