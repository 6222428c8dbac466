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
pub(in crate::member) struct Beat(Arc<Inner>);

struct Inner {
    since: Instant,
    moved_at_ms: AtomicU64,
}

impl Beat {
    pub(in crate::member) fn new() -> Beat {
        Beat(Arc::new(Inner { since: Instant::now(), moved_at_ms: AtomicU64::new(0) }))
    }

    pub(in crate::member) fn moved(&self) {
        self.0.moved_at_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    fn age(&self) -> Duration {
        Duration::from_millis(self.now_ms().saturating_sub(self.0.moved_at_ms.load(Ordering::Relaxed)))
    }

    fn now_ms(&self) -> u64 {
        self.0.since.elapsed().as_millis() as u64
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

pub(in crate::member) struct Beats {
    pub(in crate::member) engine: Beat,
    pub(in crate::member) log: Beat,
    pub(in crate::member) store: Beat,
}

impl Beats {
    pub(in crate::member) fn new() -> Beats {
        Beats { engine: Beat::new(), log: Beat::new(), store: Beat::new() }
    }

    pub(in crate::member) fn pulse(&self) -> Pulse {
        Pulse { engine: self.engine.age(), log: self.log.age(), store: self.store.age() }
    }
}
