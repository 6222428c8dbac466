//! Finds out in which address families other boards may publish this board's `.local` names.
//!
//! A board tells clients that `web.local` has no IPv6 address only if no instance of `web` has one.
//! An unhealthy instance counts, because it may recover at any moment. So does the registration of
//! an offline board, which may only be cut off from the cluster.
//!
//! This reads the store, because the catalog would keep all instances in memory.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_base::signal::{Signal, returning};
use solder_base::system::host_name;
use solder_base::types::{Error, KeyRange, Revision};
use solder_event_loop::WatchStream;
use solder_mdns::Family;
use solder_member::{Cluster, into_events};
use solder_mvcc::store::RecordRef;

use super::plan::LocalNames;
use crate::names::REGISTRATION_PREFIXES;
use crate::{Instance, SERVICES_PREFIX, dns_label, parse_instance_key, parse_registration_key};

/// Changes within this time share one read. A board takes longer to check a new name for conflicts.
const READ_DELAY: Duration = Duration::from_millis(400);

type FamiliesByLabel = BTreeMap<String, BTreeSet<Family>>;

pub(super) struct FamiliesElsewhere<'a> {
    cluster: &'a Cluster,
    labels: RefCell<BTreeSet<String>>,
    labels_changed: Signal,
    known: RefCell<FamiliesByLabel>,
    pub(super) changed: Signal,
}

impl<'a> FamiliesElsewhere<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> FamiliesElsewhere<'a> {
        FamiliesElsewhere {
            cluster,
            labels: RefCell::default(),
            labels_changed: Signal::new(),
            known: RefCell::default(),
            changed: Signal::new(),
        }
    }

    /// Replaces the names to follow.
    pub(super) fn track(&self, names: &LocalNames) {
        if self.labels.borrow().iter().ne(names.keys()) {
            self.labels.replace(names.keys().cloned().collect());
            self.known.borrow_mut().retain(|label, _| names.contains_key(label));
            self.labels_changed.notify();
        }
    }

    /// Returns both families for a label about which nothing is known.
    pub(super) fn of(&self, label: &str) -> BTreeSet<Family> {
        self.known.borrow().get(label).cloned().unwrap_or_else(|| [Family::V4, Family::V6].into())
    }

    /// Keeps the families up to date for as long as the future is polled.
    pub(super) async fn follow(&self) {
        loop {
            while self.labels.borrow().is_empty() {
                self.labels_changed.notified().await;
            }

            Timer::after(READ_DELAY).await;
            if let Err(error) = Box::pin(self.read_and_watch()).await {
                log::debug!("cannot read the addresses of other boards' services: {error}");
                self.set(FamiliesByLabel::new());
            }
        }
    }

    /// Returns when the keys must be read again.
    async fn read_and_watch(&self) -> Result<(), Error> {
        let prefixes = REGISTRATION_PREFIXES.into_iter().chain([SERVICES_PREFIX]);
        let ranges: Vec<_> = prefixes.map(|prefix| KeyRange::prefix(prefix.as_bytes())).collect();

        let (families, revision) = self.read(&ranges).await?;
        self.set(families);

        let changes = self.cluster.watch_ranges(&ranges, revision);
        or(returning(self.labels_changed.notified(), Ok(())), self.wait_for_change(changes)).await
    }

    async fn read(&self, ranges: &[KeyRange]) -> Result<(FamiliesByLabel, Revision), Error> {
        let mut found: FamiliesByLabel =
            self.labels.borrow().iter().map(|label| (label.clone(), BTreeSet::new())).collect();
        // Avahi publishes all addresses of this machine under the host name.
        found.remove(&dns_label(&host_name()));

        let mut add = |record: RecordRef<'_>| {
            if let Some(label) = self.label_elsewhere(record.key)
                && let Some(families) = found.get_mut(&label)
                && let Some(instance) = Instance::parse(record.value)
            {
                families.extend(instance.addresses.into_iter().map(Family::of));
            }
        };

        let mut revision = Revision(0);
        for range in ranges {
            revision = self.cluster.scan(range.clone(), revision, &mut add).await?;
        }
        Ok((found, revision))
    }

    async fn wait_for_change(&self, mut changes: WatchStream) -> Result<(), Error> {
        while let Some(events) = into_events(changes.next().await?.payload) {
            if events.iter().any(|event| self.label_elsewhere(&event.record.key).is_some()) {
                break;
            }
        }
        Ok(())
    }

    /// Returns the label of a key that describes another board's instance of a tracked name.
    fn label_elsewhere(&self, key: &[u8]) -> Option<String> {
        let (id, is_own) = match parse_registration_key(key) {
            Some((id, member)) => (id, member == self.cluster.id()),
            None => {
                parse_instance_key(key).map(|(id, board)| (id, board == self.cluster.name()))?
            }
        };

        let label = dns_label(&id.service);
        (!is_own && self.labels.borrow().contains(&label)).then_some(label)
    }

    fn set(&self, families: FamiliesByLabel) {
        if *self.known.borrow() != families {
            self.known.replace(families);
            self.changed.notify();
        }
    }
}
