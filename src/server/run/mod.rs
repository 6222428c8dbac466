//! Runs `solder serve`: connects the settings, listeners, member and API, and shuts them down in order.
//!
//! ```text
//!   Settings --> listeners (bound first, so that a port conflict fails before any data is touched)
//!            --> startup   (a board without data bootstraps or joins)
//!            --> member    (locks the data directory, reads the WAL and the database)
//!            --> serving   (the listeners are served on the main thread with the member's engine)
//!   SIGTERM  --> listeners close, requests in flight finish --> the member flushes --> exit
//! ```
//!
//! This module only connects the parts. The decisions are made in `config`, `member` and `api`.

mod addresses;
mod beginning;
mod beside;
mod bootstrap;
#[cfg_attr(not(feature = "gpio"), path = "no_devices.rs")]
mod devices;
mod elsewhere;
mod held;
mod https;
mod memory;
pub mod notify;
mod options;
mod services;
mod signals;
mod storage;
mod waiting;
mod watchdog;

use std::{
    net::SocketAddr,
    path::PathBuf,
    pin::pin,
    rc::Rc,
    time::{Duration, Instant},
};

use async_io::Timer;
use futures_lite::future;
use smol::{LocalExecutor, Task};
use solder_base::{
    logging,
    signal::returning,
    system::{is_own_address, served},
    types::Revision,
};
use solder_client::rpc::{Condition, conditions};
use solder_edge::{dns::Dns, programs::Place};
use solder_node::{
    join::{Founding, JoinUrl, Way},
    mdns,
    member::{self, Member, Reach, Start, address_towards, addresses_towards_neighbours},
    peer::{PeerListener, Peers},
};

use self::{beginning::Beginning, devices::DeviceTasks, held::Trouble, signals::Stop, waiting::Waiting};
use crate::{
    api::{Api, Monitor, send_alerts, watch_wear},
    config::Settings,
    http::{self, HttpServer, Listener},
};

pub use self::options::member_options;

/// The executor of the main thread, which runs the member's engine and all server tasks.
type Executor = Rc<LocalExecutor<'static>>;

/// The startup timeout to request from the service manager. Startup includes reading the WAL and the database.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// The delay between checks of whether the member is ready to serve.
const NOT_READY_PAUSE: Duration = Duration::from_millis(20);

/// Serves until a stop signal arrives. An error is one line with the problem, what it affects, and the fix.
pub fn serve(settings: &Settings) -> Result<(), String> {
    logging::start(settings.log);
    if let Some((pause, why)) = held::reason() {
        return held::wait(settings, pause, &why);
    }
    try_serve(settings).map_err(Trouble::end)
}

fn try_serve(settings: &Settings) -> Result<(), Trouble> {
    let begun = Instant::now();
    memory::tune_allocator();
    settings.warnings.iter().for_each(|warning| log::warn!("{warning}"));
    memory::raise_open_file_limit(settings.budget.connections_max);
    let doors = Doors::bind(settings)?;
    let read_files = |files| https::Provided::read(files, settings.tls_policy);
    let provided = settings.client_tls.as_ref().map(read_files).transpose()?;
    let _sign = doors.tell_commands();
    notify::starting(START_TIMEOUT);
    // Peer listeners are bound only after the board has bootstrapped or joined. Until then, other boards get
    // "connection refused" immediately instead of waiting for a timeout.
    let is_first_start = !member::has_data(&settings.data_dir);
    let waiting = Waiting::at(&doors, settings);
    let Beginning { claim, mut options, trust, tls, listen, founding, ignored } =
        beginning::of(settings, &waiting)?;
    options.https.pin = settings.client_tls.as_ref().map(https::pin).transpose()?;
    let listeners = listen.iter().map(PeerListener::bind_early).collect::<Result<Vec<_>, _>>()?;
    let bound = doors.http().map(Listener::address).chain(listeners.iter().map(PeerListener::address));
    let missing: Vec<_> = bound.filter(|address| !is_own_address(address.ip())).collect();
    if !missing.is_empty() {
        log::warn!("{}", addresses::explain(&missing));
    }
    let warnings = warnings(settings, &options.start);
    let tls_dir = claim.tls_dir();
    let opened = claim.open(options).map_err(|error| error.to_string())?.with_trust(trust);
    let executor = Rc::new(LocalExecutor::new());
    let peers =
        Peers::start(options::peers(tls, &opened), listeners, executor.clone(), fastrand::Rng::new())?;
    let (member, engine) = opened.start(Some(peers));
    warnings.into_iter().chain(ignored).for_each(|condition| member.health().warn(condition));
    let mut engine = pin!(engine);
    if member.joining().replaces().is_some() {
        // Everything that this board publishes contains its name, so it serves nothing until it has the new name.
        let replaced = returning(member.joining().replace(|why| waiting.say(why)), None);
        let ended = async { Some(engine.as_mut().await) };
        if let Some(ended) = waiting.during(executor.run(future::or(ended, replaced))) {
            return ended.map_err(Trouble::from);
        }
    }
    let watching = executor.spawn(addresses::watch(member.clone(), missing));
    let warning = open_http(settings).map(|text| executor.spawn(warn_without_users(member.clone(), text)));
    let founding = founding.map(|founding| executor.spawn(form(member.clone(), founding, tls_dir)));
    let speaking = executor.spawn(speak(member.clone(), settings.clone(), is_first_start));
    let serving = executor.spawn(doors.serve(member, provided, settings.clone(), executor.clone(), begun));
    let ended = async_io::block_on(executor.run(engine));
    // Cancelling the task withdraws this board's mDNS announcement.
    async_io::block_on(executor.run(speaking.cancel()));
    drop((serving, founding, watching, warning));
    ended.map_err(Trouble::from)
}

/// Returns warnings about the data directory and the settings.
fn warnings(settings: &Settings, start: &Start) -> Vec<Condition> {
    let begins_alone = *start == Start::Alone && !settings.discovery_alone;
    let forced = settings.force_source.as_ref().map(|source| {
        let details =
            format!("force-new-cluster is still set ({source}). It has acted once, and is ignored now");
        conditions::FORCE_NEW_CLUSTER_SET
            .with(details, "remove the setting, then run `sudo systemctl restart solder`")
    });
    let other_data = || begins_alone.then(|| beside::look(settings)).flatten();
    [storage::look(&settings.data_dir), other_data(), forced].into_iter().flatten().collect()
}

/// Returns a warning if other machines can reach this board over plain HTTP.
fn open_http(settings: &Settings) -> Option<Condition> {
    let is_open =
        |address: &&SocketAddr| !address.ip().is_loopback() && !settings.https_only.contains(address);
    let address = settings.listen_client.iter().find(is_open).filter(|_| !settings.discovery_alone)?;
    Some(conditions::HTTP_OPEN.with(
        format!("every machine that reaches http://{address} can read and change everything, without a password"),
        "leave that address out of --listen-client-urls, and give each machine an access: `solder access new NAME`",
    ))
}

/// Reports the plain HTTP warning whenever authentication is disabled. While it is enabled, clients must log in.
async fn warn_without_users(member: Member, warning: Condition) {
    loop {
        let has_users = member.auth().users().is_enabled;
        if has_users {
            member.health().clear(conditions::HTTP_OPEN)
        } else {
            member.health().warn(warning.clone())
        }
        member.auth().while_users(|users| users.is_enabled == has_users).await;
    }
}

/// On the founding board, opens the new cluster for the other boards to join. Then deletes the founding record, so that
/// this happens only once.
async fn form(member: Member, founding: Founding, tls_dir: PathBuf) {
    member.joining().begin_forming(&founding.formation, founding.secret).await;
    smol::unblock(move || Founding::forget(&tls_dir)).await;
}

/// The listening sockets for clients, metrics, DNS and pigpio.
struct Doors {
    clients: Vec<Listener>,
    metrics: Vec<Listener>,
    dns: Vec<Dns>,
    devices: DeviceTasks,
}

impl Doors {
    fn bind(settings: &Settings) -> Result<Doors, String> {
        let bind = |addresses: &[SocketAddr]| {
            let needs_tls = |address| settings.https_only.contains(address);
            addresses.iter().map(|at| Listener::bind_early(*at, needs_tls(at))).collect::<Result<Vec<_>, _>>()
        };
        Ok(Doors {
            clients: bind(&settings.listen_client)?,
            metrics: bind(&settings.listen_metrics)?,
            dns: services::bind(settings)?,
            devices: DeviceTasks::bind(settings)?,
        })
    }

    /// Publishes the client addresses locally, so that commands on this board find the server without --endpoints.
    fn tell_commands(&self) -> Option<served::Sign> {
        let mut addresses: Vec<SocketAddr> = self.clients.iter().map(Listener::address).collect();
        addresses.sort_by_key(|address| !is_own_address(address.ip()));
        let problem = "cannot announce this server to commands on this board, which need --endpoints now";
        served::tell(&addresses).inspect_err(|error| log::debug!("{problem}: {error}")).ok()
    }

    /// The listeners that speak HTTP.
    fn http(&self) -> impl Iterator<Item = &Listener> {
        self.clients.iter().chain(&self.metrics)
    }

    /// Starts the API and the background tasks, serves until a stop signal arrives, and then shuts them down in order.
    async fn serve(
        self,
        member: Member,
        provided: Option<https::Provided>,
        settings: Settings,
        executor: Executor,
        begun: Instant,
    ) {
        let at = client_urls(&self.clients, &settings);
        let api = Api::new(member.clone(), options::api(&settings));
        let (api, _services) = services::serve(api, self.dns, &member, &settings, &executor);
        let mut devices = self.devices;
        let api = Rc::new(devices.start(api, &member, &settings, &executor));
        let monitor = Rc::new(Monitor(api.clone()));
        let wear = executor.spawn(watch_wear(api.clone()));
        let place = Place(settings.services.command_socket.clone());
        let alerts =
            settings.on_alert.clone().map(|program| executor.spawn(send_alerts(api.clone(), program, place)));
        let stop = Stop::new();
        let certificate = http::Certificate::default();
        let open = options::http(&settings, Some(certificate.clone()));
        let monitored = http::Options { traffic: open.traffic.clone(), ..options::http(&settings, None) };
        let server = Rc::new(HttpServer::new(open, api.clone(), executor.clone()));
        let https = https::serve(member.clone(), server.clone(), certificate, provided, settings.clone());
        let https: Task<()> = executor.spawn(https);
        let asked = stop.clone().asked();
        let doors = [
            executor.spawn(open_clients(member.clone(), server, self.clients, stop.clone())),
            executor.spawn(http::serve(self.metrics, monitored, monitor, executor.clone(), asked)),
        ];
        let watchdog = executor.spawn(watchdog::watch(member.clone()));
        let announcing = executor.spawn(announce(member.clone(), settings, at, begun));
        signals::wait().await;
        notify::stopping();
        log::info!("stopping: answering what is under way");
        drop((watchdog, announcing, https, wear, alerts));
        devices.stop().await;
        stop.ask();
        for door in doors {
            door.await;
        }
        member.stop().await;
    }
}

/// Returns the URLs of the client listeners whose addresses this board has now.
fn client_urls(listeners: &[Listener], settings: &Settings) -> Vec<String> {
    let scheme = |address| if settings.https_only.contains(&address) { "https" } else { "http" };
    let present = listeners.iter().map(Listener::address).filter(|address| is_own_address(address.ip()));
    present.map(|address| format!("{}://{address}", scheme(address))).collect()
}

/// Starts accepting clients once the member is ready.
///
/// After a restart, a single-member cluster must first find out how much of its WAL is committed. An earlier read could
/// see revisions go backwards, so clients wait on the port, which is already bound. A member of a larger cluster
/// accepts clients immediately, because it must serve serializable reads even when it is cut off from its peers.
async fn open_clients(member: Member, server: Rc<HttpServer<Api>>, listeners: Vec<Listener>, stop: Stop) {
    future::or(until_ready(&member), stop.clone().asked()).await;
    listeners.into_iter().for_each(|listener| server.open(listener));
    server.run(stop.asked()).await;
}

/// Waits until a single-member cluster can serve linearizable reads. Returns immediately in a larger cluster.
async fn until_ready(member: &Member) {
    while member.membership().is_alone()
        && let Err(error) = member.read_barrier().await
    {
        log::debug!("not ready yet: {error}");
        Timer::after(NOT_READY_PAUSE).await;
    }
}

/// Announces this member by mDNS, if the discovery URL asks for it.
async fn speak(member: Member, settings: Settings, is_first_start: bool) {
    let Some(url) = settings.discovery.as_ref().filter(|url| JoinUrl::is_for_neighbours(url)) else { return };
    let port = settings.reach.as_ref().map_or(0, Reach::port);
    let service = mdns::Service::new(&member.name(), &member.id().to_string(), port);
    let announcing = mdns::announce(&service);
    if is_first_start && url.way == Way::Here {
        future::zip(announcing, tell_of_others(&member, port)).await.0
    } else {
        announcing.await
    }
}

/// Warns if another cluster is on the local network. A board that has just founded its own cluster may have been meant
/// to join that cluster.
async fn tell_of_others(member: &Member, port: u16) {
    let found = mdns::browse(&addresses_towards_neighbours()).await.unwrap_or_default();
    let is_here = |place: &SocketAddr| address_towards(place.ip()) == Some(place.ip());
    let is_other = |place: &&SocketAddr| place.port() != port || !is_here(place);
    let others: Vec<String> = found.iter().filter(is_other).map(ToString::to_string).collect();
    if !others.is_empty() {
        member.health().warn(conditions::OTHER_CLUSTER_NEARBY.with(
            format!("this board begins alone; members of a cluster are in this network, at {}", others.join(", ")),
            "to join them, start this board with --discovery and the URL mdns:///join/.. that `solder invite` prints there. As long as no \
             client has written to it, it gives up its own store for that",
        ));
    }
}

/// Waits until the member is ready, then logs that and notifies the service manager.
async fn announce(member: Member, settings: Settings, at: Vec<String>, begun: Instant) {
    until_ready(&member).await;
    let whom = if settings.discovery_alone { "discovery" } else { "clients" };
    let ready = if at.is_empty() {
        format!("{whom} are served once this board has one of its addresses")
    } else {
        format!("serving {whom} at {}", at.join(", "))
    };
    let (dir, took_ms) = (settings.data_dir.display(), begun.elapsed().as_millis());
    log::info!("{ready}; data in {dir}; {took_ms} ms after the start");
    let is_empty = member.membership().is_alone() && member.header().revision <= Revision(1);
    if is_empty && settings.discovery.is_none() && !settings.discovery_alone {
        log::info!(
            "the store is empty, and this board is a cluster of its own. If it belongs to a cluster, start it with --discovery and a URL \
             that `solder invite` prints on another member"
        );
    }
    notify::ready(&ready);
    memory::return_free_pages();
}
