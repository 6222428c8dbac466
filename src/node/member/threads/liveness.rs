//! Liveness of the threads, for the watchdog: when did each of them last complete a turn?

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// The time of one thread's most recent progress.
#[derive(Clone)]
pub(crate) struct Beat {
    since: Instant,
    moved_at_ms: Arc<AtomicU64>,
}

impl Beat {
    pub(crate) fn new() -> Beat {
        Beat { since: Instant::now(), moved_at_ms: Arc::default() }
    }

    pub(crate) fn moved(&self) {
        self.moved_at_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    fn age(&self) -> Duration {
        Duration::from_millis(self.now_ms().saturating_sub(self.moved_at_ms.load(Ordering::Relaxed)))
    }

    fn now_ms(&self) -> u64 {
        self.since.elapsed().as_millis() as u64
    }
}

/// How long ago each thread completed a turn. Idle threads are pinged every few seconds, so a large value means that
/// the thread is hung.
#[derive(Clone, Copy, Debug)]
pub struct Pulse {
    pub engine: Duration,
    pub log: Duration,
    pub store: Duration,
}

pub(crate) struct Beats {
    pub(crate) engine: Beat,
    pub(crate) log: Beat,
    pub(crate) store: Beat,
}

impl Beats {
    pub(crate) fn new() -> Beats {
        Beats { engine: Beat::new(), log: Beat::new(), store: Beat::new() }
    }

    pub(crate) fn pulse(&self) -> Pulse {
        Pulse { engine: self.engine.age(), log: self.log.age(), store: self.store.age() }
    }
}
