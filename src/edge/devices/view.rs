//! This server's view of the devices of all boards. Its own devices come from the agent, and all others from the keys.
//!
//! ```text
//!   keys below devices/  --.
//!   this board's agent   --+--> registry --> subscribers: the web UI, MQTT, the pigpio server
//!   is there a leader?   --'             \-> `read`: CLI commands
//! ```
//!
//! While there are no subscribers, the view caches nothing and runs no watch.

use std::{
    cell::{Cell, Ref, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use async_io::Timer;
use futures_lite::future::or;
use solder_base::{
    signal::{Signal, returning, within},
    types::{Error, KeyRange, LeaseId},
};
use solder_control::device::{Changed, DEVICES, House, Report};
use solder_core::store::RevRecord;
use solder_node::member::{Cluster, changes_in};

use super::{handle::Handle, past::Past};

/// The pause after the keys could not be read.
const RETRY: Duration = Duration::from_secs(1);

/// How long `read` waits for a quorum before it treats this server as cut off.
const BARRIER: Duration = Duration::from_secs(2);

/// A handle to the view that all parts of the server share.
#[derive(Clone)]
pub struct View(pub(super) Rc<Shared>);

pub(super) struct Shared {
    cluster: Cluster,
    own: Option<Handle>,
    past: Past,
    /// The cached registry. `None` before the first read, and while there are no subscribers.
    house: RefCell<Option<House>>,
    followers: RefCell<Vec<Weak<Pending>>>,
    /// Raised when a subscriber is added or dropped.
    wake: Signal,
    /// See `command`: the newest lease for commands, and when it was granted.
    pub(super) command_lease: Cell<Option<(LeaseId, Instant)>>,
}

/// The changes that a subscriber has not consumed yet.
#[derive(Default)]
struct Pending {
    changed: RefCell<Changed>,
    /// The subscriber has received its first batch of changes, which may be empty.
    has_begun: Cell<bool>,
    signal: Signal,
}

impl View {
    /// `own` is the agent of this board's devices, if the board has any.
    pub fn new(cluster: Cluster, own: Option<Handle>, past: Past) -> View {
        let (house, followers) = Default::default();
        let command_lease = Cell::new(None);
        View(Rc::new(Shared { cluster, own, past, house, followers, wake: Signal::new(), command_lease }))
    }

    pub fn cluster(&self) -> &Cluster {
        &self.0.cluster
    }

    pub fn own(&self) -> Option<&Handle> {
        self.0.own.as_ref()
    }

    /// The history of this board's own devices.
    pub fn past(&self) -> &Past {
        &self.0.past
    }

    /// Reads the devices from this server's own store, which may be out of date.
    pub async fn look(&self) -> Result<House, Error> {
        self.read_here(self.0.cluster.is_current()).await
    }

    /// Reads the devices linearizably, so the result includes every change that was acknowledged before the call.
    ///
    /// If this server is cut off from the cluster, its own devices are still current. All others have their last known
    /// state.
    pub async fn read(&self) -> Result<House, Error> {
        let cluster = &self.0.cluster;
        let is_newest = cluster.is_current() && within(BARRIER, cluster.read_barrier()).await == Some(Ok(()));
        self.read_here(is_newest).await
    }

    async fn read_here(&self, is_current: bool) -> Result<House, Error> {
        let (rows, _) = self.0.cluster.read_here(KeyRange::prefix(DEVICES.as_bytes())).await?;
        let known = self.0.house.borrow().clone();
        Ok(self.house_of(rows, known, is_current).await)
    }

    /// Builds a registry from the keys and this board's agent. `known` is the cached registry, which supplies the last
    /// seen state of boards that have gone offline.
    async fn house_of(&self, rows: Vec<RevRecord>, known: Option<House>, is_current: bool) -> House {
        let Shared { cluster, own, .. } = &*self.0;
        let new = || House::new(own.as_ref().map(|_| cluster.name()).as_deref());
        let mut house = known.map_or_else(new, House::begin_anew);
        rows.iter().for_each(|row| house.apply(row));
        drop(rows);
        self.refresh(&mut house, self.own_reports().await, is_current);
        house
    }

    async fn own_reports(&self) -> BTreeMap<String, Report> {
        if let Some(own) = self.own() { own.reports().await } else { BTreeMap::new() }
    }

    /// Applies everything that does not come from keys.
    fn refresh(&self, house: &mut House, reports: BTreeMap<String, Report>, is_current: bool) {
        let members = self.0.cluster.named_members().into_iter();
        house.own_reports(reports);
        house.set_members(members.map(|(id, name)| (id.to_string(), name)).collect());
        house.cut_off(!is_current);
    }

    /// Subscribes to all changes from now on. The first batch of changes includes all devices.
    pub fn follow(&self) -> Follower {
        let pending = Rc::new(Pending::default());
        if let Some(house) = &*self.0.house.borrow() {
            *pending.changed.borrow_mut() = everything(house);
            pending.signal.raise();
        }
        self.0.followers.borrow_mut().push(Rc::downgrade(&pending));
        self.0.wake.raise();
        Follower { view: self.clone(), pending }
    }

    /// Serves subscribers until it is dropped.
    pub async fn run(self) {
        loop {
            while !self.has_followers() {
                self.0.wake.raised().await;
            }
            if let Err(error) = self.serve().await {
                log::debug!("the devices of this cluster cannot be followed now: {error}");
                Timer::after(RETRY).await;
            }
        }
    }

    fn has_followers(&self) -> bool {
        let mut followers = self.0.followers.borrow_mut();
        followers.retain(|follower| follower.strong_count() > 0);
        !followers.is_empty()
    }

    /// Keeps the cache current. Returns when the last subscriber is dropped, or when all keys must be read again.
    async fn serve(&self) -> Result<(), Error> {
        let Shared { cluster, own, house, wake, .. } = &*self.0;
        cluster.replayed().await;
        let changes = if let Some(own) = own { Some(own.changes().await) } else { None };
        let (rows, mut stream) = cluster.follow(KeyRange::prefix(DEVICES.as_bytes())).await?;
        let mut is_current = cluster.is_current();
        let known = house.borrow_mut().take();
        let mut read = self.house_of(rows, known, is_current).await;
        let mut members = cluster.named_members();
        read.take_changed();
        let all = everything(&read);
        *house.borrow_mut() = Some(read);
        self.tell(&all);
        loop {
            let own_changed = async {
                match &changes {
                    Some(changes) if changes.recv().await.is_ok() => {}
                    _ => std::future::pending().await,
                }
            };
            let cluster_changed = or(cluster.until_current(!is_current), cluster.members_change(&members));
            let other = returning(or(own_changed, or(cluster_changed, wake.raised())), None);
            let message = or(async { Some(stream.next().await) }, other).await.transpose()?;
            let reports = if message.is_none() { self.own_reports().await } else { BTreeMap::new() };
            let mut borrowed = house.borrow_mut();
            borrowed.take_if(|_| !self.has_followers());
            let Some(known) = &mut *borrowed else { return Ok(()) };
            if let Some(message) = message {
                let Some(events) = changes_in(message.what) else { return Ok(()) };
                events.iter().for_each(|event| known.apply(&event.record));
            } else {
                (is_current, members) = (cluster.is_current(), cluster.named_members());
                self.refresh(known, reports, is_current);
            }
            let changed = known.take_changed();
            drop(borrowed);
            if !changed.is_empty() {
                self.tell(&changed);
            }
        }
    }

    fn tell(&self, changed: &Changed) {
        for follower in self.0.followers.borrow().iter().filter_map(Weak::upgrade) {
            follower.changed.borrow_mut().add(changed.clone());
            follower.signal.raise();
        }
    }
}

fn everything(house: &House) -> Changed {
    Changed {
        devices: house.devices().map(|(name, _)| name).collect(),
        boards: house.boards().map(|(name, _)| name.to_owned()).collect(),
    }
}

/// A subscription to device changes. Dropping it unsubscribes.
pub struct Follower {
    view: View,
    pending: Rc<Pending>,
}

impl Follower {
    /// Waits until something has changed since the last call. Cancel-safe.
    pub async fn changed(&mut self) -> Changed {
        loop {
            self.pending.signal.raised().await;
            let changed = self.take();
            if !changed.is_empty() || !self.pending.has_begun.replace(true) {
                return changed;
            }
        }
    }

    /// Waits for the first read of all devices. Gives up if their keys cannot be read, so that the caller can still
    /// report why.
    pub async fn loaded(&mut self) -> Changed {
        within(Duration::from_secs(2), self.changed()).await.unwrap_or_default()
    }

    /// What has changed since the last call.
    pub fn take(&self) -> Changed {
        self.pending.changed.take()
    }

    /// Borrows the current registry, or returns `None` before the first read. Do not hold the borrow across an `await`.
    pub fn house(&self) -> Option<Ref<'_, House>> {
        Ref::filter_map(self.view.0.house.borrow(), Option::as_ref).ok()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.view.0.wake.raise();
    }
}
