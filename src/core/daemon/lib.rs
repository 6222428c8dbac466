//! Runs `solder serve`: connects the settings, listeners, member and API, and shuts them down in
//! order.
//!
//! ```text
//!   Settings --> listeners (bound first, so that a port conflict fails before any data is touched)
//!            --> startup   (a board without data bootstraps or joins)
//!            --> member    (locks the data directory, reads the WAL and the database)
//!            --> serving   (the listeners are served on the main thread with the member's engine)
//!            --> reload    (any number of times: the extensions and the alerts change)
//!            --> shutdown  (after a stop signal or a fatal error)
//! ```
//!
//! This crate only connects the parts. The decisions are made in the crates `config`, `member` and
//! `api`.
//!
//! It also starts the background tasks (HTTPS, alerts, mDNS, the watchdog) and each extension's
//! [`Component`], and reports startup warnings and readiness.
//!
//! Large futures are boxed before they are spawned or combined. Each move would otherwise copy them
//! on the stack, and stack pages that startup has touched stay resident.

mod addresses;
mod admission;
mod advertise;
mod alerts;
mod auto_tls;
mod backup_timer;
mod bootstrap;
mod component;
mod error;
mod etcd_guard;
mod failed_storage;
mod foreign_data;
mod https;
mod listeners;
mod needs_operator;
pub mod notify;
mod options;
mod profile;
mod readiness;
pub mod reload;
mod resources;
mod scheduler;
mod service_status;
mod shutdown;
pub mod signals;
mod stack;
mod startup;
mod storage;
mod stray_data_dir;
mod voltage;
mod waiting;
mod warnings;
mod watchdog;
mod wifi;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::{FutureExt as _, future};
use smol::{LocalExecutor, Task};
use solder_base::blocking::unblock;
use solder_base::logging;
use solder_base::signal::PollOnWake;
use solder_base::system::local_server;
use solder_client::rpc::Condition;
use solder_config::{Dialect, Settings, Sources};
use solder_datadir::board;
use solder_engine::FatalError;
use solder_event_loop::OpenedMember;
use solder_join::FounderState;
use solder_member::Member;
use solder_peer::{PeerListener, Peers};

use self::advertise::advertise_mdns;
pub use self::component::{Bound, Component, Components, OnlyApi, ReloadRefusal, Running, Server};
pub use self::error::ServeError;
use self::https::ProvidedCert;
pub use self::https::check_provided_files;
use self::listeners::Listeners;
use self::reload::{CurrentSettings, Hooks, RunningConfig};
pub use self::resources::{return_free_pages, return_free_pages_after, tune_allocator_for_parsing};
use self::shutdown::Shutdown;
use self::startup::StartupPlan;
use self::waiting::WaitingServer;
use self::warnings::{plain_http_warning, startup_warnings, warn_while_auth_disabled};

/// The environment variable that gives a demo member the PID of the demo process. The member exits
/// with that process.
pub const DEMO_PID_VAR: &str = "SOLDER_DEMO_PROCESS";

/// The executor of the main thread, which runs the member's engine and all server tasks.
pub type Executor = Rc<LocalExecutor<'static>>;

/// The startup timeout to request from the service manager. Startup includes reading the WAL and
/// the database.
const START_TIMEOUT: Duration = Duration::from_secs(600);

struct ServerConfig {
    settings: CurrentSettings,
    /// `None`: the server never reloads.
    reloadable: Option<RunningConfig>,
    components: Components,
}

/// Serves until a stop signal arrives. `settings` must come from `sources`. If `sources` is an
/// earlier configuration, `fallback_reason` is the error in the current configuration.
pub fn serve(
    settings: Settings,
    sources: Sources,
    fallback_reason: Option<String>,
    hooks: Hooks,
    components: Components,
) -> Result<(), ServeError> {
    let reloadable = Some(RunningConfig::new(sources, fallback_reason, hooks));
    serve_with(ServerConfig { settings: CurrentSettings::new(settings), reloadable, components })
}

/// Like `serve`, for a standalone discovery service, which has nothing to reload.
pub fn serve_discovery(settings: Settings, components: Components) -> Result<(), ServeError> {
    serve_with(ServerConfig {
        settings: CurrentSettings::new(settings),
        reloadable: None,
        components,
    })
}

fn serve_with(config: ServerConfig) -> Result<(), ServeError> {
    let current = config.settings.clone();
    let components = config.components;
    signals::init();
    logging::init(current.get().log);

    // This process may have been started by `reexec_to_wait` below.
    if let Some((pause, reason)) = needs_operator::inherited_error() {
        return needs_operator::report_and_wait(&current.get(), components, pause, &reason);
    }

    let Err(error) = try_serve(config) else { return Ok(()) };
    let settings = &*current.get();
    if error.is_rejection() {
        notify::rejected();
    }

    // A startup error may follow a power cut that left device outputs, such as a heater, on. But a
    // second server that was started by mistake must not touch the outputs of the first.
    if board::has_data(&settings.data_dir) && !board::is_in_use(&settings.data_dir) {
        async_io::block_on(component::make_safe(components, settings));
    }

    // A service manager would restart the server every few seconds. So if only an operator can fix
    // the error, this call replaces the process with one that reports the error and waits.
    // etcd's units expect an exit instead, and may not restart the server after the wait.
    if settings.dialect == Dialect::Solder {
        needs_operator::reexec_to_wait(&error);
    }
    Err(error)
}

/// Runs the steps in the diagram at the top of this file.
fn try_serve(config: ServerConfig) -> Result<(), ServeError> {
    let current = config.settings.clone();
    let settings = &*current.get();
    let components = config.components;
    let started_at = Instant::now();
    prepare_process(settings);

    let sockets = Listeners::bind(settings, components)?;
    https::check_provided_files(settings)?;
    // While this value lives, commands on this board find the server without --endpoints.
    let _published = sockets.publish_addresses();
    let _announced = (!settings.is_service)
        .then(|| local_server::announce_process(&settings.clients.listen_client));
    notify::extend_startup(START_TIMEOUT);

    // Bootstrap or join. This can block for as long as the other boards are unreachable.
    let is_first_start = !board::has_data(&settings.data_dir);
    let waiting = WaitingServer::new(&sockets, settings, components);
    let executor = Rc::new(LocalExecutor::new());
    let (opened, outcome) = match open_member(settings, &waiting, &executor) {
        Ok(opened) => {
            if let Some(running) = &config.reloadable {
                remember_settings(settings, running.sources());
            }
            opened
        }
        Err(error) => (failed_storage::open(settings, error)?, StartupOutcome::default()),
    };
    let StartupOutcome { peers, peer_addresses, founding, early_cert, warnings, has_other_url } =
        outcome;
    let cert = ProvidedCert::load(settings, early_cert)?;
    let missing_addresses = addresses::find_missing(sockets.addresses().chain(peer_addresses));

    // The member makes progress only while `engine` is polled.
    let (running_member, engine) = solder_member::start(opened, peers);
    let member = Member::clone(&running_member);
    let storage_exit = failed_storage::wait_for_exit(member.clone(), current.clone());
    let mut engine = engine.or(PollOnWake::new(storage_exit)).boxed_local();

    for warning in warnings {
        member.health().warn(warning);
    }
    if admission::is_pending(&member, settings, components) {
        wait_for_admission(engine.as_mut(), &member, settings, &waiting, &executor, has_other_url)?;
    }

    let mut tasks = spawn_monitors(&member, settings, &executor, missing_addresses);
    if let Some(founding) = founding {
        let tls_dir = board::tls_dir(&settings.data_dir);
        tasks
            .push(executor.spawn(finish_founding(member.clone(), founding, tls_dir).boxed_local()));
    }
    let advertising =
        advertise_mdns(sockets.mdns.clone(), member.clone(), settings.clone(), is_first_start);
    let advertising = executor.spawn(advertising.boxed_local());

    let shutdown = Shutdown::new();
    let serving =
        sockets.serve(running_member, cert, config, executor.clone(), shutdown.clone(), started_at);
    tasks.push(executor.spawn(serving.boxed_local()));

    // The engine runs until it fails, or until the serving task stops the member.
    let exit = member.block_on(scheduler::run(engine, &executor));
    if let Err(error) = &exit {
        async_io::block_on(executor.run(shutdown.fail(error, &current.get(), components)));
    }

    // Cancelling the task withdraws this board's mDNS records.
    async_io::block_on(executor.run(advertising.cancel()));
    drop(tasks);
    exit.map_err(ServeError::from)
}

/// Lets `backup`, `join`, `recover` and `restore` find the settings of a plain process in its data
/// directory. systemd knows those of the service.
fn remember_settings(settings: &Settings, sources: &Sources) {
    let file = board::record::SETTINGS.file(&settings.data_dir);
    let wanted = (!settings.is_service).then(|| sources.to_remember(settings.sections));
    if file.load_if_intact() == wanted {
        return;
    }

    if let Err(error) = wanted.map_or_else(|| file.remove(), |sources| file.store(&sources)) {
        log::warn!("{error}. Pass --config-file to `solder backup`, `recover` and `restore`");
    }
}

/// What opening a member yields besides the member. It is empty if the storage has failed.
#[derive(Default)]
struct StartupOutcome {
    peers: Option<Peers>,
    peer_addresses: Vec<SocketAddr>,
    founding: Option<FounderState>,
    early_cert: Option<auto_tls::EarlyCertificate>,
    warnings: Vec<Condition>,
    /// --discovery names a cluster other than the one whose data this board has.
    has_other_url: bool,
}

/// Bootstraps or joins if necessary, opens the data, and starts to listen for peers.
fn open_member(
    settings: &Settings,
    waiting: &WaitingServer<'_>,
    executor: &Executor,
) -> Result<(OpenedMember, StartupOutcome), ServeError> {
    let StartupPlan { dir_lock, options, board_keys, tls, listen, founding, ignored_url } =
        startup::prepare(settings, waiting)?;

    let early_cert = auto_tls::ensure_certificate(&settings.clients)?;

    // Peer listeners are bound only now. Until then, other boards get "connection refused"
    // immediately instead of waiting for a timeout.
    let peer_listeners =
        listen.iter().map(PeerListener::bind_early).collect::<Result<Vec<_>, _>>()?;
    let peer_addresses = peer_listeners.iter().map(PeerListener::address).collect();

    let has_other_url = ignored_url.is_some();
    let warnings = startup_warnings(settings, waiting.components, &options.start, ignored_url);

    let opened = solder_member::open_locked(dir_lock, options)?.with_board_tls(board_keys);
    opened.check_board_tls()?;
    let peer_options = options::peer_options(tls, &opened);
    let peers = Peers::start(peer_options, peer_listeners, executor.clone(), fastrand::Rng::new())?;

    let outcome = StartupOutcome {
        peers: Some(peers),
        peer_addresses,
        founding,
        early_cert,
        warnings,
        has_other_url,
    };
    Ok((opened, outcome))
}

/// Tunes the resources of the process, and logs the warnings about its settings.
fn prepare_process(settings: &Settings) {
    board::store_crashes::count_in(&settings.data_dir);
    resources::tune_allocator();
    for warning in &settings.warnings {
        log::warn!("{warning}");
    }
    resources::raise_open_file_limit(settings);
}

/// Runs the engine until the member may serve. Makes the outputs safe if that fails.
///
/// A board waits here if it has yet to take over the name of a member that it replaces, or if it
/// has devices and its cluster rejected it in an earlier run.
fn wait_for_admission(
    engine: impl Future<Output = Result<(), FatalError>>,
    member: &Member,
    settings: &Settings,
    waiting: &WaitingServer<'_>,
    executor: &Executor,
    has_other_url: bool,
) -> Result<(), ServeError> {
    // Nothing stops the engine yet, so it can only end with an error.
    let failed = async { engine.await.map_err(ServeError::from) };
    let admitted = Box::pin(admission::wait(member, settings, waiting, has_other_url));

    let result = waiting.serve_during(executor.run(future::or(failed, admitted)));
    if result.is_err() {
        async_io::block_on(component::make_safe(waiting.components, settings));
    }
    result
}

/// Starts the tasks that follow this board's addresses, Wi-Fi, backups, clock and authentication.
fn spawn_monitors(
    member: &Member,
    settings: &Settings,
    executor: &Executor,
    missing_addresses: Vec<SocketAddr>,
) -> Vec<Task<()>> {
    let mut tasks = vec![
        executor.spawn(addresses::watch(member.clone(), missing_addresses).boxed_local()),
        executor.spawn(wifi::watch(member.clone()).boxed_local()),
        executor.spawn(backup_timer::watch(member.clone()).boxed_local()),
        executor.spawn(member.clone().correct_role_times().boxed_local()),
    ];

    if let Some(card) = storage::card(settings) {
        tasks.push(executor.spawn(storage::recommend_lazytime(member.clone(), card).boxed_local()));
    }
    if let Some(warning) = plain_http_warning(settings) {
        tasks.push(executor.spawn(warn_while_auth_disabled(member.clone(), warning).boxed_local()));
    }
    tasks
}

/// On the founding board, opens the new cluster for the other boards to join. Then deletes the
/// founding record, so that this happens only once.
async fn finish_founding(member: Member, founding: FounderState, tls_dir: PathBuf) {
    member.joining().start_formation(&founding.formation, *founding.secret.expose()).await;
    unblock(move || FounderState::remove(&tls_dir)).await;
}
