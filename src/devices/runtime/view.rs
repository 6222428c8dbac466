//! This server's view of the devices of all boards. Its own devices come from the agent, and all
//! others from the keys.
//!
//! ```text
//!   keys below devices/  --.
//!   this board's agent   --+--> registry --> subscribers: watches, the web UI, MQTT, pigpio
//!   is there a leader?   --'             \-> `read`: CLI commands
//! ```
//!
//! While there are no subscribers, the view caches nothing and runs no watch.
//!
//! The *registry* combines keys and reports into one state per device. `is_current` means that this
//! server receives and applies the cluster's changes.

use std::cell::{OnceCell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::rc::{Rc, Weak};
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use smol::channel::Receiver;
use solder_base::budget::Budget;
use solder_base::key_limits::KeyProblem;
use solder_base::signal::{Signal, returning, within};
use solder_base::time_slice::TimeSlice;
use solder_base::types::{AlarmKind, Error, KeyRange, NodeId};
use solder_device_logic::controller::{Changes, Cursor};
use solder_device_logic::{
    ChangeLog, ChangeSet, DEVICES, DeviceName, DeviceRegistry, KeyPart, KeyRow, LogPosition, Report,
};
use solder_member::Cluster;
use solder_mvcc::store::RevRecord;

use super::gateway::Calls;
use super::handle::AgentHandle;
use super::history::HistoryRecorder;
use super::key_reader::{KeyReader, key_row};
use super::report_checks;

/// The pause after the keys could not be read.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long a new subscriber waits for the first read of all devices.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the view that all parts of the server share.
#[derive(Clone)]
pub struct View(pub(super) Rc<ViewState>);

pub(super) struct ViewState {
    cluster: Cluster,
    agent: OnceCell<AgentHandle>,
    history: HistoryRecorder,
    /// The cached registry. `None` before the first read, and while there are no subscribers.
    registry: RefCell<Option<DeviceRegistry>>,
    /// The changes of the cached registry.
    changes: RefCell<ChangeLog>,
    subscribers: RefCell<Vec<Weak<Subscriber>>>,
    /// Raised when a subscriber is added or dropped, or when the agent is set.
    wake: Signal,
    /// Callers of `read_own` take turns, or the agent could build a registry for each at once.
    own_turn: Rc<Budget>,
    pub(super) calls: Calls,
}

/// The facts about the cluster that the cached registry reflects.
struct ClusterFacts {
    is_current: bool,
    members: BTreeMap<NodeId, String>,
    offline: BTreeSet<NodeId>,
    alarm: Option<AlarmKind>,
}

impl ClusterFacts {
    fn read(cluster: &Cluster) -> ClusterFacts {
        ClusterFacts {
            is_current: cluster.is_current(),
            members: cluster.named_members(),
            offline: cluster.offline_members(),
            alarm: cluster.alarm(),
        }
    }

    /// Waits until one of the facts is no longer true.
    async fn outdated(&self, cluster: &Cluster) {
        let cut_off_changed = cluster.wait_current(!self.is_current);
        let members_changed = cluster.members_changed(&self.members);
        let alarm_changed = cluster.alarm_changed(self.alarm);
        let offline_changed = cluster.wait_on_ticks(|| cluster.offline_members() != self.offline);
        or(or(cut_off_changed, members_changed), or(alarm_changed, offline_changed)).await;
    }
}

/// A reason to update the cached registry.
enum CacheUpdate {
    /// The watch has delivered changed keys.
    Keys(Vec<KeyRow>),
    /// The agent, the cluster or the subscribers have changed. These are the agent's reports.
    Refresh(Changes<Report>),
}

#[derive(Default)]
struct Subscriber {
    position: RefCell<LogPosition>,
    signal: Signal,
}

impl View {
    pub fn new(cluster: Cluster, history: HistoryRecorder) -> View {
        let view = View(Rc::new(ViewState {
            cluster,
            agent: OnceCell::new(),
            history,
            registry: RefCell::default(),
            changes: RefCell::default(),
            subscribers: RefCell::default(),
            wake: Signal::new(),
            own_turn: Budget::new(1),
            calls: Calls::new(),
        }));
        view.serve_calls();
        view
    }

    pub fn cluster(&self) -> &Cluster {
        &self.0.cluster
    }

    pub fn agent(&self) -> Option<&AgentHandle> {
        self.0.agent.get()
    }

    /// Sets the agent of this board's devices, for all clones. A server has at most one agent.
    pub fn set_agent(&self, agent: AgentHandle) {
        report_checks::serve(self.cluster(), agent.clone());
        let is_first = self.0.agent.set(agent).is_ok();
        assert!(is_first, "the view already has an agent");

        // The cache has taken this board's devices from their keys.
        self.0.registry.take();
        self.0.wake.notify();
    }

    /// The history of this board's own devices.
    pub fn history(&self) -> &HistoryRecorder {
        &self.0.history
    }

    /// Returns this board's own devices, without their labels. It needs neither the store nor the
    /// cluster.
    pub async fn read_own(&self) -> DeviceRegistry {
        let Some(agent) = self.agent() else { return DeviceRegistry::default() };
        let _turn = self.0.own_turn.acquire(1).await;
        agent.call(|agent, now| agent.controller.own_registry(now)).await.unwrap_or_default()
    }

    /// Like `read_own`. If a device has exactly this name, the result has only that device and the
    /// other ends of its wires.
    pub async fn read_own_around(&self, name: &str) -> DeviceRegistry {
        let Some(agent) = self.agent() else { return DeviceRegistry::default() };
        let name = name.to_owned();
        let around = agent.call(move |agent, now| agent.controller.registry_around(now, &name));
        match around.await.flatten() {
            Some(registry) => registry,
            None => self.read_own().await,
        }
    }

    /// Reads the devices from this server's own store, which may be out of date.
    pub async fn read_stale(&self) -> Result<DeviceRegistry, Error> {
        let (registry, _) = self.read_stale_with_problems().await?;
        Ok(registry)
    }

    /// Like `read_stale`, but also returns the keys that cannot be used.
    pub async fn read_stale_with_problems(
        &self,
    ) -> Result<(DeviceRegistry, Vec<KeyProblem>), Error> {
        self.read_local(self.0.cluster.is_current()).await
    }

    /// Like `read_stale`, but reads only the keys of these boards, and omits the last seen states
    /// of offline devices.
    pub async fn read_boards(
        &self,
        boards: impl IntoIterator<Item = &str>,
    ) -> Result<DeviceRegistry, Error> {
        let mut rows = Vec::new();
        for board in boards {
            rows.extend(self.read_board_keys(board).await?);
        }
        Ok(self.build_registry(rows, None, self.cluster().is_current(), None).await)
    }

    /// Like `read_boards`, for the board of one device. If that device has a report, the result has
    /// no other devices.
    pub async fn read_device(&self, device: &DeviceName) -> Result<DeviceRegistry, Error> {
        match self.read_if_reported(device, self.cluster().is_current()).await? {
            Some(registry) => Ok(registry),
            None => self.read_boards([device.board.as_str()]).await,
        }
    }

    /// Returns `None` if the device has no report. Its name may then be inexact, and only other
    /// devices show whether its board is online.
    async fn read_if_reported(
        &self,
        device: &DeviceName,
        is_current: bool,
    ) -> Result<Option<DeviceRegistry>, Error> {
        let rows = KeyReader::new(self.cluster()).read_device(device).await?;

        let report_key = device.key(&KeyPart::Info);
        if !rows.iter().any(|row| row.key == report_key) {
            return Ok(None);
        }
        Ok(Some(self.build_registry(rows, None, is_current, Some(device)).await))
    }

    /// Reads a board's list, and the keys of its devices, from this server's own store.
    async fn read_board_keys(&self, board: &str) -> Result<Vec<RevRecord>, Error> {
        let list_key = format!("{DEVICES}{board}");
        let device_prefix = format!("{list_key}/");

        // One range is faster than two, but it also covers names such as `hall-2` after `hall`.
        let range = KeyRange {
            key: list_key.as_bytes().into(),
            ..KeyRange::prefix(device_prefix.as_bytes())
        };
        let is_of_board =
            |key: &[u8]| key == list_key.as_bytes() || key.starts_with(device_prefix.as_bytes());

        KeyReader::new(self.cluster()).read(range, is_of_board).await
    }

    /// Reads the devices linearizably, so the result includes every change that was acknowledged
    /// before the call.
    ///
    /// If this server is cut off from the cluster, its own devices are still current. All others
    /// have their last known state.
    pub async fn read(&self) -> Result<DeviceRegistry, Error> {
        let (registry, _) = self.read_local(self.catch_up().await).await?;
        Ok(registry)
    }

    /// Like `read`. If a device with exactly this name has a report, the result has no other devices.
    pub async fn read_for(&self, device: &DeviceName) -> Result<DeviceRegistry, Error> {
        let is_current = self.catch_up().await;
        match self.read_if_reported(device, is_current).await? {
            Some(registry) if registry.state(device).is_some() => Ok(registry),
            _ => Ok(self.read_local(is_current).await?.0),
        }
    }

    /// Waits until this server's store has every acknowledged change. Returns false if the server is
    /// cut off.
    async fn catch_up(&self) -> bool {
        let cluster = self.cluster();
        cluster.is_current()
            && within(cluster.call_timeouts().quorum, cluster.read_barrier()).await == Some(Ok(()))
    }

    async fn read_local(
        &self,
        is_current: bool,
    ) -> Result<(DeviceRegistry, Vec<KeyProblem>), Error> {
        let mut reader = KeyReader::new(self.cluster());
        let rows = reader.read_all(|_| true).await?;
        let cached = self.0.registry.borrow().clone();
        Ok((self.build_registry(rows, cached, is_current, None).await, reader.problems()))
    }

    /// Builds a registry from the keys and this board's agent. `cached` is the cached registry,
    /// which supplies the last seen state of boards that have gone offline. With `only`, the agent
    /// is asked about no other device.
    async fn build_registry(
        &self,
        rows: Vec<RevRecord>,
        cached: Option<DeviceRegistry>,
        is_current: bool,
        only: Option<&DeviceName>,
    ) -> DeviceRegistry {
        let mut registry = match cached {
            Some(cached) => cached.reset(),
            None if self.agent().is_some() => DeviceRegistry::new(Some(&self.cluster().name())),
            None => DeviceRegistry::new(None),
        };
        let mut slice = TimeSlice::start();
        for record in rows {
            registry.apply(&key_row(record));
            slice.yield_if_over().await;
        }

        if is_current && registry.boards().any(|(board, _)| !registry.is_local(board)) {
            self.cluster().refresh_absences().await;
        }

        let reports = match (self.agent(), only) {
            (Some(agent), None) => agent.reports().await,
            (Some(agent), Some(device)) if registry.is_local(&device.board) => {
                let report = agent.report(&device.name).await;
                report.map(|report| (device.name.clone(), report)).into_iter().collect()
            }
            _ => BTreeMap::new(),
        };
        self.refresh(&mut registry, Changes::complete(reports), is_current);
        registry
    }

    async fn changed_reports(&self, cursor: &mut Cursor) -> Changes<Report> {
        match self.agent() {
            Some(agent) => agent.changed_reports(cursor).await,
            None => Changes::complete(BTreeMap::new()),
        }
    }

    /// Applies everything that does not come from keys.
    fn refresh(&self, registry: &mut DeviceRegistry, reports: Changes<Report>, is_current: bool) {
        let members = self.0.cluster.named_members().into_iter();
        registry.set_local_reports(reports);
        registry.set_members(members.map(|(id, name)| (id.to_string(), name)).collect());
        registry.set_cut_off(!is_current);
        registry
            .set_offline(self.cluster().offline_members().iter().map(NodeId::to_string).collect());
        registry.set_alarm(self.0.cluster.alarm());
    }

    /// Subscribes to all changes from now on. The first batch of changes includes all devices.
    pub fn subscribe(&self) -> Subscription {
        let subscriber = Rc::new(Subscriber::default());
        self.0.subscribers.borrow_mut().push(Rc::downgrade(&subscriber));
        self.0.wake.notify();
        Subscription { view: self.clone(), subscriber }
    }

    /// Serves subscribers until it is dropped.
    pub async fn run(self) {
        loop {
            while !self.has_subscribers() {
                self.0.registry.take();
                self.0.changes.take();
                self.0.wake.notified().await;
            }

            if let Err(error) = or(self.serve(), self.follow_absences()).await {
                log::debug!("cannot watch the cluster's devices: {error}");
                within(RETRY_INTERVAL, self.serve_without_store()).await;
            }
        }
    }

    /// Keeps this board's own devices current in the cache, and marks all others as out of date.
    async fn serve_without_store(&self) {
        let agent_changes = self.subscribe_to_agent().await;
        let mut cursor = Cursor::default();
        loop {
            let reports = self.changed_reports(&mut cursor).await;
            if let Some(registry) = self.0.registry.borrow_mut().as_mut() {
                let is_current = false;
                self.refresh(registry, reports, is_current);
                self.record_changes(registry);
            }
            agent_changed(agent_changes.as_ref()).await;
        }
    }

    async fn subscribe_to_agent(&self) -> Option<Receiver<()>> {
        Some(self.agent()?.subscribe().await)
    }

    /// Keeps asking the leader which boards are offline. It never returns.
    async fn follow_absences(&self) -> Result<(), Error> {
        loop {
            Timer::after(self.cluster().liveness_times().check_interval).await;
            self.cluster().refresh_absences().await;
        }
    }

    /// Forgets the subscribers that have been dropped, and returns whether any remain.
    fn has_subscribers(&self) -> bool {
        let mut subscribers = self.0.subscribers.borrow_mut();
        subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        !subscribers.is_empty()
    }

    /// Keeps the cache current. Returns when the last subscriber is dropped, or when all keys must
    /// be read again.
    async fn serve(&self) -> Result<(), Error> {
        let cluster = self.cluster();
        cluster.wait_replayed().await;

        let agent_changes = self.subscribe_to_agent().await;
        let mut reader = KeyReader::new(cluster);
        let rows = reader.read_all(|_| true).await?;
        let mut watch = reader.watch()?;
        let mut facts = self.load_cache(rows).await;
        let mut cursor = Cursor::default();

        loop {
            let keys_changed = async { Some(watch.next().await) };
            let needs_refresh = or(
                agent_changed(agent_changes.as_ref()),
                or(facts.outdated(cluster), self.0.wake.notified()),
            );
            let message = or(keys_changed, returning(needs_refresh, None)).await;
            let update = match message {
                Some(changes) => {
                    let Some(rows) = changes? else { return Ok(()) };
                    CacheUpdate::Keys(rows)
                }
                None => CacheUpdate::Refresh(self.changed_reports(&mut cursor).await),
            };

            if !self.has_subscribers() {
                *self.0.registry.borrow_mut() = None;
                return Ok(());
            }

            let has_new_agent = agent_changes.is_none() && self.agent().is_some();
            if has_new_agent {
                return Ok(());
            }

            let mut cache = self.0.registry.borrow_mut();
            let Some(registry) = cache.as_mut() else { return Ok(()) };
            self.update_cache(registry, update, &mut facts);
        }
    }

    /// Rebuilds the cache from all keys, and notifies the subscribers of all devices.
    async fn load_cache(&self, rows: Vec<RevRecord>) -> ClusterFacts {
        let is_current = self.cluster().is_current();
        let cached = self.0.registry.take();
        let mut registry = self.build_registry(rows, cached, is_current, None).await;
        let facts = ClusterFacts { is_current, ..ClusterFacts::read(self.cluster()) };

        // Everything counts as changed, so discard the registry's own record of changes.
        registry.take_changed();
        self.0.changes.borrow_mut().record_rebuild(&registry);
        self.notify(&registry);
        *self.0.registry.borrow_mut() = Some(registry);

        facts
    }

    fn update_cache(
        &self,
        registry: &mut DeviceRegistry,
        update: CacheUpdate,
        facts: &mut ClusterFacts,
    ) {
        match update {
            CacheUpdate::Keys(rows) => {
                for row in &rows {
                    registry.apply(row);
                }
            }
            CacheUpdate::Refresh(reports) => {
                *facts = ClusterFacts::read(self.cluster());
                self.refresh(registry, reports, facts.is_current);
            }
        }
        self.record_changes(registry);
    }

    fn record_changes(&self, registry: &mut DeviceRegistry) {
        let changed = registry.take_changed();
        if !changed.is_empty() {
            self.0.changes.borrow_mut().record(changed, registry);
            self.notify(registry);
        }
    }

    /// Wakes the subscribers, and forgets the removals that all of them have seen.
    fn notify(&self, registry: &DeviceRegistry) {
        let mut seen_by_all = u64::MAX;
        for subscriber in self.0.subscribers.borrow().iter().filter_map(Weak::upgrade) {
            seen_by_all = seen_by_all.min(subscriber.position.borrow().seen_version());
            subscriber.signal.notify();
        }
        self.0.changes.borrow_mut().forget_removals(seen_by_all, registry);
    }
}

/// Waits for a change of this board's devices, or forever if no agent is running.
async fn agent_changed(changes: Option<&Receiver<()>>) {
    let Some(changes) = changes else { return pending().await };
    let has_stopped = changes.recv().await.is_err();
    if has_stopped {
        pending().await
    }
}

/// A subscription to device changes. Dropping it unsubscribes.
pub struct Subscription {
    view: View,
    subscriber: Rc<Subscriber>,
}

impl Subscription {
    /// Waits until there is a registry, and it has changes that this subscriber has not taken. The
    /// first read counts as a change, even if there are no devices. Cancel-safe.
    pub async fn wait_for_changes(&self) {
        while self.registry().is_none()
            || !self.change_log().has_changes(&self.subscriber.position.borrow())
        {
            self.subscriber.signal.notified().await;
        }
    }

    /// Waits for changes, and takes them. Cancel-safe.
    pub async fn changed(&mut self) -> ChangeSet {
        self.wait_for_changes().await;
        self.take_changes()
    }

    /// Waits for the first read of all devices. Gives up if their keys cannot be read, so that the
    /// caller can still report why.
    pub async fn loaded(&mut self) -> ChangeSet {
        within(LOAD_TIMEOUT, self.changed()).await.unwrap_or_default()
    }

    /// Makes the next batch include all devices.
    pub fn mark_all_changed(&mut self) {
        self.subscriber.position.take();
    }

    /// What has changed since the last call. Without a registry, the changes stay for a later call.
    pub fn take_changes(&self) -> ChangeSet {
        let Some(registry) = self.registry() else { return ChangeSet::default() };
        self.change_log().take(&mut self.subscriber.position.borrow_mut(), &registry)
    }

    /// Takes one changed device. See [`ChangeLog::next_device`].
    pub fn next_device(&self) -> Option<Rc<DeviceName>> {
        self.change_log().next_device(&mut self.subscriber.position.borrow_mut())
    }

    /// Do not hold the borrow across an `await`.
    pub fn change_log(&self) -> Ref<'_, ChangeLog> {
        self.view.0.changes.borrow()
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
