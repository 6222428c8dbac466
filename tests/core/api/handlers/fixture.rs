//! Runs a single-member cluster and its API on a thread of the test's process.
//!
//! The methods that send requests to it are in `client.rs` and `https_client.rs`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::json;
use smol::LocalExecutor;
use smol::channel::{Receiver, Sender};
use solder_api::Api;
use solder_base::tls::ClientPolicy;
use solder_base::types::{LeaseId, PutRequest, TxnOp};
use solder_datadir::board;
use solder_http::Listener;
use solder_member::{Cluster, RunningMember};
use solder_service_runtime::{Catalog, HealthyNames, ServiceSettings, ServicesHandle};
use tempfile::TempDir;
use test_support::tls_setup::server_certificate;
use test_support::wait;

/// The key of an invitation, which permits a new board to join. Keys below `/_solder/` and their
/// leases are private: the API hides them from clients.
pub(crate) const INVITATION_KEY: &str = "/_solder/join/0123456789abcdef";
pub(crate) const INVITATION_LEASE: LeaseId = LeaseId(77);

#[derive(Default)]
pub(crate) struct FixtureConfig {
    pub(crate) api: solder_api::Options,
    pub(crate) http: solder_http::Options,
    /// Stores [`INVITATION_KEY`] at revision 2, attached to [`INVITATION_LEASE`].
    pub(crate) has_invitation: bool,
}

/// A running API server. Dropping it stops the server.
pub(crate) struct ApiFixture {
    pub(crate) address: SocketAddr,
    /// Closing this channel stops the server.
    stop_signal: Sender<()>,
    thread: Option<JoinHandle<()>>,
    _dir: TempDir,
}

impl ApiFixture {
    pub(crate) fn start() -> ApiFixture {
        ApiFixture::with_config(FixtureConfig::default())
    }

    pub(crate) fn with_options(api: solder_api::Options) -> ApiFixture {
        ApiFixture::with_config(FixtureConfig { api, ..FixtureConfig::default() })
    }

    pub(crate) fn with_limits(limits: solder_http::Limits) -> ApiFixture {
        let http = solder_http::Options { limits, ..solder_http::Options::default() };
        ApiFixture::with_config(FixtureConfig { http, ..FixtureConfig::default() })
    }

    pub(crate) fn with_invitation() -> ApiFixture {
        ApiFixture::with_config(FixtureConfig { has_invitation: true, ..FixtureConfig::default() })
    }

    /// Also serves HTTPS, on the same port. The API requires an access token over HTTPS, but not
    /// over plain HTTP from this machine.
    pub(crate) fn with_https() -> ApiFixture {
        // The empty list holds the CAs for client certificates. Without a CA, the server never asks
        // for a certificate, so `requires_certificate` has no effect.
        let policy = ClientPolicy { requires_certificate: true, ..ClientPolicy::default() };
        let mut config = FixtureConfig::default();
        config.http.certificate = Some(server_certificate(Vec::new(), policy));
        ApiFixture::with_config(config)
    }

    /// Starts the server, and waits until it can serve reads.
    pub(crate) fn with_config(config: FixtureConfig) -> ApiFixture {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_owned();
        let (stop_signal, stop_receiver) = smol::channel::bounded(1);
        let (ready_sender, ready) = mpsc::channel();

        let thread = thread::spawn(move || run_server(config, path, ready_sender, stop_receiver));

        let address = ready.recv_timeout(wait::TIMEOUT).unwrap();
        ApiFixture { address, stop_signal, thread: Some(thread), _dir: dir }
    }

    /// Starts the shutdown, without waiting for it.
    pub(crate) fn signal_stop(&self) {
        self.stop_signal.close();
    }
}

impl Drop for ApiFixture {
    fn drop(&mut self) {
        self.signal_stop();
        let result = self.thread.take().unwrap().join();
        if !thread::panicking() {
            result.unwrap();
        }
    }
}

/// Sends the server's address to `ready` once the member is up, and serves until `stop` closes.
fn run_server(
    config: FixtureConfig,
    dir: PathBuf,
    ready: mpsc::Sender<SocketAddr>,
    stop: Receiver<()>,
) {
    let options = board::Options::new(dir.join("data"));
    // `None` means no network for peers. `engine` is the member's main loop.
    let (member, engine) = solder_member::start(solder_member::open(options).unwrap(), None);
    // The pin is the hash of the HTTPS CA, which the server puts into the URL of each access token.
    // With a pin, the board creates no CA of its own. The tests' TLS clients accept any
    // certificate, so zeros will do.
    if config.http.certificate.is_some() {
        member.auth().set_provided_pin([0; 32]);
    }
    // The listener accepts plain HTTP, and also TLS if the config has a certificate.
    let requires_tls = false;
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), requires_tls).unwrap();

    let executor = Rc::new(LocalExecutor::new());
    let task_executor = executor.clone();
    let _serving = executor.spawn(async move {
        // A linearizable read succeeds once the member has elected itself.
        while member.read_barrier().await.is_err() {
            smol::Timer::after(Duration::from_millis(5)).await;
        }
        if config.has_invitation {
            store_invitation(&member).await;
        }
        ready.send(listener.address().tcp().unwrap()).unwrap();

        let (api, _tasks) = start_api(&member, config.api, dir, &task_executor);
        let server = solder_api::Frontend::Clients(api).into_server(config.http, task_executor);
        server.serve(vec![listener], async move { _ = stop.recv().await }).await;
        member.stop().await;
    });
    smol::block_on(executor.run(engine)).unwrap();
}

/// Creates the API and its background tasks, as the daemon does. Dropping a task cancels it.
fn start_api(
    member: &RunningMember,
    options: solder_api::Options,
    dir: PathBuf,
    executor: &LocalExecutor<'static>,
) -> (Rc<Api>, Vec<smol::Task<()>>) {
    // The API passes requests for `/services` through this channel to `run_services`, which checks
    // and publishes the services. That task puts the healthy ones into `names`, for an announcer
    // that this fixture does not run.
    let (services, requests) = ServicesHandle::new();
    let names = Rc::new(HealthyNames::default());
    let run_services = solder_service_runtime::run(
        Cluster::new(member),
        ServiceSettings::default(),
        dir,
        requests,
        names,
    );

    let catalog = Rc::new(Catalog::new(Cluster::new(member)));
    let extensions: Vec<Box<dyn solder_api::Extension>> = vec![
        Box::<solder_devices::api::DeviceApi>::default(),
        Box::new(solder_services::api::ServiceApi::new(services, catalog.clone(), Rc::default())),
        Box::<solder_web_ui::WebUiApi>::default(),
    ];
    let api = Rc::new(Api::new(member.clone(), options, extensions));
    // Handle the requests that boards send to each other.
    solder_api::serve_board_calls(&api);

    let tasks = vec![
        executor.spawn(run_services),
        // Keeps the API's cache of all services up to date.
        executor.spawn(async move { catalog.follow().await }),
        // Keeps the warning about SD card wear up to date.
        executor.spawn(solder_api::watch_wear(api.clone())),
    ];
    (api, tasks)
}

/// Writes an unused invitation with dummy contents. This bypasses the API, which rejects writes
/// below `/_solder/`.
async fn store_invitation(member: &RunningMember) {
    // `public` is the key that verifies a joining board's proof of the secret. `uses` is how many
    // boards may join, where 0 means any number, and `used` is how many have joined.
    let invitation = json!({
        "public": "00".repeat(32),
        "role": "auto",
        "uses": 0,
        "used": 0,
        "cluster": member.header().cluster.to_string(),
    });
    let put = PutRequest {
        key: INVITATION_KEY.as_bytes().into(),
        value: invitation.to_string().into_bytes().into(),
        lease: INVITATION_LEASE,
        ..PutRequest::default()
    };

    member.leases().grant(INVITATION_LEASE, 1000).await.unwrap();
    Cluster::new(member).write_hidden(vec![TxnOp::Put(put)]).await.unwrap();
}
