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
//!
//! A board that fails authentication is never used, but the operator needs to know why it failed.
//! The `explain_` functions find out whether it is another member, or has left the cluster because
//! it was recovered or restored from a backup.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use smol::channel::bounded;
use solder_base::input::Url;
use solder_base::signal::{returning, within};
use solder_base::types::{Backoff, NodeId};

use super::lane::Lane;
use super::tcp::{connect_tcp, resolve};
use super::{
    DialError, Greetings, Peer, PeerEvent, Shared, read_greeting, session, write_greeting,
};
use crate::peer::protocol::{
    Greeting, PeerRejection, Purpose, Refusal, STABLE_AFTER, greeting_check,
};
use crate::peer::tls::verifier::is_certificate_error;
use crate::peer::tls::{PeerStream, stream};

/// The first pause between attempts. It is short, because a restarted process serves again within
/// moments.
const REDIAL_MIN: Duration = Duration::from_millis(50);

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
    let mut backoff = Backoff::new(REDIAL_MIN, shared.limits.redial_max);
    let mut last_warning = String::new();
    let mut attempt = 0;

    loop {
        wait_until_needed(&peer, lane).await;
        let Some(url) = url_for_attempt(&peer, attempt) else { continue };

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

        wait_before_redial(&shared, lane, &mut backoff).await;
        // Queue data again, so that it can trigger the next attempt and be sent if that succeeds.
        lane.queue.borrow_mut().mark_up();
    }
}

fn url_for_attempt(peer: &Peer, attempt: usize) -> Option<Url> {
    let urls = peer.urls.borrow();
    if urls.is_empty() {
        return None;
    }
    Some(urls[attempt % urls.len()].clone())
}

/// Waits for the next pause of the backoff. The pause ends early, and the backoff is reset, if the
/// peer connects or gets a new address.
async fn wait_before_redial(shared: &Shared, lane: &Lane, backoff: &mut Backoff) {
    // Wait for 50 to 100 % of the pause, because other boards lost the peer at the same moment.
    let jitter = 0.5 + shared.rng.borrow_mut().f64() / 2.0;
    let delay = backoff.next_pause().mul_f64(jitter);

    let was_interrupted = within(delay, lane.redial_now.notified()).await.is_some();
    if was_interrupted {
        backoff.reset();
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
    let task_shared = shared.clone();
    let peer = peer.clone();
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
    while !needs_connection(peer, lane) {
        lane.wake_dialer.notified().await;
    }
}

fn needs_connection(peer: &Peer, lane: &Lane) -> bool {
    let is_wanted = peer.keeps_alive(lane.purpose) || !lane.queue.borrow().is_empty();
    let has_address = !peer.urls.borrow().is_empty();
    is_wanted && has_address && !lane.is_connected()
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

    log_failure(peer, url, failure, last_warning);

    match failure {
        // A board that lost its disk has rejoined as another member. Stop dialling this address for
        // the old member until the table changes.
        DialError::OtherMember(_) => peer.urls.borrow_mut().retain(|other| other != url),
        DialError::Rejected(refusal) => shared.on_rejected(peer.id, refusal.reason),
        DialError::LeftCluster => shared.inbox.push(PeerEvent::LeftCluster(peer.id)),
        DialError::Restored => shared.inbox.push(PeerEvent::Restored(peer.id)),
        _ => {}
    }
}

fn log_failure(peer: &Peer, url: &Url, failure: &DialError, last_warning: &mut String) {
    let is_expected = match failure {
        DialError::OtherMember(_) => true,
        // A peer closes silently if it has just started and knows no members yet, or if it is
        // shutting down.
        DialError::Io(error) => error.kind() == io::ErrorKind::UnexpectedEof,
        _ => false,
    };

    let text = format!("cannot connect with member {}: {}", peer.id, failure.describe(url));
    if is_expected {
        log::debug!("{text}");
    } else if text != *last_warning {
        log::warn!("{text}");
        *last_warning = text;
    }
}

/// Connects and exchanges greetings, with a timeout. Succeeds only if the peer accepts. `resolved`
/// is the result of `resolve`.
pub(crate) async fn connect(
    shared: &Shared,
    peer: &Peer,
    purpose: Purpose,
    url: &Url,
    resolved: io::Result<Vec<SocketAddr>>,
) -> Result<(PeerStream, Greetings), DialError> {
    let addresses = resolved?;
    let handshake = async {
        let mut stream = connect_authenticated(shared, peer, purpose, url, &addresses).await?;

        let ours = shared.greeting(peer.id, purpose, None);
        write_greeting(&mut stream, &ours).await?;
        let theirs = read_greeting(&mut stream).await?;

        check_response(peer, &ours, &theirs)?;
        Ok((stream, Greetings { ours, theirs }))
    };

    within(shared.limits.greeting_timeout, handshake).await.ok_or(DialError::TimedOut)?
}

/// Opens a connection, and checks the peer's key before anything is sent. If the check fails, tries
/// to find out why. That is rare, so those futures are boxed to keep this future small.
async fn connect_authenticated(
    shared: &Shared,
    peer: &Peer,
    purpose: Purpose,
    url: &Url,
    addresses: &[SocketAddr],
) -> Result<PeerStream, DialError> {
    let socket = connect_tcp(addresses, shared.limits.ack_timeout).await?;
    let mut stream = match shared.connect(socket, url).await {
        Ok(stream) => stream,
        Err(error) if is_certificate_error(&error) && peer.has_key() => {
            let departure = Box::pin(explain_other_ca(shared, peer, purpose, addresses)).await;
            return Err(departure.unwrap_or(DialError::Io(error)));
        }
        Err(error) => return Err(DialError::Io(error)),
    };

    if !shared.key_matches(peer.id, &stream) {
        let error = Box::pin(explain_other_key(shared, peer, purpose, &mut stream)).await;
        stream::close_quietly(stream).await;
        return Err(error);
    }
    Ok(stream)
}

/// Checks the peer's greeting. A split by recovery and a wiped disk are reported in preference to
/// the plain rejection that they cause.
fn check_response(peer: &Peer, ours: &Greeting, theirs: &Greeting) -> Result<(), DialError> {
    if greeting_check::is_split_by_recovery(ours, theirs) {
        return Err(DialError::LeftCluster);
    }

    match greeting_check::check_response(ours, theirs) {
        None => {
            let has_same_data = peer.check_incarnation(theirs.incarnation);
            if has_same_data { Ok(()) } else { Err(DialError::WipedDisk) }
        }
        Some(PeerRejection::Restored) => Err(DialError::Restored),
        // A peer with a wiped disk has forgotten this board, and so responds with `NotMember`. The
        // greetings are swapped to check from the peer's side: its incarnation is not the one that
        // this board expects.
        Some(PeerRejection::NotMember) if greeting_check::is_wrong_incarnation(theirs, ours) => {
            Err(DialError::WipedDisk)
        }
        Some(reason) => Err(DialError::Rejected(Refusal::new(reason, ours, theirs))),
    }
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
        Some(DialError::LeftCluster)
    } else if theirs.refusal == Some(PeerRejection::Restored) {
        Some(DialError::Restored)
    } else {
        None
    }
}
