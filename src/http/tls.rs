//! TLS on a client's connection.
//!
//! ```text
//!   socket --read_tls--> session --reader--> plain bytes         all on the main thread, as with plain HTTP,
//!   socket <-write_tls-- session <--writer-- plain bytes         but for the handshake's signature
//! ```
//!
//! A handshake takes a small board up to hundreds of milliseconds of computing. A thread of its own does that, one handshake after
//! the other, so that clients that are connected are served meanwhile. Waiting for the client takes no thread: a connection that
//! sends nothing costs as little as a plain one, and the same timeout ends it.

use std::{
    cell::OnceCell,
    io::{self, IoSlice, Read as _, Write as _},
    net::TcpStream,
    sync::{Arc, PoisonError, RwLock},
    thread,
};

use async_io::Async;
use rustix::net::sockopt;
use rustls::{CertificateError, Error, ServerConfig, ServerConnection};
use smol::channel::{Receiver, Sender, bounded};

use crate::system;

/// The first byte of a TLS handshake. No HTTP method begins with it.
pub(super) const HANDSHAKE: u8 = 0x16;

/// Encrypted bytes that a session keeps when the socket takes no more: one record.
pub(super) const SEND_BUFFER_BYTES: usize = 16 << 10;

/// The handshakes that wait for the thread. Each has received its client's first message. More wait in their connections.
const WAITING_MAX: usize = 64;

const STACK_BYTES: usize = 512 << 10;

/// The configuration for new connections, which another thread may replace. `None`: TLS is off.
pub type Certificate = Arc<RwLock<Option<Arc<ServerConfig>>>>;

/// A session whose next step is to be computed, and where the result goes.
type Step = (Box<ServerConnection>, Sender<Done>);

type Done = (Box<ServerConnection>, Result<(), Error>);

/// See the module.
pub(super) struct Handshakes {
    certificate: Certificate,
    /// Leads to the thread, which the first handshake starts.
    steps: OnceCell<Sender<Step>>,
}

impl Handshakes {
    pub(super) fn new(certificate: Certificate) -> Handshakes {
        Handshakes { certificate, steps: OnceCell::new() }
    }

    fn thread(&self) -> io::Result<&Sender<Step>> {
        if let Some(steps) = self.steps.get() {
            return Ok(steps);
        }
        let (steps, asked) = bounded(WAITING_MAX);
        thread::Builder::new()
            .name("handshakes".into())
            .stack_size(STACK_BYTES)
            .spawn(move || compute(&asked))?;
        Ok(self.steps.get_or_init(|| steps))
    }

    pub(super) fn config(&self) -> Option<Arc<ServerConfig>> {
        self.certificate.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads and answers what the client has sent.
    async fn step(&self, session: Box<ServerConnection>) -> io::Result<Done> {
        let (done, answer) = bounded(1);
        let ended = || io::Error::other("the thread for handshakes has ended");
        self.thread()?.send((session, done)).await.map_err(|_| ended())?;
        answer.recv().await.map_err(|_| ended())
    }
}

/// Ends when the server does. Clients that are connected go first.
fn compute(asked: &Receiver<Step>) {
    system::lower_priority();
    while let Ok((mut session, done)) = asked.recv_blocking() {
        let result = session.process_new_packets().map(drop);
        // The connection may have ended meanwhile.
        let _ = done.try_send((session, result));
    }
}

/// Explains a failed handshake that an administrator can fix.
pub(super) fn rejection(error: &io::Error) -> Option<String> {
    Some(match error.get_ref()?.downcast_ref()? {
        // rustls exposes this cause only through `Debug`.
        Error::InvalidCertificate(cause) if format!("{cause:?}").contains("UnsupportedCertVersion") => {
            "its certificate is X.509 v1. Issue it again with an extension, such as extendedKeyUsage=clientAuth".into()
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "its certificate was not signed by a CA in --trusted-ca-file".into()
        }
        Error::InvalidCertificate(cause) => format!("its certificate is invalid: {cause}"),
        Error::NoCertificatesPresented => "it sent no certificate, which --client-cert-auth requires".into(),
        Error::PeerIncompatible(cause) => format!("no common TLS version or cipher ({cause:?}). See --tls-min-version"),
        _ => return None,
    })
}

/// A session after its handshake.
pub(super) struct Session(Box<ServerConnection>);

impl Session {
    /// Shakes hands with a client that has sent its first byte. `socket` is read and written here only.
    pub(super) async fn accept(socket: &Async<TcpStream>, by: &Handshakes) -> io::Result<Session> {
        let config = by.config().ok_or_else(|| io::Error::other("TLS is off"))?;
        let mut session = Box::new(ServerConnection::new(config).map_err(io::Error::other)?);
        session.set_buffer_limit(Some(SEND_BUFFER_BYTES));
        loop {
            while session.wants_write() {
                socket.write_with(|mut socket| session.write_tls(&mut socket)).await?;
            }
            if !session.is_handshaking() {
                // The client's last message needs no answer. Its system may hold back the request until that message is acknowledged.
                if let Err(error) = sockopt::set_tcp_quickack(socket, true) {
                    log::debug!("the first request may come 40 ms later: {error}");
                }
                return Ok(Session(session));
            }
            if socket.read_with(|mut socket| session.read_tls(&mut socket)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let result;
            (session, result) = by.step(session).await?;
            if let Err(error) = result {
                // The alert tells the client why, if the socket accepts it.
                let _ = session.write_tls(&mut socket.get_ref());
                return Err(io::Error::other(error));
            }
        }
    }

    /// The client's own certificate, DER.
    pub(super) fn client_certificate(&self) -> Option<Vec<u8>> {
        Some(self.0.peer_certificates()?.first()?.to_vec())
    }

    /// Decrypted bytes are there already, so the socket need not be waited for.
    pub(super) fn has_plain(&mut self) -> bool {
        self.0.process_new_packets().is_ok_and(|state| state.plaintext_bytes_to_read() > 0)
    }

    /// 0: the client has closed its side.
    pub(super) fn read(&mut self, mut socket: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // The connection ended without TLS's own end. A body that is not complete is noticed by its length.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(0),
                read => return read,
            }
            if self.0.read_tls(&mut socket)? == 0 {
                return Ok(0);
            }
            if let Err(error) = self.0.process_new_packets() {
                // Tells the client what was wrong, if it still listens.
                let _ = self.0.write_tls(&mut socket);
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
        }
    }

    /// Encrypts as much as fits, and sends it as far as the socket takes it. `flush` sends the rest.
    pub(super) fn write(&mut self, socket: &TcpStream, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush(socket)?;
        let bytes = self.0.writer().write_vectored(parts)?;
        match self.flush(socket) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Ok(bytes),
        }
    }

    pub(super) fn flush(&mut self, mut socket: &TcpStream) -> io::Result<()> {
        while self.0.wants_write() {
            self.0.write_tls(&mut socket)?;
        }
        Ok(())
    }

    /// Tells the client that nothing more comes.
    pub(super) fn end(&mut self, socket: &TcpStream) {
        self.0.send_close_notify();
        // If the socket takes no more, its own end has to do.
        let _ = self.flush(socket);
    }
}
