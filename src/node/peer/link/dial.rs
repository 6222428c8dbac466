//! Connects to peers: one task for each lane of each peer that has an address.
//!
//! ```text
//!   until needed --> attempt --> session --> (lasted long enough: reset the backoff) --.
//!        ^                '-- failed: the queue drops its data --> backoff ------------'
//! ```
//!
//! A backoff or name lookup is cut short if the peer connects to this board or gets a new address.
//!
//! A peer has two *lanes*, each with its own queue and connections: *urgent* for small messages
//! such as heartbeats, and *bulk* for large ones. The *greeting* is the first message that each
//! side of a connection sends. A *session* then carries messages until the connection ends. An
//! *incarnation* is the random ID of a board's data directory, so it changes if the disk is wiped.
//! A member is *recovered* when an operator makes a new cluster from its data.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_io::Async;
use futures_lite::future::or;
use smol::channel::bounded;
use smol::lock::Semaphore;
use solder_base::input::Url;
use solder_base::signal::{returning, within};
use solder_base::types::NodeId;

use super::lane::Lane;
use super::{
    DialError, Greetings, Peer, PeerEvent, Shared, read_greeting, session, write_greeting,
};
use crate::peer::protocol::{
    Greeting, LOOKUP_TIMEOUT, PeerRejection, Purpose, Refusal, STABLE_AFTER, greeting_check,
};
use crate::peer::tls::PeerStream;
use crate::peer::tls::stream::{self, configure_socket};
use crate::peer::tls::verifier::is_certificate_error;

/// Keeps the lane connected for as long as it is needed, and reconnects after failures.
pub(crate) async fn maintain(shared: Rc<Shared>, peer: Rc<Peer>, purpose: Purpose) {
    // Most pairs of boards never connect, so allocate the large future only when it is needed.
    wait_until_needed(&peer, peer.lane(purpose)).await;
    Box::pin(reconnect_loop(shared, peer, purpose)).await;
}

/// Tries the peer's URLs in rotation. After any failure other than an I/O error or a timeout, the
/// backoff jumps to its maximum, because a quick retry would fail in the same way.
async fn reconnect_loop(shared: Rc<Shared>, peer: Rc<Peer>, purpose: Purpose) {
    let lane = peer.lane(purpose);
    // A restarted process serves again within moments, so the first pause is short.
    let mut backoff =
        solder_base::types::Backoff::new(Duration::from_millis(50), shared.limits.redial_max);
    let mut last_warning = String::new();
    let mut attempt = 0;
    loop {
        wait_until_needed(&peer, lane).await;
        let index = attempt % peer.urls.borrow().len().max(1);
        let Some(url) = peer.urls.borrow().get(index).cloned() else { continue };
        let interrupted = returning(lane.redial_now.notified(), None);
        let lookup = async { Some(resolve(&shared.lookups, &url).await) };
        let Some(resolved) = or(lookup, interrupted).await else { continue };
        attempt += 1;
        match connect(&shared, &peer, purpose, &url, resolved).await {
            Ok((stream, greetings)) => {
                last_warning.clear();
                let started = Instant::now();
                run_session(&shared, &peer, stream, greetings).await;
                if started.elapsed() >= STABLE_AFTER {
                    backoff.reset();
                }
            }
            Err(failure) => {
                peer.record_failure(&url, &failure);
                handle_failure(&shared, &peer, lane, &url, &failure, &mut last_warning);
                if !matches!(failure, DialError::Io(_) | DialError::TimedOut) {
                    backoff.skip_to_longest();
                }
            }
        }
        // Add jitter, because other boards lost the peer at the same moment.
        let delay = backoff.next_pause().mul_f64(0.5 + shared.rng.borrow_mut().f64() / 2.0);
        // The backoff ends early if the peer connects or gets a new address.
        if within(delay, lane.redial_now.notified()).await.is_some() {
            backoff.reset();
        }
        lane.queue.borrow_mut().mark_up();
    }
}

/// Runs the session in its own task, so that it can still send `Bye` if the dial task is cancelled
/// because the peer was removed.
async fn run_session(
    shared: &Rc<Shared>,
    peer: &Rc<Peer>,
    stream: PeerStream,
    greetings: Greetings,
) {
    let (done, ended) = bounded::<()>(1);
    let (task_shared, peer) = (shared.clone(), peer.clone());
    let task = async move {
        let is_outbound = true;
        session::run(task_shared, peer, stream, is_outbound, greetings).await;
        drop(done);
    };
    shared.executor.spawn(task).detach();
    // Nothing is ever sent: this waits until the sender is dropped.
    let _ = ended.recv().await;
}

/// Waits until a connection is needed. New messages, lost connections and member table changes can
/// cause that.
async fn wait_until_needed(peer: &Peer, lane: &Lane) {
    let is_needed = || {
        let is_wanted = peer.keeps_alive(lane.purpose) || !lane.queue.borrow().is_empty();
        is_wanted && !lane.is_connected() && !peer.urls.borrow().is_empty()
    };
    while !is_needed() {
        lane.wake_dialer.notified().await;
    }
}

/// Handles a failed attempt. `last_warning` ensures that a repeated failure is logged only once.
/// Unless the lane has another connection, its queue drops its data. Notifies the engine if the
/// peer rejected this board or has left the cluster.
fn handle_failure(
    shared: &Shared,
    peer: &Peer,
    lane: &Lane,
    url: &Url,
    failure: &DialError,
    last_warning: &mut String,
) {
    peer.counters.borrow_mut().dials_failed += 1;
    if !lane.is_connected() {
        lane.queue.borrow_mut().mark_down();
        peer.on_bulk_lost();
    }
    let text = format!("cannot connect with member {}: {}", peer.id, failure.describe(url));
    if let DialError::OtherMember(_) = failure {
        // A board that lost its disk has rejoined as another member. Stop dialling this address for
        // the old member until the table changes.
        log::debug!("{text}");
        peer.urls.borrow_mut().retain(|other| other != url);
    } else if matches!(failure, DialError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof)
    {
        // A peer closes silently if it has just started and knows no members yet, or if it is
        // shutting down.
        log::debug!("{text}");
    } else if text != *last_warning {
        log::warn!("{text}");
        *last_warning = text;
    }
    match failure {
        DialError::Rejected(refusal) => shared.on_rejected(peer.id, refusal.reason),
        DialError::LeftCluster => shared.inbox.push(PeerEvent::LeftCluster(peer.id), 0),
        DialError::Restored => shared.inbox.push(PeerEvent::Restored(peer.id), 0),
        _ => {}
    }
}

/// Connects and exchanges greetings, with a timeout. Succeeds only if the peer accepts. `resolved`
/// is the result of `resolve`.
///
/// The peer's key is checked before anything is sent. In the response, a split by recovery and a
/// wiped disk are reported in preference to the plain rejection that they cause.
pub(crate) async fn connect(
    shared: &Shared,
    peer: &Peer,
    purpose: Purpose,
    url: &Url,
    resolved: io::Result<Vec<SocketAddr>>,
) -> Result<(PeerStream, Greetings), DialError> {
    let addresses = &resolved?;
    let handshake = async {
        let socket = connect_tcp(addresses, shared.limits.ack_timeout).await?;
        let mut stream = match shared.connect(socket, url).await {
            Err(error) if is_certificate_error(&error) && peer.has_key() => {
                let departure = Box::pin(explain_other_ca(shared, peer, purpose, addresses)).await;
                return Err(departure.unwrap_or(DialError::Io(error)));
            }
            stream => stream?,
        };
        if !shared.key_matches(peer.id, &stream) {
            let error = Box::pin(explain_other_key(shared, peer, purpose, &mut stream)).await;
            stream::close_quietly(stream).await;
            return Err(error);
        }

        let ours = shared.greeting(peer.id, purpose, None);
        write_greeting(&mut stream, &ours).await?;
        let theirs = read_greeting(&mut stream).await?;
        match greeting_check::check_response(&ours, &theirs) {
            _ if greeting_check::is_split_by_recovery(&ours, &theirs) => {
                Err(DialError::LeftCluster)
            }
            Some(PeerRejection::Restored) => Err(DialError::Restored),
            None if !peer.check_incarnation(theirs.incarnation) => Err(DialError::WipedDisk),
            // The peer's `NotMember` is a result of its changed data directory, which it can see
            // from this board's greeting.
            Some(PeerRejection::NotMember)
                if greeting_check::is_wrong_incarnation(&theirs, &ours) =>
            {
                Err(DialError::WipedDisk)
            }
            None => Ok((stream, Greetings { ours, theirs })),
            Some(reason) => Err(DialError::Rejected(Refusal::new(reason, &ours, &theirs))),
        }
    };
    within(shared.limits.greeting_timeout, handshake).await.ok_or(DialError::TimedOut)?
}

/// Finds out why a board has this cluster's CA, but not the member's key.
async fn explain_other_key(
    shared: &Shared,
    peer: &Peer,
    purpose: Purpose,
    stream: &mut PeerStream,
) -> DialError {
    if let Some(other) = shared.member_with_key(stream.peer_keys()) {
        return DialError::OtherMember(other);
    }

    // The greeting names no receiver, so that no board accepts it as a member's connection.
    let mut ours = shared.greeting(NodeId(0), purpose, None);
    ours.your_incarnation = peer.incarnation.get();
    probe_departure(peer, stream, &ours).await.unwrap_or(DialError::WrongKey)
}

/// Finds out whether a board with an untrusted certificate has left this cluster. This takes a new,
/// anonymous connection, which carries only the greeting that this board sends to any caller.
async fn explain_other_ca(
    shared: &Shared,
    peer: &Peer,
    purpose: Purpose,
    addresses: &[SocketAddr],
) -> Option<DialError> {
    let socket = connect_tcp(addresses, shared.limits.ack_timeout).await.ok()?;
    let mut stream = shared.connect_unverified(socket).await.ok()?;

    let ours = shared.greeting(peer.id, purpose, None);
    probe_departure(peer, &mut stream, &ours).await
}

/// Exchanges greetings with a board that failed authentication, so that both sides can report it if
/// the board has left this cluster. A board that was recovered without the CA key has a new CA but
/// still its own key. A restored board has a new key.
async fn probe_departure(
    peer: &Peer,
    stream: &mut PeerStream,
    ours: &Greeting,
) -> Option<DialError> {
    write_greeting(stream, ours).await.ok()?;
    let theirs = read_greeting(stream).await.ok()?;

    let has_own_key = peer.has_key() && peer.key_matches(stream.peer_keys());
    if has_own_key && greeting_check::is_split_by_recovery(ours, &theirs) {
        return Some(DialError::LeftCluster);
    }
    (theirs.refusal == Some(PeerRejection::Restored)).then_some(DialError::Restored)
}

/// Connects to the first address that answers.
pub(crate) async fn connect_tcp(
    addresses: &[SocketAddr],
    ack_timeout: Duration,
) -> io::Result<Async<TcpStream>> {
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in addresses {
        match Async::<TcpStream>::connect(*address).await {
            Ok(socket) => {
                configure_socket(&socket, ack_timeout)?;
                return Ok(socket);
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Resolves the URL's host, with a timeout of `LOOKUP_TIMEOUT`.
pub(crate) async fn resolve(lookups: &Arc<Semaphore>, url: &Url) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = url.host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, url.port)]);
    }
    let timed_out =
        || io::Error::new(io::ErrorKind::TimedOut, format!("timed out resolving {}", url.host));
    within(LOOKUP_TIMEOUT, resolve_blocking(lookups, url)).await.ok_or_else(timed_out)?
}

/// Calls the blocking system resolver on another thread. IPv4 addresses come first, as when
/// binding. A semaphore limits concurrent lookups. Each lookup holds its permit until the resolver
/// returns, even if the caller has given up.
async fn resolve_blocking(lookups: &Arc<Semaphore>, url: &Url) -> io::Result<Vec<SocketAddr>> {
    let permit = lookups.acquire_arc().await;
    let (host, port) = (url.host.clone(), url.port);
    smol::unblock(move || {
        let _permit = permit;
        let mut addresses: Vec<SocketAddr> = (host.as_str(), port).to_socket_addrs()?.collect();
        addresses.sort_by_key(SocketAddr::is_ipv6);
        Ok(addresses)
    })
    .await
}
