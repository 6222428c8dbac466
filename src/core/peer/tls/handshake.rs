//! Runs TLS handshakes on a dedicated thread. A signature takes hundreds of milliseconds on a small
//! board, and must not delay heartbeats.
//!
//! Each handshake is a task on that thread's executor. The main thread awaits the task to get the
//! stream, or drops it to cancel. Callers bound the number of handshakes: `Limits::pending_max`
//! incoming, and one for each outgoing connection. Encryption after the handshake is cheap, so the
//! main thread does it.
//!
//! The thread also reads the certificate files, which may be on a slow SD card.
//!
//! With `Tls::Board`, boards are identified by their keys, and all certificates have the name
//! `MEMBER_NAME`. With `Tls::Files`, an administrator provides certificates for host names.

use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{io, thread};

use async_io::{Async, Timer};
use futures_lite::future::{self, or};
use futures_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use smol::channel::{Sender, bounded};
use smol::{Executor, Task};
use solder_base::input::Url;
use solder_base::signal::returning;
use solder_base::tls::{CertificateFilter, Clock};

use super::credentials::{self, RELOAD_INTERVAL, TlsConfigs, WatchedConfigs};
use super::stream::TlsSession;
use super::verifier::MEMBER_NAME;
use super::{PeerStream, PeerTlsError, PresentedKeys, Tls, TlsIdentity};

/// A handshake needs little stack, as its state is on the heap.
const STACK_BYTES: usize = 512 << 10;

/// The most encrypted bytes that a session buffers while the socket is full: two TLS records.
const SEND_BUFFER_BYTES: usize = 32 << 10;

/// A thread with an executor. It ends when this is dropped.
pub(crate) struct HandshakeThread {
    executor: Arc<Executor<'static>>,
    _running: Sender<()>,
}

impl HandshakeThread {
    /// Starts the thread, which runs `background` alongside the handshakes.
    pub(crate) fn start(
        background: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Self, PeerTlsError> {
        let executor = Arc::new(Executor::new());
        let (running, stopped) = bounded(1);

        let thread_executor = executor.clone();
        let run = move || {
            // Nothing is ever sent, so `recv` waits until the sender is dropped.
            let until_dropped = returning(stopped.recv(), ());
            // With `async_io::block_on`, async-io's background thread would wake repeatedly after
            // each event, even while the member is idle.
            future::block_on(thread_executor.run(or(background, until_dropped)));
        };

        let builder = thread::Builder::new().name("tls".into()).stack_size(STACK_BYTES);
        builder.spawn(run).map_err(PeerTlsError::Thread)?;
        Ok(HandshakeThread { executor, _running: running })
    }

    /// Performs a client handshake with the configuration and server name from `prepare`, which
    /// runs on the thread because it may read files.
    fn connect_with<F>(&self, socket: Async<TcpStream>, prepare: F) -> Task<io::Result<PeerStream>>
    where
        F: FnOnce() -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> + Send + 'static,
    {
        self.executor.spawn(async move {
            let (config, host) = prepare()?;
            let mut stream = TlsConnector::from(config).connect(host, socket).await?;

            let (_socket, connection) = stream.get_mut();
            connection.set_buffer_limit(Some(SEND_BUFFER_BYTES));
            established(TlsStream::Client(stream))
        })
    }

    /// Connects to a server that `config` trusts, under the name that all boards' certificates
    /// have.
    pub(crate) fn connect(
        &self,
        socket: Async<TcpStream>,
        config: Arc<ClientConfig>,
    ) -> Task<io::Result<PeerStream>> {
        self.connect_with(socket, move || Ok((config, server_name(MEMBER_NAME)?)))
    }
}

/// Performs the handshakes of peer connections with this board's current credentials.
pub(crate) struct Handshaker {
    pub(crate) thread: HandshakeThread,
    credentials: Arc<Mutex<WatchedConfigs>>,
    /// The directory of the board's keys, if it uses `Tls::Board`.
    pub(crate) key_dir: Option<PathBuf>,
    pub(crate) filter: CertificateFilter,
}

impl Handshaker {
    /// Loads the credentials and starts the thread.
    pub(crate) fn start(tls: Tls, clock: Clock) -> Result<Handshaker, PeerTlsError> {
        let key_dir = match &tls {
            Tls::Board(dir) => Some(dir.clone()),
            Tls::Files(_) | Tls::SelfSigned => None,
        };

        let filter = credentials::load_filter(&tls)?;
        let credentials = Arc::new(Mutex::new(credentials::watch(tls, filter.clone(), clock)?));
        let thread = HandshakeThread::start(reload_loop(credentials.clone()))?;
        Ok(Handshaker { thread, credentials, key_dir, filter })
    }

    /// Performs a server handshake.
    pub(crate) fn accept(&self, socket: Async<TcpStream>) -> Task<io::Result<PeerStream>> {
        let credentials = self.credentials.clone();
        self.thread.executor.spawn(async move {
            let acceptor = TlsAcceptor::from(current_configs(&credentials)?.server);
            let mut stream = acceptor.accept(socket).await?;

            let (_socket, connection) = stream.get_mut();
            connection.set_buffer_limit(Some(SEND_BUFFER_BYTES));
            established(TlsStream::Server(stream))
        })
    }

    /// Performs a client handshake. With `Tls::Files`, the server's certificate must match `host`,
    /// a name or an address.
    pub(crate) fn connect(
        &self,
        socket: Async<TcpStream>,
        host: &str,
    ) -> Task<io::Result<PeerStream>> {
        let host = if self.key_dir.is_some() { MEMBER_NAME.to_owned() } else { host.to_owned() };
        let credentials = self.credentials.clone();

        self.thread.connect_with(socket, move || {
            let config = current_configs(&credentials)?.client;
            Ok((config, server_name(&host)?))
        })
    }
}

/// Performs client handshakes with keys that are already in memory.
pub(crate) struct IdentityConnector {
    thread: HandshakeThread,
    config: Arc<ClientConfig>,
}

impl IdentityConnector {
    pub(crate) fn start(identity: TlsIdentity) -> Result<IdentityConnector, PeerTlsError> {
        let config = credentials::board_configs(identity)?.client;
        Ok(IdentityConnector { thread: HandshakeThread::start(future::pending())?, config })
    }

    pub(crate) fn connect(&self, socket: Async<TcpStream>) -> Task<io::Result<PeerStream>> {
        self.thread.connect(socket, self.config.clone())
    }
}

/// Starts TLS if the URL is `https`. Boards that are identified by keys reject plain TCP.
pub(crate) async fn upgrade(
    tls: Option<&Handshaker>,
    socket: Async<TcpStream>,
    url: &Url,
) -> io::Result<PeerStream> {
    if url.is_tls {
        let tls = tls.ok_or_else(missing_tls_error)?;
        return tls.connect(socket, &url.host).await;
    }

    let is_identified_by_key = tls.is_some_and(|tls| tls.key_dir.is_some());
    if is_identified_by_key {
        return Err(io::Error::other(
            "this board authenticates with its TLS key, so it only connects to https:// peer URLs. \
             Correct the URL with `solder member update`",
        ));
    }
    Ok(PeerStream::Plain(socket))
}

pub(crate) fn missing_tls_error() -> io::Error {
    let advice =
        "https:// peer URLs need --peer-cert-file, --peer-key-file and --peer-trusted-ca-file";
    io::Error::other(advice)
}

fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.to_owned()).map_err(io::Error::other)
}

/// Wraps a session whose handshake is complete, and extracts the peer's keys from its certificates.
fn established(session: TlsStream<Async<TcpStream>>) -> io::Result<PeerStream> {
    let (_socket, state) = session.get_ref();
    let chain = state.peer_certificates().unwrap_or_default();
    let peer_keys = PresentedKeys::from_chain(chain).map_err(io::Error::other)?;
    Ok(PeerStream::Tls(Box::new(TlsSession { session, peer_keys })))
}

/// Returns the configurations, after reloading the files if they have changed.
fn current_configs(credentials: &Mutex<WatchedConfigs>) -> io::Result<TlsConfigs> {
    lock(credentials).current().ok_or_else(|| io::Error::other(PeerTlsError::LostCertificates))
}

fn lock(credentials: &Mutex<WatchedConfigs>) -> MutexGuard<'_, WatchedConfigs> {
    credentials.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Periodically reloads changed certificate files, and warns before a certificate expires.
async fn reload_loop(credentials: Arc<Mutex<WatchedConfigs>>) {
    loop {
        Timer::after(RELOAD_INTERVAL).await;

        // Only the reload is needed here, not its result.
        lock(&credentials).current();
        lock(&credentials).warn_about_expiry();
    }
}
