//! Turns this board's instances into keys for the publisher, and into names for multicast DNS.
//!
//! `names` describes the two keys of each instance: its value and its registration. Only the keys
//! of changed instances are rebuilt. Nothing is written before this board knows its drains.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::{or, pending};
use solder_base::signal::{returning, sleep_until};
use solder_member::Cluster;

use super::board::BoardFacts;
use super::drains::Drains;
use super::local::{Detail, LocalInstance};
use super::monitor::Monitor;
use crate::instance::{OUTPUT_BYTES_MAX, UDP_TAG, VALUE_BYTES_MAX};
use crate::publisher::{ServiceKey, ServicePublisher};
use crate::{HealthyNames, Instance, InstanceId};

/// Changes within this time share one update of the names, which visits all instances.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(100);
const ANNOUNCE_DELAY_PER_INSTANCE: Duration = Duration::from_millis(1);

enum Wakeup {
    LeaderChanged,
    DrainsChanged,
    Due,
}

pub(super) struct Publication {
    pub(super) board: BoardFacts,
    pub(super) drains: Drains,
    cluster: Cluster,
    has_leader: bool,
    has_instances: bool,
    /// All values must be rebuilt, because something that they share has changed.
    is_outdated: bool,
    /// The IDs whose registration is not saved yet, each with the instances that wait for that.
    held: BTreeMap<String, BTreeSet<InstanceId>>,
    publisher: ServicePublisher,
    /// `None` if multicast DNS is disabled.
    names: Option<Rc<HealthyNames>>,
    announce_at: Option<Instant>,
}

impl Publication {
    pub(super) async fn new(
        cluster: Cluster,
        names: Option<Rc<HealthyNames>>,
        data_dir: &Path,
    ) -> Publication {
        let publisher = ServicePublisher::new(cluster.clone()).await;

        Publication {
            board: BoardFacts::new(),
            drains: Drains::new(cluster.clone(), data_dir),
            cluster,
            has_leader: false,
            has_instances: false,
            is_outdated: true,
            held: BTreeMap::new(),
            publisher,
            names,
            announce_at: None,
        }
    }

    /// Takes the monitor's changes, and starts any write or announcement that is due.
    pub(super) fn update(&mut self, monitor: &mut Monitor) {
        self.has_instances = !monitor.instances().is_empty();
        if self.has_instances && self.board.refresh(&self.cluster) {
            self.is_outdated = true;
        }

        let mut changed = mem::take(&mut monitor.changed);
        if mem::take(&mut self.is_outdated) {
            changed.extend(monitor.services().map(|service| service.id.clone()));
            for ServiceKey::Instance(id) | ServiceKey::Registration(id) in
                self.publisher.desired().keys()
            {
                changed.insert(id.clone());
            }
        }

        if !changed.is_empty() {
            log::debug!("rebuilding the keys of {} services", changed.len());
            for id in changed {
                if let Some(waiting) = self.held.get_mut(&id.id) {
                    waiting.insert(id);
                } else {
                    self.rebuild_keys(monitor.get(&id), id);
                }
            }

            let count = monitor.instances().len() as u32;
            let delay = ANNOUNCE_DELAY + ANNOUNCE_DELAY_PER_INSTANCE * count;
            self.announce_at.get_or_insert_with(|| Instant::now() + delay);
        }

        if self.announce_at.take_if(|due| *due <= Instant::now()).is_some() {
            self.announce(monitor);
        }
        if self.may_publish() {
            self.publisher.start();
        }
    }

    /// Leaves the keys of an instance as they are until `release`.
    pub(super) fn hold(&mut self, id: &str) {
        self.held.entry(id.to_owned()).or_default();
    }

    pub(super) fn release(&mut self, ids: &[String], monitor: &mut Monitor) {
        monitor.changed.extend(ids.iter().filter_map(|id| self.held.remove(id)).flatten());
    }

    fn may_publish(&self) -> bool {
        self.has_leader && self.drains.own.is_loaded()
    }

    fn rebuild_keys(&mut self, local: Option<&LocalInstance>, id: InstanceId) {
        let registration_key = ServiceKey::Registration(id.clone());
        let instance_key = ServiceKey::Instance(id);

        match local {
            Some(local) if local.is_health_known() => {
                let instance = self.describe(local, Detail::Published);
                self.publisher.set(registration_key, Some(instance.to_registration()));
                self.publisher.set(instance_key, Some(encode(instance)));
            }
            // Publish no value before the first result, but keep an existing registration.
            Some(_) => self.publisher.set(instance_key, None),
            None => {
                self.publisher.set(instance_key, None);
                self.publisher.set(registration_key, None);
            }
        }
    }

    /// Returns the instance with its addresses, the time of its failure and its drain.
    pub(super) fn describe(&self, local: &LocalInstance, detail: Detail) -> Instance {
        let mut instance = local.instance(detail);

        if local.service.address.is_none() {
            instance.addresses = self.board.addresses();
        }
        if let Some(failure) = local.failure() {
            instance.since = self.board.format_time(failure.since).unwrap_or_default();
        }
        if let Some(reason) = self.drains.own.reason(&local.service.id.id) {
            instance.drain(reason);
        }
        instance
    }

    fn announce(&self, monitor: &Monitor) {
        // Reading the drains causes another update.
        let Some(names) = self.names.as_ref().filter(|_| self.drains.is_read) else { return };

        let mut usable = Vec::new();
        for (id, local) in monitor.instances() {
            if local.error().is_none() && self.drains.own.reason(id).is_none() {
                // No other tag affects the announcement, and tags can take much memory.
                let mut instance = local.service.instance();
                instance.tags.retain(|tag| tag.eq_ignore_ascii_case(UDP_TAG));
                instance.tags.shrink_to_fit();
                usable.push((local.service.id.clone(), instance));
            }
        }
        usable.retain(|(id, _)| {
            self.publisher.desired().contains_key(&ServiceKey::Instance(id.clone()))
        });
        names.set(usable, self.board.networks.clone());
    }

    /// Waits until `update` may have work. Cancel-safe.
    pub(super) async fn wait(&mut self) {
        // A board that has never had a service watches nothing.
        if !self.has_instances && self.drains.is_idle() && self.publisher.is_idle() {
            return pending().await;
        }

        let timer = sleep_until(self.next_deadline());
        let due = returning(or(self.publisher.finish_pending(), timer), Wakeup::Due);
        let drains = returning(self.drains.changed(), Wakeup::DrainsChanged);
        let leader =
            returning(self.cluster.wait_leader_changed(self.has_leader), Wakeup::LeaderChanged);

        match or(leader, or(drains, due)).await {
            Wakeup::LeaderChanged => {
                self.has_leader = !self.has_leader;
                self.publisher.retry_now();
                // The board may have reconnected because it has just got an address.
                self.board.next_read = Instant::now();
            }
            Wakeup::DrainsChanged => self.is_outdated = true,
            Wakeup::Due => {}
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let publish_at = self.publisher.due().filter(|_| self.may_publish());
        let refresh_at = self.has_instances.then_some(self.board.next_read);
        [publish_at, refresh_at, self.announce_at].into_iter().flatten().min()
    }
}

/// Encodes an instance. Other boards ignore an oversized value, so this shortens its messages, and
/// then drops secondary addresses, until it fits. A valid definition fits without them.
fn encode(mut instance: Instance) -> Vec<u8> {
    let mut json = instance.to_json();
    let mut chars_max = OUTPUT_BYTES_MAX;

    while json.len() > VALUE_BYTES_MAX && chars_max > 0 {
        chars_max /= 2;
        let outputs = instance.checks.iter_mut().map(|check| &mut check.output);
        for text in outputs.chain([&mut instance.error]).chain(&mut instance.drained) {
            *text = text.chars().take(chars_max).collect();
        }
        instance.addresses.truncate(chars_max.max(1));
        json = instance.to_json();
    }

    json.shrink_to_fit();
    json
}
