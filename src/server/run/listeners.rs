//! Binds the sockets for clients, and serves them once the member runs.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future;
use smol::Task;
use solder_base::signal::within;
use solder_base::system::{is_own_address, local_server};
use solder_base::types::Revision;
use solder_edge::dns::DnsSockets;
use solder_edge::programs::ProgramRunner;
use solder_node::member::Member;

use super::devices::DeviceTasks;
use super::error::ServeError;
use super::shutdown::{Cause, Shutdown};
use super::signals::StopSignal;
use super::{Executor, https, notify, options, resources, services, until_ready, watchdog};
use crate::api::{Api, MetricsHandler, send_alerts, watch_wear};
use crate::config::Settings;
use crate::http::{self, HttpServer, Listener};

/// How long a member that has opened its data may delay the boot. With a full disk, it may never be
/// ready.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// The listening sockets for clients, metrics, DNS and pigpio.
pub(super) struct Listeners {
    clients: Vec<Listener>,
    metrics: Vec<Listener>,
    dns: Vec<DnsSockets>,
    devices: DeviceTasks,
}

impl Listeners {
    pub(super) fn bind(settings: &Settings) -> Result<Listeners, ServeError> {
        let bind = |addresses: &[SocketAddr]| {
            let needs_tls = |address| settings.clients.https_only.contains(address);
            let bound =
                addresses.iter().map(|address| Listener::bind_early(*address, needs_tls(address)));
            bound.collect::<Result<Vec<_>, _>>()
        };
        Ok(Listeners {
            clients: bind(&settings.clients.listen_client)?,
            metrics: bind(&settings.clients.listen_metrics)?,
            dns: services::bind_dns(settings)?,
            devices: DeviceTasks::bind(settings)?,
        })
    }

    /// Publishes the client addresses locally, so that commands on this board find the server
    /// without --endpoints.
    pub(super) fn publish_addresses(&self) -> Option<std::os::unix::net::UnixDatagram> {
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
    pub(super) fn http(&self) -> impl Iterator<Item = &Listener> {
        self.clients.iter().chain(&self.metrics)
    }

    /// Starts the API and the background tasks, serves until the shutdown, and then shuts them down
    /// in order.
    pub(super) async fn serve(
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
        let alerts = settings
            .integrations
            .on_alert
            .clone()
            .map(|program| send_alerts(api.clone(), program, runner));
        let alerts = alerts.map(|sending| executor.spawn(Box::pin(sending)));
        let stop = StopSignal::new();
        let slot = http::CertificateSlot::default();
        let client_options = options::http_options(&settings, Some(slot.clone()));
        let traffic = client_options.traffic.clone();
        let metrics_options = http::Options { traffic, ..options::http_options(&settings, None) };
        let server = Rc::new(HttpServer::new(client_options, api.clone(), executor.clone()));
        let https = https::serve(member.clone(), server.clone(), slot, cert, settings.clone());
        let https: Task<()> = executor.spawn(Box::pin(https));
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
    let scheme =
        |address| if settings.clients.https_only.contains(&address) { "https" } else { "http" };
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

/// Waits until the member is ready, then logs that and notifies the service manager.
async fn report_ready(member: Member, settings: Settings, urls: Vec<String>, started_at: Instant) {
    if within(READY_TIMEOUT, until_ready(&member)).await.is_none() {
        notify::waiting("serve: the store is not ready. See `journalctl -u solder`");
        until_ready(&member).await;
    }

    let audience = if settings.api.discovery_only { "discovery" } else { "clients" };
    let ready = if urls.is_empty() {
        format!("waiting for a listen address to become available before serving {audience}")
    } else {
        format!("serving {audience} at {}", urls.join(", "))
    };
    let (dir, took_ms) = (settings.data_dir.display(), started_at.elapsed().as_millis());
    log::info!("{ready}; data in {dir}; started in {took_ms} ms");
    // As in etcd, a store that was never written has revision 1.
    let is_empty = member.membership().is_alone() && member.header().revision <= Revision(1);
    if is_empty && settings.cluster.discovery.is_none() && !settings.api.discovery_only {
        log::info!(
            "the store is empty, and this board is a single-board cluster. To join an existing cluster, run \
             `solder invite` on a member, and start this board with --discovery and the printed URL"
        );
    }
    notify::ready(&ready);
    resources::return_free_pages();
}
