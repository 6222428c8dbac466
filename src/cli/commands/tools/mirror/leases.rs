//! Copies leases for `mirror --once`. They keep their IDs, so that their clients can renew them at
//! the target. The mirror renews them itself until the copy is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use solder_client::client::within;
use solder_client::rpc::{
    self, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest,
    StreamCall as _,
};

use super::{MirrorError, MirrorResult, OnSide as _, Route};
use crate::{CliError, store};

/// The gRPC status code for granting a lease that already exists.
const FAILED_PRECONDITION: u32 = 9;

/// The maximum renewals per request. The responses must fit in the connection's buffer while the
/// request is being sent.
const RENEWALS_MAX: usize = 100;

/// How often to check for due renewals. A lease is due after a third of its TTL, so even the
/// shortest lease (two seconds) tolerates this delay.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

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
            // The lease is probably from an earlier run. A longer TTL is no conflict, because
            // clusters differ in their minimum TTL.
            Err(error) if store::has_code(&error, FAILED_PRECONDITION) => {
                let target_ttl =
                    target.client.lease_time_to_live(&request).await.on(target)?.granted_ttl;
                if (1..ttl).contains(&target_ttl) {
                    return Err(MirrorError::Fatal(CliError::other(format!(
                        "{} already has lease {id:x}, with a TTL of {target_ttl} s instead of \
                         {ttl} s. Revoke the lease, or wait until it expires",
                        target.name
                    ))));
                }
                self.renew(&[id]).await?;
            }
            granted => {
                self.schedule_renewal(id, granted.on(target)?.ttl);
                self.granted.insert(id);
            }
        }
        Ok(true)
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
        let source = &self.route.source;
        // A lease without keys belongs to no prefix, so it is copied only when all keys are
        // mirrored.
        if self.route.prefix.is_empty() {
            match source.client.leases().await {
                Err(error) if store::has_code(&error, store::PERMISSION_DENIED) => {
                    errln!(
                        "Warning: cannot copy leases without keys from {}: {error}",
                        source.name
                    );
                }
                all => {
                    for lease in all.on(source)?.leases {
                        self.copy(lease.id).await?;
                        self.renew_due().await?;
                    }
                }
            }
        }
        self.renew(&self.renew_at.keys().copied().collect::<Vec<_>>()).await?;
        Ok(self.renew_at.len())
    }

    fn schedule_renewal(&mut self, id: i64, ttl_s: i64) {
        let ttl = Duration::from_secs(ttl_s.clamp(0, 86_400).unsigned_abs());
        self.renew_at.insert(id, Instant::now() + ttl / 3);
    }

    /// Renews the leases at the target, one stream for each batch. If a response is missing, halves
    /// the batch size and continues with the unconfirmed leases.
    async fn renew(&mut self, mut ids: &[i64]) -> MirrorResult {
        let target = &self.route.target;
        let timeout = target.client.options().command_timeout;
        let retry = |reason: String| {
            MirrorError::Retry(CliError::other(format!("{}: {reason}", target.name)))
        };
        while !ids.is_empty() {
            let batch = &ids[..ids.len().min(self.batch_len)];
            let body: Vec<u8> = batch
                .iter()
                .flat_map(|id| rpc::encode(&LeaseKeepAliveRequest { id: *id }))
                .collect();
            let opening = target.client.led_stream(LeaseKeepAliveRequest::TARGET.path, &body);
            let mut stream = within(timeout, opening).await.on(target)?;
            for id in batch {
                match within(timeout, stream.next::<LeaseKeepAliveResponse>()).await {
                    Ok(Some(response)) if response.ttl > 0 => {
                        self.schedule_renewal(*id, response.ttl)
                    }
                    Ok(Some(_)) => {
                        return Err(retry(format!(
                            "lease {id:x} expired before the copy was complete"
                        )));
                    }
                    // etcd's gateway stops reading a request once it has begun to respond.
                    _ if batch.len() > 1 => {
                        self.batch_len = batch.len() / 2;
                        break;
                    }
                    Ok(None) => {
                        return Err(retry(format!("no response to the renewal of lease {id:x}")));
                    }
                    Err(error) => return Err(target.classify(error)),
                }
                ids = &ids[1..];
            }
        }
        Ok(())
    }
}
