//! Pings systemd's watchdog as long as the engine, WAL and store threads are making progress.

use std::time::Duration;

use async_io::Timer;
use solder_node::member::{self, Member};

use super::notify;

/// Returns immediately if no watchdog is configured.
pub(super) async fn run(member: Member) {
    let Some(interval) = notify::watchdog_interval() else { return };
    loop {
        Timer::after(interval).await;
        let liveness = member.health().liveness();
        match liveness.engine.max(liveness.log).max(liveness.store) {
            age if age <= stall_limit(interval) => notify::ping_watchdog(),
            age => {
                log::warn!("a thread has been unresponsive for {} s: {liveness:?}", age.as_secs())
            }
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
    interval * 4 / 3 + member::PING_INTERVAL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_threads_are_well_however_short_the_watchdog() {
        for seconds in [1, 30] {
            let interval = Duration::from_secs(seconds) / 2;
            assert!(stall_limit(interval) > member::PING_INTERVAL);
        }
        let (watchdog, interval) = (Duration::from_secs(30), Duration::from_secs(15));
        assert!(stall_limit(interval) < watchdog, "the unit's");
    }
}
