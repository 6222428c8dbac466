//! Runs TLS handshakes on a dedicated thread. A signature takes hundreds of milliseconds on a small
//! board, and must not delay heartbeats.
//!
//! Each handshake is a task on that thread's executor. The main thread awaits the task to get the
//! stream, or drops it to cancel. Callers bound the number of handshakes: `Limits::pending_max`
//! incoming, and one for each outgoing connection. Encryption after the handshake is cheap, so the
//! main thread does it.
//!
//! The thread also reads the certificate files, which may be on a slow SD card.

use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::{io, thread};

use async_io::{Async, Timer};
use futures_lite::future::or;
use futures_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use smol::channel::{Sender, bounded};
use smol::{Executor, Task};
use solder_base::input::Url;
use solder_base::signal::returning;
use solder_base::tls::Clock;

use super::credentials::{self, RELOAD_INTERVAL, TlsConfigs, WatchedConfigs};
use super::identity::MEMBER_NAME;
use super::{PeerStream, PeerTlsError, PresentedKeys, Tls};

/// A handshake needs little stack, as its state is on the heap.
const STACK_BYTES: usize = 512 << 10;

/// The most encrypted bytes that a session buffers while the socket is full: two TLS records.
const SEND_BUFFER_BYTES: usize = 32 << 10;

/// A session after its handshake.
pub(crate) struct TlsSession {
    pub(crate) session: TlsStream<Async<TcpStream>>,
    /// The keys that the other side presented, if any.
    pub(crate) peer_keys: Option<PresentedKeys>,
}

/// A thread with an executor. It ends when this is dropped.
pub(crate) struct HandshakeThread {
    executor: Arc<Executor<'static>>,
    _running: Sender<()>,
}

impl HandshakeThread {
    /// The thread also runs `background`.
    pub(crate) fn start(
        background: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Self, PeerTlsError> {
        let executor = Arc::new(Executor::new());
        let (running, stopped) = bounded(1);
        let tasks = executor.clone();
        // Nothing is ever sent, so `recv` waits until the sender is dropped. `async_io::block_on`
        // would make async-io's thread poll constantly: see `Member::block_on`.
        let run = move || {
            futures_lite::future::block_on(tasks.run(or(background, returning(stopped.recv(), ()))))
        };
        let spawned = thread::Builder::new().name("tls".into()).stack_size(STACK_BYTES).spawn(run);
        spawned.map_err(PeerTlsError::Thread)?;
        Ok(HandshakeThread { executor, _running: running })
    }

    /// `prepare` runs on the thread, because it may read files.
    fn connect_with(
        &self,
        socket: Async<TcpStream>,
        prepare: impl FnOnce() -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> + Send + 'static,
    ) -> Task<io::Result<PeerStream>> {
        self.executor.spawn(async move {
            let (config, host) = prepare()?;
            let mut stream = TlsConnector::from(config).connect(host, socket).await?;
            stream.get_mut().1.set_buffer_limit(Some(SEND_BUFFER_BYTES));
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
}

impl Handshaker {
    /// Loads the credentials and starts the thread.
    pub(crate) fn start(tls: Tls, clock: Clock) -> Result<Handshaker, PeerTlsError> {
        let key_dir = match &tls {
            Tls::Board(dir) => Some(dir.clone()),
            Tls::Files(_) => None,
        };
        let credentials = Arc::new(Mutex::new(credentials::watch(tls, clock)?));
        let thread = HandshakeThread::start(reload_loop(credentials.clone()))?;
        Ok(Handshaker { thread, credentials, key_dir })
    }

    pub(crate) fn accept(&self, socket: Async<TcpStream>) -> Task<io::Result<PeerStream>> {
        let credentials = self.credentials.clone();
        self.thread.executor.spawn(async move {
            let acceptor = TlsAcceptor::from(current_configs(&credentials).server);
            let mut stream = acceptor.accept(socket).await?;
            stream.get_mut().1.set_buffer_limit(Some(SEND_BUFFER_BYTES));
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
        let host = if self.key_dir.is_some() { MEMBER_NAME } else { host }.to_owned();
        let credentials = self.credentials.clone();
        self.thread.connect_with(socket, move || {
            Ok((current_configs(&credentials).client, server_name(&host)?))
        })
    }
}

/// Starts TLS if the URL is `https`. Boards that are identified by keys reject plain TCP.
pub(crate) async fn upgrade(
    tls: Option<&Handshaker>,
    socket: Async<TcpStream>,
    url: &Url,
) -> io::Result<PeerStream> {
    match tls {
        Some(tls) if url.is_tls => tls.connect(socket, &url.host).await,
        None if url.is_tls => Err(missing_tls_error()),
        Some(tls) if tls.key_dir.is_some() => Err(io::Error::other(
            "this board authenticates with its TLS key, so it only connects to https:// peer URLs. Correct \
             the URL with `solder member update`",
        )),
        _ => Ok(PeerStream::Plain(socket)),
    }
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
    let chain = session.get_ref().1.peer_certificates().unwrap_or_default();
    let peer_keys = PresentedKeys::from_chain(chain).map_err(io::Error::other)?;
    Ok(PeerStream::Tls(Box::new(TlsSession { session, peer_keys })))
}

fn current_configs(credentials: &Mutex<WatchedConfigs>) -> TlsConfigs {
    credentials.lock().unwrap_or_else(PoisonError::into_inner).current()
}

/// Periodically reloads changed certificate files, and warns before a certificate expires.
async fn reload_loop(credentials: Arc<Mutex<WatchedConfigs>>) {
    loop {
        Timer::after(RELOAD_INTERVAL).await;
        current_configs(&credentials);
        credentials.lock().unwrap_or_else(PoisonError::into_inner).warn_about_expiry();
    }
}
