//! Makes one attempt to connect to a member, and checks that the right board has responded:
//!
//! 1. With TLS, its certificate must be trusted, and it must present the member's key.
//! 2. The boards exchange greetings. The peer must accept this board, and have the expected
//!    [incarnation](crate::Options::incarnation).
//!
//! A board that fails step 1 is never used, but the operator needs to know why it failed. The
//! `explain_` functions look for these causes:
//!
//! | `DialError`   | what has happened                                             |
//! |---------------|---------------------------------------------------------------|
//! | `OtherMember` | another member has this address now                           |
//! | `LeftCluster` | the member was recovered as a new cluster                     |
//! | `Restored`    | the board runs a new cluster, restored from a backup          |

use std::io;
use std::net::SocketAddr;

use solder_base::input::Url;
use solder_base::signal::within;
use solder_base::types::NodeId;

use super::tcp::connect_tcp;
use super::{DialError, Greetings, Peer, Shared, guest_proof, read_greeting, write_greeting};
use crate::protocol::{Greeting, PeerRejection, Purpose, Refusal, greeting_check, version};
use crate::tls::verifier::is_certificate_error;
use crate::tls::{PeerStream, stream};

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
        let greetings = greet(shared, peer, purpose, &mut stream).await?;
        Ok((stream, greetings))
    };

    within(shared.timeouts.get().handshake, handshake).await.ok_or(DialError::TimedOut)?
}

/// Exchanges greetings with an authenticated peer. Succeeds only if the peer accepts.
pub(crate) async fn greet(
    shared: &Shared,
    peer: &Peer,
    purpose: Purpose,
    stream: &mut PeerStream,
) -> Result<Greetings, DialError> {
    let mut ours = shared.greeting(peer.id, purpose, None);
    if peer.is_too_old() {
        // Otherwise the peer would accept each attempt, and count this board as reachable.
        ours.min_version = version::MEMBER_MIN;
    }
    write_greeting(stream, &ours).await?;
    let mut theirs = read_greeting(stream).await?;
    if theirs.refusal == Some(PeerRejection::Unproven) {
        guest_proof::send(shared, stream).await?;
        theirs = read_greeting(stream).await?;
    }

    if theirs.from == peer.id && theirs.cluster == ours.cluster {
        peer.record_version(&theirs);
        // A board must learn of its removal from any version, because that stops its devices.
        if peer.is_too_old() && theirs.refusal != Some(PeerRejection::Removed) {
            return Err(DialError::TooOld);
        }
    }

    check_response(peer, &ours, &theirs)?;
    Ok(Greetings { ours, theirs })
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
    let socket = connect_tcp(addresses, shared.timeouts.get().acknowledgement).await?;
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
    let socket = connect_tcp(addresses, shared.timeouts.get().acknowledgement).await.ok()?;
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
