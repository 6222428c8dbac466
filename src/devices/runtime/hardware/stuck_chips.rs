//! Keeps the inputs of an expander on a stuck bus from blocking the main thread.
//!
//! On such a bus, each transfer fails only after the driver's timeout of about a second. Sixteen
//! inputs would delay Raft and the timers of all outputs for sixteen seconds at every retry. So
//! after one slow failure, all inputs of that chip fail without a transfer for a while. Outputs are
//! always tried, because they may have to be switched off.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A chip that is merely unplugged fails within a few milliseconds.
const SLOW_TRANSFER: Duration = Duration::from_millis(200);

/// Limits the time that is lost to one chip to a few percent.
const PAUSE: Duration = Duration::from_secs(30);

/// Returns an error if the inputs of `chip` must not be accessed now.
pub(super) fn check(chip: &str) -> io::Result<()> {
    if stuck_chips().is_paused(chip, Instant::now()) {
        let message = "the expander's bus does not respond. Check its wiring for a short circuit";
        return Err(io::Error::new(io::ErrorKind::TimedOut, message));
    }
    Ok(())
}

/// Runs `transfer`, and pauses the inputs of `chip` if it fails slowly.
pub(super) fn observe<T, E>(chip: &str, transfer: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let started = Instant::now();
    transfer().inspect_err(|_| stuck_chips().record_failure(chip, started, Instant::now()))
}

fn stuck_chips() -> MutexGuard<'static, StuckChips> {
    static STUCK_CHIPS: Mutex<StuckChips> = Mutex::new(StuckChips::new());
    STUCK_CHIPS.lock().unwrap_or_else(PoisonError::into_inner)
}

struct StuckChips {
    paused_until: BTreeMap<String, Instant>,
}

impl StuckChips {
    const fn new() -> StuckChips {
        StuckChips { paused_until: BTreeMap::new() }
    }

    fn is_paused(&self, chip: &str, now: Instant) -> bool {
        self.paused_until.get(chip).is_some_and(|&until| now < until)
    }

    fn record_failure(&mut self, chip: &str, started: Instant, now: Instant) {
        if now - started >= SLOW_TRANSFER {
            self.paused_until.insert(chip.to_owned(), now + PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_failure_pauses_a_chip() {
        let started = Instant::now();
        let now = started + SLOW_TRANSFER;
        let mut chips = StuckChips::new();

        chips.record_failure("stuck", started, now);
        chips.record_failure("unplugged", now, now);

        assert!(chips.is_paused("stuck", now));
        assert!(!chips.is_paused("unplugged", now));
        assert!(!chips.is_paused("stuck", now + PAUSE));
    }
}
