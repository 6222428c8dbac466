//! Accepts incoming connections and dispatches them by purpose. A connection is *pending* until the
//! other side has completed the TLS handshake and sent its greeting. Some purposes stay pending for
//! longer (see `serve`).
//!
//! A pending connection that sends invalid data is closed without a response. If a valid greeting
//! is rejected, the response gives the reason.
//!
//! The [`Greeting`] names the sender and the purpose: a member's long-lived connection (an urgent
//! or bulk lane), joining, or a single request. The number of pending connections is limited, and a
//! new connection evicts an older one at the limit.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::time::Duration;

use async_io::{Async, Timer};
use futures_lite::FutureExt as _;
use futures_lite::future::yield_now;
use solder_base::types::Bytes;

use super::exchange::join::JoinSession;
use super::exchange::{ca_key, certificate, credentials, lost_certificates, member_query};
use super::link::{
    Greetings, PeerEvent, PeerListener, Shared, error_text, guest_proof, read_greeting, session,
    write_greeting,
};
use super::protocol::{
    BYE_TIMEOUT, Greeting, PeerRejection, Purpose, greeting_check, version, with_timeout,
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

/// Serves a new connection in its own task, and registers the task as pending.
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
    let task =
        shared.executor.spawn(serve(shared.clone(), id, socket, address, is_tls).boxed_local());

    // Dropping the evicted task cancels it and closes its socket.
    let evicted = pending.add(address.ip(), task);
    if evicted.is_some() {
        shared.incoming.metrics.borrow_mut().evicted += 1;
    }
}

/// Serves one connection until it ends. `id` identifies it among the pending connections.
async fn serve(
    shared: Rc<Shared>,
    id: u64,
    socket: Async<TcpStream>,
    address: SocketAddr,
    is_tls: bool,
) {
    let (mut stream, theirs) = match handshake(&shared, socket, is_tls).await {
        Ok(greeted) => greeted,
        Err(error) => {
            release_pending_slot(&shared, id);
            report_failed_handshake(&shared, address, &error);
            return;
        }
    };

    // A member's lane stops being pending now, a guest's lane after its proof, and a joining board
    // once it has proven that it may join. A single request counts as pending until it closes.
    let timeout = shared.timeouts.get().handshake;
    match theirs.purpose {
        Purpose::Urgent | Purpose::Bulk => {
            let proof = read_guest_proof(&shared, &mut stream, &theirs).await;
            release_pending_slot(&shared, id);
            serve_member(&shared, stream, theirs, &proof, address).await;
            return;
        }
        Purpose::Join => {
            let session = JoinSession { shared: &shared, theirs: &theirs, address };
            session.run(stream, || release_pending_slot(&shared, id)).await;
        }
        Purpose::CaKey => {
            with_timeout(timeout, ca_key::serve(&shared, stream, &theirs)).await;
        }
        Purpose::Certificate => {
            if let Some(member) = shared.member_to_recertify(&theirs, &stream) {
                with_timeout(timeout, lost_certificates::serve(&shared, stream, &member)).await;
            } else {
                with_timeout(timeout, certificate::serve(&shared, stream, &theirs)).await;
            }
        }
        Purpose::Credentials => {
            with_timeout(timeout, credentials::serve(&shared, stream, &theirs)).await;
        }
        Purpose::MemberList => {
            with_timeout(timeout, member_query::serve(&shared, stream, &theirs)).await;
        }
    }

    release_pending_slot(&shared, id);
}

/// Starts TLS if the listener uses it, and reads the caller's greeting, with a timeout.
async fn handshake(
    shared: &Shared,
    socket: Async<TcpStream>,
    is_tls: bool,
) -> io::Result<(PeerStream, Greeting)> {
    let handshake = async {
        configure_socket(&socket, shared.timeouts.get().acknowledgement)?;
        let mut stream =
            if is_tls { shared.accept_tls(socket).await? } else { PeerStream::Plain(socket) };
        let theirs = read_greeting(&mut stream).await?;
        Ok((stream, theirs))
    };

    match with_timeout(shared.timeouts.get().handshake, handshake).await {
        Some(result) => result,
        None => Err(io::Error::new(ErrorKind::TimedOut, "timed out waiting for the greeting")),
    }
}

/// Stops counting a connection as pending, so that it cannot be evicted. Its task keeps running.
fn release_pending_slot(shared: &Shared, id: u64) {
    if let Some(task) = shared.incoming.pending.borrow_mut().remove(id) {
        task.detach();
    }
}

fn report_failed_handshake(shared: &Shared, address: SocketAddr, error: &io::Error) {
    shared.incoming.metrics.borrow_mut().handshakes_failed += 1;

    let message = format!("peer handshake with {address} failed: {}", error_text(error));
    match error.kind() {
        // A peer closes silently if this board is not the member that it wanted to reach.
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => log::debug!("{message}"),
        _ => shared.warn_throttled(&message),
    }
}

/// Requests a proof from a guest that lacks nothing else. The result is empty for any other caller,
/// and if the guest sends no proof.
async fn read_guest_proof(
    shared: &Shared,
    stream: &mut PeerStream,
    theirs: &Greeting,
) -> Vec<Bytes> {
    if check_member(shared, stream, theirs, &[]) != Some(PeerRejection::Unproven) {
        return Vec::new();
    }

    let request = guest_proof::request(shared, stream, theirs);
    match with_timeout(shared.timeouts.get().handshake, request).await {
        Some(Ok(proof)) => proof,
        Some(Err(_)) | None => Vec::new(),
    }
}

/// Accepts or rejects a member's urgent or bulk connection. If it is accepted, runs its session.
async fn serve_member(
    shared: &Rc<Shared>,
    mut stream: PeerStream,
    theirs: Greeting,
    proof: &[Bytes],
    address: SocketAddr,
) {
    let refusal = check_member(shared, &stream, &theirs, proof);
    if refusal.is_none() && is_too_old(shared, &theirs, address) {
        // Every version treats this like an unreachable peer, and prints the two ranges.
        let refusal = Some(PeerRejection::VersionMismatch);
        let ours = shared.greeting(theirs.from, theirs.purpose, refusal);
        return refuse(shared, stream, Greeting { min_version: version::MEMBER_MIN, ..ours }).await;
    }

    // If the peer has restarted, close the connections of its previous process.
    if refusal.is_none()
        && let Some(peer) = shared.peer(theirs.from)
    {
        peer.close_stale_connections(theirs.start);
    }

    let mut ours = shared.greeting(theirs.from, theirs.purpose, refusal);
    // A recovery removes all other members. See `is_split_by_recovery`.
    if theirs.cluster != ours.cluster && shared.has_removed(theirs.from) {
        ours.your_incarnation = theirs.incarnation;
    }
    report_caller(shared, &stream, &ours, &theirs, address);
    if refusal.is_some() {
        return refuse(shared, stream, ours).await;
    }

    let sent = with_timeout(BYE_TIMEOUT, write_greeting(&mut stream, &ours)).await;
    if let Err(error) = sent.unwrap_or_else(|| Err(ErrorKind::TimedOut.into())) {
        let member = theirs.from;
        log::debug!("member {member} at {address} disconnected before it was accepted: {error}");
        return;
    }

    // The member table may have got a new guest secret while the greeting was sent.
    if check_member(shared, &stream, &theirs, proof) == Some(PeerRejection::Unproven) {
        return stream::close_quietly(stream).await;
    }

    let peer = shared.get_or_add_peer(theirs.from);
    let is_outbound = false;
    session::run(shared.clone(), peer, stream, is_outbound, Greetings { ours, theirs }).await;
}

async fn refuse(shared: &Shared, stream: PeerStream, ours: Greeting) {
    shared.incoming.metrics.borrow_mut().refused += 1;
    with_timeout(BYE_TIMEOUT, stream::send_and_close(stream, &ours.encode())).await;
}

/// Returns whether an authenticated caller runs a version that is too old, and logs it.
fn is_too_old(shared: &Shared, theirs: &Greeting, address: SocketAddr) -> bool {
    if let Some(peer) = shared.peer(theirs.from) {
        peer.record_version(theirs);
    } else if theirs.is_too_old() {
        shared.warn_throttled(&format!("refused a peer at {address}: {}", version::TOO_OLD));
    }
    theirs.is_too_old()
}

/// Returns the reason for rejecting a member's connection, or `None` to accept it.
fn check_member(
    shared: &Shared,
    stream: &PeerStream,
    theirs: &Greeting,
    proof: &[Bytes],
) -> Option<PeerRejection> {
    // A board that has generated its keys, instead of using configured files, trusts only its own
    // CA, so any certificate that passed the handshake is from that CA.
    let has_same_ca = shared.key_dir().is_some() && stream.peer_keys().is_some();
    // If this board was restored from a backup, members of the old cluster may still call it. Tell
    // them that, instead of only that the cluster ID differs.
    let former = &shared.local.former_incarnations;
    if greeting_check::is_split_by_restore(theirs, shared.local.cluster, former, has_same_ca) {
        return Some(PeerRejection::Restored);
    }

    if let Some(refusal) = shared.check_caller(theirs, stream) {
        return Some(refusal);
    }
    let is_unproven =
        shared.needs_guest_proof(theirs.from) && !guest_proof::is_valid(shared, stream, proof);
    is_unproven.then_some(PeerRejection::Unproven)
}

/// Notifies the engine of two findings, whether or not the caller is accepted:
///
/// - An authenticated caller knows this board with another incarnation.
/// - The caller belongs to the cluster from whose data an operator recovered or restored this
///   board.
///
/// The rejection of any caller outside that former cluster is logged.
fn report_caller(
    shared: &Shared,
    stream: &PeerStream,
    ours: &Greeting,
    theirs: &Greeting,
    address: SocketAddr,
) {
    let is_mismatch = greeting_check::is_wrong_incarnation(ours, theirs);
    if is_mismatch && shared.is_authenticated_as(theirs.from, stream) {
        shared.on_incarnation_mismatch(theirs);
    }

    let is_restored = ours.refusal == Some(PeerRejection::Restored);
    if is_restored || greeting_check::is_split_by_recovery(theirs, ours) {
        let event = PeerEvent::FormerPeer { address: address.ip(), has_leader: theirs.has_leader };
        shared.inbox.push(event);
    } else if let Some(reason) = ours.refusal {
        let message = reason.describe(theirs, ours);
        shared.warn_throttled(&format!("refused a peer at {address}: {message}"));
    }
}
