//! Closes connections that take too long. There is one sweeper for the whole server, because a
//! timer for every request would cost more than most requests do. It sleeps without a timer while
//! no connection has a timeout.

use std::time::{Duration, Instant};

use solder_base::signal::within;

use super::shared::{ServerState, sweep_interval_ms};

pub(super) async fn sweep(shared: &ServerState) {
    let start = Instant::now();
    loop {
        let now_ms = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
        let interval_ms = sweep_once(shared, now_ms);
        shared.sweep_after_ms.set(interval_ms);
        match interval_ms {
            u64::MAX => shared.sweep_now.notified().await,
            _ => _ = within(Duration::from_millis(interval_ms), shared.sweep_now.notified()).await,
        }
    }
}

/// Closes the connections that have timed out. Returns the milliseconds until the next pass.
fn sweep_once(shared: &ServerState, now_ms: u64) -> u64 {
    let mut interval_ms = shared.shortage_interval_ms();
    for socket in shared.sockets.borrow().values() {
        let Some(timeout) = socket.phase().timeout(&shared.limits) else { continue };
        // A client that has not read its response gets less time while the server holds too much
        // unsent data.
        let is_contended = socket.has_unsent.get() && !shared.has_capacity();
        let timeout = if is_contended { timeout / shared.shortage_factor() } else { timeout };
        let is_expired = u128::from(socket.waited_ms(now_ms)) >= timeout.as_millis();
        if is_expired || socket.is_too_slow(now_ms, &shared.limits) {
            socket.abort();
        } else {
            interval_ms = interval_ms.min(sweep_interval_ms(socket.phase(), &shared.limits));
        }
    }
    interval_ms
}
