//! The endpoints of a client, which of them is *current*, and the idle connections to that one.
//!
//! The first endpoints were *given* by the program. The others were *learned* from the cluster, and
//! change with it.

use std::sync::Arc;

use super::Endpoint;
use super::connection::Connection;

/// A board serves few connections, so most of them are closed after a burst of concurrent calls.
pub(super) const IDLE_CONNECTIONS_MAX: usize = 4;

pub(crate) struct Pool {
    /// Two endpoints can have the same URL and different addresses, so the pointer identifies each.
    endpoints: Vec<Arc<Endpoint>>,
    given_count: usize,
    /// The index of the endpoint to try first, normally the one that responded last.
    current: usize,
    /// How often `current` has changed.
    failovers: u64,
    idle: Vec<Connection>,
}

impl Pool {
    pub(super) fn new(given: &[Endpoint]) -> Pool {
        let endpoints = given.iter().cloned().map(Arc::new).collect();
        Pool { endpoints, given_count: given.len(), current: 0, failovers: 0, idle: Vec::new() }
    }

    pub(super) fn current(&self) -> &Arc<Endpoint> {
        &self.endpoints[self.current]
    }

    pub(crate) fn failovers(&self) -> u64 {
        self.failovers
    }

    pub(super) fn all(&self) -> &[Arc<Endpoint>] {
        &self.endpoints
    }

    pub(super) fn given(&self) -> &[Arc<Endpoint>] {
        &self.endpoints[..self.given_count]
    }

    /// All endpoints in the order in which a call tries them.
    pub(super) fn in_turn(&self) -> Vec<Arc<Endpoint>> {
        let (before, from_current) = self.endpoints.split_at(self.current);
        [from_current, before].concat()
    }

    /// Makes this endpoint current, if the pool still has it.
    pub(super) fn select(&mut self, endpoint: &Arc<Endpoint>) {
        if let Some(index) = self.position(endpoint)
            && index != self.current
        {
            self.current = index;
            self.failovers += 1;
            self.idle.clear();
        }
    }

    /// Fails over from this endpoint to the next. Concurrent calls fail at the same endpoint, so
    /// only the first of them has an effect.
    pub(super) fn leave(&mut self, endpoint: &Arc<Endpoint>) {
        if Arc::ptr_eq(endpoint, self.current()) {
            let next = self.endpoints[(self.current + 1) % self.endpoints.len()].clone();
            self.select(&next);
            self.idle.clear();
        }
    }

    /// Replaces the learned endpoints. The current endpoint stays in any case.
    pub(super) fn set_learned(&mut self, learned: Vec<Arc<Endpoint>>) {
        let current = self.current().clone();
        self.endpoints.truncate(self.given_count);
        self.endpoints.extend(learned);

        self.current = self.position(&current).unwrap_or_else(|| {
            self.endpoints.push(current);
            self.endpoints.len() - 1
        });
    }

    fn position(&self, endpoint: &Arc<Endpoint>) -> Option<usize> {
        self.endpoints.iter().position(|known| Arc::ptr_eq(known, endpoint))
    }

    /// Returns an idle connection to this endpoint. Closes connections that cannot be reused.
    pub(super) fn take_idle(&mut self, endpoint: &Arc<Endpoint>) -> Option<Connection> {
        if !Arc::ptr_eq(endpoint, self.current()) {
            return None;
        }

        while let Some(mut connection) = self.idle.pop() {
            if connection.can_reuse() {
                return Some(connection);
            }
        }
        None
    }

    /// Keeps a connection for a later call, unless the client has failed over in the meantime.
    pub(super) fn keep_idle(&mut self, connection: Connection) {
        let is_current = Arc::ptr_eq(&connection.endpoint, self.current());
        if is_current && self.idle.len() < IDLE_CONNECTIONS_MAX {
            self.idle.push(connection);
        }
    }
}
