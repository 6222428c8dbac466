//! Runs TLS handshakes on a dedicated thread. A signature takes hundreds of milliseconds on a small board, and must not
//! delay heartbeats.
//!
//! Each handshake is a task on that thread's executor. The main thread awaits the task to get the stream, or drops it
//! to cancel. Callers bound the number of handshakes: `Limits::strangers_max` incoming, and one for each outgoing
//! connection. Encryption after the handshake is cheap, so the main thread does it.
//!
//! The thread also reads the certificate files, which may be on a slow SD card.

use std::{
    future::Future,
    io,
    net::TcpStream,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use async_io::{Async, Timer};
use futures_lite::future::or;
use futures_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, ServerName},
};
use smol::{
    Executor, Task,
    channel::{Receiver, Sender, bounded},
};
use solder_base::{input::Url, tls::Clock};

use super::{
    Shown, Stream, Tls,
    credentials::{self, Configs, Credentials, LOOK_EVERY},
    identity::NAME,
};

/// A handshake needs little stack, as its state is on the heap.
const STACK_BYTES: usize = 512 << 10;

/// The most encrypted bytes that a session buffers while the socket is full: two TLS records.
const SEND_BUFFER_BYTES: usize = 32 << 10;

/// A session after its handshake.
pub(crate) struct Secured {
    pub(crate) session: TlsStream<Async<TcpStream>>,
    /// The keys that the other side presented, if any.
    pub(crate) shown: Option<Shown>,
}

/// A thread with an executor. It ends when this is dropped.
pub(crate) struct Thread {
    executor: Arc<Executor<'static>>,
    _running: Sender<()>,
}

impl Thread {
    /// The thread also runs `beside`.
    pub(crate) fn start(beside: impl Future<Output = ()> + Send + 'static) -> io::Result<Thread> {
        let executor = Arc::new(Executor::new());
        let (running, stopped) = bounded(1);
        let run = {
            let executor = executor.clone();
            move || async_io::block_on(executor.run(or(beside, end(stopped))))
        };
        thread::Builder::new().name("tls".into()).stack_size(STACK_BYTES).spawn(run)?;
        Ok(Thread { executor, _running: running })
    }

    /// `prepare` runs on the thread, because it may read files.
    fn connect_with(
        &self,
        socket: Async<TcpStream>,
        prepare: impl FnOnce() -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> + Send + 'static,
    ) -> Task<io::Result<Secured>> {
        self.executor.spawn(async move {
            let (config, name) = prepare()?;
            let mut stream = TlsConnector::from(config).connect(name, socket).await?;
            stream.get_mut().1.set_buffer_limit(Some(SEND_BUFFER_BYTES));
            let shown = shown(stream.get_ref().1.peer_certificates())?;
            Ok(Secured { session: TlsStream::Client(stream), shown })
        })
    }

    /// Connects to a server that `config` trusts, under the name that all boards' certificates have.
    pub(crate) fn connect(
        &self,
        socket: Async<TcpStream>,
        config: Arc<ClientConfig>,
    ) -> Task<io::Result<Secured>> {
        self.connect_with(socket, move || Ok((config, name(NAME)?)))
    }
}

/// Performs the handshakes of peer connections with this board's current credentials.
pub(crate) struct Handshaker {
    pub(crate) thread: Thread,
    credentials: Arc<Mutex<Credentials>>,
    /// The directory of the board's keys, if it uses `Tls::Board`.
    pub(crate) board: Option<PathBuf>,
}

impl Handshaker {
    /// Loads the credentials and starts the thread. The error is one line that names the file and the problem.
    pub(crate) fn start(tls: Tls, clock: Clock) -> Result<Handshaker, String> {
        let board = match &tls {
            Tls::Board(folder) => Some(folder.clone()),
            Tls::Files(_) => None,
        };
        let credentials = Arc::new(Mutex::new(credentials::read(tls, clock)?));
        let thread = Thread::start(look(credentials.clone())).map_err(no_thread)?;
        Ok(Handshaker { thread, credentials, board })
    }

    pub(crate) fn accept(&self, socket: Async<TcpStream>) -> Task<io::Result<Secured>> {
        let credentials = self.credentials.clone();
        self.thread.executor.spawn(async move {
            let acceptor = TlsAcceptor::from(current(&credentials).server);
            let mut stream = acceptor.accept(socket).await?;
            stream.get_mut().1.set_buffer_limit(Some(SEND_BUFFER_BYTES));
            let shown = shown(stream.get_ref().1.peer_certificates())?;
            Ok(Secured { session: TlsStream::Server(stream), shown })
        })
    }

    /// Performs a client handshake. With `Tls::Files`, the server's certificate must match `host`, a name or an
    /// address.
    pub(crate) fn connect(&self, socket: Async<TcpStream>, host: &str) -> Task<io::Result<Secured>> {
        let (credentials, host) = (self.credentials.clone(), host.to_owned());
        self.thread.connect_with(socket, move || {
            let configs = current(&credentials);
            let name = name(if configs.is_board { NAME } else { &host })?;
            Ok((configs.client, name))
        })
    }
}

/// Starts TLS if the URL is `https`. Boards that are identified by keys reject plain TCP.
pub(crate) async fn secure(
    tls: Option<&Handshaker>,
    socket: Async<TcpStream>,
    url: &Url,
) -> io::Result<Stream> {
    match tls {
        Some(tls) if url.is_tls => Ok(Stream::Tls(Box::new(tls.connect(socket, &url.host).await?))),
        None if url.is_tls => Err(no_tls()),
        Some(tls) if tls.board.is_some() => Err(io::Error::other(
            "this board identifies itself by its TLS key, so it connects to https:// peer URLs only: correct it with `solder \
             member update`",
        )),
        _ => Ok(Stream::Plain(socket)),
    }
}

pub(crate) fn no_tls() -> io::Error {
    let advice = "https:// peer URLs need --peer-cert-file, --peer-key-file and --peer-trusted-ca-file";
    io::Error::other(advice)
}

pub(crate) fn no_thread(error: io::Error) -> String {
    format!("cannot start the thread for TLS handshakes: {error}")
}

fn name(name: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(name.to_owned()).map_err(io::Error::other)
}

fn shown(chain: Option<&[CertificateDer<'_>]>) -> io::Result<Option<Shown>> {
    Shown::of(chain.unwrap_or_default()).map_err(io::Error::other)
}

fn current(credentials: &Mutex<Credentials>) -> Configs {
    credentials.lock().unwrap_or_else(PoisonError::into_inner).current()
}

async fn look(credentials: Arc<Mutex<Credentials>>) {
    loop {
        Timer::after(LOOK_EVERY).await;
        current(&credentials);
        credentials.lock().unwrap_or_else(PoisonError::into_inner).warn_of_the_end();
    }
}

async fn end(stopped: Receiver<()>) {
    // Nothing is ever sent: this waits until the sender is dropped.
    let _ = stopped.recv().await;
}
