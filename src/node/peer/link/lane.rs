//! A lane is the urgent or the bulk channel to one peer.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use solder_base::signal::Signal;
use solder_core::replica::PeerMessage;

use super::{connection::Connection, queue::Queue};
use crate::peer::protocol::{Bye, Purpose};

/// A send queue and the connections that can carry it. Only one connection at a time sends the queued messages.
pub(crate) struct Lane {
    pub(crate) purpose: Purpose,
    pub(crate) queue: RefCell<Queue>,
    connections: RefCell<Vec<Rc<Connection>>>,
    /// The number of the connection that the queue is sent on.
    sends_on: Cell<Option<u64>>,
    /// This board has the smaller ID, so the connection that it dialled is preferred.
    prefers_dialled: bool,
    /// Raised when a connection may be needed.
    pub(crate) dial: Signal,
    /// Raised to redial immediately, skipping the backoff.
    pub(crate) again: Signal,
}

impl Lane {
    pub(super) fn new(purpose: Purpose, prefers_dialled: bool, queue_bytes_max: u64) -> Lane {
        Lane {
            purpose,
            queue: RefCell::new(Queue::new(queue_bytes_max)),
            connections: RefCell::default(),
            sends_on: Cell::new(None),
            prefers_dialled,
            dial: Signal::new(),
            again: Signal::new(),
        }
    }

    pub(crate) fn push(&self, message: PeerMessage) {
        self.queue.borrow_mut().push(message);
        match self.sender() {
            Some(connection) => connection.work.raise(),
            None => self.dial.raise(),
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        !self.connections.borrow().is_empty()
    }

    pub(crate) fn connections(&self) -> Vec<Rc<Connection>> {
        self.connections.borrow().clone()
    }

    pub(crate) fn sends_on(&self, number: u64) -> bool {
        self.sends_on.get() == Some(number)
    }

    fn sender(&self) -> Option<Rc<Connection>> {
        self.connections.borrow().iter().find(|connection| self.sends_on(connection.number)).cloned()
    }

    pub(crate) fn add(&self, connection: Rc<Connection>) {
        let twin = |other: &&Rc<Connection>| other.is_dialled == connection.is_dialled;
        // A peer that reconnects has lost its old connection. An impostor has the same effect, which shows up in the
        // log.
        self.connections.borrow().iter().filter(twin).for_each(|other| other.end(Bye::Replaced));
        if !connection.is_dialled {
            self.again.raise();
        }
        self.connections.borrow_mut().push(connection);
        self.queue.borrow_mut().up();
        self.choose();
    }

    /// Removes a connection. Returns true if it was the last one.
    pub(crate) fn remove(&self, gone: &Connection) -> bool {
        self.connections.borrow_mut().retain(|connection| connection.number != gone.number);
        let was_sender = self.sends_on(gone.number);
        self.choose();
        // An idle connection had no messages in flight.
        if was_sender && gone.bye() != Some(Bye::Idle) {
            self.queue.borrow_mut().lost();
        }
        self.dial.raise();
        !self.is_connected()
    }

    /// Chooses the connection to send on: the newest that the member with the smaller ID dialled, or else the newest.
    fn choose(&self) {
        let rank = |connection: &&Rc<Connection>| {
            let is_preferred = connection.is_dialled == self.prefers_dialled;
            (connection.bye().is_none(), is_preferred, connection.number)
        };
        let connections = self.connections.borrow();
        let chosen = connections.iter().max_by_key(rank);
        self.sends_on.set(chosen.map(|connection| connection.number));
        if let Some(connection) = chosen {
            connection.work.raise();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::link::connection::Greetings;

    fn connection(number: u64, is_dialled: bool) -> Rc<Connection> {
        let theirs = crate::peer::protocol::Greeting::anonymous(Purpose::Urgent, 0);
        Rc::new(Connection::new(number, is_dialled, &Greetings { mine: theirs, theirs }, None))
    }

    #[test]
    fn both_sides_send_on_the_same_connection() {
        for (prefers_dialled, chosen) in [(true, 1), (false, 2)] {
            for order in [[1, 2], [2, 1]] {
                let lane = Lane::new(Purpose::Urgent, prefers_dialled, 1 << 20);
                order.into_iter().for_each(|number| lane.add(connection(number, number == 1)));
                assert!(lane.sends_on(chosen), "{order:?}");
                assert!(!lane.remove(&connection(chosen, true)));
                assert!(lane.sends_on(3 - chosen));
                assert!(lane.remove(&connection(3 - chosen, true)) && !lane.sends_on(3 - chosen));
            }
        }
    }

    #[test]
    fn a_new_connection_replaces_the_old_one() {
        let lane = Lane::new(Purpose::Urgent, false, 1 << 20);
        let (old, new) = (connection(1, false), connection(2, false));
        lane.add(old.clone());
        lane.add(new.clone());
        assert_eq!((old.bye(), new.bye()), (Some(Bye::Replaced), None));
        assert!(lane.sends_on(2));
        lane.remove(&old);
        assert!(lane.sends_on(2));
    }
}
