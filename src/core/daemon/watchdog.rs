//! Pings systemd's watchdog as long as the engine, WAL and store threads are making progress.

use std::time::Duration;

use async_io::Timer;
use solder_datadir::board::store_crashes;
use solder_member::Member;

use super::notify;

/// Returns immediately if no watchdog is configured.
pub(super) async fn run(member: Member) {
    let Some(interval) = notify::watchdog_interval() else { return };

    loop {
        Timer::after(interval).await;

        let liveness = member.health().liveness();
        let longest_stall = liveness.engine.max(liveness.log).max(liveness.store);

        // If the WAL thread hangs too, the disk is to blame instead of the database.
        let limit = stall_limit(interval);
        store_crashes::set_hung(
            liveness.store > limit && liveness.log.max(liveness.engine) <= limit,
        );

        if longest_stall <= limit {
            notify::ping_watchdog();
        } else {
            let seconds = longest_stall.as_secs();
            log::warn!("a thread has been unresponsive for {seconds} s: {liveness:?}");
        }
    }
}

/// Pings as long as the main thread is responsive. This is for a board that does not serve.
pub(super) async fn run_while_waiting() {
    let Some(interval) = notify::watchdog_interval() else { return };
    loop {
        notify::ping_watchdog();
        Timer::after(interval).await;
    }
}

/// How long a thread may show no progress. A worn SD card can stall for seconds, so this is two
/// thirds of the watchdog timeout, counted from when the thread was last probed.
fn stall_limit(interval: Duration) -> Duration {
    let watchdog_timeout = interval * 2;
    watchdog_timeout * 2 / 3 + solder_engine::PING_INTERVAL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_threads_never_count_as_stalled() {
        for seconds in [1, 30] {
            let interval = Duration::from_secs(seconds) / 2;
            assert!(stall_limit(interval) > solder_engine::PING_INTERVAL);
        }
    }

    #[test]
    fn stall_limit_is_below_the_timeout_of_the_systemd_unit() {
        let watchdog_timeout = Duration::from_secs(30);
        assert!(stall_limit(watchdog_timeout / 2) < watchdog_timeout);
    }
}
