//! The client API: etcd's v3 API over JSON and gRPC, raw values under `/kv/`, discovery and
//! monitoring.
//!
//! ```text
//!   http --Exchange--> routes --> auth: authenticates the client and authorizes the request
//!                        |
//!                        +-- calls        etcd's RPCs under /v3/, and Solder's additions
//!                        +-- rest         for curl: raw values
//!                        +-- discovery    /new, /<token>/...
//!                        +-- monitoring   version, health, metrics
//!                        +-- overview     the health of the cluster
//!                        +-- extension    the routes of devices, services and the web UI
//!
//!   http --Stream--> grpc --> auth, calls: the same RPCs for gRPC clients
//!
//!   codec: request decoding and response encoding, shared by all of the above
//!   status: the model of the cluster's health, which `overview` fills in and the CLI reads
//!   board_calls: requests to the other boards over the peer connections
//!   board_call_handlers: serves those requests
//!   peers: polls the other boards, and sends requests to their client URLs
//!   lists: bounds the memory of the responses that grow with the cluster
//!   pacer: keeps expensive requests from delaying the others
//!   request_class: which requests an overloaded server still serves
//!   key_rules, key_writes: apply an extension's rules for its keys to every write
//!   revoked_commands: withdraws the waiting commands of access tokens that have ended
//! ```
//!
//! - Only `codec/errors.rs` contains numeric status codes. The core's paths are in `routes`, except
//!   RPC paths, which are in `rpc`.
//! - A request that cannot succeed is rejected before it is proposed. The checks run in the same
//!   order as in etcd.
//! - A response that can be as large as the store is never built in memory. If a response has
//!   started and cannot be finished, the connection is closed, so that the client does not mistake
//!   it for complete.
//!
//! Sockets, JSON parsing, files and the storage logic are in other crates.

pub mod auth;
mod board_call_handlers;
mod board_calls;
pub mod calls;
pub mod codec;
mod discovery;
mod extension;
mod frontend;
#[cfg(feature = "grpc")]
mod grpc;
mod key_rules;
mod key_writes;
pub mod lists;
mod monitoring;
pub mod overview;
mod pacer;
pub mod peers;
mod request_class;
mod rest;
mod revoked_commands;
mod routes;
pub mod status;
mod trace;

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use solder_base::logging::RateLimit;
use solder_base::types::{Error, KeyRange, LeaseId, RangeRequest, Revision, limits};
use solder_client::rpc;
use solder_http::{Closed, Exchange, Handler, Limits, RequestClass};
use solder_member::RunningMember;

use self::auth::{Caller, PasswordChecker, Principal, reject_access_token, send_unauthorized};
pub use self::board_call_handlers::serve_board_calls;
pub use self::board_calls::serve_topic;
use self::calls::{CallCounters, HashCache, RenewalBudget, WaiterLimit, WatchLimit};
pub use self::calls::{CallInfo, calls, watches_max};
use self::codec::{ApiError, ApiResult, Code, send_error, text};
pub use self::discovery::Options as DiscoveryOptions;
use self::discovery::TokenRateLimiter;
pub use self::extension::Extension;
pub use self::frontend::Frontend;
use self::key_rules::GuardedKeys;
pub use self::key_rules::KeyRules;
pub use self::key_writes::CheckedWrite;
use self::key_writes::ClientMember;
pub use self::monitoring::{WaitingHandler, WearOptions, WriteSample, watch_wear};
pub use self::overview::anonymous_clients::AnonymousClients;
use self::overview::anonymous_clients::AnonymousMachines;
pub use self::overview::{poll_after_scrapes, send_alerts};
use self::pacer::Pacer;
pub use self::revoked_commands::watch_revocations;
use self::routes::Route;
pub use self::routes::{Credentials, ExtensionRoute, paths, strip_segment};

/// The etcd version whose API Solder implements.
pub const SERVER_VERSION: &str = "3.6.16";

/// `SERVER_VERSION` without its patch number.
pub const API_VERSION: &str = "3.6";

/// etcd's cluster version and storage version if all members have `SERVER_VERSION`.
const CLUSTER_VERSION: &str = "3.6.0";

/// What etcd's gRPC server accepts in addition to the request itself.
const GRPC_OVERHEAD_BYTES: usize = 512 << 10;

/// Values of this size or larger are written in chunks.
const LARGE_VALUE_BYTES: usize = 64 << 10;

/// The allowance for the field names, numbers and whitespace of a JSON request, on top of its
/// base64 data.
const JSON_OVERHEAD_BYTES: usize = 64 << 10;

/// The further allowance for each operation that `max-txn-ops` allows beyond its default.
const JSON_OP_OVERHEAD_BYTES: usize = 128;

/// The interval of progress notifications in a watch without events, etcd's
/// `--experimental-watch-progress-notify-interval`.
const WATCH_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);

/// The limits and settings of the client API.
#[derive(Clone, Debug)]
pub struct Options {
    /// etcd's `--max-request-bytes`.
    pub request_bytes_max: usize,
    /// etcd's `--max-txn-ops`.
    pub txn_ops_max: usize,
    /// The most watches on all `Watch` streams together.
    pub watches_max: usize,
    pub watch_progress_interval: Duration,
    pub discovery: DiscoveryOptions,
    pub auth: solder_auth::Options,
    pub wear: WearOptions,
    /// The TCP addresses on which the server listens for clients.
    pub client_addresses: Vec<SocketAddr>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            request_bytes_max: limits::COMMAND_BYTES_MAX,
            txn_ops_max: limits::TXN_OPS_MAX,
            watches_max: watches_max(Limits::default().connections_max),
            watch_progress_interval: WATCH_PROGRESS_INTERVAL,
            discovery: DiscoveryOptions::default(),
            auth: solder_auth::Options::default(),
            wear: WearOptions::default(),
            client_addresses: Vec::new(),
        }
    }
}

impl Options {
    /// The largest gRPC message that etcd would accept.
    fn message_bytes_max(&self) -> usize {
        self.request_bytes_max + GRPC_OVERHEAD_BYTES
    }

    /// The largest JSON request body: the largest gRPC message, entirely in base64.
    fn body_bytes_max(&self) -> usize {
        let extra_ops = self.txn_ops_max.saturating_sub(limits::TXN_OPS_MAX);
        let overhead_bytes = JSON_OVERHEAD_BYTES + extra_ops * JSON_OP_OVERHEAD_BYTES;
        self.message_bytes_max().div_ceil(3) * 4 + overhead_bytes
    }
}

/// The handler for client requests. One instance serves all clients that need no credential. Any
/// other request gets its own instance, see `for_client`.
#[derive(derive_more::Deref)]
pub struct Api {
    /// The handle to the local cluster member. Writes through it are rejected if the client has
    /// lost its permission by the time they are applied.
    pub member: ClientMember,
    /// The client's address.
    client_ip: IpAddr,
    /// The request is essential and comes from this board, so its password is checked first.
    is_urgent: bool,
    #[deref(forward)]
    shared: Rc<ApiState>,
}

/// What all requests share.
pub struct ApiState {
    pub options: Options,
    counters: CallCounters,
    probe_counters: monitoring::ProbeCounters,
    /// For the requests that summarize the whole cluster.
    pacer: Pacer,
    /// For `solder status`, which must not queue behind those requests.
    status_pacer: Pacer,
    lists: lists::ListQueues,
    hash_cache: HashCache,
    renewals: RenewalBudget,
    token_limiter: TokenRateLimiter,
    waiters: WaiterLimit,
    watch_limit: WatchLimit,
    auth_log_limit: RefCell<RateLimit>,
    passwords: PasswordChecker,
    anonymous_machines: AnonymousMachines,
    extensions: Vec<Box<dyn Extension>>,
    guarded_keys: GuardedKeys,
    pub overview: overview::OverviewState,
    wear: monitoring::WearMeter,
}

impl Handler for Api {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let route = self.route(exchange);
        match self.identify_trusted(&route, &exchange.requester()) {
            Some(caller) => self.serve_caller(&route, &caller, exchange).await,
            None => Box::pin(self.identify_and_serve(route, exchange)).await,
        }
    }

    #[cfg(feature = "grpc")]
    async fn handle_stream(&self, stream: &mut solder_http::Stream) -> Result<(), Closed> {
        grpc::handle(self, stream).await
    }

    fn classify(&self, exchange: &Exchange<'_>) -> RequestClass {
        request_class::classify(&self.route(exchange), exchange)
    }

    fn host_names(&self) -> Vec<String> {
        self.member.names_and_urls()
    }
}

impl Api {
    pub fn new(
        member: RunningMember,
        options: Options,
        extensions: Vec<Box<dyn Extension>>,
    ) -> Api {
        let mut key_rules = extensions.iter().filter_map(|extension| extension.key_rules());
        let guarded_keys = key_rules.next().map(GuardedKeys::new).unwrap_or_default();
        assert!(key_rules.next().is_none(), "only one extension may have rules for its keys");

        let shared = ApiState {
            passwords: PasswordChecker::new(options.auth.clone()),
            wear: monitoring::WearMeter::new(options.wear, &member.maintenance().data_dir()),
            watch_limit: WatchLimit::new(options.watches_max),
            options,
            counters: CallCounters::default(),
            probe_counters: monitoring::ProbeCounters::default(),
            pacer: Pacer::new(),
            status_pacer: Pacer::new(),
            lists: lists::ListQueues::default(),
            hash_cache: HashCache::default(),
            renewals: RenewalBudget::default(),
            token_limiter: TokenRateLimiter::default(),
            waiters: WaiterLimit::default(),
            auth_log_limit: RefCell::default(),
            anonymous_machines: AnonymousMachines::default(),
            extensions,
            guarded_keys,
            overview: overview::OverviewState::default(),
        };

        Api {
            member: ClientMember::new(&member),
            client_ip: Ipv4Addr::LOCALHOST.into(),
            is_urgent: false,
            shared: Rc::new(shared),
        }
    }

    /// Serves a client that has or needs a credential.
    async fn identify_and_serve(
        &self,
        route: Route,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        let is_urgent =
            exchange.is_local() && request_class::classify(&route, exchange).is_essential();
        let api = Api { is_urgent, ..self.for_client(exchange.peer()) };

        let caller = match api.identify(&route, &exchange.requester()).await {
            Ok(caller) => caller,
            Err(error) => return reject_access_token(&route, exchange, &error).await,
        };
        if let Principal::Unauthenticated(error) = &caller.principal
            && api.needs_login(&route, &exchange.requester())
        {
            return send_unauthorized(&route, exchange, error).await;
        }

        api.serve_caller(&route, &caller, exchange).await
    }

    /// Serves a client that has been identified, and ends the response early if the client loses
    /// its permission.
    async fn serve_caller(
        &self,
        route: &Route,
        caller: &Caller,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        // A unary call checks the client's rights itself, to send the error on its transport.
        if route.is_unary_call() {
            return self.serve(route, caller, exchange).await;
        }

        caller.admit_to(route);
        let is_single_key = matches!(route, Route::Key(_)) && exchange.query().is_none();
        let result = {
            let serving = pin!(self.serve(route, caller, exchange));
            if is_single_key {
                self.check_each_poll(caller, serving).await
            } else {
                Box::pin(self.while_authorized(caller, serving)).await
            }
        };

        match result {
            Ok(result) => result,
            // Close the connection, so that a partial response does not look complete.
            Err(_) if exchange.has_responded() => Err(Closed),
            Err(error) => Box::pin(send_unauthorized(route, exchange, &error)).await,
        }
    }

    /// Runs the handler of `route`. The futures are boxed, so that an idle connection does not
    /// reserve memory for the largest handler.
    async fn serve(
        &self,
        route: &Route,
        caller: &Caller,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        match route {
            Route::Call(endpoint) if trace::is_requested(endpoint, exchange) => {
                Box::pin(trace::serve(self, endpoint, caller, exchange)).await
            }
            Route::Call(endpoint) => self.serve_call(endpoint, caller, exchange).await,
            Route::UnknownCall => send_error(exchange, &ApiError::not_found()).await,
            Route::Key(key) => Box::pin(rest::keys::handle(self, caller, key, exchange)).await,
            Route::Probe(probe) => {
                Box::pin(monitoring::health::handle(self, *probe, exchange)).await
            }
            Route::Discovery(path) => {
                Box::pin(discovery::handle(self, caller, path.clone(), exchange)).await
            }
            Route::Overview(path) => Box::pin(overview::handle(self, caller, path, exchange)).await,
            Route::Extension(index, _) => {
                self.extensions[*index].serve(self, caller, exchange).await
            }
            Route::Metrics => Box::pin(self.serve_metrics(caller, exchange)).await,
            Route::OpenApi => Box::pin(rest::openapi::send(exchange)).await,
            Route::Redirect(to) => text::redirect(exchange, to.clone()).await,
            Route::V2Keys => text::v2_not_found(exchange).await,
            Route::NotFound => text::not_found(exchange).await,
        }
    }

    async fn serve_metrics(
        &self,
        caller: &Caller,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        let cluster_metrics = overview::cluster_metrics(self, caller);
        let page = Box::pin(monitoring::metrics::build(self, caller, cluster_metrics, exchange));

        let build = async { Ok(page.await) };
        let shared = self.share_list(lists::ListKind::CATALOG, caller, exchange, build).await;
        match shared {
            Ok(list) => list.send(exchange).await,
            Err(error) => send_error(exchange, &error).await,
        }
    }

    /// Returns an instance for one client, whose permissions are checked again when its writes are
    /// applied.
    fn for_client(&self, client_ip: IpAddr) -> Api {
        Api {
            member: self.member.for_next_client(),
            client_ip,
            is_urgent: false,
            shared: self.shared.clone(),
        }
    }

    /// Finds a request's route. A standalone discovery server serves only discovery, health and
    /// metrics.
    fn route(&self, exchange: &Exchange<'_>) -> Route {
        let route = routes::find(exchange.path());
        if self.options.discovery.standalone && !route.is_discovery_route() {
            return Route::NotFound;
        }

        match route {
            Route::NotFound | Route::Overview(_) => self.extension_route(exchange).unwrap_or(route),
            Route::Redirect(_) => match self.extension_route(exchange) {
                Some(route @ Route::Extension(_, ExtensionRoute { is_verbatim: true, .. })) => {
                    route
                }
                _ => route,
            },
            route => route,
        }
    }

    fn extension_route(&self, exchange: &Exchange<'_>) -> Option<Route> {
        let mut extensions = self.extensions.iter().enumerate();
        extensions.find_map(|(index, it)| Some(Route::Extension(index, it.route(exchange)?)))
    }

    fn header(&self) -> rpc::ResponseHeader {
        calls::header(self.member.header())
    }

    fn header_at(&self, revision: Revision) -> rpc::ResponseHeader {
        calls::header(solder_member::Header { revision, ..self.member.header() })
    }

    /// Adds an explanation to an error if the cause is known: this member has no leader, the
    /// cluster is not founded yet, voters are missing, or a disk is full. Also says if a write may
    /// still take effect.
    pub fn explain(&self, error: ApiError) -> ApiError {
        let explanation = error.explanation.clone().or_else(|| self.find_cause(&error));
        error.with_explanation(explanation).explain_outcome()
    }

    /// Looks for the cause of `error` in this member's health.
    fn find_cause(&self, error: &ApiError) -> Option<String> {
        let health = self.member.health();
        if error.may_lack_leader()
            && let Some(blocked) = health.explain_blocked()
        {
            return Some(blocked.to_string());
        }

        match error.cause {
            Some(
                Error::UnhealthyCluster | Error::NotEnoughStartedMembers | Error::TransferTimeout,
            ) => Some(health.missing_voters()?.to_string()),
            Some(Error::TooManyRequests) => Some(health.hung_disk_condition()?.to_string()),
            Some(Error::Corrupt) => Some(health.explain_stale()?.to_string()),
            Some(Error::NoSpace) => health.explain_no_space(),
            _ if error.code == Code::DeadlineExceeded => Some(health.explain_stale()?.to_string()),
            _ => None,
        }
    }

    /// Counts the keys in a range.
    async fn count_keys(&self, range: KeyRange, serializable: bool) -> Result<u64, Error> {
        let request = RangeRequest { range, count_only: true, ..RangeRequest::default() };
        let mut reader = self.member.range(request, serializable).await?;

        // The count arrives with the last slice of the range.
        loop {
            if let Some(end) = reader.next().await?.end {
                return Ok(end.count);
            }
        }
    }

    /// Grants a lease with an ID that the cluster chooses.
    async fn grant_lease(&self, ttl_s: i64) -> ApiResult<LeaseId> {
        let granted = self.member.leases().grant(LeaseId::NONE, ttl_s).await;
        let (lease, ..) = granted.map_err(ApiError::from_write)?;
        Ok(lease)
    }
}
