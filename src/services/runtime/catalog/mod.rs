//! This board's view of all service instances in the cluster. DNS, the HTTP API and Consul's API
//! all read the same catalog, so they agree. It works without a leader.
//!
//! ```text
//!   keys, members --cache--> sources --> state --> Catalog::list, Catalog::changed
//!   probes, while cut off ------^
//! ```
//!
//! `sources` derives the entries, and `state` holds them with an index that grows at each change.
//! Both are pure. `cache` and `probes` do the I/O.

mod cache;
mod entry;
mod key_filter;
mod pool;
mod probes;
mod scope;
mod sources;
mod state;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use futures_lite::future::{or, zip};
use solder_base::key_limits::KeyProblem;
use solder_base::signal::{Signal, sleep_until};
use solder_base::types::Error;
use solder_member::Cluster;

use self::cache::{Cache, SharedState};
pub use self::entry::{Board, Drain, Entry, Listing, Query};
use self::pool::EntryPool;
use self::probes::{Endpoint, PROBE_INTERVAL, Probes};
use self::scope::Scope;
use super::budget::CatalogBudget;
use super::drain::{DrainError, REASON_BYTES_MAX};
use super::singletons::singleton_drain_target;

/// How often a waiter looks for changes while the cache is not loaded.
const UNCACHED_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub struct Catalog {
    cluster: Cluster,
    cache: Cache,
    pool: RefCell<EntryPool>,
    probes: Probes,
    /// Raised by every wait for a change.
    has_waiter: Signal,
}

impl Catalog {
    pub fn new(cluster: Cluster) -> Catalog {
        Catalog {
            cache: Cache::new(cluster.clone()),
            cluster,
            pool: RefCell::default(),
            probes: Probes::default(),
            has_waiter: Signal::new(),
        }
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Replaces the default budget. Call this before the first lookup.
    pub fn set_budget(&self, budget: CatalogBudget) {
        self.cache.budget.set(budget);
    }

    /// Keeps the catalog up to date for as long as the future is polled.
    pub async fn follow(&self) {
        zip(self.cache.follow(), self.follow_connection()).await;
    }

    /// Wakes the waiters when this board is cut off or reconnects, so that they start or stop
    /// probing.
    async fn follow_connection(&self) {
        self.has_waiter.notified().await;

        loop {
            self.cache.on_change.wake_all();
            let was_current = self.cluster.is_current();
            self.cluster.wait_on_ticks(|| self.cluster.is_current() != was_current).await;
        }
    }

    /// Returns the matching instances, including all changes that this board has applied.
    /// Fails if the service, or else the board or the cluster, has more than the budget allows.
    pub async fn list(&self, query: &Query) -> Result<Listing, Error> {
        let state = self.probed_state(query).await?;
        self.listing(&state, query)
    }

    /// Lists all instances, and the keys that cannot be used. Without `may_probe`, this starts
    /// neither a probe nor a watch, and a board that is cut off uses the results of its latest
    /// probes.
    pub async fn list_with_problems(
        &self,
        may_probe: bool,
    ) -> Result<(Listing, Vec<KeyProblem>), Error> {
        let query = Query::default();
        let state;
        if may_probe {
            state = self.probed_state(&query).await?;
        } else {
            state = self.cache.get_without_loading(Scope::AllServices).await?;
            self.apply_probes(&state);
        }

        let problems = state.borrow().sources().filter.problems.listed().to_vec();
        Ok((self.listing(&state, &query)?, problems))
    }

    /// Returns whether this board is cut off, and has reached a listed entry with a recent probe.
    pub fn has_responded(&self, entry: &Entry) -> bool {
        Endpoint::of_healthy(&entry.instance)
            .is_some_and(|endpoint| self.probes.has_reached(endpoint))
    }

    /// Returns the service with this name, or else the first service with this DNS label.
    pub async fn service_for_label(&self, label: &str) -> Result<Option<String>, Error> {
        let state = self.cache.get(Scope::Label(label)).await?;
        Ok(state.borrow().service_for_label(label))
    }

    /// Returns the members sorted by name, and the index of the whole catalog.
    pub async fn boards(&self) -> Result<(Vec<Board>, u64), Error> {
        let state = self.cache.get(Scope::NoServices).await?;
        self.cache.refresh_members(&state);
        let mut boards = state.borrow().sources().boards();

        // This board knows its own address, even if its peer URLs do not contain it.
        if let Some(own) = boards.iter_mut().find(|board| board.id == self.cluster.id())
            && own.addresses.is_empty()
        {
            own.addresses.extend(self.cluster.service_address());
        }

        Ok((boards, state.borrow().index(None)))
    }

    /// Waits until the index of a service differs from `index`. `None` stands for all services and
    /// boards. Cancel-safe.
    pub async fn changed(&self, service: Option<&str>, index: u64) {
        self.has_waiter.notify();
        let has_changed = || self.cache.index(service) != index;
        let query = Query { service: service.map(str::to_owned), ..Query::default() };

        while !has_changed() {
            let was_current = self.cluster.is_current();
            let poll_interval = match self.cache.loaded() {
                Some(state) if was_current => {
                    self.apply_probes(&state);
                    None
                }
                Some(state) => {
                    self.probe(state.clone(), &query).await;
                    self.apply_probes(&state);
                    Some(PROBE_INTERVAL)
                }
                None => Some(UNCACHED_POLL_INTERVAL),
            };

            let must_wake = || has_changed() || self.cluster.is_current() != was_current;
            let next_poll = poll_interval.map(|interval| Instant::now() + interval);
            or(self.cache.on_change.wait_until(must_wake), sleep_until(next_poll)).await;
        }
    }

    /// Waits until lookups include every write that the cluster had completed before this call.
    pub async fn catch_up(&self) -> Result<(), Error> {
        self.cluster.read_barrier().await?;
        self.cache.sync().await
    }

    /// Returns the drains of all boards and instances.
    pub async fn drains(&self) -> Result<Vec<Drain>, Error> {
        let state = self.cache.get_without_loading(Scope::NoServices).await?;
        Ok(state.borrow().sources().drains())
    }

    /// Drains an instance, or the whole board if there is no `id`. Without a reason, ends the
    /// drain.
    pub async fn set_drain(
        &self,
        board: &str,
        id: Option<&str>,
        reason: Option<&str>,
    ) -> Result<(), DrainError> {
        let reason = reason.map(str::trim);
        if reason
            .is_some_and(|text| text.len() > REASON_BYTES_MAX || text.contains(char::is_control))
        {
            return Err(DrainError::InvalidReason);
        }

        self.catch_up().await?;
        if let Some(target) = singleton_drain_target(&self.cluster, board, id).await? {
            return Ok(target.write(&self.cluster, reason).await?);
        }

        let state = self.cache.get(Scope::Board(board)).await?;
        let target = state.borrow().sources().drain_target(board, id)?;
        drop(state);

        Ok(target.write(&self.cluster, reason).await?)
    }

    fn listing(&self, state: &SharedState, query: &Query) -> Result<Listing, Error> {
        let mut listing = state.borrow().list(query);

        if self.cache.loaded().is_some() {
            self.pool.take();
        } else {
            let bytes_max = self.cache.budget.get().share_bytes();
            self.pool.borrow_mut().share(&mut listing.entries, bytes_max)?;
        }
        Ok(listing)
    }

    /// Returns a state that covers a query. If this board does not receive the cluster's changes,
    /// it first probes the query's instances.
    async fn probed_state(&self, query: &Query) -> Result<SharedState, Error> {
        let scope = Scope::of(query);
        let mut state = self.cache.get(scope).await?;
        if !self.cluster.is_current() {
            self.probe(state, query).await;
            state = self.cache.get(scope).await?;
        }

        self.apply_probes(&state);
        Ok(state)
    }

    /// Drops `state` before it waits, because without the cache each lookup has its own.
    async fn probe(&self, state: SharedState, query: &Query) {
        let endpoints = state.borrow().endpoints(query);
        drop(state);
        Box::pin(self.probes.refresh(&endpoints)).await;
    }

    fn apply_probes(&self, state: &SharedState) {
        // The board may have reconnected during or since the probes.
        if self.cluster.is_current() {
            self.probes.clear();
        }
        self.cache.update(state, |state| state.set_unreachable(self.probes.unreachable()));
    }
}
