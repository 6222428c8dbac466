//! Counters for `/metrics`: RPCs by method and result, their latency, their clients, and what
//! they have done.
//!
//! A method takes no memory until it is called.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use solder_base::types::Error;
use solder_client::rpc::{Kind, Target};
use solder_http::Requester;

use super::{CALLS, Code, Endpoint, HandlerFn};

/// The buckets of etcd's `grpc_server_handling_seconds`, which are Prometheus's defaults.
const LATENCY_BOUNDS_MS: [u64; 11] = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000];

/// The services that every client uses.
const DATA_SERVICES: [&str; 3] = ["etcdserverpb.KV", "etcdserverpb.Lease", "etcdserverpb.Watch"];

#[derive(Default)]
pub(crate) struct CallCounters {
    methods: RefCell<BTreeMap<MethodLabels, MethodStats>>,
    pub(crate) clients: RefCell<BTreeMap<ClientLabels, u64>>,
    /// Ranges that were read, including those in transactions.
    pub(crate) ranges: Cell<u64>,
    pub(crate) watch_events: Cell<u64>,
    /// Learners that were promoted by a call to this member.
    pub(crate) promoted: Cell<u64>,
    /// Failed promotions, by etcd's error text.
    pub(crate) promotion_failures: RefCell<BTreeMap<String, u64>>,
}

/// The metric labels of a gRPC method. They display in the Prometheus text format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("grpc_method=\"{method}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"")]
pub(crate) struct MethodLabels {
    service: &'static str,
    method: &'static str,
    kind: &'static str,
}

impl MethodLabels {
    fn of(target: Target) -> MethodLabels {
        let kind = match target.kind {
            Kind::Read | Kind::Write => "unary",
            Kind::ServerStream => "server_stream",
            Kind::BidiStream => "bidi_stream",
        };
        MethodLabels { service: target.service, method: target.method, kind }
    }

    /// Tells whether the method reads, writes or watches keys, or manages their leases.
    pub(crate) fn is_data_method(self) -> bool {
        DATA_SERVICES.contains(&self.service)
    }
}

/// The labels by which etcd counts the calls of each client version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("client_api_version=\"{version}\",type=\"{kind}\"")]
pub(crate) struct ClientLabels {
    version: ClientVersion,
    kind: &'static str,
}

/// Only 3.0 to 3.9 are known, so that clients cannot create any number of series.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
enum ClientVersion {
    #[display("3.{minor}")]
    Known { minor: u8 },
    #[display("unknown")]
    Unknown,
}

/// The calls of one method.
#[derive(Clone, Default)]
pub(crate) struct MethodStats {
    pub(crate) started: u64,
    /// The number of calls that have ended, by result.
    pub(crate) handled: BTreeMap<Code, u64>,
    pub(crate) latency: Latency,
}

/// A histogram with the buckets of `LATENCY_BOUNDS_MS`.
#[derive(Clone, Default)]
pub(crate) struct Latency {
    /// Not cumulative.
    counts: [u64; LATENCY_BOUNDS_MS.len()],
    /// Includes the durations above the last bound.
    pub(crate) count: u64,
    pub(crate) sum: Duration,
}

impl Latency {
    fn observe(&mut self, duration: Duration) {
        let fits = |&bound_ms: &u64| duration <= Duration::from_millis(bound_ms);
        if let Some(bucket) = LATENCY_BOUNDS_MS.iter().position(fits) {
            self.counts[bucket] += 1;
        }
        self.count += 1;
        self.sum += duration;
    }

    /// Each bucket's upper bound and cumulative count, without the infinite bucket.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> {
        let mut total = 0;
        LATENCY_BOUNDS_MS.into_iter().zip(self.counts).map(move |(bound_ms, count)| {
            total += count;
            (Duration::from_millis(bound_ms), total)
        })
    }
}

impl CallCounters {
    /// Counts a call as started. Its result is `Canceled` unless the guard's `finish` is called.
    pub(crate) fn start(&self, endpoint: &Endpoint) -> CallGuard<'_> {
        let labels = MethodLabels::of(endpoint.target);
        self.methods.borrow_mut().entry(labels).or_default().started += 1;

        // A lock or a campaign waits for another client. etcd's alert on slow requests would take
        // that time for a fault of the server.
        let started_at = if endpoint.is_queued { None } else { Some(Instant::now()) };
        CallGuard { counters: self, labels, code: Code::Canceled, started_at }
    }

    /// Counts a call under the API version that its client states.
    pub(super) fn count_client(&self, endpoint: &Endpoint, requester: &Requester<'_>) {
        let version = match requester.header("grpc-metadata-client-api-version") {
            Some(&[b'3', b'.', digit @ b'0'..=b'9']) => {
                ClientVersion::Known { minor: digit - b'0' }
            }
            _ => ClientVersion::Unknown,
        };
        let kind = match endpoint.handler {
            HandlerFn::Unary(_) => "unary",
            HandlerFn::Stream(_) => "stream",
        };

        *self.clients.borrow_mut().entry(ClientLabels { version, kind }).or_default() += 1;
    }

    /// Returns the calls of every method, including the methods that were never called.
    pub(crate) fn all_methods(&self) -> BTreeMap<MethodLabels, MethodStats> {
        let mut methods = self.methods.borrow().clone();
        for endpoint in CALLS {
            methods.entry(MethodLabels::of(endpoint.target)).or_default();
        }
        methods
    }

    /// Counts an attempt to promote a learner to a voter.
    pub(super) fn count_promotion(&self, failure: Option<&Error>) {
        match failure {
            None => self.promoted.set(self.promoted.get() + 1),
            Some(error) => {
                let mut failures = self.promotion_failures.borrow_mut();
                *failures.entry(error.to_string()).or_default() += 1;
            }
        }
    }
}

/// A call in progress. Dropping it counts the call as handled, so dashboards can compute the number
/// of open calls.
pub(crate) struct CallGuard<'a> {
    counters: &'a CallCounters,
    labels: MethodLabels,
    code: Code,
    /// `None` if the call's duration is not measured.
    started_at: Option<Instant>,
}

impl CallGuard<'_> {
    /// Sets the call's result and drops the guard, which counts the call.
    pub(crate) fn finish(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        let mut methods = self.counters.methods.borrow_mut();
        let stats = methods.entry(self.labels).or_default();

        *stats.handled.entry(self.code).or_default() += 1;
        if let Some(started_at) = self.started_at {
            stats.latency.observe(started_at.elapsed());
        }
    }
}
