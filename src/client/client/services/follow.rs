//! Follows the instances of a service.
//!
//! A change of the service's keys prompts a new lookup. Drains, and the loss of a quorum, do not
//! always show in those keys, so the follower also looks every few seconds.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_lite::Stream;
use futures_lite::future::poll_once;
use solder_client_base::signal::within;
use solder_client_base::types::KeyRange;

use super::{KEY_PREFIX, ServiceInstance, Services, normalize_name};
use crate::client::events::{EventSource, Events};
use crate::client::{Error, Follow, Health};

const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The most changes that one lookup covers. A service that never settles is still reported.
const BATCH_MAX: usize = 1000;

/// The healthy instances of a service, whenever they change. [`Services::follow`] creates it.
///
/// It is also a [`Stream`], which ends after an error.
#[must_use = "nothing is read until `next` is called"]
pub struct ServiceEvents(Events<Vec<ServiceInstance>>);

impl fmt::Debug for ServiceEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServiceEvents")
    }
}

impl Services {
    /// Returns what [`resolve`](Services::resolve) returns now, and then each different result.
    ///
    /// ```no_run
    /// # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
    /// let mut brokers = client.services().follow("mqtt");
    /// loop {
    ///     match brokers.next().await?.first() {
    ///         Some(broker) => println!("connect to {}", broker.address()),
    ///         None => println!("no broker is running"),
    ///     }
    /// }
    /// # }
    /// ```
    pub fn follow(&self, name: &str) -> ServiceEvents {
        let health = Health::new(format!("following the service {name}"));
        let follower = ServiceFollower {
            services: self.clone(),
            name: name.to_owned(),
            changes: None,
            instances: None,
            health: health.clone(),
        };
        ServiceEvents(Events::new(follower, health))
    }
}

impl ServiceEvents {
    /// Waits until the instances differ from the last result, however long the cluster is
    /// unavailable. Returns all of them. Cancel-safe.
    ///
    /// Fails only if retrying cannot help, for example because the token was revoked.
    pub async fn next(&mut self) -> Result<Vec<ServiceInstance>, Error> {
        self.0.next().await
    }

    /// Tells whether the last result is up to date.
    pub fn health(&self) -> Health {
        self.0.health.clone()
    }
}

impl Stream for ServiceEvents {
    type Item = Result<Vec<ServiceInstance>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next(context)
    }
}

struct ServiceFollower {
    services: Services,
    name: String,
    /// `None` before the first lookup.
    changes: Option<Follow>,
    /// The last result.
    instances: Option<Vec<ServiceInstance>>,
    health: Health,
}

impl EventSource<Vec<ServiceInstance>> for ServiceFollower {
    async fn next(&mut self) -> Result<Vec<ServiceInstance>, Error> {
        let name = normalize_name(&self.name)?;
        let client = self.services.client.clone();

        loop {
            let changes = match &mut self.changes {
                Some(changes) => {
                    wait_for_changes(changes).await?;
                    changes
                }
                None => {
                    let keys = KeyRange::prefix(format!("{KEY_PREFIX}{name}/").as_bytes());
                    self.changes.insert(Follow::new(&client, keys, Health::quiet()))
                }
            };

            match client.read_in_turn(self.services.clone().read_instances(name.clone())).await {
                Ok(instances) => {
                    self.health.record(changes.health().error());
                    if self.instances.as_ref() != Some(&instances) {
                        return Ok(self.instances.insert(instances).clone());
                    }
                }
                Err(error) if error.is_temporary() => self.health.fail(error),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Returns after a batch of changes, or after `CHECK_INTERVAL`.
async fn wait_for_changes(changes: &mut Follow) -> Result<(), Error> {
    let mut change = within(CHECK_INTERVAL, changes.next()).await;
    for _ in 0..BATCH_MAX {
        if change.transpose()?.is_none() {
            break;
        }
        change = poll_once(changes.next()).await;
    }
    Ok(())
}
