//! A lock that is held for as long as its handle lives.
//!
//! A task on the background thread owns the `Turn`. The handle, or the future that waits for it,
//! owns one end of a channel. When that end is dropped, the task releases the lock or leaves the
//! queue.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender, bounded};
use async_io::Timer;
use async_lock::OnceCell;
use futures_lite::future::or;
use solder_client_base::signal::{self, returning};
use solder_client_base::types::Bytes;

use super::error::Result;
use super::lease::ttl_seconds;
use super::retry::RETRY_DELAY;
use super::{Client, ClientError, Error, Health, Turn, background, within};
use crate::rpc::KeyValue;

/// A lock that only one client holds at a time. [`Client::lock`] acquires it.
///
/// It is the same lock as that of `solder lock` and of etcd's clients. It is renewed in the
/// background, and dropping it releases it. If the program exits first, or is cut off, the next
/// client gets the lock after its TTL.
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    key: KeyValue,
    /// How long `unlock` waits.
    timeout: Duration,
    status: Arc<Status>,
    /// Nothing is sent. The task waits for the channel to close.
    handle: Sender<()>,
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lock({})", self.key().escape_ascii())
    }
}

/// What the task tells the handle.
struct Status {
    /// The lock's key, or why it cannot be acquired. `None`: another client holds it.
    acquired: OnceCell<Result<Option<KeyValue>>>,
    /// Until when the lock is certainly held, unless someone deletes it.
    held_until: Mutex<Option<Instant>>,
    loss: OnceCell<Error>,
    released: OnceCell<Result<()>>,
    health: Health,
}

impl Client {
    /// Waits for the lock `name`, however long it is held or the cluster is unavailable. Clients
    /// get the lock in the order in which they asked. Dropping the future leaves the queue.
    ///
    /// `ttl` is how long the others wait if this program dies. It is also about the longest outage
    /// that the holder survives. Ten seconds suit most programs.
    ///
    /// Keys under `name/` that have a lease count as holders, so keep other leased keys elsewhere.
    pub async fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, Error> {
        let waits = true;
        let lock = self.start_lock(name.as_ref(), ttl, waits)?;
        Ok(lock.acquired().await?.expect("a task that waits does not give up"))
    }

    /// Like [`lock`](Client::lock), but returns `None` if another client holds the lock or waits
    /// for it. During an outage, it fails as other calls do.
    pub async fn try_lock(
        &self,
        name: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Option<Lock>, Error> {
        let waits = false;
        let lock = self.start_lock(name.as_ref(), ttl, waits)?;
        let health = lock.health();

        let result = signal::within(self.timeout, lock.acquired()).await;
        result.ok_or_else(|| health.error().unwrap_or(ClientError::DeadlineExceeded.into()))?
    }

    /// Returns a handle that has no key yet.
    fn start_lock(&self, name: &[u8], ttl: Duration, waits: bool) -> Result<Lock, Error> {
        if name.is_empty() {
            return Err(Error::Invalid("the name of the lock is empty".to_owned()));
        }

        let (handle, dropped) = bounded(1);
        let status = Arc::new(Status {
            acquired: OnceCell::new(),
            held_until: Mutex::default(),
            loss: OnceCell::new(),
            released: OnceCell::new(),
            health: Health::new(format!("the lock {}", name.escape_ascii())),
        });
        let task = LockTask {
            client: self.requiring_leader(),
            name: name.into(),
            ttl_s: ttl_seconds(ttl)?,
            waits,
            status: status.clone(),
            dropped,
        };
        background::spawn(task.run()).detach();

        Ok(Lock { key: KeyValue::default(), timeout: self.timeout, status, handle })
    }
}

impl Lock {
    async fn acquired(self) -> Result<Option<Lock>, Error> {
        let key = self.status.acquired.wait().await.clone()?;
        Ok(key.map(|key| Lock { key, ..self }))
    }

    /// The key that represents this holder: the lock's name, a slash and a lease ID.
    pub fn key(&self) -> &[u8] {
        &self.key.key
    }

    /// The fencing revision, which is higher for each new holder.
    ///
    /// A program that is paused can lose the lock between a check and a write. So send this number
    /// with each write to another store, and let that store reject a lower number than it has seen.
    /// For keys, use [`Kv::put_if_locked`](super::Kv::put_if_locked).
    pub fn revision(&self) -> i64 {
        self.key.create_revision
    }

    pub(super) fn lease(&self) -> i64 {
        self.key.lease
    }

    /// Returns false once the lock is lost, as [`lost`](Lock::lost) defines it.
    pub fn is_held(&self) -> bool {
        // After the process was paused, the task may not have run yet.
        let is_renewed = self.status.held_until().is_some_and(|until| Instant::now() < until);
        is_renewed && !self.status.loss.is_initialized()
    }

    /// Waits until the lock is lost, and returns the reason. Stop the protected work then.
    /// Cancel-safe.
    ///
    /// If the lock cannot be renewed, this returns a tenth of the TTL before another client can get
    /// the lock. If someone deletes the lock's key, the next client gets the lock immediately.
    pub async fn lost(&self) -> Error {
        self.status.loss.wait().await.clone()
    }

    /// Tells whether the renewals succeed. If they keep failing, the lock is [lost](Lock::lost).
    pub fn health(&self) -> Health {
        self.status.health.clone()
    }

    /// Releases the lock, and waits until the cluster confirms that. Call this before the program
    /// exits, so that the next client need not wait for the TTL.
    pub async fn unlock(self) -> Result<(), Error> {
        drop(self.handle);
        let released = async { self.status.released.wait().await.clone() };
        Ok(within(self.timeout, released).await?)
    }
}

impl Status {
    fn held_until(&self) -> MutexGuard<'_, Option<Instant>> {
        self.held_until.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Acquires, renews and releases one lock.
struct LockTask {
    client: Client,
    name: Bytes,
    ttl_s: i64,
    /// If false, the task gives up when another client holds the lock.
    waits: bool,
    status: Arc<Status>,
    dropped: Receiver<()>,
}

impl LockTask {
    async fn run(self) {
        while !self.dropped.is_closed() {
            let failovers = self.client.failover_count();
            match self.queue_once().await {
                Ok(()) => return,
                Err(error) if error.is_temporary() || is_expired(&error) => {
                    self.status.health.fail(error);
                    self.client.fail_over(failovers);
                    Timer::after(RETRY_DELAY).await;
                }
                Err(error) => {
                    let _ = self.status.acquired.set(Err(error)).await;
                    return;
                }
            }
        }
    }

    /// Queues with a new lease, and returns when the handle is dropped or the task gives up. Fails
    /// only if the lock was not acquired.
    async fn queue_once(&self) -> Result<()> {
        let turn = Turn::new(&self.client, &self.name, Bytes::new(), self.ttl_s).await?;
        let turn = turn.reporting_to(&self.status.health);

        let lost = async { Err(turn.lost().await) };
        let ended = or(returning(self.dropped.recv(), Ok(())), or(lost, self.hold(&turn))).await;
        if !self.status.acquired.is_initialized() {
            // The key may still be in the queue, ahead of the key of the next attempt.
            let _ = turn.end().await;
            ended?;
            let _ = self.status.acquired.set(Ok(None)).await;
            return Ok(());
        }

        if let Err(error) = ended {
            let loss = if is_expired(&error) { Error::LockLost } else { error.into() };
            self.status.health.fail(loss.clone());
            let _ = self.status.loss.set(loss).await;
            // Releasing now would take away the time that the holder has left to stop.
            let _ = self.dropped.recv().await;
        }

        let _ = self.status.released.set(turn.end().await).await;
        Ok(())
    }

    /// Gets the lock and passes it to the handle. Fails if it cannot, or when the key is deleted.
    /// Succeeds only if the task does not wait, and another client holds the lock.
    async fn hold(&self, turn: &Turn<'_>) -> Result<()> {
        let response =
            if self.waits { Some(turn.wait().await?) } else { turn.try_acquire().await? };
        let Some(held) = response.and_then(|mut response| response.kvs.pop()) else {
            return Ok(());
        };
        let key = held.key.clone();

        *self.status.held_until() = Some(turn.gives_up_at());
        self.status.health.succeed();
        let _ = self.status.acquired.set(Ok(Some(held))).await;

        let publish_renewals = async {
            loop {
                turn.renewed().await;
                *self.status.held_until() = Some(turn.gives_up_at());
            }
        };
        Err(or(turn.deleted(&key), publish_renewals).await)
    }
}

/// Returns true if the lease is gone, or could not be renewed in time.
fn is_expired(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { code: ClientError::NOT_FOUND, .. })
}
