//! Renews a lease periodically, and fails over to other endpoints when needed.
//!
//! A lease expires when its time to live (TTL) passes without a renewal. The client counts the TTL
//! from the moment it sent the request, so it never expects the lease to last longer than it does.

use std::time::{Duration, Instant};

use async_io::Timer;

use super::{Client, ClientError, Health, within};
use crate::rpc::{self, LeaseKeepAliveRequest, LeaseKeepAliveResponse, StreamCall};

/// A lease is renewed after a third of its TTL, as in etcd's client.
const RENEWALS_PER_TTL: u32 = 3;

/// The delay before trying another endpoint. It is also the shortest timeout for an attempt.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Keeps one lease alive for as long as `next` is called in a loop.
pub struct KeepAlive<'a> {
    client: &'a Client,
    lease: i64,
    /// When the lease expires unless it is renewed, according to the last response.
    expires_at: Option<Instant>,
    /// When the next renewal is due. `None` means immediately.
    renew_at: Option<Instant>,
    health: Health,
}

impl<'a> KeepAlive<'a> {
    /// Prepares to renew a lease. Nothing is sent until `next` or `once` is called.
    pub fn new(client: &'a Client, lease: i64) -> Self {
        KeepAlive { client, lease, expires_at: None, renew_at: None, health: Health::quiet() }
    }

    /// For a lease that was just granted. `requested` is when the grant was requested.
    pub(super) fn granted(
        client: &'a Client,
        lease: i64,
        requested: Instant,
        ttl: Duration,
        health: &Health,
    ) -> Self {
        let mut keep_alive = KeepAlive { health: health.clone(), ..KeepAlive::new(client, lease) };
        keep_alive.record_renewal(requested, ttl);
        keep_alive
    }

    /// Makes `next` ask the cluster again, although the TTL has passed without a response.
    pub(super) fn forget_expiry(&mut self) {
        self.expires_at = None;
        self.renew_at = None;
    }

    fn record_renewal(&mut self, requested: Instant, ttl: Duration) {
        self.expires_at = requested.checked_add(ttl);
        self.renew_at = requested.checked_add(ttl / RENEWALS_PER_TTL);
    }

    /// The earliest time at which the lease can expire. `None` if it has not been renewed yet.
    pub fn ends(&self) -> Option<Instant> {
        self.expires_at
    }

    /// Waits until renewal is due, then renews the lease. Returns `None` if the lease has expired,
    /// or could not be renewed within its TTL. A transient error is retried at the next endpoint,
    /// unless the expiry is not known yet. Any other error is returned.
    pub async fn next(&mut self) -> Result<Option<LeaseKeepAliveResponse>, ClientError> {
        if let Some(renew_at) = self.renew_at {
            Timer::at(renew_at).await;
        }

        loop {
            let requested = Instant::now();
            // The failover count lets `fail_over` do nothing if a concurrent call has already
            // failed over.
            let failovers = self.client.failover_count();
            let error = match within(self.attempt_timeout(requested), self.once()).await {
                Ok(response) if response.ttl <= 0 => return Ok(None),
                Ok(response) => {
                    let ttl = Duration::from_secs(response.ttl.unsigned_abs());
                    self.record_renewal(requested, ttl);
                    self.health.succeed();
                    return Ok(Some(response));
                }
                Err(error) => error,
            };

            self.health.fail(error.clone());
            if !error.is_temporary() {
                return Err(error);
            }
            let Some(expires_at) = self.expires_at else { return Err(error) };
            if requested >= expires_at {
                return Ok(None);
            }

            self.client.fail_over(failovers);
            Timer::after(RETRY_DELAY).await;
        }
    }

    /// The timeout for one attempt: half of the remaining TTL, which leaves time to try another
    /// endpoint.
    fn attempt_timeout(&self, now: Instant) -> Duration {
        let Some(expires_at) = self.expires_at else { return Duration::MAX };
        let remaining = expires_at.saturating_duration_since(now);
        (remaining / 2).max(RETRY_DELAY)
    }

    /// Renews the lease once, immediately. The response has a TTL of 0 if the lease does not exist.
    pub async fn once(&self) -> Result<LeaseKeepAliveResponse, ClientError> {
        let request = rpc::encode(&LeaseKeepAliveRequest { id: self.lease });
        let exchange = async {
            // `stream_requiring_leader` asks the member to end the stream when it has no leader.
            let mut stream = self
                .client
                .stream_requiring_leader(LeaseKeepAliveRequest::TARGET.path, &request)
                .await?;
            stream.next_or_fail("the server did not respond").await
        };

        let options = self.client.options();
        within(options.command_timeout.saturating_add(options.dial_timeout), exchange).await
    }
}
