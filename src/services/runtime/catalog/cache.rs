//! Keeps a `CatalogState` in memory, and in step with this board's store.
//!
//! Nothing is loaded before the first lookup. `follow` then reads the keys and watches them. If the
//! store has too many instances, the cache is dropped and each lookup reads the store. A lookup
//! whose instances exceed the budget fails, so a result is never incomplete.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::{or, yield_now};
use smol::lock::Mutex;
use solder_base::signal::{Signal, returning, within};
use solder_base::types::{Error, Revision};
use solder_client::rpc::conditions::CATALOG_TOO_LARGE;
use solder_event_loop::{Waiters, WatchStream};
use solder_member::{Cluster, into_events};
use solder_mvcc::store::RecordRef;
use solder_mvcc::watch::WatchId;

use super::entry::Board;
use super::scope::Scope;
use super::sources::Sources;
use super::state::CatalogState;
use crate::budget::CatalogBudget;

/// Enough for a hundred boards with forty services each. Any client can write more.
const INSTANCES_MAX: usize = 4000;

/// The delay before loading the cache again after an error.
const RELOAD_DELAY: Duration = Duration::from_secs(30);

/// The shortest pause between attempts to read a store that is damaged or being copied.
const UNREADABLE_DELAY: Duration = Duration::from_secs(1);

/// How long a lookup waits for the cache to catch up. DNS clients wait longer than this.
const SYNC_TIMEOUT: Duration = Duration::from_secs(3);

/// After a read of all services has exceeded the budget, the next waits this many times as long as
/// the read took. Otherwise such reads would delay the lookups that can succeed.
const OVERFLOW_PAUSE_FACTOR: u32 = 4;

/// The ID of progress notifications. The watches of the ranges count from zero.
const PROGRESS_ID: WatchId = WatchId(-1);

pub(super) type SharedState = Rc<RefCell<CatalogState>>;

#[derive(Debug, thiserror::Error)]
enum CacheError {
    #[error("there are more than {INSTANCES_MAX} instances")]
    TooManyInstances,
    #[error(transparent)]
    Store(#[from] Error),
}

/// The last read of all services has exceeded the budget.
#[derive(Clone, Copy)]
struct Overflow {
    revision: u64,
    retry_at: Instant,
}

pub(super) struct Cache {
    cluster: Cluster,
    pub(super) budget: Cell<CatalogBudget>,
    overflow: Cell<Option<Overflow>>,
    state: RefCell<Option<SharedState>>,
    /// Raised by a lookup that finds the state missing or behind the store.
    wanted: Signal,
    /// Held while the store is read, so that a burst of lookups does not build many states at once.
    reading: Mutex<()>,
    /// How far the index of a dropped state was ahead of the revision. Later indexes add this.
    index_offset: Cell<u64>,
    /// Woken when the state has caught up with the store, or was dropped.
    on_sync: Waiters,
    /// Woken when an index may have changed.
    pub(super) on_change: Waiters,
}

impl Cache {
    pub(super) fn new(cluster: Cluster) -> Cache {
        Cache {
            cluster,
            budget: Cell::default(),
            overflow: Cell::new(None),
            state: RefCell::default(),
            wanted: Signal::new(),
            reading: Mutex::new(()),
            index_offset: Cell::new(0),
            on_sync: Waiters::default(),
            on_change: Waiters::default(),
        }
    }

    pub(super) fn loaded(&self) -> Option<SharedState> {
        self.state.borrow().clone()
    }

    /// The index of a service or of the whole catalog. Without a state, any write changes it.
    pub(super) fn index(&self, service: Option<&str>) -> u64 {
        match self.loaded() {
            Some(state) => state.borrow().index(service),
            None => self.store_revision() + self.index_offset.get(),
        }
    }

    /// Returns a state with what this board has applied. It covers at least `scope`.
    pub(super) async fn get(&self, scope: Scope<'_>) -> Result<SharedState, Error> {
        // A board that is catching up may be unable to read its store for minutes. Like a board
        // whose store is too slow, it responds with what it has.
        if self.cluster.is_current() {
            let _ = self.sync().await;
        }

        match self.loaded() {
            Some(state) => Ok(state),
            None => Box::pin(self.load_or_read(scope)).await,
        }
    }

    /// Like `get`, but reads the store instead of loading the cache, which would keep its memory
    /// and its watch from then on.
    pub(super) async fn get_without_loading(&self, scope: Scope<'_>) -> Result<SharedState, Error> {
        if self.loaded().is_some() {
            return self.get(scope).await;
        }

        let _reading = self.reading.lock().await;
        let (state, _) = self.read_store(scope).await?;
        Ok(state)
    }

    /// Waits until the state, if there is one, has all changes that this board has applied.
    pub(super) async fn sync(&self) -> Result<(), Error> {
        let revision = self.store_revision();
        let is_synced = || self.loaded().is_none_or(|state| state.borrow().revision() >= revision);
        if is_synced() {
            return Ok(());
        }

        // Writes to other keys do not wake `follow`.
        self.wanted.notify();
        within(SYNC_TIMEOUT, self.on_sync.wait_until(is_synced)).await.ok_or(Error::Timeout)
    }

    async fn load_or_read(&self, scope: Scope<'_>) -> Result<SharedState, Error> {
        // Let `follow` take the lock first, unless it is pausing after an error.
        self.wanted.notify();
        yield_now().await;

        let _reading = self.reading.lock().await;
        self.sync().await?;
        if let Some(state) = self.loaded() {
            return Ok(state);
        }

        let (state, _) = self.read_store(scope).await?;
        Ok(state)
    }

    async fn read_store(&self, scope: Scope<'_>) -> Result<(SharedState, Revision), Error> {
        match scope {
            Scope::AllServices => self.read_all().await,
            _ => self.read_state(scope).await,
        }
    }

    /// Reads all services, and reports whether they exceed the budget.
    async fn read_all(&self) -> Result<(SharedState, Revision), Error> {
        let revision = self.store_revision();
        let started_at = Instant::now();
        if self.overflow.get().is_some_and(|it| it.revision == revision || started_at < it.retry_at)
        {
            return Err(Error::CatalogTooLarge);
        }

        let result = self.read_state(Scope::AllServices).await;
        if let Err(Error::CatalogTooLarge) = result {
            let pause = RELOAD_DELAY.min(started_at.elapsed() * OVERFLOW_PAUSE_FACTOR);
            let overflow = Overflow { revision, retry_at: Instant::now() + pause };
            if self.overflow.replace(Some(overflow)).is_none() {
                self.report_overflow();
            }
        } else if result.is_ok() && self.overflow.take().is_some() {
            self.cluster.clear(CATALOG_TOO_LARGE);
        }
        result
    }

    fn report_overflow(&self) {
        let details = format!(
            "the cluster's services need more memory than {} allows, so this board can only look \
             them up by name",
            self.budget.get()
        );
        self.cluster.warn(CATALOG_TOO_LARGE.report(details));

        // `follow` keeps trying, so that the condition ends even if no client asks again.
        self.wanted.notify();
    }

    async fn read_state(&self, scope: Scope<'_>) -> Result<(SharedState, Revision), Error> {
        let (sources, revision) = loop {
            match self.read_sources(scope).await {
                // The revision was compacted between two ranges.
                Err(Error::Compacted(_)) => {}
                result => break result?,
            }
        };

        let read_at = revision.0.unsigned_abs();
        let state = CatalogState::new(sources, read_at, read_at + self.index_offset.get());
        Ok((Rc::new(RefCell::new(state)), revision))
    }

    async fn read_sources(&self, scope: Scope<'_>) -> Result<(Sources, Revision), Error> {
        let mut sources = Sources::new(self.members(), self.budget.get().share_bytes());
        let mut revision = Revision(0);

        for range in scope.ranges() {
            let mut apply = |record: RecordRef<'_>| {
                if !sources.is_full() && scope.includes(record.key, &sources.members) {
                    sources.apply(&record.into());
                }
            };
            revision = self.cluster.scan(range, revision, &mut apply).await?;

            if sources.is_full() {
                return Err(Error::CatalogTooLarge);
            }
        }
        Ok((sources, revision))
    }

    /// Changes a state, and wakes the waiters if that has changed its index.
    pub(super) fn update(&self, state: &SharedState, change: impl FnOnce(&mut CatalogState)) {
        let mut state = state.borrow_mut();
        let previous = state.index(None);
        change(&mut state);

        if state.index(None) != previous {
            self.on_change.wake_all();
        }
    }

    pub(super) fn refresh_members(&self, state: &SharedState) {
        self.update(state, |state| state.set_members(self.members()));
    }

    /// Returns the members by name. A member that has never started has no name, and is left out.
    fn members(&self) -> Vec<Board> {
        let mut boards: Vec<_> = self.cluster.members().into_iter().map(Board::from).collect();
        boards.retain(|board| !board.name.is_empty());
        boards.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        boards
    }

    fn store_revision(&self) -> u64 {
        self.cluster.revision().0.unsigned_abs()
    }

    /// Loads the state when it is wanted, and keeps it up to date.
    pub(super) async fn follow(&self) {
        loop {
            self.wanted.notified().await;
            let result = Box::pin(self.load_and_watch()).await;
            if let Err(CacheError::Store(Error::Corrupt | Error::NotReady)) = result {
                // Meanwhile, lookups use the last state, as on a board that is cut off.
                Timer::after(UNREADABLE_DELAY).await;
                self.cluster.wait_current(true).await;
                self.unload();
                continue;
            }
            self.unload();

            match result {
                Ok(()) => continue,
                Err(CacheError::Store(Error::CatalogTooLarge)) => self.wanted.notify(),
                Err(error) => log::warn!("cannot cache the services in memory: {error}"),
            }
            Timer::after(RELOAD_DELAY).await;
        }
    }

    /// Returns `Ok` if the keys must be read again, as after a compaction that the watch has
    /// missed.
    async fn load_and_watch(&self) -> Result<(), CacheError> {
        let (state, mut changes) = self.load().await?;
        let mut members_hash = self.cluster.members_hash();

        while state.borrow().size() <= INSTANCES_MAX {
            let members_changed =
                self.cluster.wait_on_ticks(|| self.cluster.members_hash() != members_hash);
            let other_work = or(self.wanted.notified(), members_changed);
            or(changes.ready(), returning(other_work, Ok(()))).await?;

            // Only this loop runs meanwhile, so it ends with the events that are in memory.
            while let Some(message) = changes.take() {
                let Some(events) = into_events(message.payload) else { return Ok(()) };
                for event in &events {
                    state.borrow_mut().apply(&event.record);
                }
            }

            if state.borrow().sources().is_full() {
                return Err(Error::CatalogTooLarge.into());
            }
            if state.borrow().sources().filter.is_outdated {
                return Ok(());
            }
            if self.cluster.members_hash() != members_hash {
                members_hash = self.cluster.members_hash();
                self.refresh_members(&state);
            }
            if let Some(revision) = changes.synced() {
                self.update(&state, |state| state.commit(revision.0.unsigned_abs()));
                self.on_sync.wake_all();
            } else {
                // The history still to be read may have no event that wakes this loop.
                changes.request_progress(PROGRESS_ID);
            }
            yield_now().await;
        }

        Err(CacheError::TooManyInstances)
    }

    async fn load(&self) -> Result<(SharedState, WatchStream), Error> {
        let _reading = self.reading.lock().await;
        let (state, revision) = self.read_store(Scope::AllServices).await?;

        self.state.replace(Some(state.clone()));
        self.on_change.wake_all();
        Ok((state, self.cluster.watch_ranges(&Scope::AllServices.ranges(), revision)))
    }

    fn unload(&self) {
        let Some(state) = self.state.take() else { return };

        let next_index = state.borrow().index(None) + 1;
        self.index_offset.set(next_index.saturating_sub(self.store_revision()));
        self.on_sync.wake_all();
        self.on_change.wake_all();
    }
}
