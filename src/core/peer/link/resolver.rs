//! Resolves the hosts of peer URLs with the system resolver, which blocks a thread for as long as a
//! DNS server is silent.
//!
//! A lookup continues when its caller gives up, and the next call for that name gets its result. A
//! caller that has other addresses to try can therefore wait briefly and come back, without losing
//! a slow name or occupying another thread.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use smol::lock::OnceCell;
use solder_base::blocking::unblock;
use solder_base::input::Url;
use solder_base::signal::within;

use crate::protocol::{LOOKUP_TIMEOUT, LOOKUPS_MAX};

/// How long a result waits for a caller to come back. An older address may have changed.
const RESULT_LIFETIME: Duration = Duration::from_secs(30);

/// The most names that are queued, being resolved or waiting for a caller. It is several times the
/// number of names in a large cluster.
const NAMES_MAX: usize = 1024;

/// The blocking function that resolves a name. The ports of its addresses do not matter.
type LookupFn = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Resolves names in the order of their first request, on at most `LOOKUPS_MAX` threads.
pub(crate) struct Resolver {
    state: Arc<Mutex<State>>,
    look_up: Arc<LookupFn>,
}

#[derive(Default)]
struct State {
    /// The lookups whose result no caller has received yet, by name.
    lookups: HashMap<String, Lookup>,
    /// The lookups that wait for a thread.
    queue: VecDeque<(String, Lookup)>,
    threads: usize,
}

type Lookup = Arc<OnceCell<Finished>>;

struct Finished {
    at: Instant,
    result: io::Result<Vec<SocketAddr>>,
}

impl Resolver {
    pub(crate) fn new() -> Resolver {
        Resolver::with(|name| Ok((name, 0).to_socket_addrs()?.collect()))
    }

    fn with(
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Resolver {
        Resolver { state: Arc::default(), look_up: Arc::new(look_up) }
    }

    /// Resolves the URL's host, with a timeout of `LOOKUP_TIMEOUT`. IPv4 addresses come first, as
    /// when binding.
    pub(crate) async fn resolve(&self, url: &Url) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = url.host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, url.port)]);
        }

        let lookup = self.find_or_start(&url.host)?;
        let Some(finished) = within(LOOKUP_TIMEOUT, lookup.wait()).await else {
            let message = format!("timed out resolving {}", url.host);
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        };
        lock(&self.state).lookups.retain(|_, other| !Arc::ptr_eq(other, &lookup));

        let mut addresses = match &finished.result {
            Ok(addresses) => addresses.clone(),
            Err(error) => return Err(io::Error::new(error.kind(), error.to_string())),
        };
        for address in &mut addresses {
            address.set_port(url.port);
        }
        addresses.sort_by_key(SocketAddr::is_ipv6);
        Ok(addresses)
    }

    /// Returns whether a lookup of the URL's host has been requested and has not finished.
    pub(crate) fn is_resolving(&self, url: &Url) -> bool {
        lock(&self.state).lookups.get(&url.host).is_some_and(|lookup| !lookup.is_initialized())
    }

    fn find_or_start(&self, name: &str) -> io::Result<Lookup> {
        let mut state = lock(&self.state);
        let is_current = |finished: &Finished| finished.at.elapsed() < RESULT_LIFETIME;
        state.lookups.retain(|_, lookup| lookup.get().is_none_or(is_current));

        if let Some(lookup) = state.lookups.get(name) {
            return Ok(lookup.clone());
        }
        if state.lookups.len() >= NAMES_MAX {
            return Err(io::Error::other(format!("cannot resolve {name}: too many lookups")));
        }

        let lookup = Lookup::default();
        state.lookups.insert(name.to_owned(), lookup.clone());
        state.queue.push_back((name.to_owned(), lookup.clone()));

        if state.threads < LOOKUPS_MAX {
            state.threads += 1;
            let state = self.state.clone();
            let look_up = self.look_up.clone();
            unblock(move || work_off_queue(&state, &*look_up)).detach();
        }
        Ok(lookup)
    }
}

impl Drop for Resolver {
    /// Lets each thread end after its current lookup, which cannot be interrupted.
    fn drop(&mut self) {
        lock(&self.state).queue.clear();
    }
}

/// Puts the URLs that need no lookup first, for a caller that tries each URL once.
pub(crate) fn addresses_first(urls: &[Url]) -> Vec<Url> {
    let mut urls = urls.to_vec();
    urls.sort_by_key(|url| url.host.parse::<IpAddr>().is_err());
    urls
}

fn work_off_queue(state: &Mutex<State>, look_up: &LookupFn) {
    loop {
        let mut state = lock(state);
        let Some((name, lookup)) = state.queue.pop_front() else {
            state.threads -= 1;
            return;
        };
        drop(state);

        let result = look_up(&name);
        // Only this thread sets the cell, so this cannot fail.
        let _ = lookup.set_blocking(Finished { at: Instant::now(), result });
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};
    use smol::channel::{Sender, unbounded};

    use super::*;

    /// Returns a resolver in which each lookup hangs until it is sent an address.
    fn hanging_resolver() -> (Resolver, Sender<SocketAddr>) {
        let (sender, receiver) = unbounded();
        let resolver =
            Resolver::with(move |_| Ok(vec![receiver.recv_blocking().map_err(io::Error::other)?]));
        (resolver, sender)
    }

    fn url(host: &str) -> Url {
        Url { is_tls: true, host: host.into(), port: 2380 }
    }

    fn address(last_byte: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last_byte], 2380))
    }

    fn ask_and_give_up(resolver: &Resolver, host: &str) {
        assert!(block_on(poll_once(resolver.resolve(&url(host)))).is_none());
    }

    #[test]
    fn a_caller_that_comes_back_gets_the_result_of_its_first_lookup() {
        let (resolver, responses) = hanging_resolver();
        for _ in 0..3 {
            ask_and_give_up(&resolver, "hall");
        }
        assert!(resolver.is_resolving(&url("hall")));

        responses.send_blocking(address(1)).unwrap();
        assert_eq!(block_on(resolver.resolve(&url("hall"))).unwrap(), [address(1)]);

        // A result is not cached, because the board may move.
        responses.send_blocking(address(2)).unwrap();
        assert_eq!(block_on(resolver.resolve(&url("hall"))).unwrap(), [address(2)]);
    }

    #[test]
    fn hanging_lookups_use_few_threads_and_do_not_delay_an_address() {
        let (resolver, _responses) = hanging_resolver();
        for board in 0..5 * LOOKUPS_MAX {
            ask_and_give_up(&resolver, &format!("board{board}"));
        }

        assert_eq!(lock(&resolver.state).threads, LOOKUPS_MAX);
        let result = block_on(poll_once(resolver.resolve(&url("10.0.0.1"))));
        assert_eq!(result.unwrap().unwrap(), [address(1)]);
    }
}
