//! The client side of locks and elections: queues a key under a name and waits until it is the
//! oldest.
//!
//! ```text
//!   lease --> key NAME/LEASE --> is there an older key? --no--> acquired
//!                                 ^      | yes
//!                                 +------+  watch it until it is deleted
//! ```
//!
//! Unlike in etcd's recipe, a key without a lease is not part of the queue. It would never go away,
//! and programs keep ordinary keys such as `pump/state` next to the lock `pump`.
//!
//! Every step can be retried at another endpoint, because the lease preserves the key and its
//! position in the queue. `lost` renews the lease, so it detects a server that accepts connections
//! but no longer responds. `wait` then switches to the endpoint that renewed the lease.
//!
//! A `Turn` is one client's place in that queue. The caller uses it as follows:
//!
//! 1. `Turn::new` grants the lease.
//! 2. The caller polls `lost` from now on. It returns only if the lease, and so the lock, is lost.
//! 3. `wait` returns when the lock is acquired.
//! 4. `end` releases the lock.
//!
//! `Client::failover_count` counts failovers. Passing its earlier value to `fail_over` keeps
//! concurrent calls from failing over twice.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use solder_client_base::signal::{Signal, returning};
use solder_client_base::types::{Bytes, KeyRange};

use super::retry::RETRY_DELAY;
use super::{Client, ClientError, Health, KeepAlive, lease};
use crate::rpc::{
    Compare, CompareOperand, CompareResult, CompareTarget, LeaseGrantRequest, PutRequest,
    RangeRequest, RangeResponse, RequestOp, ResponseOp, SortOrder, SortTarget, TxnRequest,
    WatchCreateRequest,
};

/// Builds a transaction condition that requires the `target` of `key` to equal `operand`.
pub fn equal(key: &Bytes, target: CompareTarget, operand: CompareOperand) -> Compare {
    Compare {
        result: CompareResult::Equal,
        target,
        key: key.clone(),
        operand,
        range_end: Bytes::new(),
    }
}

/// The delay before a holder watches its key again, for example after an error.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The most keys without a lease that one read skips. The read includes their values.
const SKIPPED_KEYS_MAX: i64 = 64;

/// A holder that cannot renew its lease gives up a tenth of the TTL early, so that it can stop
/// before the next holder starts.
const SAFETY_MARGIN_DIVISOR: u32 = 10;

/// One client's entry in the queue for a lock or an election.
pub struct Turn<'a> {
    client: &'a Client,
    lease: i64,
    ttl: Duration,
    /// When the lease was requested.
    requested: Instant,
    /// The earliest time at which the lease can expire.
    expires_at: Mutex<Instant>,
    /// Raised when `expires_at` changes.
    renewed: Signal,
    /// The keys of all clients that hold or wait for this name.
    queue: KeyRange,
    /// This client's key in the queue.
    key: Bytes,
    value: Bytes,
    /// Raised when the lease was renewed after a failover to another endpoint.
    failed_over: Signal,
    health: Health,
}

/// A key that existed when it was read.
struct FoundKey {
    key: Bytes,
    /// The revision of the read that found the key.
    read_revision: i64,
}

impl<'a> Turn<'a> {
    /// Grants a dedicated lease of `ttl_s` seconds, and returns a `Turn` with which to queue for a
    /// lock or an election. The key is not created until `Turn::wait` is called.
    pub async fn new(
        client: &'a Client,
        name: &[u8],
        value: Bytes,
        ttl_s: i64,
    ) -> Result<Turn<'a>, ClientError> {
        let requested = Instant::now();
        let granted = client.lease_grant(&LeaseGrantRequest { ttl: ttl_s, id: 0 }).await?;
        let lease = granted.id;
        let ttl = Duration::from_secs(granted.ttl.unsigned_abs());

        let queue = KeyRange::prefix(&[name, b"/"].concat());
        let lease_hex = format!("{lease:x}");
        let key = [&queue.key[..], lease_hex.as_bytes()].concat().into();

        Ok(Turn {
            client,
            lease,
            ttl,
            requested,
            expires_at: Mutex::new(requested.checked_add(ttl).unwrap_or(requested)),
            renewed: Signal::new(),
            queue,
            key,
            value,
            failed_over: Signal::new(),
            health: Health::quiet(),
        })
    }

    pub(super) fn reporting_to(self, health: &Health) -> Self {
        Turn { health: health.clone(), ..self }
    }

    /// Keeps the lease alive, and must be polled continuously. Returns when the lease has expired
    /// or was revoked, or is about to expire because it could not be renewed.
    pub async fn lost(&self) -> ClientError {
        let Turn { client, lease, requested, ttl, .. } = *self;
        let mut keep_alive = KeepAlive::granted(client, lease, requested, ttl, &self.health);
        let mut last_failovers = self.client.failover_count();

        loop {
            let timeout = returning(Timer::at(self.gives_up_at()), Ok(None));
            match or(keep_alive.next(), timeout).await {
                Ok(Some(_)) => self.record_renewal(keep_alive.ends().unwrap_or(self.requested)),
                Ok(None) => return expired(),
                Err(error) => return error,
            }

            let failovers = self.client.failover_count();
            if failovers != last_failovers {
                last_failovers = failovers;
                self.failed_over.notify();
            }
        }
    }

    fn record_renewal(&self, expires_at: Instant) {
        *self.expires_at.lock().unwrap_or_else(PoisonError::into_inner) = expires_at;
        self.renewed.notify();
    }

    /// The earliest time at which the lease can expire, unless it is renewed.
    pub fn expires_at(&self) -> Instant {
        *self.expires_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time at which `lost` returns, unless the lease is renewed.
    pub fn gives_up_at(&self) -> Instant {
        self.expires_at() - self.ttl / SAFETY_MARGIN_DIVISOR
    }

    /// Returns when the lease has been renewed.
    pub async fn renewed(&self) {
        self.renewed.notified().await;
    }

    /// Returns as soon as `key`, which is attached to the lease, is deleted. `lost` notices a
    /// revoked lease only at the next renewal, and never notices a deleted key.
    pub async fn deleted(&self, key: &Bytes) -> ClientError {
        loop {
            match self.watch_own_key(key).await {
                Ok(None) => return expired(),
                Ok(Some(_)) => {}
                Err(error) => log::debug!("watching {}: {error}", key.escape_ascii()),
            }
            Timer::after(WATCH_RETRY_DELAY).await;
        }
    }

    /// Waits until `key` may have been deleted, and reads it again.
    async fn watch_own_key(&self, key: &Bytes) -> Result<Option<FoundKey>, ClientError> {
        let Some(found) = self.find_own_key(key).await? else { return Ok(None) };
        or(self.wait_for_delete(found), self.failed_over()).await?;
        self.find_own_key(key).await
    }

    async fn find_own_key(&self, key: &Bytes) -> Result<Option<FoundKey>, ClientError> {
        let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let response = self.client.range(&request).await?;

        let read_revision = response.header.map_or(0, |header| header.revision);
        let own = response.kvs.into_iter().find(|kv| kv.lease == self.lease);
        Ok(own.map(|kv| FoundKey { key: kv.key, read_revision }))
    }

    /// Like `wait`, but returns `None` if another key is ahead, and does not retry after an error.
    pub async fn try_acquire(&self) -> Result<Option<RangeResponse>, ClientError> {
        let create_revision = self.enqueue().await?;
        if self.predecessor(create_revision).await?.is_some() {
            return Ok(None);
        }
        self.confirm(create_revision).await
    }

    /// Waits until the key is first in the queue. Returns a linearizable read of the key, with its
    /// create revision.
    pub async fn wait(&self) -> Result<RangeResponse, ClientError> {
        loop {
            let failovers = self.client.failover_count();
            match self.attempt().await {
                Ok(Some(held)) => return Ok(held),
                // The key was deleted, but the lease still exists. Queue again at the end.
                Ok(None) => {}
                Err(error) if error.is_temporary() => {
                    self.health.fail(error);
                    self.client.fail_over(failovers);
                    Timer::after(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Queues the key and waits for all older keys. Returns `None` if the key was deleted in the
    /// meantime.
    async fn attempt(&self) -> Result<Option<RangeResponse>, ClientError> {
        let create_revision = self.enqueue().await?;
        while let Some(predecessor) = self.predecessor(create_revision).await? {
            // After a failover, the watch may be stuck at an endpoint that no longer responds.
            let failed_over = self.failed_over();
            or(self.wait_for_delete(predecessor), failed_over).await?;
        }
        self.confirm(create_revision).await
    }

    /// Reads the key. Returns `None` if it was deleted after `create_revision`.
    async fn confirm(&self, create_revision: i64) -> Result<Option<RangeResponse>, ClientError> {
        let request = RangeRequest { key: self.key.clone(), ..RangeRequest::default() };
        let response = self.client.range(&request).await?;
        match response.kvs.first() {
            // Someone has overwritten the key, so later clients may have skipped it.
            Some(kv) if kv.lease != self.lease => Err(expired()),
            Some(kv) if kv.create_revision == create_revision => Ok(Some(response)),
            _ => Ok(None),
        }
    }

    /// Creates the key if it does not exist, and returns its create revision.
    async fn enqueue(&self) -> Result<i64, ClientError> {
        let is_absent = equal(&self.key, CompareTarget::Create, CompareOperand::CreateRevision(0));
        let put = PutRequest {
            key: self.key.clone(),
            value: self.value.clone(),
            lease: self.lease,
            ..PutRequest::default()
        };
        let get = RangeRequest { key: self.key.clone(), ..RangeRequest::default() };
        let txn = TxnRequest {
            compare: vec![is_absent],
            success: vec![RequestOp::Put(put)],
            failure: vec![RequestOp::Range(get)],
        };
        let response = self.client.txn(&txn).await?;

        // A key that an earlier attempt created keeps its position in the queue.
        if let Some(ResponseOp::Range(existing)) = response.responses.first()
            && let Some(kv) = existing.kvs.first()
        {
            return Ok(kv.create_revision);
        }
        Ok(response.header.map_or(0, |header| header.revision))
    }

    /// Finds the newest key in the queue that was created before `create_revision`.
    async fn predecessor(&self, create_revision: i64) -> Result<Option<FoundKey>, ClientError> {
        let KeyRange { key, range_end } = self.queue.clone();
        // With `keys_only`, etcd 3.7 omits the leases, so that no key would seem to hold the lock.
        let mut request = RangeRequest {
            key,
            range_end,
            limit: 1,
            sort_order: SortOrder::Descend,
            sort_target: SortTarget::Create,
            max_create_revision: create_revision - 1,
            ..RangeRequest::default()
        };

        loop {
            let response = self.client.range(&request).await?;
            let read_revision = response.header.map_or(0, |header| header.revision);
            if let Some(kv) = response.kvs.iter().find(|kv| kv.lease != 0) {
                return Ok(Some(FoundKey { key: kv.key.clone(), read_revision }));
            }

            // A contender's key is the only key that its revision creates, so this skips none. A
            // maximum of 0 would mean no limit.
            match response.kvs.last() {
                Some(oldest) if response.more && oldest.create_revision > 1 => {
                    request.max_create_revision = oldest.create_revision - 1;
                    request.limit = (request.limit * 2).min(SKIPPED_KEYS_MAX);
                }
                _ => return Ok(None),
            }
        }
    }

    /// Returns when the key is deleted or loses its lease, or when the watch can no longer tell. In
    /// each case the caller reads again.
    async fn wait_for_delete(&self, found: FoundKey) -> Result<(), ClientError> {
        let request = WatchCreateRequest {
            key: found.key,
            start_revision: found.read_revision + 1,
            ..WatchCreateRequest::default()
        };
        let mut watch = self.client.watch(request).reporting_to(&self.health);

        loop {
            let response = match watch.next().await {
                Ok(response) => response,
                // The cluster was restored from a backup or replaced.
                Err(ClientError::Refused { code: ClientError::HISTORY_CHANGED, .. }) => {
                    return Ok(());
                }
                Err(error) => return Err(error),
            };

            // The event of a deletion has no lease either.
            let has_left =
                response.events.iter().flat_map(|event| &event.kv).any(|kv| kv.lease == 0);
            // The watch is canceled if its history was compacted.
            if response.canceled || has_left {
                return Ok(());
            }
        }
    }

    /// Returns when the lease has been renewed after a failover to another endpoint.
    pub async fn failed_over(&self) -> Result<(), ClientError> {
        self.failed_over.notified().await;
        Ok(())
    }

    /// Revokes the lease, which deletes the key. Retries for at most one TTL, after which the lease
    /// expires anyway.
    pub async fn end(&self) -> Result<(), ClientError> {
        lease::revoke(self.client, self.lease, self.ttl).await
    }
}

/// The error for an expired lease, with etcdctl's message.
fn expired() -> ClientError {
    ClientError::Refused { code: ClientError::NOT_FOUND, message: "session expired".to_owned() }
}
