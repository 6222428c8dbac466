//! Reports to clients why this board is waiting to join, and keeps extending the service manager's startup timeout.

use std::{
    cell::Cell,
    rc::Rc,
    time::{Duration, Instant},
};

use smol::LocalExecutor;

use super::{Doors, START_TIMEOUT, notify, options, signals::Stop};
use crate::{
    api,
    config::Settings,
    http::{self, Listener},
};

/// The minimum interval between status updates to the service manager. The reason may change with every attempt.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// The grace period for responses that are in flight when the wait ends.
const STOP_MAX: Duration = Duration::from_secs(1);

/// A temporary HTTP server on the client listeners that responds with the reason for the wait.
pub(super) struct Waiting<'a> {
    doors: &'a Doors,
    settings: &'a Settings,
    page: Rc<api::Waiting>,
    told_at: Cell<Option<Instant>>,
}

impl<'a> Waiting<'a> {
    pub(super) fn at(doors: &'a Doors, settings: &'a Settings) -> Waiting<'a> {
        let names = [settings.name.clone()].into_iter().chain(settings.advertise_client_urls.iter().cloned());
        let page = Rc::new(api::Waiting::new(names.collect()));
        Waiting { doors, settings, page, told_at: Cell::default() }
    }

    /// Blocks on `work`, and responds to clients while it runs. The listeners stay open afterwards.
    pub(super) fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let executor = Rc::new(LocalExecutor::new());
        let stop = Stop::new();
        let doors = self.doors.http().map(Listener::again).collect::<Result<Vec<_>, _>>();
        let doors = doors.unwrap_or_else(|error| {
            log::warn!("cannot tell clients that this board is waiting to join: {error}");
            Vec::new()
        });
        let mut open = options::http(self.settings, None);
        open.limits.stop_timeout = STOP_MAX;
        let serving = http::serve(doors, open, self.page.clone(), executor.clone(), stop.clone().asked());
        let serving = executor.spawn(serving);
        let done = async_io::block_on(executor.run(async {
            let done = work.await;
            stop.ask();
            serving.await;
            done
        }));
        // The executor drops a cancelled task only when it runs it again. Such tasks hold sockets and the executor.
        while executor.try_tick() {}
        done
    }

    /// Sets the reason that clients and `systemctl status` show.
    pub(super) fn say(&self, why: &str) {
        self.page.say(why);
        if self.told_at.get().is_none_or(|at| at.elapsed() >= TELL_EVERY) {
            self.told_at.set(Some(Instant::now()));
            notify::waiting(&format!("waiting to join the cluster: {why}"), START_TIMEOUT);
        }
    }
}
