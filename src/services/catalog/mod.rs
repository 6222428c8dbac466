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
mod probes;
mod sources;
mod state;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use futures_lite::future::{or, zip};
use solder_base::key_limits::KeyProblem;
use solder_base::signal::{Signal, sleep_until};
use solder_base::types::Error;
use solder_cluster::member::Cluster;

use self::cache::{Cache, SharedState};
pub use self::entry::{Board, Drain, Entry, Listing, Query};
use self::probes::{PROBE_INTERVAL, Probes};
use super::drain::{DrainError, REASON_BYTES_MAX};

/// How often a waiter looks for changes while the cache is not loaded.
const UNCACHED_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The name prefix that selects all services.
const ALL_SERVICES: &str = "";

/// A name prefix that selects no service.
const NO_SERVICES: &str = "/";

pub struct Catalog {
    cluster: Cluster,
    cache: Cache,
    probes: Probes,
    /// Raised by every wait for a change.
    has_waiter: Signal,
}

impl Catalog {
    pub fn new(cluster: Cluster) -> Catalog {
        Catalog {
            cache: Cache::new(cluster.clone()),
            cluster,
            probes: Probes::default(),
            has_waiter: Signal::new(),
        }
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
    pub async fn list(&self, query: &Query) -> Result<Listing, Error> {
        let prefix = match &query.service {
            Some(service) => format!("{}/", service.to_ascii_lowercase()),
            None => ALL_SERVICES.to_owned(),
        };

        let state = self.cache.get(&prefix).await?;
        self.probe_if_cut_off(&state, query).await;
        Ok(state.borrow().list(query))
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
            state = self.cache.get(ALL_SERVICES).await?;
            self.probe_if_cut_off(&state, &query).await;
        } else {
            state = self.cache.get_without_loading(ALL_SERVICES).await?;
            self.apply_probes(&state);
        }

        let state = state.borrow();
        Ok((state.list(&query), state.sources().filter.problems.listed().to_vec()))
    }

    /// Returns the service with this name, or else the first service with this DNS label.
    pub async fn service_for_label(&self, label: &str) -> Result<Option<String>, Error> {
        // A name equals its label up to the first separator.
        let prefix = label.split('-').next().unwrap_or_default();

        let state = self.cache.get(prefix).await?;
        Ok(state.borrow().service_for_label(label))
    }

    /// Returns the members sorted by name, and the index of the whole catalog.
    pub async fn boards(&self) -> Result<(Vec<Board>, u64), Error> {
        let state = self.cache.get(NO_SERVICES).await?;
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
                Some(state) => {
                    self.probe_if_cut_off(&state, &query).await;
                    if was_current { None } else { Some(PROBE_INTERVAL) }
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
        let state = self.cache.get_without_loading(NO_SERVICES).await?;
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
        let state = self.cache.get(ALL_SERVICES).await?;
        let target = state.borrow().sources().drain_target(board, id)?;

        Ok(target.write(&self.cluster, reason).await?)
    }

    /// Probes a query's instances if this board does not receive the cluster's changes. Otherwise
    /// discards the results of earlier probes.
    async fn probe_if_cut_off(&self, state: &SharedState, query: &Query) {
        if !self.cluster.is_current() {
            let endpoints = state.borrow().endpoints(query);
            Box::pin(self.probes.refresh(&endpoints)).await;
        }

        self.apply_probes(state);
    }

    fn apply_probes(&self, state: &SharedState) {
        // The board may have reconnected during or since the probes.
        if self.cluster.is_current() {
            self.probes.clear();
        }
        self.cache.update(state, |state| state.set_unreachable(self.probes.unreachable()));
    }
}
