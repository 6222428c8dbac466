//! Binds the sockets for clients, and serves them once the member runs.

use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::rc::Rc;
use std::time::Instant;

use futures_lite::{FutureExt as _, future};
use smol::Task;
use solder_api::{
    Api, Frontend, poll_after_scrapes, serve_board_calls, watch_revocations, watch_wear,
};
use solder_base::system::{is_own_address, local_server};
use solder_config::{ListenUrl, Settings};
use solder_http::{HttpServer, Listener};
use solder_mdns::Announcer;
use solder_member::{Cluster, Member, RunningMember};

use super::alerts::AlertTask;
use super::component::{Bound, Components, Server};
use super::error::ServeError;
use super::https::{self, ProvidedCert};
use super::readiness::{report_ready, until_ready};
use super::reload::{self, ReloadableParts};
use super::resources::return_free_pages_after;
use super::service_status::ServiceStatus;
use super::shutdown::{Cause, Shutdown};
use super::signals::StopSignal;
use super::{Executor, ServerConfig, notify, options, voltage, watchdog};

/// The listening sockets for clients, metrics and extensions.
pub(super) struct Listeners {
    clients: Vec<Listener>,
    metrics: Vec<Listener>,
    extensions: Vec<Box<dyn Bound>>,
    /// Opens its sockets only while it has something to announce.
    pub(super) mdns: Rc<Announcer>,
}

impl Listeners {
    pub(super) fn bind(
        settings: &Settings,
        components: Components,
    ) -> Result<Listeners, ServeError> {
        let clients = &settings.clients;
        Ok(Listeners {
            clients: bind_http(&clients.listen_urls, clients.is_https_open(settings.dialect))?,
            metrics: bind_http(&clients.listen_metrics, clients.is_metrics_https_open())?,
            extensions: components.iter().map(|it| it.bind(settings)).collect::<Result<_, _>>()?,
            mdns: Rc::default(),
        })
    }

    /// Publishes the client addresses locally, so that commands on this board find the server
    /// without --endpoints. They stay published until the returned socket is dropped.
    pub(super) fn publish_addresses(&self) -> Option<UnixDatagram> {
        let mut addresses: Vec<SocketAddr> = self.clients.iter().filter_map(tcp_address).collect();
        // The addresses that this board has now come first.
        addresses.sort_by_key(|address| !is_own_address(address.ip()));

        match local_server::announce(&addresses) {
            Ok(socket) => socket,
            Err(error) => {
                log::debug!(
                    "cannot announce this server's address, so commands on this board need \
                     --endpoints: {error}"
                );
                None
            }
        }
    }

    /// The addresses of all listeners, which this board may not have yet.
    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let http = self.http().filter_map(tcp_address);
        http.chain(self.extensions.iter().flat_map(|bound| bound.addresses()))
    }

    /// The listeners that speak HTTP.
    pub(super) fn http(&self) -> impl Iterator<Item = &Listener> {
        self.clients.iter().chain(&self.metrics)
    }

    /// Starts the API and the background tasks, serves until the shutdown, and then shuts them down
    /// in order.
    pub(super) async fn serve(
        self,
        running_member: RunningMember,
        cert: Option<ProvidedCert>,
        config: ServerConfig,
        executor: Executor,
        shutdown: Shutdown,
        started_at: Instant,
    ) {
        let member = Member::clone(&running_member);
        let settings = config.settings.get();
        let urls = client_urls(&self.clients);
        let status = Rc::new(ServiceStatus::new(member.clone()));
        if let Some(running) = &config.reloadable {
            running.report_fallback(&status);
        }

        let server = Server {
            member: &running_member,
            settings: &settings,
            executor: &executor,
            mdns: &self.mdns,
        };
        let extensions = Vec::from_iter(self.extensions.into_iter().map(|it| it.start(&server)));
        let apis = extensions.iter().map(|extension| extension.api()).collect();
        let api = Rc::new(Api::new(running_member.clone(), options::api_options(&settings), apis));

        serve_board_calls(&api);
        let wear = executor.spawn(watch_wear(api.clone()).boxed_local());
        let polls = executor.spawn(poll_after_scrapes(api.clone()).boxed_local());
        let revocations = executor.spawn(watch_revocations(api.clone()).boxed_local());
        let voltage = executor.spawn(voltage::watch(status.clone()).boxed_local());
        let storage = executor.spawn(status.clone().show_storage_failure().boxed_local());
        let alerts =
            AlertTask::start(api.clone(), Cluster::new(&running_member), &settings, &executor);
        let http =
            HttpTasks::spawn(self.clients, self.metrics, cert, &api, &member, &settings, &executor);
        let watchdog = executor.spawn(watchdog::run(member.clone()).boxed_local());
        let announcement = executor.spawn(
            report_ready(member.clone(), settings, status.clone(), urls, started_at).boxed_local(),
        );

        let mut parts = ReloadableParts { settings: config.settings, extensions, alerts };
        let reloading = async {
            if let Some(running) = config.reloadable {
                // Devices and services handle no request before this.
                member.wait_replayed().await;
                reload::run(running, &mut parts, status).await;
            }
            future::pending().await
        };

        let cause = future::or(shutdown.requested(), reloading).await;
        match cause {
            Cause::Signal => {
                notify::stopping();
                log::info!("stopping: finishing requests in progress");
            }
            // systemd is not told, because the process may still wait for the operator.
            Cause::FatalError => http.stop.trigger(),
        }

        // Dropping a task cancels it.
        drop((
            watchdog,
            announcement,
            http.https,
            wear,
            polls,
            revocations,
            voltage,
            storage,
            parts.alerts,
        ));
        shutdown.stop_extensions(&mut parts.extensions, &parts.settings.get()).await;
        if cause == Cause::FatalError {
            return;
        }

        http.stop.trigger();
        http.clients.await;
        http.metrics.await;
        for extension in &parts.extensions {
            extension.finish().await;
        }
        member.stop().await;
    }
}

/// The tasks that serve HTTP.
struct HttpTasks {
    /// Maintains the certificate and the additional HTTPS listeners.
    https: Task<()>,
    clients: Task<()>,
    metrics: Task<()>,
    /// Makes `clients` and `metrics` finish their requests and return.
    stop: StopSignal,
}

impl HttpTasks {
    fn spawn(
        client_listeners: Vec<Listener>,
        metrics_listeners: Vec<Listener>,
        mut cert: Option<ProvidedCert>,
        api: &Rc<Api>,
        member: &Member,
        settings: &Settings,
        executor: &Executor,
    ) -> HttpTasks {
        let stop = StopSignal::new();
        let slot = solder_http::CertificateSlot::default();
        let mut client_options = options::http_options(settings, Some(slot.clone()));
        if let Some(cert) = &mut cert {
            cert.current().install(member, &slot);
            client_options.client_filter = cert.client_filter.clone();
        }

        // Both servers share the traffic counters and the certificate.
        let metrics_options = client_options.clone();

        let server =
            Rc::new(Frontend::Clients(api.clone()).into_server(client_options, executor.clone()));
        let https = https::serve(member.clone(), server.clone(), slot, cert, settings.clone());
        let https = executor.spawn(https.boxed_local());

        let metrics_server =
            Frontend::Metrics(api.clone()).into_server(metrics_options, executor.clone());
        let metrics = metrics_server.serve(metrics_listeners, stop.clone().triggered());
        let clients = serve_clients(member.clone(), server, client_listeners, stop.clone());

        HttpTasks {
            https,
            clients: executor.spawn(clients.boxed_local()),
            metrics: executor.spawn(metrics.boxed_local()),
            stop,
        }
    }
}

fn bind_http(urls: &[ListenUrl], is_https_open: bool) -> Result<Vec<Listener>, ServeError> {
    let mut listeners = Vec::new();
    for url in urls {
        let mut listener = Listener::bind_early(&url.address, url.is_tls)?;
        listener.is_https_open = is_https_open;
        listeners.push(listener);
    }
    Ok(listeners)
}

fn tcp_address(listener: &Listener) -> Option<SocketAddr> {
    listener.address().tcp()
}

/// Returns the URLs of the client listeners whose addresses this board has now.
fn client_urls(listeners: &[Listener]) -> Vec<String> {
    let mut urls = Vec::new();
    for listener in listeners {
        if tcp_address(listener).is_none_or(|address| is_own_address(address.ip())) {
            urls.push(listener.url());
        }
    }
    urls
}

/// Starts accepting clients. A single-member cluster first waits until it can serve linearizable
/// reads. Until then, clients wait on the port, which is already bound.
async fn serve_clients(
    member: Member,
    server: Rc<HttpServer>,
    listeners: Vec<Listener>,
    stop: StopSignal,
) {
    future::or(until_ready(&member), stop.clone().triggered()).await;

    for listener in listeners {
        server.open(listener);
    }
    future::or(server.run(stop.triggered()), return_free_pages_after(server.many_closed())).await;
}
