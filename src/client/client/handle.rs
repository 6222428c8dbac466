//! The `Client` type, and its variants for particular calls.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use async_lock::Semaphore;

use super::pool::{IDLE_CONNECTIONS_MAX, Pool};
use super::shared_watch::SharedStream;
use super::{Endpoint, Options, background};

/// How long a call waits for an outage to end by default. An election or a restart takes less.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A client of one cluster. Create it with [`Client::connect`].
///
/// Clone it to use it in another task or thread. Clones are cheap, and share their connections.
/// Calls can run concurrently.
///
/// [`kv`](Client::kv), [`lease`](Client::lease), [`lock`](Client::lock),
/// [`device`](Client::device) and [`services`](Client::services) cover what most programs need.
/// [`call`](Client::call) and [`watch`](Client::watch) reach the rest of etcd's API.
#[derive(Clone)]
pub struct Client {
    pub(super) options: Arc<Options>,
    /// How long `retrying` waits for an outage to end.
    pub(super) timeout: Duration,
    pub(crate) mode: CallMode,
    pub(crate) shared: Arc<Shared>,
}

/// How one clone of a client sends its requests.
#[derive(Clone, Default)]
pub(crate) struct CallMode {
    /// Calls fail immediately when there is no leader, instead of waiting for one.
    pub(crate) requires_leader: bool,
    /// The timeout of a call grows with the bytes that it transfers.
    pub(crate) is_bulk: bool,
    /// A call does not time out while its response keeps arriving.
    pub(super) allows_slow_link: bool,
    /// Calls end at this time, even if they have not tried all endpoints.
    pub(super) deadline: Option<Instant>,
    /// Calls use only this endpoint.
    pub(super) endpoint: Option<Arc<Endpoint>>,
}

/// What concurrent calls and clones share.
pub(crate) struct Shared {
    pool: Mutex<Pool>,
    /// Receives the timeline of each KV call, if tracing is enabled.
    pub(crate) tracer: OnceLock<fn(&str)>,
    pub(super) watch_stream: SharedStream,
    follower_reads: Semaphore,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoints: Vec<_> = self.pool().all().iter().map(ToString::to_string).collect();
        write!(f, "Client({endpoints:?})")
    }
}

impl Client {
    /// Creates a client that uses exactly these endpoints, for example to present a client
    /// certificate. It connects at its first call.
    ///
    /// # Panics
    ///
    /// Panics if there are no endpoints.
    pub fn new(options: Options) -> Client {
        assert!(!options.endpoints.is_empty(), "a client without endpoints");

        let shared = Shared {
            pool: Mutex::new(Pool::new(&options.endpoints)),
            tracer: OnceLock::new(),
            watch_stream: SharedStream::default(),
            follower_reads: Semaphore::new(IDLE_CONNECTIONS_MAX),
        };
        Client {
            timeout: CALL_TIMEOUT.max(options.command_timeout.saturating_mul(2)),
            options: Arc::new(options),
            mode: CallMode::default(),
            shared: Arc::new(shared),
        }
    }

    /// The client's settings. The endpoints are those that it knew when it was created.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The options with the endpoints that the client knows now.
    pub(crate) fn current_options(&self) -> Options {
        let endpoints = self.pool().all().iter().map(|it| Endpoint::clone(it)).collect();
        Options { endpoints, ..self.options().clone() }
    }

    pub(crate) fn pool(&self) -> MutexGuard<'_, Pool> {
        self.shared.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The endpoint that the next call tries first.
    pub(super) fn current_endpoint(&self) -> Arc<Endpoint> {
        self.pool().current().clone()
    }

    /// Fails over to the next endpoint, unless that has happened since `failover_count` returned
    /// `failovers`. With two endpoints, a second failover would return to the failed endpoint.
    pub(super) fn fail_over(&self, failovers: u64) {
        let mut pool = self.pool();
        if pool.failovers() == failovers {
            let failed = pool.current().clone();
            pool.leave(&failed);
        }
    }

    /// Runs a follower's read. Few of them run at a time, so that a thousand followers do not open
    /// a thousand connections. They run in the background, because a follower that the program no
    /// longer polls must not keep its turn.
    pub(super) async fn read_in_turn<T: Send + 'static>(
        &self,
        read: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let shared = self.shared.clone();
        let task = background::spawn(async move {
            let _turn = shared.follower_reads.acquire().await;
            read.await
        });
        task.await
    }

    /// Like `failing_without_leader`, but shares this client's connections.
    pub(crate) fn requiring_leader(&self) -> Client {
        self.with_mode(|mode| mode.requires_leader = true)
    }

    /// Like `for_endpoint`, but shares this client's connections.
    pub(super) fn at(&self, endpoint: &Arc<Endpoint>) -> Client {
        self.with_mode(|mode| mode.endpoint = Some(endpoint.clone()))
    }

    /// Returns a clone whose calls end after `timeout` from now.
    pub(super) fn ending_in(&self, timeout: Duration) -> Client {
        self.with_mode(|mode| mode.deadline = Instant::now().checked_add(timeout))
    }

    pub(crate) fn with_mode(&self, change: impl FnOnce(&mut CallMode)) -> Client {
        let mut client = self.clone();
        change(&mut client.mode);
        client
    }

    /// The time until the deadline, if this clone has one.
    pub(super) fn time_left(&self) -> Duration {
        let deadline = self.mode.deadline;
        deadline.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()))
    }
}
