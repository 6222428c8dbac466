//! Finds the `.local` names that this board's [standbys](crate::Instance::is_standby) leave to a
//! primary.
//!
//! A board without a standby never reads the catalog here. If the catalog cannot be read, the
//! standby is announced, because a name with two addresses is better than a name with none.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use async_io::Timer;
use solder_datadir::board;
use solder_member::Cluster;

use super::is_internal;
use super::plan::{LocalName, LocalNames};
use crate::{Catalog, Entry, Query};

/// Short compared with the 10 s for which clients cache a name.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Standbys<'a> {
    cluster: &'a Cluster,
    catalog: &'a Catalog,
}

impl<'a> Standbys<'a> {
    pub(super) fn new(cluster: &'a Cluster, catalog: &'a Catalog) -> Standbys<'a> {
        Standbys { cluster, catalog }
    }

    /// Returns the labels that have a standby on this board, and a usable primary on any board.
    pub(super) async fn idle(&self, names: &LocalNames) -> BTreeSet<String> {
        let mut idle = BTreeSet::new();
        for (label, name) in names {
            if name.has_standby() && Box::pin(self.has_primary(name)).await {
                idle.insert(label.clone());
            }
        }
        idle
    }

    /// Waits until the result of `idle` differs from `known`.
    pub(super) async fn changed(&self, names: &LocalNames, known: &BTreeSet<String>) {
        if !names.values().any(LocalName::has_standby) {
            return pending().await;
        }

        while self.idle(names).await == *known {
            Timer::after(POLL_INTERVAL).await;
        }
    }

    async fn has_primary(&self, name: &LocalName) -> bool {
        if !name.primary_addresses.is_empty() {
            return true;
        }

        let query =
            Query { service: Some(name.service.clone()), usable_only: true, ..Query::default() };
        let Ok(listing) = self.catalog.list(&query).await else { return false };

        let mut primaries = listing.entries.iter().filter(|entry| !entry.instance.is_standby());
        primaries.any(|entry| self.is_announced_elsewhere(entry))
    }

    /// A key that a client has written, a host name and an internal address get no `.local` name.
    fn is_announced_elsewhere(&self, entry: &Entry) -> bool {
        let mut others = self.cluster.named_members();
        others.remove(&self.cluster.id());
        let own_addresses = board::addresses();

        others.values().any(|board| **board == *entry.board)
            && entry.instance.addresses.iter().any(|&address| !is_internal(address, &own_addresses))
    }
}
