//! Lets a handle that retries in the background report that it is failing.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use event_listener::Event;

use super::Error;

/// Tells whether a follower, lease, lock or registration is in contact with the cluster.
///
/// Those handles retry for as long as an outage lasts. Each has a method `health`, whose result can
/// move to another task. They also log a warning with the `log` crate when an outage begins.
///
/// ```no_run
/// # async fn example(client: solder_client::Client) {
/// let settings = client.kv().follow_prefix("heating/");
/// let health = settings.health();
///
/// // In another task:
/// loop {
///     eprintln!("the settings may be out of date: {}", health.failing().await);
///     health.recovered().await;
/// }
/// # }
/// ```
#[derive(Clone)]
pub struct Health(Arc<State>);

struct State {
    /// What the handle does, such as "following heating/". `None`: its owner reports its errors.
    activity: Option<String>,
    error: Mutex<Option<Error>>,
    changed: Event,
}

impl fmt::Debug for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Health").field(&self.error()).finish()
    }
}

impl Health {
    /// Returns why the last attempt has failed, or `None` if it has succeeded.
    pub fn error(&self) -> Option<Error> {
        self.last_error().clone()
    }

    /// Waits until an attempt fails, and returns the reason. Returns immediately during an outage.
    /// Cancel-safe.
    pub async fn failing(&self) -> Error {
        self.wait_for(|| self.error()).await
    }

    /// Waits until an attempt succeeds. Returns immediately if the last one has. Cancel-safe.
    pub async fn recovered(&self) {
        self.wait_for(|| self.last_error().is_none().then_some(())).await;
    }

    async fn wait_for<T>(&self, condition: impl Fn() -> Option<T>) -> T {
        loop {
            let changed = self.0.changed.listen();
            if let Some(value) = condition() {
                return value;
            }
            changed.await;
        }
    }

    pub(super) fn new(activity: String) -> Health {
        Health::with_activity(Some(activity))
    }

    /// Returns a `Health` that logs no warnings.
    pub(super) fn quiet() -> Health {
        Health::with_activity(None)
    }

    fn with_activity(activity: Option<String>) -> Health {
        Health(Arc::new(State { activity, error: Mutex::default(), changed: Event::new() }))
    }

    pub(super) fn fail(&self, error: impl Into<Error>) {
        let error = error.into();
        let previous = self.last_error().replace(error.clone());
        self.0.changed.notify(usize::MAX);

        let is_news =
            previous.is_none_or(|previous| previous.is_transient() && !error.is_transient());
        match &self.0.activity {
            Some(activity) if is_news => log::warn!("{activity} has failed: {error}"),
            _ => log::debug!("an attempt has failed: {error}"),
        }
    }

    pub(super) fn succeed(&self) {
        let previous = self.last_error().take();
        if previous.is_none() {
            return;
        }

        self.0.changed.notify(usize::MAX);
        if let Some(activity) = &self.0.activity {
            log::info!("{activity} works again");
        }
    }

    pub(super) fn record(&self, error: Option<Error>) {
        match error {
            Some(error) => self.fail(error),
            None => self.succeed(),
        }
    }

    fn last_error(&self) -> MutexGuard<'_, Option<Error>> {
        self.0.error.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
