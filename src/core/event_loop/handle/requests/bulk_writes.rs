//! Holds back *bulk writes*, commands of `BULK_WRITE_BYTES` or more, so that they do not delay
//! other requests.
//!
//! The log is replicated, synced and applied in order. Once a write is in the log, every later
//! write and every linearizable read has to wait for it. So bulk writes wait outside the log until:
//!
//! 1. Few bytes of other bulk writes are in flight.
//! 2. The pause after those writes has ended. A device command needs several writes in a row, which
//!    would otherwise each wait for a bulk write.
//! 3. The store can apply the write without throttling, which would slow down all clients.
//!
//! This only schedules writes, and never rejects one. Each member schedules its own clients'
//! writes.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::budget::{Budget, BudgetPermit};
use solder_base::signal::within;
use solder_base::types::Error;
use solder_engine::storage::flush_scheduler::has_space_for_bulk_write;

use crate::handle::EngineHandle;

/// Enough to keep a Wi-Fi link or an SD card busy. A larger write is in flight alone.
const IN_FLIGHT_BYTES_MAX: usize = 512 << 10;

/// The pause is as long as the writes took, or this many times as long if other clients write too.
const CONTENDED_PAUSE_FACTOR: u32 = 4;

/// On a slow disk, a pause as long as the write would halve the rate of bulk writes.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A write that has waited this long is proposed anyway. It then gets the usual error if there is
/// no leader, or if the disk is full.
const WAIT_MAX: Duration = Duration::from_secs(2);

pub(in crate::handle) struct BulkWrites {
    in_flight: Rc<Budget>,
    paused_until: Cell<Instant>,
    /// `StorageState::small_entries` when the previous bulk write ended.
    small_entries: Cell<u64>,
}

impl BulkWrites {
    pub(in crate::handle) fn new() -> BulkWrites {
        let in_flight = Budget::new(IN_FLIGHT_BYTES_MAX);
        BulkWrites {
            in_flight,
            paused_until: Cell::new(Instant::now()),
            small_entries: Cell::new(0),
        }
    }

    /// Returns a finished write's part of the pause. Writes that were in flight together share it.
    fn next_pause(&self, bytes: usize, took: Duration, small_entries: u64) -> Duration {
        let is_contended = self.small_entries.replace(small_entries) != small_entries;
        let pause = if is_contended { took * CONTENDED_PAUSE_FACTOR } else { took };

        let share = bytes.min(IN_FLIGHT_BYTES_MAX) as f64 / IN_FLIGHT_BYTES_MAX as f64;
        pause.min(PAUSE_MAX).mul_f64(share)
    }

    fn extend_pause(&self, pause: Duration) {
        let pause_start = self.paused_until.get().max(Instant::now());
        self.paused_until.set(pause_start + pause);
    }

    /// Runs `write`, which proposes a command of this size, when its turn has come.
    pub(super) async fn schedule<T>(
        &self,
        engine: &EngineHandle,
        bytes: usize,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let permit = within(WAIT_MAX, self.wait_for_turn(engine, bytes)).await;
        engine.check_serving()?;
        if permit.is_none() {
            return write.await;
        }

        let started = Instant::now();
        let result = write.await;

        let pause =
            self.next_pause(bytes, started.elapsed(), engine.status().storage.small_entries);
        self.extend_pause(pause);
        result
    }

    async fn wait_for_turn(&self, engine: &EngineHandle, bytes: usize) -> BudgetPermit {
        let BulkWrites { in_flight, paused_until, .. } = self;
        let permit = in_flight.acquire(bytes).await;
        Timer::at(paused_until.get()).await;

        let max_bytes = engine.options.storage.store.pending_bytes_max;
        let has_space = || {
            let pending_bytes = engine.status().storage.pending_bytes;
            has_space_for_bulk_write(max_bytes, pending_bytes, in_flight.used() as u64)
        };
        engine.wait_until(has_space).await;
        permit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOOK: Duration = Duration::from_millis(8);
    const NO_SMALL_ENTRIES: u64 = 0;

    #[test]
    fn the_pause_grows_with_the_write_up_to_a_limit() {
        let writes = BulkWrites::new();
        let pause = |bytes, took| writes.next_pause(bytes, took, NO_SMALL_ENTRIES);

        assert_eq!(pause(IN_FLIGHT_BYTES_MAX / 4, TOOK), TOOK / 4);
        assert_eq!(pause(IN_FLIGHT_BYTES_MAX * 4, TOOK), TOOK);
        assert_eq!(pause(IN_FLIGHT_BYTES_MAX, Duration::from_secs(7)), PAUSE_MAX);
    }

    #[test]
    fn the_pause_is_longer_only_while_other_clients_write() {
        let writes = BulkWrites::new();
        let pause = |small_entries| writes.next_pause(IN_FLIGHT_BYTES_MAX, TOOK, small_entries);

        assert_eq!(pause(5), TOOK * CONTENDED_PAUSE_FACTOR);
        assert_eq!(pause(5), TOOK);
        assert_eq!(pause(6), TOOK * CONTENDED_PAUSE_FACTOR);
    }
}
