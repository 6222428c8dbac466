//! Copies leases for `mirror --once`. They keep their IDs, so that their clients can renew them at
//! the target. The mirror renews them itself until the copy is complete.
//!
//! The source is the cluster that is read, and the target is the cluster that is written.
//! `.on(cluster)` adds the cluster's name to an error, and classifies it as retryable or fatal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use solder_cli_base::store;
use solder_client::client::Stream;
use solder_client::internal::within;
use solder_client::rpc::{
    self, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest,
    StreamCall as _,
};

use super::{MirrorError, MirrorResult, OnSide as _, Route};

/// The gRPC status code for granting a lease that already exists.
const FAILED_PRECONDITION: u32 = 9;

/// The maximum renewals per request. The responses must fit in the connection's buffer while the
/// request is being sent.
const RENEWALS_MAX: usize = 100;

/// How often to check for due renewals. A lease is due after a third of its TTL, so even the
/// shortest lease (two seconds) tolerates this delay.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A longer TTL is treated as a day when scheduling a renewal, so that the time cannot overflow.
const SCHEDULED_TTL_MAX_S: i64 = 86_400;

pub(super) struct LeaseCopier<'a> {
    route: &'a Route,
    /// The next renewal time of each copied lease. The target's limit on leases bounds this map.
    renew_at: BTreeMap<i64, Instant>,
    /// The leases that the mirror had to grant because the target did not have them.
    pub(super) granted: BTreeSet<i64>,
    checked_at: Instant,
    /// The number of renewals per request. It shrinks if the target does not respond to all of
    /// them.
    batch_len: usize,
}

impl<'a> LeaseCopier<'a> {
    pub(super) fn new(route: &'a Route) -> LeaseCopier<'a> {
        LeaseCopier {
            route,
            renew_at: BTreeMap::new(),
            granted: BTreeSet::new(),
            checked_at: Instant::now(),
            batch_len: RENEWALS_MAX,
        }
    }

    /// Ensures that the target has this lease. Returns false if the lease has expired or was
    /// revoked at the source.
    pub(super) async fn copy(&mut self, id: i64) -> MirrorResult<bool> {
        if self.renew_at.contains_key(&id) {
            return Ok(true);
        }

        let Route { source, target, .. } = self.route;
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let ttl = source.client.lease_time_to_live(&request).await.on(source)?.granted_ttl;
        if ttl <= 0 {
            return Ok(false);
        }

        match target.client.lease_grant(&LeaseGrantRequest { ttl, id }).await {
            Err(error) if store::has_code(&error, FAILED_PRECONDITION) => {
                self.check_existing_lease(id, ttl).await?;
                self.renew(&[id]).await?;
            }
            result => {
                let granted = result.on(target)?;
                self.schedule_renewal(id, granted.ttl);
                self.granted.insert(id);
            }
        }
        Ok(true)
    }

    /// Fails if a lease that the target already has, probably from an earlier run, has a TTL below
    /// `ttl`. A longer TTL is no conflict, because clusters differ in their minimum TTL.
    async fn check_existing_lease(&self, id: i64, ttl: i64) -> MirrorResult {
        let target = &self.route.target;
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let target_ttl = target.client.lease_time_to_live(&request).await.on(target)?.granted_ttl;

        if target_ttl > 0 && target_ttl < ttl {
            return Err(MirrorError::fatal(format!(
                "{} already has lease {id:x}, with a TTL of {target_ttl} s instead of {ttl} s. \
                 Revoke the lease, or wait until it expires",
                target.name
            )));
        }
        Ok(())
    }

    /// Renews the leases that are due. Call this often.
    pub(super) async fn renew_due(&mut self) -> MirrorResult {
        let now = Instant::now();
        if now - self.checked_at < POLL_INTERVAL {
            return Ok(());
        }
        self.checked_at = now;

        let due: Vec<i64> =
            self.renew_at.iter().filter(|(_, at)| **at <= now).map(|(id, _)| *id).collect();
        self.renew(&due).await
    }

    /// Renews every lease to its full TTL, which also proves that none has expired and taken its
    /// keys with it. Returns the number of leases.
    pub(super) async fn finish(&mut self) -> MirrorResult<usize> {
        // A lease without keys belongs to no prefix, so it is copied only when all keys are
        // mirrored.
        if self.route.prefix.is_empty() {
            self.copy_all().await?;
        }

        let ids: Vec<i64> = self.renew_at.keys().copied().collect();
        self.renew(&ids).await?;
        Ok(ids.len())
    }

    /// Copies every lease of the source, if the client has permission to list them.
    async fn copy_all(&mut self) -> MirrorResult {
        let source = &self.route.source;
        let response = match source.client.leases().await {
            Err(error) if store::has_code(&error, store::PERMISSION_DENIED) => {
                errln!("Warning: cannot copy leases without keys from {}: {error}", source.name);
                return Ok(());
            }
            result => result.on(source)?,
        };

        for lease in response.leases {
            self.copy(lease.id).await?;
            self.renew_due().await?;
        }
        Ok(())
    }

    fn schedule_renewal(&mut self, id: i64, ttl_s: i64) {
        let ttl = Duration::from_secs(ttl_s.clamp(0, SCHEDULED_TTL_MAX_S).unsigned_abs());
        self.renew_at.insert(id, Instant::now() + ttl / 3);
    }

    /// Renews the leases at the target, in batches.
    async fn renew(&mut self, mut ids: &[i64]) -> MirrorResult {
        while !ids.is_empty() {
            let batch = &ids[..ids.len().min(self.batch_len)];
            let renewed = self.renew_batch(batch).await?;
            ids = &ids[renewed..];
        }
        Ok(())
    }

    /// Renews leases on one stream, and returns how many the target confirmed. If a response is
    /// missing, halves the size of later batches.
    async fn renew_batch(&mut self, batch: &[i64]) -> MirrorResult<usize> {
        let target = &self.route.target;
        let timeout = target.client.options().command_timeout;
        let retry = |reason: String| MirrorError::retry(format!("{}: {reason}", target.name));

        let mut responses = self.send_renewals(batch, timeout).await?;
        for (confirmed, &id) in batch.iter().enumerate() {
            let response = match within(timeout, responses.next::<LeaseKeepAliveResponse>()).await {
                Ok(Some(response)) => response,
                // etcd's gateway stops reading a request once it has begun to respond.
                Ok(None) | Err(_) if batch.len() > 1 => {
                    self.batch_len = batch.len() / 2;
                    return Ok(confirmed);
                }
                Ok(None) => {
                    return Err(retry(format!("no response to the renewal of lease {id:x}")));
                }
                Err(error) => return Err(target.classify(error)),
            };

            if response.ttl <= 0 {
                return Err(retry(format!("lease {id:x} expired before the copy was complete")));
            }
            self.schedule_renewal(id, response.ttl);
        }
        Ok(batch.len())
    }

    /// Sends all renewals in one request. The stream of responses ends if the member that serves it
    /// loses its leader.
    async fn send_renewals(&self, ids: &[i64], timeout: Duration) -> MirrorResult<Stream> {
        let mut body = Vec::new();
        for &id in ids {
            body.extend(rpc::encode(&LeaseKeepAliveRequest { id }));
        }

        let target = &self.route.target;
        let opening =
            target.client.stream_requiring_leader(LeaseKeepAliveRequest::TARGET.path, &body);
        within(timeout, opening).await.on(target)
    }
}
