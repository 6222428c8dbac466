//! The server side of TLS for client connections.
//!
//! ```text
//!   socket --read_tls--> session --reader--> plain bytes         all on the main thread, as with plain HTTP,
//!   socket <-write_tls-- session <--writer-- plain bytes         except for the handshake's signature
//! ```
//!
//! A handshake can cost a small board hundreds of milliseconds of CPU time. A dedicated thread
//! computes handshakes one at a time, so that the main thread keeps serving connected clients.
//! Waiting for a client does not occupy that thread. A connection that sends nothing costs no more
//! than a plain one, and has the same timeout.

use std::cell::OnceCell;
use std::io::{self, IoSlice, Read as _, Write as _};
use std::sync::{Arc, PoisonError, RwLock};
use std::thread;

use async_io::Async;
use rustix::net::sockopt;
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error, ServerConfig, ServerConnection};
use smol::channel::{Receiver, Sender, bounded};
use socket2::Socket;
use solder_base::system;
use solder_base::tls::Unsupported;

/// The first byte of a TLS handshake. No HTTP method begins with it.
pub(super) const HANDSHAKE_BYTE: u8 = 0x16;

/// The most plaintext in one TLS record.
pub(super) const RECORD_BYTES: usize = 16 << 10;

/// The encrypted bytes that a session buffers when the socket is full.
pub(super) const SEND_BUFFER_BYTES: usize = RECORD_BYTES;

/// The capacity of the handshake thread's queue. A handshake is queued only after its client has
/// sent a message. When the queue is full, further handshakes wait in their connections' tasks.
const QUEUE_CAPACITY: usize = 64;

const STACK_BYTES: usize = 512 << 10;

/// The configuration for new connections, which another thread may replace. `None`: TLS is off.
pub type CertificateSlot = Arc<RwLock<Option<Arc<ServerConfig>>>>;

/// A job for the handshake thread: the session to advance, and the channel for the result.
type HandshakeJob = (Box<ServerConnection>, Sender<HandshakeResult>);

type HandshakeResult = (Box<ServerConnection>, Result<(), Error>);

/// Runs the CPU-heavy steps of TLS handshakes on a dedicated thread.
pub(super) struct HandshakeWorker {
    certificate: CertificateSlot,
    /// The thread's job queue. The first handshake starts the thread.
    jobs: OnceCell<Sender<HandshakeJob>>,
}

impl HandshakeWorker {
    pub(super) fn new(certificate: CertificateSlot) -> HandshakeWorker {
        HandshakeWorker { certificate, jobs: OnceCell::new() }
    }

    fn job_queue(&self) -> io::Result<&Sender<HandshakeJob>> {
        if let Some(jobs) = self.jobs.get() {
            return Ok(jobs);
        }

        let (jobs, queue) = bounded(QUEUE_CAPACITY);
        let builder = thread::Builder::new().name("handshakes".into()).stack_size(STACK_BYTES);
        builder.spawn(move || run_worker(&queue))?;
        Ok(self.jobs.get_or_init(|| jobs))
    }

    pub(super) fn config(&self) -> Option<Arc<ServerConfig>> {
        self.certificate.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Processes the client's handshake messages on the handshake thread.
    async fn step(&self, session: Box<ServerConnection>) -> io::Result<HandshakeResult> {
        let (reply, result) = bounded(1);
        let exited = || io::Error::other("the TLS handshake thread has stopped");
        self.job_queue()?.send((session, reply)).await.map_err(|_| exited())?;
        result.recv().await.map_err(|_| exited())
    }
}

/// The handshake thread. It runs at low priority so that connected clients come first, and exits
/// with the server.
fn run_worker(queue: &Receiver<HandshakeJob>) {
    system::lower_priority();
    while let Ok((mut session, reply)) = queue.recv_blocking() {
        // A displaced connection must not delay the handshakes behind it.
        if reply.is_closed() {
            continue;
        }

        let result = session.process_new_packets().map(drop);
        // The connection may have closed in the meantime.
        let _ = reply.try_send((session, result));
    }
}

/// Explains a failed handshake that an administrator can fix.
pub(super) fn describe_failure(error: &io::Error) -> Option<String> {
    let description = match error.get_ref()?.downcast_ref()? {
        Error::InvalidCertificate(cause) => describe_certificate_error(cause),
        Error::NoCertificatesPresented => {
            "it sent no certificate, which --client-cert-auth requires".into()
        }
        Error::PeerIncompatible(cause) => {
            format!(
                "no common TLS version or cipher ({cause:?}). See --tls-min-version, \
                 --tls-max-version and --cipher-suites"
            )
        }
        _ => return None,
    };
    Some(description)
}

fn describe_certificate_error(error: &CertificateError) -> String {
    if let Some(kind) = Unsupported::from_error(error) {
        return format!("its certificate {}", kind.description());
    }

    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate was not signed by a CA in --trusted-ca-file".into()
        }
        CertificateError::Revoked => "its certificate is revoked by --client-crl-file".into(),
        CertificateError::ApplicationVerificationFailure => {
            "its certificate does not match --client-cert-allowed-hostname".into()
        }
        _ => format!("its certificate is invalid: {error}"),
    }
}

/// A session after its handshake.
pub(super) struct TlsSession(Box<ServerConnection>);

impl TlsSession {
    /// Performs the handshake with a client that has sent its first byte. All socket I/O stays on
    /// this thread.
    pub(super) async fn accept(
        socket: &Async<Socket>,
        worker: &HandshakeWorker,
    ) -> io::Result<Self> {
        let config = worker.config().ok_or_else(|| io::Error::other("TLS is off"))?;
        let mut session = Box::new(ServerConnection::new(config).map_err(io::Error::other)?);
        session.set_buffer_limit(Some(SEND_BUFFER_BYTES));

        loop {
            while session.wants_write() {
                socket.write_with(|mut socket| session.write_tls(&mut socket)).await?;
            }

            if !session.is_handshaking() {
                // The client's last handshake message gets no reply, and the client's kernel may
                // hold back the request until that message is acknowledged. Avoid the delayed ACK.
                if let Err(error) = sockopt::set_tcp_quickack(socket, true) {
                    log::debug!(
                        "cannot set TCP_QUICKACK (the first request may be 40 ms late): {error}"
                    );
                }
                return Ok(TlsSession(session));
            }

            let received = socket.read_with(|mut socket| session.read_tls(&mut socket)).await?;
            if received == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }

            let (advanced, result) = worker.step(session).await?;
            session = advanced;
            if let Err(error) = result {
                // The alert tells the client why, if the socket accepts it.
                let _ = session.write_tls(&mut socket.get_ref());
                return Err(io::Error::other(error));
            }
        }
    }

    /// The client's own certificate, DER.
    pub(super) fn client_certificate(&self) -> Option<Vec<u8>> {
        self.client_chain().first().map(|certificate| certificate.to_vec())
    }

    pub(super) fn client_chain(&self) -> &[CertificateDer<'static>] {
        self.0.peer_certificates().unwrap_or_default()
    }

    /// Returns true if decrypted bytes are already buffered, so there is no need to wait for the
    /// socket.
    pub(super) fn has_plaintext(&mut self) -> bool {
        self.0.process_new_packets().is_ok_and(|state| state.plaintext_bytes_to_read() > 0)
    }

    /// Reads decrypted bytes. Returns 0 if the client has closed its side.
    pub(super) fn read(&mut self, mut socket: &Socket, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // The client closed without close_notify. HTTP framing still detects a truncated
                // body.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(0),
                read => return read,
            }

            if self.0.read_tls(&mut socket)? == 0 {
                return Ok(0);
            }
            if let Err(error) = self.0.process_new_packets() {
                // Send the TLS alert, in case the client is still reading.
                let _ = self.0.write_tls(&mut socket);
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
        }
    }

    /// Encrypts as much as fits in the send buffer, and sends what the socket accepts. `flush`
    /// sends the rest.
    pub(super) fn write(&mut self, socket: &Socket, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush(socket)?;
        let bytes = self.0.writer().write_vectored(parts)?;
        match self.flush(socket) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Ok(bytes),
        }
    }

    pub(super) fn flush(&mut self, mut socket: &Socket) -> io::Result<()> {
        while self.0.wants_write() {
            self.0.write_tls(&mut socket)?;
        }
        Ok(())
    }

    /// Sends close_notify.
    pub(super) fn close(&mut self, socket: &Socket) {
        self.0.send_close_notify();
        // If the socket is full, the client sees only the TCP shutdown.
        let _ = self.flush(socket);
    }
}
