//! The connections beyond `connections_max`, through which a full server still serves short
//! requests. Such a *spare* connection carries one request.
//!
//! ```text
//!   accept --> Arriving --the request's head--+--> Command
//!                                             +--> Status
//!                                             +--> Ordinary, or 503 if that lane is full
//!                                             '--> 503 for a long wait
//! ```
//!
//! Each *lane* has its own capacity, so one kind of client cannot crowd out another. A newcomer to
//! any full lane but `Ordinary` *displaces* a connection, so it never depends on a free slot.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use smol::Task;

/// The most spare connections of one server.
pub const SPARE_CONNECTIONS_MAX: usize = Lane::Arriving.capacity()
    + Lane::Ordinary.capacity()
    + Lane::Status.capacity()
    + Lane::Command.capacity();

/// A client has at least this long to send its request, however fast others connect. A full listen
/// queue of silent clients then takes 0.8 s to get through.
const ARRIVAL_GRACE: Duration = Duration::from_millis(50);

/// How an overloaded server treats a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestClass {
    /// It may wait indefinitely, so it needs one of the regular connections.
    LongWait,
    Ordinary,
    /// It shows an operator what is wrong. Its handler must be cancel-safe.
    Status,
    /// It may make an output safe. Its handler must be cancel-safe.
    Command,
}

impl RequestClass {
    /// Returns whether the request must not wait for other clients.
    pub fn is_essential(self) -> bool {
        matches!(self, RequestClass::Status | RequestClass::Command)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lane {
    /// The request is not known yet, or was refused.
    Arriving,
    Ordinary,
    Status,
    Command,
}

impl Lane {
    /// Together, the lanes hold half as many connections as the smallest board allows.
    const fn capacity(self) -> usize {
        match self {
            Lane::Arriving => 64,
            Lane::Status => 32,
            Lane::Ordinary | Lane::Command => 16,
        }
    }
}

struct SpareConnection {
    peer: IpAddr,
    accepted_at: Instant,
    lane: Lane,
    /// Dropping the task closes the connection.
    task: Task<()>,
}

/// The spare connections, by their IDs, which grow with time.
#[derive(Default)]
pub(super) struct Reserve(RefCell<BTreeMap<u64, SpareConnection>>);

impl Reserve {
    pub(super) fn count(&self) -> usize {
        self.0.borrow().len()
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.0.borrow().contains_key(&id)
    }

    /// If another arrival would displace a connection, returns the earliest time for that.
    pub(super) fn next_arrival_at(&self) -> Option<Instant> {
        let id = self.next_to_displace(Lane::Arriving)?;
        Some(self.0.borrow()[&id].accepted_at + ARRIVAL_GRACE)
    }

    pub(super) fn add(&self, id: u64, peer: IpAddr, task: Task<()>) {
        let lane = Lane::Arriving;
        self.make_space(lane);

        let connection = SpareConnection { peer, accepted_at: Instant::now(), lane, task };
        self.0.borrow_mut().insert(id, connection);
    }

    /// Moves a connection to the lane for its request. Returns false if the request is refused.
    pub(super) fn admit(&self, id: u64, class: RequestClass) -> bool {
        let lane = match class {
            RequestClass::LongWait => return false,
            RequestClass::Ordinary if self.is_full(Lane::Ordinary) => return false,
            RequestClass::Ordinary => Lane::Ordinary,
            RequestClass::Status => Lane::Status,
            RequestClass::Command => Lane::Command,
        };
        self.make_space(lane);

        let mut connections = self.0.borrow_mut();
        let Some(connection) = connections.get_mut(&id) else { return false };
        connection.lane = lane;
        true
    }

    /// Forgets a connection that has ended, or that has become a regular connection.
    pub(super) fn release(&self, id: u64) {
        let released = self.0.borrow_mut().remove(&id);
        if let Some(connection) = released {
            connection.task.detach();
        }
    }

    fn is_full(&self, lane: Lane) -> bool {
        let connections = self.0.borrow();
        connections.values().filter(|connection| connection.lane == lane).count() >= lane.capacity()
    }

    fn make_space(&self, lane: Lane) {
        if let Some(id) = self.next_to_displace(lane) {
            // The borrow must end first, because a connection that ends calls `release`.
            let displaced = self.0.borrow_mut().remove(&id);
            drop(displaced);
        }
    }

    /// If the lane is full, returns the oldest connection of the address that has the most. In a
    /// tie, this board's own clients stay.
    fn next_to_displace(&self, lane: Lane) -> Option<u64> {
        if !self.is_full(lane) {
            return None;
        }

        let connections = self.0.borrow();
        let in_lane = || connections.iter().filter(|(_, connection)| connection.lane == lane);
        let (id, _) = in_lane().max_by_key(|(id, SpareConnection { peer, .. })| {
            let count = in_lane().filter(|(_, other)| other.peer == *peer).count();
            (count, !peer.is_loopback(), Reverse(**id))
        })?;
        Some(*id)
    }
}
