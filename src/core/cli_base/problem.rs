//! Reports the current problem of a long-running command, on standard error and in a key that
//! `solder status` and the web UI show.
//!
//! The key has a lease, so it expires when the process exits. Nothing is written or renewed while
//! there is no problem.

use std::cell::RefCell;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_base::signal::{Signal, returning};
use solder_base::system::host_name;
use solder_base::types::TASK_ERRORS_PREFIX;
use solder_client::client::{Client, ClientError};
use solder_client::internal::KeepAlive;
use solder_client::rpc::{LeaseRevokeRequest, PutRequest};

use crate::{CliError, board, store};

const TTL_S: i64 = 20;
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The current problem of a command, if any, and the key that publishes it.
pub struct ProblemReporter {
    task: String,
    reason: RefCell<Option<String>>,
    changed: Signal,
}

struct PublishedKey {
    key: String,
    lease: i64,
}

impl ProblemReporter {
    /// `task` distinguishes this command from others on this machine.
    pub fn new(task: &str) -> ProblemReporter {
        ProblemReporter {
            task: task.to_owned(),
            reason: RefCell::default(),
            changed: Signal::new(),
        }
    }

    /// Prints and publishes a problem, unless `reason` is already the current problem.
    pub fn set(&self, reason: String) {
        if self.replace(Some(reason.clone())) {
            CliError::other(reason).print();
        }
    }

    /// Clears the problem. Returns false if there was none.
    pub fn clear(&self) -> bool {
        self.replace(None)
    }

    /// Publishes a problem or its end, without printing it. Returns false if nothing has changed.
    pub fn replace(&self, reason: Option<String>) -> bool {
        let has_changed = *self.reason.borrow() != reason;
        if has_changed {
            self.reason.replace(reason);
            self.changed.notify();
        }
        has_changed
    }

    /// Keeps the key up to date. Never returns.
    pub async fn publish<T>(&self, client: &Client) -> T {
        let mut published = None;
        loop {
            match self.publish_once(client, &mut published).await {
                Ok(()) => {}
                Err(error) if error.is_transient() => {
                    Timer::after(RETRY_AFTER).await;
                }
                // The lease has expired, so the next attempt grants a new one.
                Err(ClientError::Refused { code: ClientError::NOT_FOUND, .. })
                    if published.is_some() =>
                {
                    published = None
                }
                Err(error) => {
                    errln!(
                        "Warning: cannot write under {TASK_ERRORS_PREFIX}: {error}. `solder status` \
                         will not show this command's error"
                    );
                    self.changed.notified().await;
                }
            }
        }
    }

    /// Writes or deletes the key, then waits until it has to be updated again.
    async fn publish_once(
        &self,
        client: &Client,
        published: &mut Option<PublishedKey>,
    ) -> Result<(), ClientError> {
        let changed = returning(self.changed.notified(), Ok(()));
        let Some(reason) = self.reason.borrow().clone() else {
            if let Some(PublishedKey { lease, .. }) = published.take() {
                client.lease_revoke(&LeaseRevokeRequest { id: lease }).await?;
            }
            return changed.await;
        };

        let PublishedKey { key, lease } = match published {
            Some(published) => published,
            None => published.insert(self.new_key(client).await?),
        };
        let put = store::put_request(key.as_str(), reason.into_bytes());
        client.put(&PutRequest { lease: *lease, ..put }).await?;

        let expired = async {
            let mut keep_alive = KeepAlive::new(client, *lease);
            while keep_alive.next().await?.is_some() {}
            Ok(())
        };
        or(changed, expired).await
    }

    /// The lease comes first, because a board that is still starting cannot tell its name.
    async fn new_key(&self, client: &Client) -> Result<PublishedKey, ClientError> {
        let lease = store::grant(client, TTL_S).await?;
        let machine = board::local_name(client).await.unwrap_or_else(host_name);
        Ok(PublishedKey { key: format!("{TASK_ERRORS_PREFIX}{machine}/{}", self.task), lease })
    }
}
