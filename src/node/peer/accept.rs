//! Accepts incoming connections and dispatches them by purpose. A connection is *pending* until the
//! other side has completed the TLS handshake and sent its greeting.
//!
//! A pending connection that sends invalid data is closed without a response. If a valid greeting
//! is rejected, the response gives the reason.
//!
//! The *greeting* is the first message of each side. It names the sender and the purpose: a
//! member's long-lived connection (an urgent or bulk *lane*), joining, or a single request. The
//! number of pending connections is limited, and a new connection evicts an older one at the limit.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::time::Duration;

use async_io::{Async, Timer};
use futures_lite::future::yield_now;

use super::exchange::join::JoinSession;
use super::exchange::{ca_key, certificate, member_query};
use super::link::{
    Greetings, PeerEvent, PeerListener, Shared, read_greeting, session, write_greeting,
};
use super::protocol::{
    BYE_TIMEOUT, Greeting, PeerRejection, Purpose, greeting_check, with_timeout,
};
use super::tls::PeerStream;
use super::tls::stream::{self, configure_socket};

/// The delay after accepting a connection fails, for example because the system has run out of file
/// descriptors or memory.
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) async fn accept_loop(shared: Rc<Shared>, listener: PeerListener) {
    loop {
        match listener.socket.accept().await {
            Ok((socket, address)) => spawn_connection(&shared, socket, address, listener.is_tls),
            // The caller gave up before the connection was accepted.
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(error) => {
                let address = listener.address();
                log::warn!(
                    "cannot accept peers on {address}: {error}. Retrying in {RETRY_DELAY:?}"
                );
                Timer::after(RETRY_DELAY).await;
            }
        }
        yield_now().await;
    }
}

fn spawn_connection(
    shared: &Rc<Shared>,
    socket: Async<TcpStream>,
    address: SocketAddr,
    is_tls: bool,
) {
    // On `[::]`, IPv4 callers appear with IPv6-mapped addresses.
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    shared.incoming.metrics.borrow_mut().accepted += 1;
    let mut pending = shared.incoming.pending.borrow_mut();
    let id = pending.next_id();
    let task = shared.executor.spawn(serve(shared.clone(), id, socket, address, is_tls));
    // Dropping the evicted task cancels it and closes its socket.
    if pending.add(address.ip(), task).is_some() {
        shared.incoming.metrics.borrow_mut().evicted += 1;
    }
}

async fn serve(
    shared: Rc<Shared>,
    id: u64,
    socket: Async<TcpStream>,
    address: SocketAddr,
    is_tls: bool,
) {
    let timeout = shared.limits.greeting_timeout;
    let handshake = async {
        configure_socket(&socket, shared.limits.ack_timeout)?;
        let mut stream =
            if is_tls { shared.accept_tls(socket).await? } else { PeerStream::Plain(socket) };
        read_greeting(&mut stream).await.map(|theirs| (stream, theirs))
    };
    let result = with_timeout(timeout, handshake).await;
    let result = result.unwrap_or_else(|| {
        Err(io::Error::new(ErrorKind::TimedOut, "timed out waiting for the greeting"))
    });
    // A connection that is no longer pending cannot be evicted.
    let release_slot =
        || shared.incoming.pending.borrow_mut().remove(id).into_iter().for_each(smol::Task::detach);
    match result {
        Err(error) => {
            release_slot();
            shared.incoming.metrics.borrow_mut().handshakes_failed += 1;
            let message = format!("peer handshake with {address} failed: {error}");
            // A peer closes silently if this board is not the member that it wanted to reach.
            match error.kind() {
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => log::debug!("{message}"),
                _ => shared.warn_throttled(&message),
            }
        }
        // From here on the connection no longer counts as pending.
        Ok((stream, theirs)) if Purpose::LANES.contains(&theirs.purpose) => {
            release_slot();
            serve_member(&shared, stream, theirs, address).await;
        }
        // Other connections count as pending until they close, or until they prove that they may
        // join.
        Ok((stream, theirs)) if theirs.purpose == Purpose::Join => {
            JoinSession { shared: &shared, theirs: &theirs, address }
                .run(stream, release_slot)
                .await;
            release_slot();
        }
        Ok((stream, theirs)) => {
            match theirs.purpose {
                Purpose::CaKey => {
                    with_timeout(timeout, ca_key::serve(&shared, stream, &theirs)).await
                }
                Purpose::Certificate => {
                    with_timeout(timeout, certificate::serve(&shared, stream, &theirs)).await
                }
                _ => with_timeout(BYE_TIMEOUT, member_query::serve(&shared, stream, &theirs)).await,
            };
            release_slot();
        }
    }
}

/// Accepts or rejects a member's urgent or bulk connection. If it is accepted, runs its session.
///
/// Whether or not the caller is accepted, the engine is notified of two findings:
///
/// - An authenticated caller knows this board with another *incarnation* (the random ID of its data
///   directory).
/// - The caller belongs to the cluster from whose data an operator recovered or restored this
///   board.
async fn serve_member(
    shared: &Rc<Shared>,
    mut stream: PeerStream,
    theirs: Greeting,
    address: SocketAddr,
) {
    let has_same_ca = shared.key_dir().is_some() && stream.peer_keys().is_some();
    let is_restored = greeting_check::is_split_by_restore(
        &theirs,
        shared.local.cluster,
        &shared.local.former_incarnations,
        has_same_ca,
    );
    let refusal = if is_restored {
        Some(PeerRejection::Restored)
    } else {
        shared.check_caller(&theirs, &stream)
    };
    if refusal.is_none()
        && let Some(peer) = shared.peer(theirs.from)
    {
        peer.close_stale_connections(theirs.start);
    }
    let ours = shared.greeting(theirs.from, theirs.purpose, refusal);
    let is_mismatch = greeting_check::is_wrong_incarnation(&ours, &theirs);
    if is_mismatch && shared.is_authenticated_as(theirs.from, &stream) {
        shared.on_incarnation_mismatch(&theirs);
    }
    if is_restored || greeting_check::is_split_by_recovery(&theirs, &ours) {
        shared.inbox.push(
            PeerEvent::FormerPeer { address: address.ip(), has_leader: theirs.has_leader },
            0,
        );
    } else if let Some(reason) = refusal {
        shared.warn_throttled(&format!(
            "refused a peer at {address}: {}",
            reason.describe(&theirs, &ours)
        ));
    }
    if refusal.is_some() {
        shared.incoming.metrics.borrow_mut().refused += 1;
        with_timeout(BYE_TIMEOUT, stream::send_and_close(stream, &ours.encode())).await;
        return;
    }
    let sent = with_timeout(BYE_TIMEOUT, write_greeting(&mut stream, &ours)).await;
    match sent.unwrap_or_else(|| Err(ErrorKind::TimedOut.into())) {
        Ok(()) => {
            let greetings = Greetings { ours, theirs };
            let is_outbound = false;
            session::run(
                shared.clone(),
                shared.get_or_add_peer(theirs.from),
                stream,
                is_outbound,
                greetings,
            )
            .await;
        }
        Err(error) => {
            log::debug!(
                "member {} at {address} disconnected before it was accepted: {error}",
                theirs.from
            )
        }
    }
}
