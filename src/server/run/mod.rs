//! Runs `solder serve`: connects the settings, listeners, member and API, and shuts them down in
//! order.
//!
//! ```text
//!   Settings --> listeners (bound first, so that a port conflict fails before any data is touched)
//!            --> startup   (a board without data bootstraps or joins)
//!            --> member    (locks the data directory, reads the WAL and the database)
//!            --> serving   (the listeners are served on the main thread with the member's engine)
//!            --> shutdown  (after a stop signal or a fatal error)
//! ```
//!
//! This module only connects the parts. The decisions are made in `config`, `member` and `api`.
//!
//! It also starts the background tasks (services, devices, HTTPS, alerts, mDNS, the watchdog), and
//! reports startup warnings and readiness.

pub mod abandoned_outputs;
mod addresses;
mod admission;
mod bootstrap;
#[cfg_attr(not(feature = "gpio"), path = "no_devices.rs")]
mod devices;
mod foreign_data;
mod https;
mod needs_operator;
pub mod notify;
mod options;
mod profile;
mod resources;
mod services;
mod shutdown;
pub mod signals;
mod startup;
mod storage;
mod stray_data_dir;
mod waiting;
mod watchdog;
mod wifi;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use smol::{LocalExecutor, Task};
use solder_base::logging;
use solder_base::signal::within;
use solder_base::system::{is_own_address, local_server};
use solder_base::types::Revision;
use solder_client::rpc::{Condition, conditions};
use solder_edge::dns::DnsSockets;
use solder_edge::programs::ProgramRunner;
use solder_node::mdns;
use solder_node::member::join::{Discovery, FounderState, JoinUrl};
use solder_node::member::{
    self, Bootstrap, Member, PeerNetwork, mdns_source_addresses, source_address_for,
};
use solder_node::peer::{PeerListener, Peers};

use self::devices::DeviceTasks;
use self::needs_operator::ServeError;
pub use self::options::member_options;
use self::resources::in_own_frame;
use self::shutdown::{Cause, Shutdown};
use self::signals::StopSignal;
use self::startup::StartupPlan;
use self::waiting::WaitingServer;
use crate::api::{Api, MetricsHandler, send_alerts, watch_wear};
use crate::config::Settings;
use crate::http::{self, HttpServer, Listener};

/// The executor of the main thread, which runs the member's engine and all server tasks.
type Executor = Rc<LocalExecutor<'static>>;

/// The startup timeout to request from the service manager. Startup includes reading the WAL and
/// the database.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a member that has opened its data may delay the boot. With a full disk, it may never be
/// ready.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// The delay between checks of whether the member is ready to serve.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Serves until a stop signal arrives. An error is one line with the problem, what it affects, and
/// the fix.
pub fn serve(settings: &Settings) -> Result<(), String> {
    signals::init();
    logging::init(settings.log);
    if let Some((pause, reason)) = needs_operator::inherited_error() {
        return needs_operator::report_and_wait(settings, pause, &reason);
    }

    let result = try_serve(settings);
    // A startup error may follow a power cut that left outputs on. But a second server that was
    // started by mistake must not touch the outputs of the first.
    if result.is_err()
        && member::has_data(&settings.data_dir)
        && !member::is_in_use(&settings.data_dir)
    {
        async_io::block_on(devices::make_outputs_safe(settings));
    }
    result.map_err(ServeError::reexec_or_message)
}

fn try_serve(settings: &Settings) -> Result<(), ServeError> {
    let started_at = Instant::now();
    resources::tune_allocator();
    settings.warnings.iter().for_each(|warning| log::warn!("{warning}"));
    resources::raise_open_file_limit(settings.resources.connections_max);
    let sockets = Listeners::bind(settings)?;
    let load_cert = |files| https::ProvidedCert::load(files, settings.tls_policy);
    let cert = settings.client_tls.as_ref().map(load_cert).transpose()?;
    let _published = sockets.publish_addresses();
    notify::extend_startup(START_TIMEOUT);
    // Peer listeners are bound only after the board has bootstrapped or joined. Until then, other
    // boards get "connection refused" immediately instead of waiting for a timeout.
    let is_first_start = !member::has_data(&settings.data_dir);
    let waiting = WaitingServer::new(&sockets, settings);
    let StartupPlan { dir_lock, mut options, trust, tls, listen, founding, ignored_url } =
        in_own_frame(|| startup::prepare(settings, &waiting))?;
    options.https.pin = settings.client_tls.as_ref().map(https::certificate_pin).transpose()?;
    let listeners = listen.iter().map(PeerListener::bind_early).collect::<Result<Vec<_>, _>>()?;
    let bound =
        sockets.http().map(Listener::address).chain(listeners.iter().map(PeerListener::address));
    let missing: Vec<_> = bound.filter(|address| !is_own_address(address.ip())).collect();
    if !missing.is_empty() {
        log::warn!("{}", addresses::warning(&missing));
    }
    let warnings = startup_warnings(settings, &options.start);
    let tls_dir = dir_lock.tls_dir();
    let opened = dir_lock.open(options).map_err(|error| error.to_string())?.with_board_tls(trust);
    let executor = Rc::new(LocalExecutor::new());
    let peers = Peers::start(
        options::peer_options(tls, &opened),
        listeners,
        executor.clone(),
        fastrand::Rng::new(),
    )?;
    let (member, engine) = opened.start(Some(peers));
    let has_other_url = ignored_url.is_some();
    warnings.into_iter().chain(ignored_url).for_each(|condition| member.health().warn(condition));
    let mut engine = pin!(engine);

    if admission::is_pending(&member, settings) {
        // Nothing stops the engine yet, so it can only end with an error.
        let failed = async { engine.as_mut().await.map_err(ServeError::from) };
        let admitted = || admission::wait(&member, settings, &waiting, has_other_url);
        let result =
            in_own_frame(|| waiting.serve_during(executor.run(future::or(failed, admitted()))));
        if result.is_err() {
            async_io::block_on(devices::make_outputs_safe(settings));
            return result;
        }
    }

    let shutdown = Shutdown::new();
    let (advertising, tasks) = in_own_frame(|| {
        let mut tasks = vec![executor.spawn(addresses::watch(member.clone(), missing))];
        tasks.push(executor.spawn(wifi::watch(member.clone())));
        tasks.push(executor.spawn(member.clone().correct_role_times()));
        let warning = plain_http_warning(settings);
        tasks.extend(
            warning.map(|text| executor.spawn(warn_while_auth_disabled(member.clone(), text))),
        );
        tasks.extend(
            founding.map(|state| executor.spawn(finish_founding(member.clone(), state, tls_dir))),
        );
        let advertising =
            executor.spawn(advertise_mdns(member.clone(), settings.clone(), is_first_start));
        let serving = sockets.serve(
            member.clone(),
            cert,
            settings.clone(),
            executor.clone(),
            shutdown.clone(),
            started_at,
        );
        tasks.push(executor.spawn(serving));
        (advertising, tasks)
    });
    let exit = member.block_on(executor.run(engine));
    if let Err(error) = &exit {
        async_io::block_on(executor.run(shutdown.fail(error, settings)));
    }

    // Cancelling the task withdraws this board's mDNS announcement.
    async_io::block_on(executor.run(advertising.cancel()));
    drop(tasks);
    exit.map_err(ServeError::from)
}

/// Returns warnings about the data directory and the settings.
fn startup_warnings(settings: &Settings, start: &Bootstrap) -> Vec<Condition> {
    let starts_alone = *start == Bootstrap::Alone && !settings.discovery_only;
    let forced = settings.force_new_cluster_source.as_ref().map(|source| {
        let details = format!(
            "force-new-cluster is still set ({source}). It was applied once and is now ignored"
        );
        conditions::FORCE_NEW_CLUSTER_SET
            .with(details, "remove the setting, then run `sudo systemctl restart solder`")
    });
    let other_data = || starts_alone.then(|| stray_data_dir::warning(settings)).flatten();
    [
        storage::warning(&settings.data_dir),
        other_data(),
        profile::warning(settings),
        abandoned_outputs::warning(),
        forced,
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Returns a warning if other machines can reach this board over plain HTTP.
fn plain_http_warning(settings: &Settings) -> Option<Condition> {
    let is_open = |address: &&SocketAddr| {
        !address.ip().is_loopback() && !settings.https_only.contains(address)
    };
    let address =
        settings.listen_client.iter().find(is_open).filter(|_| !settings.discovery_only)?;
    Some(conditions::HTTP_OPEN.with(
        format!(
            "any machine that can reach http://{address} can read and change all data without a password"
        ),
        "remove that address from --listen-client-urls, and create an access token for each machine with \
         `solder access new NAME`",
    ))
}

/// Reports the plain HTTP warning whenever authentication is disabled. While it is enabled, clients
/// must log in.
async fn warn_while_auth_disabled(member: Member, warning: Condition) {
    loop {
        let is_enabled = member.auth().users().is_enabled;
        if is_enabled {
            member.health().clear(conditions::HTTP_OPEN)
        } else {
            member.health().warn(warning.clone())
        }
        member.auth().wait_while_users(|users| users.is_enabled == is_enabled).await;
    }
}

/// On the founding board, opens the new cluster for the other boards to join. Then deletes the
/// founding record, so that this happens only once.
async fn finish_founding(member: Member, founding: FounderState, tls_dir: PathBuf) {
    member.joining().start_formation(&founding.formation, founding.secret).await;
    smol::unblock(move || FounderState::remove(&tls_dir)).await;
}

/// The listening sockets for clients, metrics, DNS and pigpio.
struct Listeners {
    clients: Vec<Listener>,
    metrics: Vec<Listener>,
    dns: Vec<DnsSockets>,
    devices: DeviceTasks,
}

impl Listeners {
    fn bind(settings: &Settings) -> Result<Listeners, String> {
        let bind = |addresses: &[SocketAddr]| {
            let needs_tls = |address| settings.https_only.contains(address);
            let bound =
                addresses.iter().map(|address| Listener::bind_early(*address, needs_tls(address)));
            bound.collect::<Result<Vec<_>, _>>()
        };
        Ok(Listeners {
            clients: bind(&settings.listen_client)?,
            metrics: bind(&settings.listen_metrics)?,
            dns: services::bind_dns(settings)?,
            devices: DeviceTasks::bind(settings)?,
        })
    }

    /// Publishes the client addresses locally, so that commands on this board find the server
    /// without --endpoints.
    fn publish_addresses(&self) -> Option<std::os::unix::net::UnixDatagram> {
        let mut addresses: Vec<SocketAddr> = self.clients.iter().map(Listener::address).collect();
        // The addresses that this board has now come first.
        addresses.sort_by_key(|address| !is_own_address(address.ip()));
        let problem =
            "cannot announce this server's address, so commands on this board need --endpoints";
        local_server::announce(&addresses)
            .inspect_err(|error| log::debug!("{problem}: {error}"))
            .ok()?
    }

    /// The listeners that speak HTTP.
    fn http(&self) -> impl Iterator<Item = &Listener> {
        self.clients.iter().chain(&self.metrics)
    }

    /// Starts the API and the background tasks, serves until the shutdown, and then shuts them down
    /// in order.
    async fn serve(
        self,
        member: Member,
        cert: Option<https::ProvidedCert>,
        settings: Settings,
        executor: Executor,
        shutdown: Shutdown,
        started_at: Instant,
    ) {
        let urls = client_urls(&self.clients, &settings);
        let api = Api::new(member.clone(), options::api_options(&settings));
        let (api, _services) = services::start(api, self.dns, &member, &settings, &executor);
        let mut devices = self.devices;
        let api = Rc::new(devices.start(api, &member, &settings, &executor));
        let metrics = Rc::new(MetricsHandler(api.clone()));
        let wear = executor.spawn(watch_wear(api.clone()));
        let runner = ProgramRunner(settings.services.command_socket.clone());
        let alerts =
            settings.on_alert.clone().map(|program| send_alerts(api.clone(), program, runner));
        let alerts = alerts.map(|sending| executor.spawn(sending));
        let stop = StopSignal::new();
        let slot = http::CertificateSlot::default();
        let client_options = options::http_options(&settings, Some(slot.clone()));
        let traffic = client_options.traffic.clone();
        let metrics_options = http::Options { traffic, ..options::http_options(&settings, None) };
        let server = Rc::new(HttpServer::new(client_options, api.clone(), executor.clone()));
        let https = https::serve(member.clone(), server.clone(), slot, cert, settings.clone());
        let https: Task<()> = executor.spawn(https);
        let stopped = stop.clone().triggered();
        let serving_metrics =
            http::serve(self.metrics, metrics_options, metrics, executor.clone(), stopped);
        let sockets = [
            executor.spawn(serve_clients(member.clone(), server, self.clients, stop.clone())),
            executor.spawn(serving_metrics),
        ];
        let watchdog = executor.spawn(watchdog::run(member.clone()));
        let announcement =
            executor.spawn(report_ready(member.clone(), settings.clone(), urls, started_at));

        let cause = shutdown.requested().await;
        match cause {
            Cause::Signal => {
                notify::stopping();
                log::info!("stopping: finishing requests in progress");
            }
            // systemd is not told, because the process may still wait for the operator.
            Cause::FatalError => stop.trigger(),
        }
        drop((watchdog, announcement, https, wear, alerts));
        shutdown.stop_devices(&mut devices, &settings).await;
        if cause == Cause::FatalError {
            return;
        }

        stop.trigger();
        for server_task in sockets {
            server_task.await;
        }
        member.stop().await;
    }
}

/// Returns the URLs of the client listeners whose addresses this board has now.
fn client_urls(listeners: &[Listener], settings: &Settings) -> Vec<String> {
    let scheme = |address| if settings.https_only.contains(&address) { "https" } else { "http" };
    let present =
        listeners.iter().map(Listener::address).filter(|address| is_own_address(address.ip()));
    present.map(|address| format!("{}://{address}", scheme(address))).collect()
}

/// Starts accepting clients once the member is ready.
///
/// After a restart, a single-member cluster must first find out how much of its WAL is committed.
/// An earlier read could see revisions go backwards, so clients wait on the port, which is already
/// bound. A member of a larger cluster accepts clients immediately, because it must serve
/// serializable reads even when it is cut off from its peers.
async fn serve_clients(
    member: Member,
    server: Rc<HttpServer<Api>>,
    listeners: Vec<Listener>,
    stop: StopSignal,
) {
    future::or(until_ready(&member), stop.clone().triggered()).await;
    listeners.into_iter().for_each(|listener| server.open(listener));
    server.run(stop.triggered()).await;
}

/// Waits until a single-member cluster can serve linearizable reads. Returns immediately in a
/// larger cluster.
async fn until_ready(member: &Member) {
    while member.membership().is_alone()
        && let Err(error) = member.read_barrier().await
    {
        log::debug!("not ready yet: {error}");
        Timer::after(READY_POLL_INTERVAL).await;
    }
}

/// Announces this member by mDNS: always if the discovery URL asks for it, and otherwise while an
/// invitation is open.
async fn advertise_mdns(member: Member, settings: Settings, is_first_start: bool) {
    let port = settings.network.as_ref().map_or(0, PeerNetwork::port);
    let service = mdns::MdnsService::new(&member.name(), &member.id().to_string(), port);
    let Some(url) = settings.discovery.as_ref().filter(|url| JoinUrl::uses_mdns(url)) else {
        let can_move = settings.network.as_ref().is_some_and(|network| !network.has_fixed_urls());
        if can_move && settings.services.mdns_enabled {
            member.joining().announce_while_inviting(&service).await;
        }
        return;
    };

    let announcement = mdns::announce(&service);
    if is_first_start && url.discovery == Discovery::AnnounceOnly {
        future::zip(announcement, warn_of_nearby_cluster(&member, port)).await.0
    } else {
        announcement.await
    }
}

/// Warns if another cluster is on the local network. A board that has just founded its own cluster
/// may have been meant to join that cluster.
async fn warn_of_nearby_cluster(member: &Member, port: u16) {
    let found = mdns::browse(&mdns_source_addresses()).await.unwrap_or_default();
    let is_local = |address: &SocketAddr| source_address_for(address.ip()) == Some(address.ip());
    let is_other = |address: &&SocketAddr| address.port() != port || !is_local(address);
    let others: Vec<String> = found.iter().filter(is_other).map(ToString::to_string).collect();
    if !others.is_empty() {
        member.health().warn(conditions::OTHER_CLUSTER_NEARBY.with(
            format!(
                "this board started as a single-board cluster, but another cluster has members on this \
                 network at {}",
                others.join(", ")
            ),
            "to join that cluster, run `solder invite` on a member, and start this board with --discovery \
             and the printed mdns:///join/... URL. This board then discards its own store, provided that no \
             client has written to it",
        ));
    }
}

/// Waits until the member is ready, then logs that and notifies the service manager.
async fn report_ready(member: Member, settings: Settings, urls: Vec<String>, started_at: Instant) {
    if within(READY_TIMEOUT, until_ready(&member)).await.is_none() {
        notify::waiting("serve: the store is not ready. See `journalctl -u solder`");
        until_ready(&member).await;
    }

    let audience = if settings.discovery_only { "discovery" } else { "clients" };
    let ready = if urls.is_empty() {
        format!("waiting for a listen address to become available before serving {audience}")
    } else {
        format!("serving {audience} at {}", urls.join(", "))
    };
    let (dir, took_ms) = (settings.data_dir.display(), started_at.elapsed().as_millis());
    log::info!("{ready}; data in {dir}; started in {took_ms} ms");
    // As in etcd, a store that was never written has revision 1.
    let is_empty = member.membership().is_alone() && member.header().revision <= Revision(1);
    if is_empty && settings.discovery.is_none() && !settings.discovery_only {
        log::info!(
            "the store is empty, and this board is a single-board cluster. To join an existing cluster, run \
             `solder invite` on a member, and start this board with --discovery and the printed URL"
        );
    }
    notify::ready(&ready);
    resources::return_free_pages();
    resources::return_unused_stack();
}
