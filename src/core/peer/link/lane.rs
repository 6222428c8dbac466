//! A lane is the urgent or the bulk channel to one peer.
//!
//! The urgent lane carries small messages such as heartbeats, so that they never wait behind the
//! large ones in the bulk lane. Both boards may dial, so a lane can have several connections.
//!
//! If both boards dial at the same time, each must choose the same connection without negotiating.
//! Both prefer the connection that the member with the smaller ID dialled. The other connection
//! goes idle, and is closed later.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use solder_base::signal::Signal;
use solder_replica::PeerMessage;

use super::connection::Connection;
use super::queue::SendQueue;
use crate::protocol::{CloseReason, Purpose};

/// A send queue and the connections that can carry it. Only one connection at a time sends the
/// queued messages.
#[derive(Default)]
pub(crate) struct Lane {
    pub(crate) purpose: Purpose,
    pub(crate) queue: RefCell<SendQueue>,
    connections: RefCell<Vec<Rc<Connection>>>,
    /// The ID of the connection that the queue is sent on.
    sends_on: Cell<Option<u64>>,
    /// This board has the smaller ID, so the connection that it dialled is preferred.
    prefers_outbound: bool,
    /// Raised when a connection may be needed.
    pub(crate) wake_dialer: Signal,
    /// Raised to redial immediately, skipping the backoff.
    pub(crate) redial_now: Signal,
}

impl Lane {
    pub(super) fn new(purpose: Purpose, prefers_outbound: bool, queue_bytes_max: u64) -> Lane {
        let queue = RefCell::new(SendQueue::new(queue_bytes_max));
        Lane { purpose, queue, prefers_outbound, ..Lane::default() }
    }

    /// Queues a message, and wakes the task that sends it or that must connect first.
    pub(crate) fn push(&self, message: PeerMessage) {
        self.queue.borrow_mut().push(message);

        match self.connections.borrow().iter().find(|connection| self.sends_on(connection.id)) {
            Some(connection) => connection.wake_writer.notify(),
            None => self.wake_dialer.notify(),
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        !self.connections.borrow().is_empty()
    }

    pub(crate) fn connections(&self) -> Vec<Rc<Connection>> {
        self.connections.borrow().clone()
    }

    pub(crate) fn sends_on(&self, id: u64) -> bool {
        self.sends_on.get() == Some(id)
    }

    /// Adds a connection, closes older ones in the same direction, and chooses again which one to
    /// send on.
    pub(crate) fn add(&self, connection: Rc<Connection>) {
        // A peer that reconnects has lost its old connection. An impostor has the same effect,
        // which shows up in the log.
        for old in self.connections.borrow().iter() {
            if old.is_outbound == connection.is_outbound {
                old.close(CloseReason::Replaced);
            }
        }

        // The peer is evidently up, so end the backoff.
        if !connection.is_outbound {
            self.redial_now.notify();
        }

        self.connections.borrow_mut().push(connection);
        // After a failed dial, the queue drops data until it is marked as up.
        self.queue.borrow_mut().mark_up();
        self.select_active();
    }

    /// Removes a connection. Returns true if it was the last one. If messages in flight may be
    /// lost, drops the queued data, which the peer would reject without them.
    pub(crate) fn remove(&self, closed: &Connection) -> bool {
        self.connections.borrow_mut().retain(|connection| connection.id != closed.id);
        let was_active = self.sends_on(closed.id);
        self.select_active();

        // An idle connection had no messages in flight.
        if was_active && closed.close_reason() != Some(CloseReason::Idle) {
            self.queue.borrow_mut().drop_data();
        }

        self.wake_dialer.notify();
        !self.is_connected()
    }

    /// Chooses the connection to send on: the newest that the member with the smaller ID dialled,
    /// or else the newest. An open connection always ranks above one that is closing.
    fn select_active(&self) {
        let connections = self.connections.borrow();
        let chosen = connections.iter().max_by_key(|connection| {
            let is_preferred = connection.is_outbound == self.prefers_outbound;
            (connection.is_open(), is_preferred, connection.id)
        });
        self.sends_on.set(chosen.map(|connection| connection.id));

        if let Some(connection) = chosen {
            connection.wake_writer.notify();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::connection::Greetings;
    use crate::protocol::Greeting;

    fn connection(id: u64, is_outbound: bool) -> Rc<Connection> {
        let theirs = Greeting::anonymous(Purpose::Urgent, 0);
        Rc::new(Connection::new(id, is_outbound, &Greetings { ours: theirs, theirs }, None))
    }

    #[test]
    fn both_sides_send_on_the_same_connection() {
        const OUTBOUND: u64 = 1;
        const INBOUND: u64 = 2;

        let cases = [(true, OUTBOUND, INBOUND), (false, INBOUND, OUTBOUND)];
        for (prefers_outbound, preferred, other) in cases {
            for order in [[OUTBOUND, INBOUND], [INBOUND, OUTBOUND]] {
                let lane = Lane::new(Purpose::Urgent, prefers_outbound, 1 << 20);
                for id in order {
                    lane.add(connection(id, id == OUTBOUND));
                }
                assert!(lane.sends_on(preferred), "{order:?}");

                let was_last = lane.remove(&connection(preferred, true));
                assert!(!was_last);
                assert!(lane.sends_on(other));

                let was_last = lane.remove(&connection(other, true));
                assert!(was_last);
                assert!(!lane.sends_on(other));
            }
        }
    }

    #[test]
    fn a_new_connection_replaces_the_old_one() {
        let lane = Lane::new(Purpose::Urgent, false, 1 << 20);
        let old = connection(1, false);
        let new = connection(2, false);

        lane.add(old.clone());
        lane.add(new.clone());
        assert_eq!(old.close_reason(), Some(CloseReason::Replaced));
        assert_eq!(new.close_reason(), None);
        assert!(lane.sends_on(2));

        lane.remove(&old);
        assert!(lane.sends_on(2));
    }
}
