//! Background tasks that look for damage, and do the parts of a repair that need timers or peers.
//!
//! The database, the WAL and the keys are checked after each start, and about once a day. Backups,
//! defragmentations, transfers and some compactions check the database too. A damaged page can crash
//! the server before a check finds it, and the repair then begins after the restart.

use std::time::Duration;

use async_io::Timer;
use futures_lite::FutureExt as _;
use solder_base::blocking::unblock;
use solder_base::types::{AlarmKind, scaled_timeout};
use solder_datadir::board::store_crashes;
use solder_engine::Control;
use solder_mvcc::store::CheckSource;

use crate::Member;

const CHECK_INTERVAL: Duration = Duration::from_hours(24);
const HOUR: Duration = Duration::from_hours(1);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Each attempt to save a file can wear a failing disk.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(5);

impl Member {
    pub(super) async fn maintain_storage(&self) {
        self.check_storage()
            .or(self.follow_repairs())
            .or(self.retry_failed_saves())
            .or(self.count_down_repair_warning())
            .await;
    }

    async fn check_storage(&self) {
        // Startup has just read the WAL and the small files from the disk.
        self.wait_replayed().await;
        self.check_store_until_intact().await;

        loop {
            self.engine.checks().count();
            Timer::after(scaled_timeout(CHECK_INTERVAL)).await;

            if let Err(error) = self.certificates().check_files().await {
                log::warn!("cannot check this board's identity and keys: {error}");
            }
            // The WAL's repair relies on the store, so the store comes first.
            self.check_store_until_intact().await;
            self.engine.checks().check_wal().await;

            let data_dir = self.engine.options().data_dir.clone();
            unblock(move || store_crashes::forget(&data_dir)).await;
        }
    }

    async fn check_store_until_intact(&self) {
        while self.engine.checks().check_store(CheckSource::Disk).await.is_err() {
            Timer::after(RETRY_DELAY).await;
        }
    }

    /// Saves the repairs of small files, and clears this member's alarm once its store is replaced.
    async fn follow_repairs(&self) {
        loop {
            let repairs = self.engine.repairs().clone();
            let record = repairs.get();
            let has_alarm =
                self.engine.read(|engine| engine.has_alarm(self.id(), AlarmKind::Corrupt));
            if record.clears_alarm && (has_alarm || self.engine.status().is_repairing()) {
                self.engine.control(Control::ClearOwnCorruptAlarm);
                Timer::after(RETRY_DELAY).await;
                continue;
            }

            if record.clears_alarm {
                repairs.update(|record| record.clears_alarm = false);
            }
            if record.repairs > 0 {
                unblock(move || repairs.save()).await;
            }
            self.engine.wait_on_ticks(|| self.engine.repairs().get() != record).await;
        }
    }

    /// Saves the small files that a full or failing disk has rejected, once it accepts them.
    async fn retry_failed_saves(&self) {
        loop {
            self.engine.wait_on_ticks(|| !self.engine.unsaved_files().is_empty()).await;
            Timer::after(scaled_timeout(SAVE_RETRY_DELAY)).await;

            for file in self.engine.unsaved_files() {
                if let Err(error) = unblock(move || file.save()).await {
                    log::debug!("{error}");
                }
            }
        }
    }

    /// Counts the hours of uptime since a repair.
    async fn count_down_repair_warning(&self) {
        loop {
            let repairs = self.engine.repairs().clone();
            let count = repairs.get().repairs;
            Timer::after(HOUR).await;

            repairs.update(|record| {
                if record.repairs == count {
                    record.warning_hours_left = record.warning_hours_left.saturating_sub(1);
                }
            });
            unblock(move || repairs.save()).await;
        }
    }
}
