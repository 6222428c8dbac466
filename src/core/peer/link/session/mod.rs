//! A *session* is the task that runs one connection to a peer, from the end of the handshake until
//! it closes.
//!
//! 1. `lifecycle` adds the connection to its lane.
//! 2. `writer` sends that queue, while `reader` passes received messages to the engine.
//! 3. `lifecycle` removes the connection, and reports why it has ended.
//!
//! To close a connection, a side sends `Bye` with a reason, shuts down its write half, and briefly
//! waits for the other side to close. Otherwise a TCP reset could discard data that it has sent.

mod lifecycle;
mod reader;
mod writer;

use std::io;
use std::rc::Rc;

use async_io::Timer;
use futures_lite::future::or;
use futures_lite::io::split;
use rustls::pki_types::CertificateDer;
use solder_base::tls::CertificateFilter;

use super::connection::Connection;
use super::lane::Lane;
use super::{Greetings, Peer, Shared};
use crate::protocol::{BYE_TIMEOUT, CloseReason, FrameError, Purpose};
use crate::tls::PeerStream;

/// Serves a connection until it ends.
pub(crate) async fn run(
    shared: Rc<Shared>,
    peer: Rc<Peer>,
    stream: PeerStream,
    is_outbound: bool,
    greetings: Greetings,
) {
    let id = shared.next_connection_id();
    let peer_keys = stream.peer_keys().cloned();
    let connection = Rc::new(Connection::new(id, is_outbound, &greetings, peer_keys));

    peer.last_address.set(stream.remote_ip());

    let theirs = greetings.theirs;
    let lane = peer.lane(theirs.purpose);
    let session = PeerSession { shared: &shared, peer: &peer, lane, connection: &connection };
    session.start(&theirs);

    let filter = shared.certificate_filter();
    let chain =
        if filter.has_revocation_list() { stream.peer_chain().to_vec() } else { Vec::new() };
    let closed = or(session.close_timeout(), session.until_revoked(&filter, &chain));

    // The session ends as soon as one of these three does.
    let (reader, writer) = split(stream);
    let end = or(session.read(reader), or(session.write_loop(writer), closed)).await;

    session.finish(end);
}

/// The state that the reading and the writing half of a session share.
struct PeerSession<'a> {
    shared: &'a Shared,
    peer: &'a Rc<Peer>,
    lane: &'a Lane,
    connection: &'a Rc<Connection>,
}

impl PeerSession<'_> {
    fn is_urgent(&self) -> bool {
        self.lane.purpose == Purpose::Urgent
    }

    /// Ends the session once one of the peer's certificates is revoked.
    async fn until_revoked(
        &self,
        filter: &CertificateFilter,
        chain: &[CertificateDer<'static>],
    ) -> SessionEnd {
        while filter.next_revocations().await.check(chain).is_ok() {}

        let id = self.peer.id;
        log::warn!("disconnected member {id}: its certificate is revoked by --peer-crl-file");
        SessionEnd::ClosedLocally
    }

    /// Ends the session if a graceful close takes longer than `BYE_TIMEOUT`.
    async fn close_timeout(&self) -> SessionEnd {
        self.connection.closing.notified().await;
        Timer::after(BYE_TIMEOUT).await;
        SessionEnd::ClosedLocally
    }
}

/// Why a session ended.
enum SessionEnd {
    /// This board ended it.
    ClosedLocally,
    /// The other side closed it, or its process ended.
    ClosedByPeer,
    /// The other side sent `Bye`.
    Bye(CloseReason),
    /// The peer sent invalid input.
    Malformed(InputError),
    /// The link failed.
    Io(io::Error),
}

/// Invalid input from a peer.
#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error(transparent)]
    Frame(FrameError),
    #[error("a message with the wrong sender or recipient")]
    Misdirected,
}

impl From<FrameError> for SessionEnd {
    fn from(error: FrameError) -> SessionEnd {
        SessionEnd::Malformed(InputError::Frame(error))
    }
}

/// Classifies an I/O error. A process that dies resets its connections or closes them without a TLS
/// `close_notify`. All other errors are network failures.
fn classify_error(error: io::Error) -> SessionEnd {
    match error.kind() {
        io::ErrorKind::ConnectionReset
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::BrokenPipe
        | io::ErrorKind::UnexpectedEof => SessionEnd::ClosedByPeer,
        _ => SessionEnd::Io(error),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use async_io::Async;
    use smol::LocalExecutor;
    use solder_base::types::{ClusterId, NodeId, ProcessStart};

    use super::*;
    use crate::link::{LocalMember, dial};
    use crate::protocol::Limits;

    /// Measures most of an idle connection's memory. Excludes its buffer, TLS and kernel memory.
    #[test]
    fn an_idle_connection_is_small() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let socket = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let stream = PeerStream::Plain(Async::new(socket).expect("a socket"));

        let rng = fastrand::Rng::with_seed(1);
        let local = LocalMember {
            cluster: ClusterId(1),
            id: NodeId(1),
            incarnation: 1,
            former_incarnations: Default::default(),
            ancestor_incarnations: Default::default(),
            start: ProcessStart::NONE,
        };
        let executor = Rc::new(LocalExecutor::new());
        let shared = Rc::new(Shared::new(local, Limits::default(), None, executor, rng));
        let peer = shared.get_or_add_peer(NodeId(2));
        let theirs = shared.greeting(NodeId(1), Purpose::Urgent, None);
        let greetings = Greetings { ours: theirs, theirs };

        let dialling = size_of_val(&dial::maintain(shared.clone(), peer.clone(), Purpose::Urgent));
        let session = size_of_val(&run(shared, peer, stream, true, greetings));

        println!("a session {session} bytes, dialling {dialling}, a peer {}", size_of::<Peer>());
        assert!(session <= 4096, "a session takes {session} bytes");
        assert!(dialling <= 4096, "a dial task takes {dialling} bytes");
    }
}
