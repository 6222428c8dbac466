//! Accepts connections, and shuts down cleanly.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::{Async, Timer};
use futures_lite::future::{or, yield_now};
use smol::{LocalExecutor, Task};
use socket2::Socket;
use solder_base::logging::RateLimit;
use solder_base::signal::{Signal, within};
use solder_base::system::ListenAddress;
use solder_base::tls::CertificateFilter;

use super::connection::{Connection, ConnectionAddresses};
#[cfg(feature = "grpc")]
use super::http2;
use super::limits::Options;
use super::revocation::close_revoked;
use super::shared::ServerState;
use super::socket::ClientSocket;
use super::sweeper::sweep;
use super::{Handler, Listener, http1};

/// The most connections that are accepted before other tasks get their turn.
const ACCEPT_BATCH: usize = 16;

/// The pause after an error: if the system lacks descriptors or memory, some may be free by then.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// A running server, whose listeners may change.
pub struct HttpServer {
    shared: Rc<ServerState>,
    client_filter: CertificateFilter,
    /// Starts the task that accepts a listener's connections and passes them to the handler.
    spawn_accepting: Box<dyn Fn(Listener, Rc<ServerState>) -> Task<()>>,
    /// One accept task per address. Dropping a task closes its listener, but not its connections.
    accepting: RefCell<BTreeMap<ListenAddress, Task<()>>>,
}

impl HttpServer {
    pub fn new<H: Handler>(
        options: Options,
        handler: Rc<H>,
        executor: Rc<LocalExecutor<'static>>,
    ) -> HttpServer {
        let client_filter = options.client_filter.clone();
        let shared = Rc::new(ServerState::new(options));
        let spawn_accepting = Box::new(move |listener, shared| {
            executor.spawn(accept(listener, shared, handler.clone(), executor.clone()))
        });
        HttpServer { shared, client_filter, spawn_accepting, accepting: RefCell::default() }
    }

    /// Accepts connections on one more address.
    pub fn open(&self, listener: Listener) {
        let address = listener.address().clone();
        let accepting = (self.spawn_accepting)(listener, self.shared.clone());
        self.accepting.borrow_mut().insert(address, accepting);
    }

    /// Stops accepting connections on this address. Existing connections stay open.
    pub fn close(&self, address: &ListenAddress) {
        drop(self.accepting.borrow_mut().remove(address));
    }

    /// Raised whenever the number of connections has fallen so far that much memory may be free.
    pub fn many_closed(&self) -> Rc<Signal> {
        self.shared.many_closed.clone()
    }

    /// Serves until `stop` completes. Then waits up to `stop_timeout` for requests in flight, and
    /// returns. Throughout, `sweep` closes the connections that have timed out.
    pub async fn run(&self, stop: impl Future<Output = ()>) {
        let shared = &self.shared;
        or(stop, or(sweep(shared), close_revoked(shared, &self.client_filter))).await;

        // Close the listeners, and let the requests in flight finish.
        drop(self.accepting.take());
        shared.stop();
        within(shared.limits.stop_timeout, or(all_closed(shared), sweep(shared))).await;

        for socket in shared.sockets.borrow().values() {
            socket.abort();
        }
    }

    /// Serves on these addresses until `stop` completes. See [`HttpServer::run`].
    pub async fn serve(self, listeners: Vec<Listener>, stop: impl Future<Output = ()>) {
        for listener in listeners {
            self.open(listener);
        }
        self.run(stop).await;
    }
}

async fn all_closed(shared: &ServerState) {
    while !shared.sockets.borrow().is_empty() {
        shared.all_closed.notified().await;
    }
}

async fn accept<H: Handler>(
    listener: Listener,
    shared: Rc<ServerState>,
    handler: Rc<H>,
    executor: Rc<LocalExecutor<'static>>,
) {
    let mut log_limit = RateLimit::default();
    loop {
        for _ in 0..ACCEPT_BATCH {
            match listener.accept().await {
                Ok((socket, peer)) => {
                    wait_for_reserve(&shared).await;
                    spawn_connection(socket, peer, &listener, &shared, &handler, &executor);
                }
                Err(error) => handle_accept_error(&listener, &error, &mut log_limit).await,
            }
        }
        yield_now().await;
    }
}

/// Waits until one more connection would not displace a client that has only just connected.
async fn wait_for_reserve(shared: &ServerState) {
    if shared.is_full()
        && let Some(earliest) = shared.reserve.next_arrival_at()
    {
        Timer::at(earliest).await;
    }
}

/// Handles an `accept` error. An interrupted call or a client that disconnected early is ignored.
/// After any other error this pauses: a shortage of system resources lasts a while, so an immediate
/// retry would only waste CPU time.
async fn handle_accept_error(listener: &Listener, error: &io::Error, log_limit: &mut RateLimit) {
    if matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::Interrupted) {
        return;
    }

    if let Some(suppressed) = log_limit.try_acquire(Instant::now()) {
        let address = listener.address();
        log::warn!(
            "cannot accept connections on {address}: {error}. Retrying in \
             {ACCEPT_RETRY_DELAY:?}{suppressed}"
        );
    }
    Timer::after(ACCEPT_RETRY_DELAY).await;
}

/// Spawns the task that serves an accepted connection.
fn spawn_connection<H: Handler>(
    socket: Async<Socket>,
    peer: IpAddr,
    listener: &Listener,
    shared: &Rc<ServerState>,
    handler: &Rc<H>,
    executor: &Rc<LocalExecutor<'static>>,
) {
    let is_spare = shared.is_full();

    // This fails if the client has already disconnected.
    let Ok(local) = socket.get_ref().local_addr() else { return };
    let local = match local.as_socket() {
        Some(address) => address.ip().to_canonical(),
        // A unix socket has no address. Its clients make up a `Host`, which loopback would reject.
        None => Ipv4Addr::UNSPECIFIED.into(),
    };

    let addresses = ConnectionAddresses { local, peer };
    let mut socket = ClientSocket::new(socket);
    socket.is_https_open = listener.is_https_open;
    let connection = Connection::new(shared.clone(), socket, addresses, listener.needs_tls);

    let id = connection.id;
    let serving = http1::run(connection, handler.clone());
    #[cfg(feature = "grpc")]
    let serving = {
        let handler = handler.clone();
        let executor = executor.clone();
        async move {
            if let Some(connection) = serving.await {
                // Boxed, so that HTTP/1.1 connections do not reserve memory for the HTTP/2 future.
                Box::pin(http2::run(connection, handler, executor)).await;
            }
        }
    };
    #[cfg(not(feature = "grpc"))]
    let serving = async move { drop(serving.await) };

    let task = executor.spawn(serving);
    if is_spare {
        shared.reserve.add(id, peer, task);
    } else {
        task.detach();
    }
}
