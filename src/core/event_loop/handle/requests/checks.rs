//! Runs checks of the store and the WAL, and computes the checksum of all keys for comparison with
//! other members. The thread that finds damage starts the repair.

use std::time::Instant;

use async_io::Timer;
use solder_base::types::{Error, Revision};
use solder_engine::storage::wal_worker::WalJob;
use solder_mvcc::store::{CheckSource, HashCursor, RevisionHash, SliceLimits, Store};

use crate::handle::EngineHandle;

/// Requests wait while a slice is read: about 25 pages, which may be scattered over an SD card.
const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 1024, bytes: 64 << 10 };

/// Small enough that applying never waits long. A slice keeps no records in memory.
const HASH_SLICE_LIMITS: SliceLimits = SliceLimits { rows: 2000, bytes: 1 << 20 };

/// A check of the disk pauses this many times as long as it reads.
const PAUSE_FACTOR: u32 = 3;

/// Reads all of the store or the WAL, in the background.
#[derive(Clone, Copy)]
pub struct StorageChecks<'a> {
    pub(super) engine: &'a EngineHandle,
}

impl StorageChecks<'_> {
    /// Checks the whole store. A check of the disk is paced, because nothing waits for it.
    pub async fn check_store(self, source: CheckSource) -> Result<(), Error> {
        let ticket = self.engine.scan(move |thread| Ok(thread.store().begin_check(source))).await?;
        loop {
            let slice = self.engine.scan(move |thread| {
                let started = Instant::now();
                let has_passed = thread.store().continue_check(ticket, SLICE_LIMITS)?;
                if has_passed {
                    thread.on_verified()?;
                }
                Ok((has_passed, started.elapsed()))
            });

            let (has_passed, took) = slice.await?;
            if has_passed {
                self.engine.workers.threads.wal.send(WalJob::StoreVerified);
                return Ok(());
            }
            if source == CheckSource::Disk {
                Timer::after(took * PAUSE_FACTOR).await;
            }
        }
    }

    pub async fn check_wal(self) {
        let finished = || self.engine.status().storage.wal_checks;
        let before = finished();
        self.engine.workers.threads.wal.send(WalJob::Check);
        self.engine.wait_on_ticks(|| finished() > before).await;
    }

    pub fn count(self) {
        self.engine.with_engine(|engine| engine.counters().storage_checks += 1);
    }

    /// The hash of all keys at `revision`, or at the current revision if it is 0.
    pub async fn hash_kv(self, revision: Revision) -> Result<RevisionHash, Error> {
        self.hash(move |store| store.hash_at(revision)).await
    }

    /// Like `hash_kv`, but also checks the whole store.
    pub async fn checked_hash_kv(self, revision: Revision) -> Result<RevisionHash, Error> {
        self.hash(move |store| store.checked_hash_at(revision)).await
    }

    /// Reads the keys in slices, so that writes can be applied in between. A *pin* keeps compaction
    /// from removing the revision in the meantime.
    async fn hash(
        self,
        start: impl FnOnce(&Store) -> Result<HashCursor, Error> + Send + 'static,
    ) -> Result<RevisionHash, Error> {
        let begin = self.engine.query_linearizable(move |store_worker| {
            let cursor = start(store_worker.store())?;
            let pin = store_worker.pin(cursor.pinned());
            Ok((cursor, pin))
        });
        let (mut cursor, mut pin) = begin.await?;

        // The cursor and the pin move to the store thread and back for each slice.
        loop {
            let read_next = self.engine.scan(move |store_worker| {
                store_worker.touch(&pin)?;
                let hash = store_worker.store().hash(&mut cursor, HASH_SLICE_LIMITS)?;
                Ok((cursor, pin, hash))
            });

            let hash;
            (cursor, pin, hash) = read_next.await?;
            if let Some(hash) = hash {
                return Ok(hash);
            }
        }
    }
}
