//! Closes connections that take too long. There is one *sweeper* for the whole server, because a
//! timer for every request would cost more than most requests do. It sleeps without a timer while
//! no connection has a timeout.

use std::cell::Cell;
use std::time::{Duration, Instant};

use solder_base::signal::{Signal, within};

use super::shared::ServerState;

/// When the sweeper makes its next pass.
pub(super) struct SweepSchedule {
    /// The sweeper's current sleep time. `None`: it sleeps until it is woken.
    interval_ms: Cell<Option<u64>>,
    wake: Signal,
}

impl SweepSchedule {
    pub(super) fn new() -> SweepSchedule {
        SweepSchedule { interval_ms: Cell::new(None), wake: Signal::new() }
    }

    /// Wakes the sweeper if it sleeps for longer than `interval_ms`.
    pub(super) fn run_within(&self, interval_ms: u64) {
        if self.interval_ms.get().is_none_or(|current_ms| interval_ms < current_ms) {
            self.wake.notify();
        }
    }

    async fn sleep(&self, interval_ms: Option<u64>) {
        self.interval_ms.set(interval_ms);
        match interval_ms {
            Some(interval_ms) => {
                within(Duration::from_millis(interval_ms), self.wake.notified()).await;
            }
            None => self.wake.notified().await,
        }
    }
}

/// The sweep interval that a connection with this timeout needs. It is a quarter of the timeout, so
/// a connection is closed after at most 1.5 times its timeout.
pub(super) fn sweep_interval_ms(timeout: Duration) -> u64 {
    u64::try_from(timeout.as_millis() / 4).unwrap_or(u64::MAX).max(1)
}

pub(super) async fn sweep(shared: &ServerState) {
    let start = Instant::now();
    loop {
        let now_ms = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
        let interval_ms = sweep_once(shared, now_ms);
        shared.sweeper.sleep(interval_ms).await;
    }
}

/// Closes the connections that have timed out. Returns the milliseconds until the next pass, or
/// `None` if no pass is needed.
fn sweep_once(shared: &ServerState, now_ms: u64) -> Option<u64> {
    let mut interval_ms = shared.shortage_interval_ms();
    for socket in shared.sockets.borrow().values() {
        let Some(timeout) = socket.phase().timeout(&shared.limits) else { continue };

        // A client that has not read its response gets less time while the server holds too much
        // unsent data.
        let is_contended = socket.has_unsent.get() && !shared.has_capacity();
        let allowed = if is_contended { timeout / shared.shortage_factor() } else { timeout };

        let is_expired = u128::from(socket.waited_ms(now_ms)) >= allowed.as_millis();
        if is_expired || socket.is_too_slow(now_ms, &shared.limits) {
            socket.abort();
        } else {
            let needed_ms = sweep_interval_ms(timeout);
            interval_ms = Some(interval_ms.unwrap_or(needed_ms).min(needed_ms));
        }
    }
    interval_ms
}
