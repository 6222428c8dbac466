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
//!
//! Large futures are boxed before they are spawned or combined. Each move would otherwise copy them
//! on the stack, and stack pages that startup has touched stay resident.

pub mod abandoned_outputs;
mod addresses;
mod admission;
mod advertise;
mod bootstrap;
#[cfg_attr(not(feature = "gpio"), path = "no_devices.rs")]
mod devices;
mod error;
mod foreign_data;
mod https;
mod listeners;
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
mod warnings;
mod watchdog;
mod wifi;

use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use smol::LocalExecutor;
use solder_base::logging;
use solder_base::system::is_own_address;
use solder_node::board;
use solder_node::join::FounderState;
use solder_node::member::Member;
use solder_node::peer::{PeerListener, Peers};

use self::advertise::advertise_mdns;
pub use self::error::ServeError;
use self::listeners::Listeners;
pub use self::options::member_options;
use self::shutdown::Shutdown;
use self::startup::StartupPlan;
use self::waiting::WaitingServer;
use self::warnings::{plain_http_warning, startup_warnings, warn_while_auth_disabled};
use crate::config::Settings;
use crate::http::Listener;

/// The executor of the main thread, which runs the member's engine and all server tasks.
type Executor = Rc<LocalExecutor<'static>>;

/// The startup timeout to request from the service manager. Startup includes reading the WAL and
/// the database.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// The delay between checks of whether the member is ready to serve.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Serves until a stop signal arrives.
pub fn serve(settings: &Settings) -> Result<(), ServeError> {
    signals::init();
    logging::init(settings.log);
    if let Some((pause, reason)) = needs_operator::inherited_error() {
        return needs_operator::report_and_wait(settings, pause, &reason);
    }

    let result = try_serve(settings);
    // A startup error may follow a power cut that left outputs on. But a second server that was
    // started by mistake must not touch the outputs of the first.
    if result.is_err()
        && board::has_data(&settings.data_dir)
        && !board::is_in_use(&settings.data_dir)
    {
        async_io::block_on(devices::make_outputs_safe(settings));
    }
    result.inspect_err(needs_operator::reexec_to_wait)
}

fn try_serve(settings: &Settings) -> Result<(), ServeError> {
    let started_at = Instant::now();
    resources::tune_allocator();
    settings.warnings.iter().for_each(|warning| log::warn!("{warning}"));
    resources::raise_open_file_limit(settings.resources.connections_max);

    let sockets = Listeners::bind(settings)?;
    let load_cert = |files| https::ProvidedCert::load(files, settings.clients.tls_policy);
    let cert = settings.clients.client_tls.as_ref().map(load_cert).transpose()?;
    let _published = sockets.publish_addresses();
    notify::extend_startup(START_TIMEOUT);

    // Peer listeners are bound only after the board has bootstrapped or joined. Until then, other
    // boards get "connection refused" immediately instead of waiting for a timeout.
    let is_first_start = !board::has_data(&settings.data_dir);
    let waiting = WaitingServer::new(&sockets, settings);
    let StartupPlan { dir_lock, mut options, trust, tls, listen, founding, ignored_url } =
        startup::prepare(settings, &waiting)?;
    options.https.pin =
        settings.clients.client_tls.as_ref().map(https::certificate_pin).transpose()?;

    let listeners = listen.iter().map(PeerListener::bind_early).collect::<Result<Vec<_>, _>>()?;
    let bound =
        sockets.http().map(Listener::address).chain(listeners.iter().map(PeerListener::address));
    let missing: Vec<_> = bound.filter(|address| !is_own_address(address.ip())).collect();
    if !missing.is_empty() {
        log::warn!("{}", addresses::warning(&missing));
    }

    let warnings = startup_warnings(settings, &options.start);
    let tls_dir = dir_lock.tls_dir();
    let opened = dir_lock.open(options)?.with_board_tls(trust);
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
    let mut engine = Box::pin(engine);

    if admission::is_pending(&member, settings) {
        // Nothing stops the engine yet, so it can only end with an error.
        let failed = async { engine.as_mut().await.map_err(ServeError::from) };
        let admitted = Box::pin(admission::wait(&member, settings, &waiting, has_other_url));
        let result = waiting.serve_during(executor.run(future::or(failed, admitted)));
        if result.is_err() {
            async_io::block_on(devices::make_outputs_safe(settings));
            return result;
        }
    }

    let mut tasks = vec![
        executor.spawn(addresses::watch(member.clone(), missing)),
        executor.spawn(wifi::watch(member.clone())),
        executor.spawn(member.clone().correct_role_times()),
    ];
    if let Some(warning) = plain_http_warning(settings) {
        tasks.push(executor.spawn(warn_while_auth_disabled(member.clone(), warning)));
    }
    if let Some(founding) = founding {
        tasks.push(executor.spawn(Box::pin(finish_founding(member.clone(), founding, tls_dir))));
    }
    let advertising = advertise_mdns(member.clone(), settings.clone(), is_first_start);
    let advertising = executor.spawn(Box::pin(advertising));

    let shutdown = Shutdown::new();
    let serving = sockets.serve(
        member.clone(),
        cert,
        settings.clone(),
        executor.clone(),
        shutdown.clone(),
        started_at,
    );
    tasks.push(executor.spawn(Box::pin(serving)));

    let exit = member.block_on(executor.run(engine));
    if let Err(error) = &exit {
        async_io::block_on(executor.run(shutdown.fail(error, settings)));
    }

    // Cancelling the task withdraws this board's mDNS announcement.
    async_io::block_on(executor.run(advertising.cancel()));
    drop(tasks);
    exit.map_err(ServeError::from)
}

/// On the founding board, opens the new cluster for the other boards to join. Then deletes the
/// founding record, so that this happens only once.
async fn finish_founding(member: Member, founding: FounderState, tls_dir: PathBuf) {
    member.joining().start_formation(&founding.formation, founding.secret).await;
    smol::unblock(move || FounderState::remove(&tls_dir)).await;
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
