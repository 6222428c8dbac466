//! Times the write or sync that a thread is waiting for, so that the engine can detect a hung disk.
//! The duration of finished syncs cannot show that, because a hung disk finishes none.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use solder_base::types::{relaxed_deadline, test_variable};

/// A worn SD card can pause for a few seconds. By this time, clients have given up.
const HUNG_AFTER: Duration = Duration::from_secs(10);

/// A large write gets extra time at this rate, a quarter of the slowest class of SD cards.
const BYTES_PER_SECOND_MIN: u64 = 512 << 10;

#[derive(Clone, Copy)]
struct RunningWrite {
    started_at: Instant,
    bytes: u64,
}

/// The unfinished write of one thread.
#[derive(Clone, Default)]
pub struct WriteTimer(Arc<Mutex<Option<RunningWrite>>>);

impl WriteTimer {
    /// The thread begins to write about this many bytes.
    pub(super) fn start(&self, bytes: u64) {
        *self.lock() = Some(RunningWrite { started_at: Instant::now(), bytes });
    }

    pub(super) fn stop(&self) {
        *self.lock() = None;
    }

    /// Returns when the write began, if it is overdue.
    pub(super) fn overdue_write(&self) -> Option<Instant> {
        let RunningWrite { started_at, bytes } = (*self.lock())?;
        (started_at.elapsed() >= time_limit(bytes)).then_some(started_at)
    }

    fn lock(&self) -> MutexGuard<'_, Option<RunningWrite>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn time_limit(bytes: u64) -> Duration {
    match test_variable("SOLDER_TEST_HUNG_AFTER_MS").and_then(|text| text.parse().ok()) {
        Some(limit_ms) => Duration::from_millis(limit_ms),
        None => relaxed_deadline(HUNG_AFTER + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)),
    }
}
