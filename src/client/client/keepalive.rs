//! Renews a lease periodically, and fails over to other endpoints when needed.

use std::time::{Duration, Instant};

use async_io::Timer;

use super::{Client, ClientError, within};
use crate::rpc::{self, LeaseKeepAliveRequest, LeaseKeepAliveResponse, StreamCall};

/// A lease is renewed after a third of its TTL, as in etcd's client.
const RENEWALS_PER_TTL: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Keeps one lease alive for as long as `next` is called in a loop.
pub struct KeepAlive<'a> {
    client: &'a Client,
    lease: i64,
    /// When the lease expires unless it is renewed, according to the last response.
    ends: Option<Instant>,
    /// When it is renewed next.
    next: Option<Instant>,
}

impl Client {
    pub fn keep_alive(&self, lease: i64) -> KeepAlive<'_> {
        KeepAlive { client: self, lease, ends: None, next: None }
    }
}

impl<'a> KeepAlive<'a> {
    /// For a lease that was just granted. `requested` is when the grant was requested.
    pub(super) fn granted(
        client: &'a Client,
        lease: i64,
        requested: Instant,
        ttl: Duration,
    ) -> Self {
        let (ends, next) =
            (requested.checked_add(ttl), requested.checked_add(ttl / RENEWALS_PER_TTL));
        KeepAlive { client, lease, ends, next }
    }

    /// The earliest time at which the lease can expire. `None` if it has not been renewed yet.
    pub fn ends(&self) -> Option<Instant> {
        self.ends
    }

    /// Waits until renewal is due, then renews the lease. Returns `None` if the lease has expired,
    /// or could not be renewed within its TTL. A transient error is retried at the next endpoint,
    /// unless the expiry is not known yet. Any other error is returned.
    pub async fn next(&mut self) -> Result<Option<LeaseKeepAliveResponse>, ClientError> {
        if let Some(next) = self.next {
            Timer::at(next).await;
        }
        loop {
            // The failover count lets `fail_over` do nothing if a concurrent call has already
            // failed over.
            let (requested, failovers) = (Instant::now(), self.client.moves());
            match within(self.attempt_timeout(requested), self.once()).await {
                Ok(response) if response.ttl <= 0 => return Ok(None),
                Ok(response) => {
                    let ttl = Duration::from_secs(response.ttl.unsigned_abs());
                    self.ends = requested.checked_add(ttl);
                    self.next = requested.checked_add(ttl / RENEWALS_PER_TTL);
                    return Ok(Some(response));
                }
                Err(error) if !error.is_transient() => return Err(error),
                Err(error) => match self.ends {
                    Some(ends) if requested < ends => {
                        log::debug!("keep-alive: {error}");
                        self.client.fail_over(failovers);
                        Timer::after(RETRY_DELAY).await;
                    }
                    Some(_) => return Ok(None),
                    None => return Err(error),
                },
            }
        }
    }

    /// The timeout for one attempt: half of the remaining TTL, which leaves time to try another
    /// endpoint.
    fn attempt_timeout(&self, now: Instant) -> Duration {
        let remaining = self.ends.map(|ends| ends.saturating_duration_since(now) / 2);
        remaining.map_or(Duration::MAX, |remaining| remaining.max(RETRY_DELAY))
    }

    /// Renews the lease once, immediately. The response has a TTL of 0 if the lease does not exist.
    pub async fn once(&self) -> Result<LeaseKeepAliveResponse, ClientError> {
        let request = rpc::encode(&LeaseKeepAliveRequest { id: self.lease });
        let exchange = async {
            let mut stream =
                self.client.led_stream(LeaseKeepAliveRequest::TARGET.path, &request).await?;
            stream.next_or_fail("the server did not respond").await
        };
        let timeout = self.client.options().command_timeout + self.client.options().dial_timeout;
        within(timeout, exchange).await
    }
}
