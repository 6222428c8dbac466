//! Runs checks of the store and the WAL. The thread that finds damage starts the repair.

use std::rc::Rc;
use std::time::Instant;

use async_io::Timer;
use solder_base::types::Error;
use solder_mvcc::store::{CheckSource, SliceLimits};

use crate::engine::{Engine, EngineRequest, EngineState};
use crate::threads::store_thread::StoreJob;
use crate::threads::wal_thread::WalJob;

/// Requests wait while a slice is read: about 25 pages, which may be scattered over an SD card.
const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 1024, bytes: 64 << 10 };

/// A check of the disk pauses this many times as long as it reads.
const PAUSE_FACTOR: u32 = 3;

impl Engine {
    /// Checks the whole store. A check of the disk is paced, because nothing waits for it.
    pub(crate) async fn check_store(self: &Rc<Self>, source: CheckSource) -> Result<(), Error> {
        let ticket = self.scan(move |thread| Ok(thread.store().begin_check(source))).await?;
        loop {
            let slice = self.scan(move |thread| {
                let started = Instant::now();
                let has_passed = thread.store().continue_check(ticket, SLICE_LIMITS)?;
                if has_passed {
                    thread.on_verified()?;
                }
                Ok((has_passed, started.elapsed()))
            });

            let (has_passed, took) = slice.await?;
            if has_passed {
                self.workers.threads.wal.send(WalJob::StoreVerified);
                return Ok(());
            }
            if source == CheckSource::Disk {
                Timer::after(took * PAUSE_FACTOR).await;
            }
        }
    }

    pub(crate) async fn check_wal(&self) {
        let finished = || self.state().storage.repair.wal_checks;
        let before = finished();
        self.workers.threads.wal.send(WalJob::Check);
        self.wait_on_ticks(|| finished() > before).await;
    }

    pub(crate) fn count_storage_check(&self) {
        self.with_state(|state| state.metrics.storage_checks += 1);
    }

    pub(crate) fn clear_own_corrupt_alarm(&self) {
        self.with_state(EngineState::clear_own_corrupt_alarm);
        self.schedule_turn();
    }

    /// Lets the store delete its damaged database before the copy is complete.
    pub(crate) fn free_damaged_database(&self) {
        self.submit(EngineRequest::Store(StoreJob::FreeDamaged));
    }
}
