//! Runs while this board cannot serve: tells clients and the service manager why, and makes sure
//! that no device output, such as a heater, is left on.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use async_io::Timer;
use futures_lite::{FutureExt as _, future};
use smol::{LocalExecutor, Task};
use solder_base::signal::within;
use solder_config::Settings;
use solder_http::Listener;

use super::component::{self, Components};
use super::signals::StopSignal;
use super::{Executor, Listeners, START_TIMEOUT, https, notify, options, watchdog};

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
    pub(super) components: Components,
    handler: Rc<solder_api::WaitingHandler>,
    reason: RefCell<String>,
}

impl<'a> WaitingServer<'a> {
    pub(super) fn new(
        sockets: &'a Listeners,
        settings: &'a Settings,
        components: Components,
    ) -> WaitingServer<'a> {
        let mut names = vec![settings.name.clone()];
        names.extend_from_slice(&settings.clients.advertise_client_urls);

        let handler = Rc::new(solder_api::WaitingHandler::new(names));
        let reason = RefCell::new("contacting the other boards".to_owned());
        WaitingServer { sockets, settings, components, handler, reason }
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
        let serving = self.spawn_http_server(&executor, &stop);
        let watchdog = executor.spawn(watchdog::run_while_waiting().boxed_local());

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

    /// Serves duplicates of the listeners until `stop` is triggered.
    fn spawn_http_server(&self, executor: &Executor, stop: &StopSignal) -> Task<()> {
        let listeners = match self.sockets.http().map(Listener::try_clone).collect() {
            Ok(listeners) => listeners,
            Err(error) => {
                log::warn!("cannot tell clients that this board is waiting to join: {error}");
                Vec::new()
            }
        };

        // Even an empty slot makes the HTTPS listeners reject plain HTTP.
        let certificate = https::slot_while_waiting(self.settings);
        let mut options = options::http_options(self.settings, Some(certificate));
        options.limits.stop_timeout = STOP_TIMEOUT;

        let frontend = solder_api::Frontend::Waiting(self.handler.clone());
        let stopped = stop.clone().triggered();
        let serving = frontend.into_server(options, executor.clone()).serve(listeners, stopped);
        executor.spawn(serving.boxed_local())
    }

    /// Retries until all outputs are safe or the wait ends. An attempt always finishes, so it
    /// cannot race the device agent, which starts after the wait.
    async fn make_outputs_safe(&self, stop: StopSignal) {
        let mut delay = STATUS_INTERVAL;
        loop {
            let wait_has_ended = within(delay, stop.clone().triggered()).await.is_some();
            if wait_has_ended {
                return;
            }

            let all_are_safe = component::make_safe(self.components, self.settings).await;
            if all_are_safe {
                return;
            }
            delay = (delay * 2).min(OUTPUT_RETRY_DELAY_MAX);
        }
    }
}
