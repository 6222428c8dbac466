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
use solder_base::types::{Bytes, TASK_ERRORS_PREFIX};
use solder_cli_base::{CliError, store};
use solder_client::client::{Client, ClientError};
use solder_client::internal::KeepAlive;
use solder_client::rpc::{LeaseRevokeRequest, PutRequest};

const TTL_S: i64 = 20;
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The prefix under which this board's commands report their problems.
pub(crate) fn problems_prefix() -> String {
    format!("{TASK_ERRORS_PREFIX}{}/", host_name())
}

/// The current problem of a command, if any, and the key that publishes it.
pub(crate) struct ProblemReporter {
    key: Bytes,
    reason: RefCell<Option<String>>,
    changed: Signal,
}

impl ProblemReporter {
    /// `task` distinguishes this command from others on this machine.
    pub(crate) fn new(task: &str) -> ProblemReporter {
        let key = format!("{}{task}", problems_prefix()).into_bytes().into();
        ProblemReporter { key, reason: RefCell::default(), changed: Signal::new() }
    }

    /// Reports a problem. Does nothing if `reason` is already the current problem.
    pub(crate) fn set(&self, reason: String) {
        if self.reason.borrow().as_ref() != Some(&reason) {
            CliError::other(&reason).print();
            self.reason.replace(Some(reason));
            self.changed.notify();
        }
    }

    /// Clears the problem. Returns false if there was none.
    pub(crate) fn clear(&self) -> bool {
        let had_problem = self.reason.take().is_some();
        if had_problem {
            self.changed.notify();
        }
        had_problem
    }

    /// Keeps the key up to date. Never returns.
    pub(crate) async fn publish<T>(&self, client: &Client) -> T {
        let mut lease = None;
        loop {
            match self.publish_once(client, &mut lease).await {
                Ok(()) => {}
                Err(error) if error.is_transient() => {
                    Timer::after(RETRY_AFTER).await;
                }
                // The lease has expired, so the next attempt grants a new one.
                Err(ClientError::Refused { code: ClientError::NOT_FOUND, .. })
                    if lease.is_some() =>
                {
                    lease = None
                }
                Err(error) => {
                    let key = self.key.escape_ascii();
                    errln!(
                        "Warning: cannot write {key}: {error}. `solder status` will not show this \
                         command's error"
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
        lease: &mut Option<i64>,
    ) -> Result<(), ClientError> {
        let changed = returning(self.changed.notified(), Ok(()));
        let Some(reason) = self.reason.borrow().clone() else {
            if let Some(id) = lease.take() {
                client.lease_revoke(&LeaseRevokeRequest { id }).await?;
            }
            return changed.await;
        };

        let id = match *lease {
            Some(id) => id,
            None => *lease.insert(store::grant(client, TTL_S).await?),
        };
        let put = store::put_request(self.key.clone(), reason.into_bytes());
        client.put(&PutRequest { lease: id, ..put }).await?;

        let expired = async {
            let mut keep_alive = KeepAlive::new(client, id);
            while keep_alive.next().await?.is_some() {}
            Ok(())
        };
        or(changed, expired).await
    }
}
