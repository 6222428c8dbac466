//! Connects to peers: one task for each lane of each peer that has an address.
//!
//! ```text
//!   until needed --> attempt --> session --> (lasted long enough: reset the backoff) --.
//!        ^                '-- failed: the queue drops its data --> backoff ------------'
//! ```
//!
//! A backoff or name lookup is cut short if the peer connects to this board or gets a new address.
//!
//! `attempt` opens a connection, and a `session` then carries messages until the connection ends.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::FutureExt as _;
use futures_lite::future::or;
use smol::channel::bounded;
use solder_base::input::Url;
use solder_base::signal::{returning, within};
use solder_base::types::Backoff;

use super::attempt::connect;
use super::lane::Lane;
use super::{DialError, Greetings, Peer, PeerEvent, Shared, session};
use crate::protocol::{Purpose, STABLE_AFTER};
use crate::tls::PeerStream;

/// The first pause between attempts. It is short, because a restarted process serves again within
/// moments.
const REDIAL_MIN: Duration = Duration::from_millis(50);

/// How long a name lookup may delay the peer's other URLs. A slower lookup continues, and its
/// result is used when the URL has its next turn.
const LOOKUP_TURN: Duration = Duration::from_millis(500);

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
    let mut failures_in_a_row = 0;

    loop {
        wait_until_needed(&peer, lane).await;
        let Some(url) = url_for_attempt(&peer, attempt) else { continue };

        let interrupted = returning(lane.redial_now.notified(), None);
        let lookup = async { Some(resolve_in_turn(&shared, &peer, &url).await) };
        let Some(resolved) = or(lookup, interrupted).await else { continue };

        attempt += 1;
        let Some(resolved) = resolved else { continue };
        match connect(&shared, &peer, purpose, &url, resolved).await {
            Ok((stream, greetings)) => {
                last_warning.clear();
                failures_in_a_row = 0;
                let started = Instant::now();
                run_session(&shared, &peer, stream, greetings).await;
                if started.elapsed() >= STABLE_AFTER {
                    backoff.reset();
                }
            }
            Err(failure) => {
                failures_in_a_row += 1;
                if failures_in_a_row >= peer.urls.borrow().len() && !lane.is_connected() {
                    peer.counters.borrow_mut().times_unreachable += 1;
                }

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

/// Resolves one of the peer's URLs. Returns `None` if it is time to try the next URL.
async fn resolve_in_turn(
    shared: &Shared,
    peer: &Peer,
    url: &Url,
) -> Option<io::Result<Vec<SocketAddr>>> {
    let lookup = shared.resolver.resolve(url);
    let has_other_urls = peer.urls.borrow().len() > 1;
    if has_other_urls { within(LOOKUP_TURN, lookup).await } else { Some(lookup.await) }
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

fn url_for_attempt(peer: &Peer, attempt: usize) -> Option<Url> {
    let urls = peer.urls.borrow();
    if urls.is_empty() {
        return None;
    }
    Some(urls[attempt % urls.len()].clone())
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
    shared.executor.spawn(task.boxed_local()).detach();

    // Nothing is ever sent: this waits until the sender is dropped.
    let _ = ended.recv().await;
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
        // `Peer::record_version` has logged this.
        DialError::TooOld => true,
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
