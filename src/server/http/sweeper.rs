//! Closes connections that take too long. There is one sweeper for the whole server, because a timer for every request would
//! cost more than most requests do. It sleeps without a timer while no connection has a timeout.

use std::time::{Duration, Instant};

use solder_base::signal::within;

use super::shared::{Shared, sweep_step_ms};

pub(super) async fn sweep(shared: &Shared) {
    let start = Instant::now();
    loop {
        let now_ms = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
        let step_ms = sweep_once(shared, now_ms);
        shared.sweep_after_ms.set(step_ms);
        match step_ms {
            u64::MAX => shared.sweep_now.raised().await,
            _ => _ = within(Duration::from_millis(step_ms), shared.sweep_now.raised()).await,
        }
    }
}

/// Closes the connections that have timed out. Returns the milliseconds until the next pass.
fn sweep_once(shared: &Shared, now_ms: u64) -> u64 {
    let mut step_ms = shared.shortage_step_ms();
    for link in shared.links.borrow().values() {
        let Some(timeout) = link.phase().timeout(&shared.limits) else { continue };
        let is_wanted = link.has_rest.get() && !shared.has_room();
        let timeout = if is_wanted { timeout / shared.shortage_factor() } else { timeout };
        let is_expired = u128::from(link.waited_ms(now_ms)) >= timeout.as_millis();
        if is_expired || link.is_too_slow(now_ms, &shared.limits) {
            link.cut();
        } else {
            step_ms = step_ms.min(sweep_step_ms(link.phase(), &shared.limits));
        }
    }
    step_ms
}
