//! Runs while this board cannot serve: tells clients and the service manager why, and makes sure
//! that no output is left on.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future;
use smol::LocalExecutor;
use solder_base::signal::within;

use super::signals::StopSignal;
use super::{Listeners, START_TIMEOUT, devices, notify, options, watchdog};
use crate::api;
use crate::config::Settings;
use crate::http::{self, Listener};

/// How long a wait may delay the boot. Most joins are faster, so `systemctl start` still waits for
/// them. This is also the interval between status updates.
const STATUS_INTERVAL: Duration = Duration::from_secs(3);

/// The longest delay between two attempts to drive an output to its safe level.
const OUTPUT_RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// The grace period for responses that are in flight when the wait ends.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A temporary HTTP server on the client listeners that responds with the reason for the wait.
pub(super) struct WaitingServer<'a> {
    sockets: &'a Listeners,
    settings: &'a Settings,
    handler: Rc<api::WaitingHandler>,
    reason: RefCell<String>,
}

impl<'a> WaitingServer<'a> {
    pub(super) fn new(sockets: &'a Listeners, settings: &'a Settings) -> WaitingServer<'a> {
        let names = [settings.name.clone()]
            .into_iter()
            .chain(settings.clients.advertise_client_urls.iter().cloned());
        let handler = Rc::new(api::WaitingHandler::new(names.collect()));
        let reason = RefCell::new("contacting the other boards".to_owned());
        WaitingServer { sockets, settings, handler, reason }
    }

    /// Like `respond_during`, but also tells the service manager that the board is waiting to join.
    pub(super) fn serve_during<T>(&self, work: impl Future<Output = T>) -> T {
        let report_status = async {
            loop {
                Timer::after(STATUS_INTERVAL).await;
                notify::waiting(&format!("join the cluster: {}", self.reason.borrow()));
            }
        };
        let result = self.respond_during(future::or(work, report_status));

        // This also extends the watchdog's timeout, while the store is being opened.
        notify::extend_startup(START_TIMEOUT);
        result
    }

    /// Blocks on `work`, and responds to clients while it runs. The listeners stay open afterwards.
    pub(super) fn respond_during<T>(&self, work: impl Future<Output = T>) -> T {
        let executor = Rc::new(LocalExecutor::new());
        let stop = StopSignal::new();
        let sockets = self.sockets.http().map(Listener::try_clone).collect::<Result<Vec<_>, _>>();
        let sockets = sockets.unwrap_or_else(|error| {
            log::warn!("cannot tell clients that this board is waiting to join: {error}");
            Vec::new()
        });
        let mut config = options::http_options(self.settings, None);
        config.limits.stop_timeout = STOP_TIMEOUT;
        let serving = http::serve(
            sockets,
            config,
            self.handler.clone(),
            executor.clone(),
            stop.clone().triggered(),
        );
        let serving = executor.spawn(Box::pin(serving));
        let watchdog = executor.spawn(watchdog::run_while_waiting());

        let work = async {
            let result = work.await;
            stop.trigger();
            serving.await;
            result
        };
        let outputs = self.make_outputs_safe(stop.clone());
        let (result, ()) = async_io::block_on(executor.run(future::zip(work, outputs)));
        drop(watchdog);

        // The executor drops a cancelled task only when it runs it again. Such tasks hold sockets
        // and the executor.
        while executor.try_tick() {}
        result
    }

    /// Sets the reason that clients and `systemctl status` show.
    pub(super) fn set_reason(&self, reason: &str) {
        self.handler.set_reason(reason);
        self.reason.replace(reason.to_owned());
    }

    /// Retries until all outputs are safe. An attempt always finishes, so it cannot race the agent.
    async fn make_outputs_safe(&self, stop: StopSignal) {
        let mut delay = STATUS_INTERVAL;
        while within(delay, stop.clone().triggered()).await.is_none() {
            if devices::make_outputs_safe(self.settings).await {
                return;
            }
            delay = (delay * 2).min(OUTPUT_RETRY_DELAY_MAX);
        }
    }
}
