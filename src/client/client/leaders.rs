//! Observes the leader of an election, and fails over to another endpoint if the stream breaks.

use std::time::Duration;

use async_io::Timer;
use solder_base::types::Bytes;

use super::{Client, ClientError, Stream};
use crate::rpc::{self, LeaderRequest, LeaderResponse, StreamCall};

/// The delay before trying another endpoint.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The successive leaders of an election. `Client::leaders` creates it.
pub struct Leaders<'a> {
    client: &'a Client,
    request: Vec<u8>,
    stream: Option<Stream>,
    /// True once an endpoint has accepted the request. Until then, errors are returned instead of
    /// retried.
    is_established: bool,
    /// The key and mod revision that were returned last, to skip duplicates after a reconnect.
    last_leader: Option<(Bytes, i64)>,
}

impl Client {
    /// Observes the leaders of an election, starting with the current leader.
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
            let failovers = self.client.moves();
            match self.attempt().await {
                Ok(response) => {
                    self.is_established = true;
                    let leader = response.kv.as_ref().map(|kv| (kv.key.clone(), kv.mod_revision));
                    if self.last_leader != leader {
                        self.last_leader = leader;
                        return Ok(response);
                    }
                }
                Err(error) => {
                    // A server sends nothing while the election has no leader, so it may have
                    // accepted the request.
                    self.is_established |= matches!(error, ClientError::Broken { .. });
                    if !self.is_established || !error.is_transient() {
                        return Err(error);
                    }
                    log::debug!("election: {error}");
                    self.stream = None;
                    self.client.fail_over(failovers);
                    Timer::after(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn attempt(&mut self) -> Result<LeaderResponse, ClientError> {
        if self.stream.is_none() {
            let path = <LeaderRequest as StreamCall>::TARGET.path;
            self.stream = Some(self.client.led_stream(path, &self.request).await?);
        }
        let stream = self.stream.as_mut().expect("it was just opened");
        stream.next_or_fail("the stream ended").await
    }
}
