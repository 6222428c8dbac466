//! Reports to clients why this board is waiting to join, and keeps extending the service manager's startup timeout.

use std::time::{Duration, Instant};
use std::{cell::Cell, rc::Rc};

use smol::LocalExecutor;
use solder_base::signal::SpawnBoxed as _;

use super::{Listeners, START_TIMEOUT, notify, options, signals::StopSignal};
use crate::http::{self, Listener};
use crate::{api, config::Settings};

/// The minimum interval between status updates to the service manager. The reason may change with every attempt.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);

/// The grace period for responses that are in flight when the wait ends.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A temporary HTTP server on the client listeners that responds with the reason for the wait.
pub(super) struct WaitingServer<'a> {
    sockets: &'a Listeners,
    settings: &'a Settings,
    handler: Rc<api::WaitingHandler>,
    notified_at: Cell<Option<Instant>>,
}

impl<'a> WaitingServer<'a> {
    pub(super) fn new(sockets: &'a Listeners, settings: &'a Settings) -> WaitingServer<'a> {
        let names = [settings.name.clone()].into_iter().chain(settings.advertise_client_urls.iter().cloned());
        let handler = Rc::new(api::WaitingHandler::new(names.collect()));
        WaitingServer { sockets, settings, handler, notified_at: Cell::default() }
    }

    /// Blocks on `work`, and responds to clients while it runs. The listeners stay open afterwards.
    pub(super) fn serve_during<T>(&self, work: impl Future<Output = T>) -> T {
        let executor = Rc::new(LocalExecutor::new());
        let stop = StopSignal::new();
        let sockets = self.sockets.http().map(Listener::try_clone).collect::<Result<Vec<_>, _>>();
        let sockets = sockets.unwrap_or_else(|error| {
            log::warn!("cannot tell clients that this board is waiting to join: {error}");
            Vec::new()
        });
        let mut config = options::http_options(self.settings, None);
        config.limits.stop_timeout = STOP_TIMEOUT;
        let serving =
            http::serve(sockets, config, self.handler.clone(), executor.clone(), stop.clone().triggered());
        let serving = executor.spawn_boxed(serving);
        let result = async_io::block_on(executor.run(async {
            let result = work.await;
            stop.trigger();
            serving.await;
            result
        }));
        // The executor drops a cancelled task only when it runs it again. Such tasks hold sockets and the executor.
        while executor.try_tick() {}
        result
    }

    /// Sets the reason that clients and `systemctl status` show.
    pub(super) fn set_reason(&self, reason: &str) {
        self.handler.set_reason(reason);
        if self.notified_at.get().is_none_or(|at| at.elapsed() >= STATUS_INTERVAL) {
            self.notified_at.set(Some(Instant::now()));
            notify::waiting(&format!("waiting to join the cluster: {reason}"), START_TIMEOUT);
        }
    }
}
