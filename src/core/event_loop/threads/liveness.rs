//! Records when each thread last completed a *turn* (one iteration of its main loop), so that the
//! watchdog can detect a hung thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::write_timer::WriteTimer;

/// The time of one thread's most recent progress.
#[derive(Clone)]
pub struct ProgressClock {
    epoch: Instant,
    progress_at_ms: Arc<AtomicU64>,
}

impl ProgressClock {
    pub(crate) fn new() -> ProgressClock {
        ProgressClock { epoch: Instant::now(), progress_at_ms: Arc::default() }
    }

    pub(crate) fn record_progress(&self) {
        self.progress_at_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    fn age(&self) -> Duration {
        let now_ms = self.now_ms();
        let progress_at_ms = self.progress_at_ms.load(Ordering::Relaxed);
        Duration::from_millis(now_ms.saturating_sub(progress_at_ms))
    }

    fn now_ms(&self) -> u64 {
        self.epoch.elapsed().as_millis() as u64
    }
}

/// How long ago each thread completed a turn. Idle threads are pinged every few seconds, so a large
/// value means that the thread is hung.
#[derive(Clone, Copy, Debug)]
pub struct Liveness {
    pub engine: Duration,
    /// The WAL thread.
    pub log: Duration,
    pub store: Duration,
}

pub(crate) struct ProgressClocks {
    pub(crate) engine: ProgressClock,
    pub(crate) wal: ProgressClock,
    pub(crate) store: ProgressClock,
    pub(crate) wal_write: WriteTimer,
    pub(crate) flush_write: WriteTimer,
}

impl ProgressClocks {
    pub(crate) fn new() -> Self {
        Self {
            engine: ProgressClock::new(),
            wal: ProgressClock::new(),
            store: ProgressClock::new(),
            wal_write: WriteTimer::default(),
            flush_write: WriteTimer::default(),
        }
    }

    /// Returns when the oldest overdue write began.
    pub(crate) fn overdue_write(&self) -> Option<Instant> {
        [&self.wal_write, &self.flush_write].into_iter().filter_map(WriteTimer::overdue_write).min()
    }

    /// Keeps the watchdog from blaming the threads for a hung disk. A restart would stop the
    /// devices, and could not finish before the disk responds.
    pub(crate) fn excuse_storage_threads(&self) {
        self.wal.record_progress();
        self.store.record_progress();
    }

    pub(crate) fn snapshot(&self) -> Liveness {
        Liveness { engine: self.engine.age(), log: self.wal.age(), store: self.store.age() }
    }
}
