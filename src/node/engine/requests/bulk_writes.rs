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
//! This only schedules writes, and never rejects one. Each member schedules its own clients' writes.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::budget::{Budget, BudgetPermit};
use solder_base::signal::within;
use solder_base::types::Error;

use crate::engine::Engine;
use crate::threads::flush_scheduler::has_space_for_bulk_write;

/// Enough to keep a Wi-Fi link or an SD card busy. A larger write is in flight alone.
const IN_FLIGHT_BYTES_MAX: usize = 512 << 10;

/// On a slow disk, a pause as long as the write would halve the rate of bulk writes.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A write that has waited this long is proposed anyway. It then gets the usual error if there is
/// no leader, or if the disk is full.
const WAIT_MAX: Duration = Duration::from_secs(2);

pub(in crate::engine) struct BulkWrites {
    in_flight: Rc<Budget>,
    paused_until: Cell<Instant>,
}

impl BulkWrites {
    pub(in crate::engine) fn new() -> BulkWrites {
        let in_flight = Budget::new(IN_FLIGHT_BYTES_MAX);
        BulkWrites { in_flight, paused_until: Cell::new(Instant::now()) }
    }

    fn extend_pause(&self, pause: Duration) {
        let pause_start = self.paused_until.get().max(Instant::now());
        self.paused_until.set(pause_start + pause);
    }
}

impl Engine {
    /// Runs `write`, which proposes a command of this size, when its turn has come.
    pub(super) async fn schedule_bulk_write<T>(
        &self,
        bytes: usize,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let permit = within(WAIT_MAX, self.wait_for_bulk_turn(bytes)).await;
        self.check_serving()?;
        if permit.is_none() {
            return write.await;
        }

        let started = Instant::now();
        let result = write.await;
        self.budgets.bulk_writes.extend_pause(pause_after(bytes, started.elapsed()));
        result
    }

    async fn wait_for_bulk_turn(&self, bytes: usize) -> BudgetPermit {
        let BulkWrites { in_flight, paused_until } = &self.budgets.bulk_writes;
        let permit = in_flight.acquire(bytes).await;
        Timer::at(paused_until.get()).await;

        let max_bytes = self.options.storage.store.pending_bytes_max;
        let has_space = || {
            let pending_bytes = self.core().storage.quota.pending_bytes();
            has_space_for_bulk_write(max_bytes, pending_bytes, in_flight.used() as u64)
        };
        self.wait_until(has_space).await;
        permit
    }
}

/// Writes that fill `IN_FLIGHT_BYTES_MAX` together cause a pause as long as they took.
fn pause_after(bytes: usize, took: Duration) -> Duration {
    let share = bytes.min(IN_FLIGHT_BYTES_MAX) as f64 / IN_FLIGHT_BYTES_MAX as f64;
    took.min(PAUSE_MAX).mul_f64(share)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_write_up_to_a_limit() {
        let took = Duration::from_millis(16);

        assert_eq!(pause_after(IN_FLIGHT_BYTES_MAX / 4, took), took / 4);
        assert_eq!(pause_after(IN_FLIGHT_BYTES_MAX * 4, took), took);
        assert_eq!(pause_after(IN_FLIGHT_BYTES_MAX, Duration::from_secs(7)), PAUSE_MAX);
    }
}
