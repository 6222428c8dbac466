//! This server's view of the devices of all boards. Its own devices come from the agent, and all
//! others from the keys.
//!
//! ```text
//!   keys below devices/  --.
//!   this board's agent   --+--> registry --> subscribers: the web UI, MQTT, the pigpio server
//!   is there a leader?   --'             \-> `read`: CLI commands
//! ```
//!
//! While there are no subscribers, the view caches nothing and runs no watch.
//!
//! The *agent* is the task that runs this board's devices. The *registry* combines keys and reports
//! into one state per device. `is_current` means that this server receives and applies the
//! cluster's changes.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use solder_base::signal::{Signal, returning, within};
use solder_base::types::{Error, KeyRange, LeaseId};
use solder_control::device::{ChangeSet, DEVICES, DeviceRegistry, Report};
use solder_core::store::RevRecord;
use solder_node::member::{Cluster, into_events};

use super::handle::AgentHandle;
use super::history::HistoryRecorder;
use super::sync::key_row;

/// The pause after the keys could not be read.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long `read` waits for a quorum before it treats this server as cut off.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the view that all parts of the server share.
#[derive(Clone)]
pub struct View(pub(super) Rc<ViewState>);

pub(super) struct ViewState {
    cluster: Cluster,
    agent: Option<AgentHandle>,
    history: HistoryRecorder,
    /// The cached registry. `None` before the first read, and while there are no subscribers.
    registry: RefCell<Option<DeviceRegistry>>,
    subscribers: RefCell<Vec<Weak<PendingChanges>>>,
    /// Raised when a subscriber is added or dropped.
    wake: Signal,
    /// See `command`: the newest lease for commands, and when it was granted.
    pub(super) command_lease: Cell<Option<(LeaseId, Instant)>>,
}

/// The changes that a subscriber has not consumed yet.
#[derive(Default)]
struct PendingChanges {
    changed: RefCell<ChangeSet>,
    /// The subscriber has received its first batch of changes, which may be empty.
    has_first_batch: Cell<bool>,
    signal: Signal,
}

impl View {
    /// `agent` is the agent of this board's devices, if the board has any.
    pub fn new(cluster: Cluster, agent: Option<AgentHandle>, history: HistoryRecorder) -> View {
        let (registry, subscribers) = Default::default();
        let (wake, command_lease) = (Signal::new(), Cell::new(None));
        View(Rc::new(ViewState {
            cluster,
            agent,
            history,
            registry,
            subscribers,
            wake,
            command_lease,
        }))
    }

    pub fn cluster(&self) -> &Cluster {
        &self.0.cluster
    }

    pub fn agent(&self) -> Option<&AgentHandle> {
        self.0.agent.as_ref()
    }

    /// The history of this board's own devices.
    pub fn history(&self) -> &HistoryRecorder {
        &self.0.history
    }

    /// Reads the devices from this server's own store, which may be out of date.
    pub async fn read_stale(&self) -> Result<DeviceRegistry, Error> {
        self.read_local(self.0.cluster.is_current()).await
    }

    /// Reads the devices linearizably, so the result includes every change that was acknowledged
    /// before the call.
    ///
    /// If this server is cut off from the cluster, its own devices are still current. All others
    /// have their last known state.
    pub async fn read(&self) -> Result<DeviceRegistry, Error> {
        let cluster = &self.0.cluster;
        let is_current = cluster.is_current()
            && within(BARRIER_TIMEOUT, cluster.read_barrier()).await == Some(Ok(()));
        self.read_local(is_current).await
    }

    async fn read_local(&self, is_current: bool) -> Result<DeviceRegistry, Error> {
        let (rows, _) = self.0.cluster.read_local(KeyRange::prefix(DEVICES.as_bytes())).await?;
        let cached = self.0.registry.borrow().clone();
        Ok(self.build_registry(rows, cached, is_current).await)
    }

    /// Builds a registry from the keys and this board's agent. `cached` is the cached registry,
    /// which supplies the last seen state of boards that have gone offline.
    async fn build_registry(
        &self,
        rows: Vec<RevRecord>,
        cached: Option<DeviceRegistry>,
        is_current: bool,
    ) -> DeviceRegistry {
        let ViewState { cluster, agent, .. } = &*self.0;
        let new = || DeviceRegistry::new(agent.as_ref().map(|_| cluster.name()).as_deref());
        let mut registry = cached.map_or_else(new, DeviceRegistry::reset);
        for record in rows {
            registry.apply(&key_row(record));
        }
        self.refresh(&mut registry, self.local_reports().await, is_current);
        registry
    }

    async fn local_reports(&self) -> BTreeMap<String, Report> {
        if let Some(agent) = self.agent() { agent.reports().await } else { BTreeMap::new() }
    }

    /// Applies everything that does not come from keys.
    fn refresh(
        &self,
        registry: &mut DeviceRegistry,
        reports: BTreeMap<String, Report>,
        is_current: bool,
    ) {
        let members = self.0.cluster.named_members().into_iter();
        registry.set_local_reports(reports);
        registry.set_members(members.map(|(id, name)| (id.to_string(), name)).collect());
        registry.set_cut_off(!is_current);
        registry.set_alarm(self.0.cluster.alarm());
    }

    /// Subscribes to all changes from now on. The first batch of changes includes all devices.
    pub fn subscribe(&self) -> Subscription {
        let pending = Rc::new(PendingChanges::default());
        if let Some(registry) = &*self.0.registry.borrow() {
            *pending.changed.borrow_mut() = all_changed(registry);
            pending.signal.notify();
        }
        self.0.subscribers.borrow_mut().push(Rc::downgrade(&pending));
        self.0.wake.notify();
        Subscription { view: self.clone(), pending }
    }

    /// Serves subscribers until it is dropped.
    pub async fn run(self) {
        loop {
            while !self.has_subscribers() {
                self.0.wake.notified().await;
            }
            if let Err(error) = self.serve().await {
                log::debug!("cannot watch the cluster's devices: {error}");
                Timer::after(RETRY_INTERVAL).await;
            }
        }
    }

    fn has_subscribers(&self) -> bool {
        let mut subscribers = self.0.subscribers.borrow_mut();
        subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        !subscribers.is_empty()
    }

    /// Keeps the cache current. Returns when the last subscriber is dropped, or when all keys must
    /// be read again.
    async fn serve(&self) -> Result<(), Error> {
        let ViewState { cluster, agent, registry, wake, .. } = &*self.0;
        cluster.wait_replayed().await;
        let changes = if let Some(agent) = agent { Some(agent.subscribe().await) } else { None };
        let (rows, mut stream) = cluster.follow(KeyRange::prefix(DEVICES.as_bytes())).await?;
        let mut is_current = cluster.is_current();
        let cached = registry.borrow_mut().take();
        let mut fresh = self.build_registry(rows, cached, is_current).await;
        let mut members = cluster.named_members();
        let mut alarm = cluster.alarm();
        fresh.take_changed();
        let all = all_changed(&fresh);
        *registry.borrow_mut() = Some(fresh);
        self.notify(&all);
        loop {
            let agent_changed = async {
                match &changes {
                    Some(changes) if changes.recv().await.is_ok() => {}
                    _ => std::future::pending().await,
                }
            };
            let cluster_changed =
                or(cluster.wait_current(!is_current), cluster.members_changed(&members));
            let cluster_changed = or(cluster_changed, cluster.alarm_changed(alarm));
            let other = returning(or(agent_changed, or(cluster_changed, wake.notified())), None);
            // `Some`: the watch has delivered changed keys. `None`: the agent, the cluster or the
            // subscribers have changed.
            let message = or(async { Some(stream.next().await) }, other).await.transpose()?;
            let reports =
                if message.is_none() { self.local_reports().await } else { BTreeMap::new() };
            let mut borrowed = registry.borrow_mut();
            // Drop the cache and return if there are no subscribers.
            borrowed.take_if(|_| !self.has_subscribers());
            let Some(cached) = &mut *borrowed else { return Ok(()) };
            if let Some(message) = message {
                let Some(events) = into_events(message.payload) else { return Ok(()) };
                for event in events.iter() {
                    cached.apply(&key_row(event.record.clone()));
                }
            } else {
                (is_current, members) = (cluster.is_current(), cluster.named_members());
                alarm = cluster.alarm();
                self.refresh(cached, reports, is_current);
            }
            let changed = cached.take_changed();
            drop(borrowed);
            if !changed.is_empty() {
                self.notify(&changed);
            }
        }
    }

    fn notify(&self, changed: &ChangeSet) {
        for subscriber in self.0.subscribers.borrow().iter().filter_map(Weak::upgrade) {
            subscriber.changed.borrow_mut().merge(changed.clone());
            subscriber.signal.notify();
        }
    }
}

fn all_changed(registry: &DeviceRegistry) -> ChangeSet {
    ChangeSet {
        devices: registry.devices().map(|(name, _)| name).collect(),
        boards: registry.boards().map(|(name, _)| name.to_owned()).collect(),
    }
}

/// A subscription to device changes. Dropping it unsubscribes.
pub struct Subscription {
    view: View,
    pending: Rc<PendingChanges>,
}

impl Subscription {
    /// Waits until something has changed since the last call. Cancel-safe.
    pub async fn changed(&mut self) -> ChangeSet {
        loop {
            self.pending.signal.notified().await;
            let changed = self.take_changes();
            if !changed.is_empty() || !self.pending.has_first_batch.replace(true) {
                return changed;
            }
        }
    }

    /// Waits for the first read of all devices. Gives up if their keys cannot be read, so that the
    /// caller can still report why.
    pub async fn loaded(&mut self) -> ChangeSet {
        within(Duration::from_secs(2), self.changed()).await.unwrap_or_default()
    }

    /// What has changed since the last call.
    pub fn take_changes(&self) -> ChangeSet {
        self.pending.changed.take()
    }

    /// Borrows the current registry, or returns `None` before the first read. Do not hold the
    /// borrow across an `await`.
    pub fn registry(&self) -> Option<Ref<'_, DeviceRegistry>> {
        Ref::filter_map(self.view.0.registry.borrow(), Option::as_ref).ok()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.view.0.wake.notify();
    }
}
