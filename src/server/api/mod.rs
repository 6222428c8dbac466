//! The client API: etcd's v3 API over JSON and gRPC, raw values under `/kv/`, discovery, monitoring and the web UI.
//!
//! ```text
//!   http --Exchange--> routes --> auth: authenticates the client and authorizes the request
//!                        |
//!                        +-- calls        etcd's RPCs under /v3/, and Solder's extensions
//!                        +-- rest         endpoints for curl: raw values, services, this board's settings
//!                        +-- devices      /devices, and the device parts of the other endpoints
//!                        +-- discovery    /new, /<token>/...
//!                        +-- monitoring   version, health, metrics
//!                        +-- page         the web UI at /
//!                        +-- overview     the health of boards, devices and services
//!
//!   http --Stream--> grpc --> auth, calls: the same RPCs for gRPC clients
//!
//!   codec: request decoding and response encoding, shared by all of the above
//!   key_rules: the permissions and rewriting for keys with a special meaning
//! ```
//!
//! - Only `codec/errors.rs` contains numeric status codes. Paths are in `routes`, except RPC paths, which are in `rpc`.
//! - A request that cannot succeed is rejected before it is proposed. The checks run in the same order as in etcd.
//! - A response that can be as large as the store is never built in memory. If a response has started and cannot be
//!   finished, the connection is closed, so that the client does not mistake it for complete.
//!
//! Sockets, JSON parsing, files and the storage logic are in other modules.

// Builds without some features leave shared helpers unused. The full build still reports unused code.
#![cfg_attr(not(all(feature = "gpio", feature = "grpc", feature = "page")), allow(unused))]

mod calls;
#[cfg(feature = "gpio")]
mod devices;
pub mod discovery;
mod forms;
#[cfg(feature = "grpc")]
mod grpc;
mod key_rules;
mod monitoring;
// The two stubs are always compiled, so that every build checks them.
#[allow(dead_code)]
mod no_devices;
#[allow(dead_code)]
mod no_page;
mod overview;
#[cfg(feature = "page")]
mod page;
mod rest;
mod rights;
mod routes;

use std::{cell::RefCell, net::IpAddr, ops::Deref, rc::Rc, time::Duration};

pub use self::{
    calls::{Declared, calls},
    discovery::Options as DiscoveryOptions,
    monitoring::{Count, Monitor, Waiting, WearOptions, watch_wear},
    overview::{send_alerts, summarize},
    routes::paths,
};

use futures_lite::future;

#[cfg(not(feature = "gpio"))]
use self::no_devices as devices;
#[cfg(not(feature = "page"))]
use self::no_page as page;
use self::{
    calls::{Counters, Hashes, Turns},
    discovery::Makers,
    forms::{Code, Refusal, refuse, text},
    rights::{Caller, Passwords, unauthorized},
    routes::Route,
};
use crate::http::{Closed, Exchange, Handler};
use solder_base::{
    logging::RateLimit,
    types::{Command, Error, KeyRange, Outcome, RangeRequest, Revision, TxnOutcome, TxnRequest, limits},
};
use solder_client::rpc;
use solder_core::store;
use solder_node::member::{self, Applied, Member};

/// The etcd version whose API Solder implements.
const SERVER_VERSION: &str = "3.5.30";

/// etcd's cluster version if all members have that version.
const CLUSTER_VERSION: &str = "3.5.0";

/// What etcd's gRPC server accepts in addition to the request itself.
const GRPC_OVERHEAD_BYTES: usize = 512 << 10;

/// Values of this size or larger are written in chunks.
const LARGE_BYTES: usize = 64 << 10;

/// The allowance for the field names, numbers and whitespace of a JSON request, on top of its base64 data.
const JSON_OVERHEAD_BYTES: usize = 64 << 10;

/// The interval of progress notifications in a watch without events, etcd's `--experimental-watch-progress-notify-interval`.
const WATCH_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub struct Options {
    /// etcd's `--max-request-bytes`.
    pub request_bytes_max: usize,
    /// etcd's `--max-txn-ops`. The store accepts at most 128 in any case.
    pub txn_ops_max: usize,
    pub watch_progress_interval: Duration,
    pub discovery: DiscoveryOptions,
    pub auth: solder_node::auth::Options,
    pub wear: WearOptions,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            request_bytes_max: limits::COMMAND_BYTES_MAX,
            txn_ops_max: limits::TXN_OPS_MAX,
            watch_progress_interval: WATCH_PROGRESS_INTERVAL,
            discovery: DiscoveryOptions::default(),
            auth: solder_node::auth::Options::default(),
            wear: WearOptions::default(),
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
        self.message_bytes_max().div_ceil(3) * 4 + JSON_OVERHEAD_BYTES
    }
}

/// The handler for client requests. One instance serves all requests, unless authentication is enabled. Then each
/// request gets its own instance, see `for_client`.
pub struct Api {
    /// Writes through this handle are rejected if the client has lost its permission by the time they are applied.
    member: Member,
    /// The client's address.
    from: IpAddr,
    shared: Rc<Shared>,
}

/// What all requests share.
pub struct Shared {
    options: Options,
    counters: Counters,
    hashes: Hashes,
    makers: Makers,
    turns: Turns,
    wrong_credentials: RefCell<RateLimit>,
    passwords: Passwords,
    services: Option<solder_edge::services::Handle>,
    catalogue: solder_edge::services::Catalogue,
    devices: Option<devices::View>,
    overview: overview::State,
    #[cfg(feature = "page")]
    page: page::State,
    wear: monitoring::Meter,
}

impl Deref for Api {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Handler for Api {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let route = self.route(exchange);
        if self.member.auth().users().is_enabled {
            let api = self.for_client(exchange.peer());
            return Box::pin(async move { api.serve_identified(route, exchange).await }).await;
        }
        match self.caller(&route, &exchange.requester()) {
            Ok(Caller::Open) => self.serve(route, &Caller::Open, exchange).await,
            // A long-running response ends when the client loses its permission.
            Ok(caller) => Box::pin(self.serve_while_valid(route, &caller, exchange)).await,
            Err(refusal) => unauthorized(&route, exchange, &refusal).await,
        }
    }

    #[cfg(feature = "grpc")]
    async fn handle_stream(&self, stream: &mut crate::http::Stream) -> Result<(), Closed> {
        grpc::handle(self, stream).await
    }

    fn names(&self) -> Vec<String> {
        self.member.names()
    }
}

impl Api {
    /// The futures are boxed, so that an idle connection does not reserve memory for the largest handler.
    async fn serve(&self, route: Route, caller: &Caller, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        match route {
            Route::Call(row) => self.call(row, caller, exchange).await,
            Route::NoCall => refuse(exchange, &Refusal::PATH).await,
            Route::Key(key) => Box::pin(rest::keys::handle(self, caller, &key, exchange)).await,
            Route::Page(page) => Box::pin(monitoring::health::handle(self, page, exchange)).await,
            Route::Discovery(place) => Box::pin(discovery::handle(self, caller, place, exchange)).await,
            Route::Services(path) => Box::pin(rest::services::handle(self, caller, &path, exchange)).await,
            Route::Devices(path) => Box::pin(devices::handle(self, caller, &path, exchange)).await,
            Route::Own(path) => Box::pin(rest::own::handle(self, caller, &path, exchange)).await,
            Route::Browser(path) | Route::OpenPage(path) => {
                Box::pin(page::handle(self, caller, &path, exchange)).await
            }
            Route::Metrics => Box::pin(monitoring::metrics::handle(self, caller, exchange)).await,
            Route::Moved(to) => text::moved(exchange, to).await,
            Route::Nothing => text::not_found(exchange).await,
        }
    }

    async fn serve_while_valid(
        &self,
        route: Route,
        caller: &Caller,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        let (asked, is_decided) = (route.clone(), route.is_decided_once());
        match self.while_valid(caller, is_decided, self.serve(route, caller, exchange)).await {
            Some(done) => done,
            // Close the connection, so that a partial response does not look complete.
            None if exchange.is_answered() => Err(Closed),
            None => unauthorized(&asked, exchange, &Refusal::no_credential(true)).await,
        }
    }

    /// Runs `serving` while the client's credential is valid. Returns `None` if the client loses its permission first.
    async fn while_valid<T>(
        &self,
        caller: &Caller,
        is_decided: bool,
        serving: impl Future<Output = T>,
    ) -> Option<T> {
        if is_decided {
            // Always finish, so that a client that revokes its own access token still gets the response.
            return Some(serving.await);
        }
        let ended = async {
            self.until_access_ends(caller).await;
            None
        };
        // `ended` is polled first, so nothing is sent that happened together with the revocation or after it.
        future::or(ended, async { Some(serving.await) }).await
    }

    /// Returns an instance for one client, whose permissions are checked again when its writes are applied.
    fn for_client(&self, from: IpAddr) -> Api {
        Api { member: self.member.for_client(), from, shared: self.shared.clone() }
    }

    pub fn new(member: Member, options: Options) -> Api {
        let (counters, hashes, makers, turns, wrong_credentials) = Default::default();
        let shared = Shared {
            passwords: Passwords::new(options.auth.clone()),
            wear: monitoring::Meter::new(options.wear),
            options,
            counters,
            hashes,
            makers,
            turns,
            wrong_credentials,
            services: None,
            catalogue: solder_edge::services::Catalogue::new(member::Cluster::new(&member)),
            devices: None,
            overview: overview::State::default(),
            #[cfg(feature = "page")]
            page: page::State::new(),
        };
        Api { member: member.for_client(), from: IpAddr::from([127, 0, 0, 1]), shared: Rc::new(shared) }
    }

    /// Lets clients add services to this board.
    pub fn with_services(self, services: solder_edge::services::Handle) -> Api {
        self.with(|shared| shared.services = Some(services))
    }

    fn with(mut self, change: impl FnOnce(&mut Shared)) -> Api {
        change(Rc::get_mut(&mut self.shared).expect("no request is served yet"));
        self
    }

    fn route(&self, exchange: &Exchange<'_>) -> Route {
        match routes::find(exchange.path()) {
            Route::Nothing if page::is_wanted(exchange) && !self.options.discovery.alone => {
                Route::OpenPage("/".to_owned())
            }
            route if self.options.discovery.alone && !route.is_for_strangers() => Route::Nothing,
            route => route,
        }
    }

    fn header(&self) -> rpc::ResponseHeader {
        calls::header(self.member.header())
    }

    fn header_at(&self, revision: Revision) -> rpc::ResponseHeader {
        calls::header(member::Header { revision, ..self.member.header() })
    }

    /// Adds an explanation to an error if the cause is known: this member has no leader, the cluster is not founded
    /// yet, voters are missing, or a disk is full.
    fn explain(&self, refusal: Refusal) -> Refusal {
        let stuck =
            || refusal.is_for_lack_of_leader().then(|| Some(self.member.health().why_stuck()?.to_string())).flatten();
        let others = || match refusal.error {
            Some(Error::UnhealthyCluster | Error::NotEnoughStartedMembers | Error::TransferTimeout) => {
                Some(self.member.health().missing_voters()?.to_string())
            }
            Some(Error::NoSpace) => self.member.health().why_no_room(),
            _ if refusal.code == Code::DeadlineExceeded => Some(self.member.health().why_stale()?.to_string()),
            _ => None,
        };
        let explanation = refusal.explanation.clone().or_else(stuck).or_else(others);
        Refusal { explanation, ..refusal }
    }

    /// Counts the keys in a range.
    async fn count(&self, range: KeyRange, serializable: bool) -> Result<u64, Error> {
        let request = RangeRequest { range, count_only: true, ..RangeRequest::default() };
        let mut reader = self.member.range(request, serializable).await?;
        loop {
            if let Some(done) = reader.next().await?.end {
                return Ok(done.count);
            }
        }
    }

    /// Checks a command, and proposes it.
    async fn propose(&self, command: Command) -> Result<Applied, Refusal> {
        store::check(&command)?;
        calls::check_size(&command, self.options.request_bytes_max)?;
        self.member.propose(command).await.map_err(Refusal::of_write)
    }

    /// Like [`Api::propose`], for a transaction.
    async fn propose_txn(&self, txn: TxnRequest) -> Result<TxnOutcome, Refusal> {
        match self.propose(Command::Txn(txn)).await?.outcome {
            Outcome::Txn(txn) => Ok(txn),
            outcome => panic!("a txn led to {outcome:?}"),
        }
    }
}
