//! A lease that renews itself on the background thread.
//!
//! An outage does not end a lease, however long it lasts: a new leader gives every lease its full
//! TTL again. So renewals continue until the cluster reports that the lease is gone.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_executor::Task;
use async_io::Timer;
use async_lock::OnceCell;
use solder_client_base::input::ceil_seconds;

use super::error::Result;
use super::retry::RETRY_DELAY;
use super::{Client, ClientError, Error, Health, KeepAlive, background, within};
use crate::rpc::{Kind, LeaseGrantRequest, LeaseRevokeRequest};

/// Keeps keys alive for as long as this program runs. [`Client::lease`] creates it.
///
/// The lease is renewed in the background until it is dropped, which revokes it and deletes its
/// keys. If the program exits or is cut off, the keys are deleted after the lease's TTL.
#[must_use = "dropping a lease deletes its keys"]
pub struct Lease {
    client: Client,
    id: i64,
    ttl: Duration,
    loss: Arc<OnceCell<Error>>,
    health: Health,
    /// `None` once the lease was revoked.
    renewal: Option<Task<()>>,
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lease({:x})", self.id)
    }
}

impl Client {
    /// Creates a lease that renews itself. Its time to live, `ttl`, is rounded up to whole seconds.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let request = LeaseGrantRequest { ttl: ttl_seconds(ttl)?, id: 0 };
        let requested = Instant::now();
        // This is as safe to repeat as a read, because an unused lease expires without any effect.
        let grant = |client: Client| {
            let request = &request;
            async move { client.requiring_leader().lease_grant(request).await }
        };
        let granted = self.retrying(Kind::Read, grant).await.map_err(|fault| fault.error)?;
        let id = granted.id;
        let ttl = Duration::from_secs(granted.ttl.unsigned_abs());

        let loss = Arc::new(OnceCell::new());
        let health = Health::new(format!("renewing lease {id:x}"));
        let renewal = background::spawn({
            let (client, loss, health) = (self.clone(), loss.clone(), health.clone());
            async move {
                let keep_alive = KeepAlive::granted(&client, id, requested, ttl, &health);
                let error = renew(&client, keep_alive).await;
                health.fail(error.clone());
                let _ = loss.set(error).await;
            }
        });
        Ok(Lease { client: self.clone(), id, ttl, loss, health, renewal: Some(renewal) })
    }
}

impl Lease {
    /// The ID, for requests from [`rpc`](crate::rpc).
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Waits until the lease has expired, was revoked, or may no longer be renewed, and returns the
    /// reason. Cancel-safe.
    ///
    /// A program that is cut off learns this only when it reaches the cluster again. To stop before
    /// another program takes over, use a [`Lock`](crate::Lock).
    pub async fn lost(&self) -> Error {
        self.loss.wait().await.clone()
    }

    /// Tells whether the renewals succeed.
    pub fn health(&self) -> Health {
        self.health.clone()
    }

    /// Revokes the lease, and waits until its keys are deleted. If that times out, the attempts
    /// continue in the background.
    pub async fn revoke(mut self) -> Result<(), Error> {
        within(self.client.timeout, revoke(&self.client, self.id, self.ttl)).await?;
        self.renewal = None;
        Ok(())
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.renewal.take().is_some() {
            let client = self.client.clone();
            let Lease { id, ttl, .. } = *self;
            // If this fails, the lease expires.
            background::spawn(async move { revoke(&client, id, ttl).await }).detach();
        }
    }
}

pub(super) fn ttl_seconds(ttl: Duration) -> Result<i64, Error> {
    if ttl.is_zero() {
        return Err(Error::Invalid("the TTL is zero. Use at least one second".to_owned()));
    }
    Ok(ceil_seconds(ttl))
}

/// Renews a lease, and returns why that has ended.
async fn renew(client: &Client, mut keep_alive: KeepAlive<'_>) -> Error {
    loop {
        let failovers = client.failover_count();
        match keep_alive.next().await {
            Ok(Some(_)) => {}
            // The TTL may have passed without a response. Only the cluster knows whether the lease
            // still exists.
            Ok(None) if keep_alive.ends().is_some() => keep_alive.forget_expiry(),
            Ok(None) => return Error::LeaseLost,
            Err(error) if error.is_temporary() => {
                client.fail_over(failovers);
                Timer::after(RETRY_DELAY).await;
            }
            Err(error) => return error.into(),
        }
    }
}

/// Revokes a lease. Retries for at most its TTL, after which the lease expires anyway.
pub(super) async fn revoke(client: &Client, id: i64, ttl: Duration) -> Result<()> {
    let request = LeaseRevokeRequest { id };
    within(ttl, async {
        loop {
            let failovers = client.failover_count();
            match client.requiring_leader().lease_revoke(&request).await {
                Ok(_) => return Ok(()),
                // The lease has expired, or an earlier attempt revoked it.
                Err(ClientError::Refused { code: ClientError::NOT_FOUND, .. }) => return Ok(()),
                Err(error) if error.is_temporary() => {
                    log::debug!("revoking lease {id:x}: {error}");
                    client.fail_over(failovers);
                    Timer::after(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    })
    .await
}
