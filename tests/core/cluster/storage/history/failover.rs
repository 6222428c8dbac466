//! A client that knows several servers, and uses one at a time.
//!
//! It stays with one member. The tests that record a history under faults call `fail_over` after
//! a failed request.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use test_support::Client;

pub(crate) struct FailoverClient {
    /// The first client is the current one.
    clients: Vec<Client>,
}

impl FailoverClient {
    /// Starts with the first address. `timeout` applies to each request.
    pub(crate) fn new(addresses: &[SocketAddr], timeout: Duration) -> FailoverClient {
        let clients = addresses.iter().map(|&address| Client::new(address).with_timeout(timeout));
        FailoverClient { clients: clients.collect() }
    }

    pub(crate) fn current(&mut self) -> &mut Client {
        &mut self.clients[0]
    }

    /// Returns all addresses, starting with the current one.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.clients.iter().map(Client::address).collect()
    }

    /// Switches to the next server. The backoff avoids a busy loop while all servers are down.
    pub(crate) fn fail_over(&mut self, backoff: Duration) {
        self.clients.rotate_left(1);
        thread::sleep(backoff);
    }
}
