//! Replaces a member's lost `ca.crt` or `member.crt`. Such a member cannot make normal connections.
//!
//! ```text
//!   client  TLS without a certificate, accepting any CA
//!   server  presents its key and the CA certificate, as all versions do in every handshake
//!           the client closes here if the CA has signed its certificate, or matches its CA key
//!   client  greeting as a member, with purpose certificate
//!   server  greeting, which may be a refusal
//!   client  frame: Certify
//!   server  frame: Certificate
//! ```
//!
//! The client authenticates the server by the key in the member table. The server does not
//! authenticate the client, but certifies only the key that its table lists for that member. The
//! member presents an equivalent certificate to any caller, so the response reveals nothing.

use std::io;
use std::rc::Rc;

use solder_base::blocking::unblock;
use solder_base::input::Url;
use solder_base::types::Bytes;

use super::certificate;
use super::error::{AttemptError, ExchangeError};
use crate::link::{DialError, Peer, Shared, attempt, read_frame, tcp, write_frame, write_greeting};
use crate::protocol::{CA_FRAME_BYTES_MAX, Frame, Purpose, with_timeout};
use crate::tls::{IdentityError, PeerStream, ReplacementCertificates, TlsIdentity, stream};

/// Asks each member in turn, voters first, until `identity` accepts a response.
pub(crate) async fn request(
    shared: Rc<Shared>,
    identity: TlsIdentity,
) -> Result<ReplacementCertificates, ExchangeError> {
    let mut peers: Vec<Rc<Peer>> = shared.peers.borrow().values().cloned().collect();
    peers.sort_by_key(|peer| !peer.is_voter.get());

    let mut errors = Vec::new();
    for peer in peers {
        let urls = peer.urls.borrow().clone();
        for url in urls {
            let request = request_from(&shared, &peer, &url, &identity);
            let result = with_timeout(shared.timeouts.get().handshake, request).await;
            match result.unwrap_or(Err(DialError::TimedOut)) {
                Ok(replacement) => return Ok(replacement),
                Err(error) => errors.push(AttemptError::Connection { url, error }),
            }
        }
    }

    if errors.is_empty() {
        errors.push(AttemptError::NoVoter { item: "its certificates" });
    }
    Err(ExchangeError(errors))
}

async fn request_from(
    shared: &Shared,
    peer: &Peer,
    url: &Url,
    identity: &TlsIdentity,
) -> Result<ReplacementCertificates, DialError> {
    let addresses = shared.resolver.resolve(url).await?;
    let socket = tcp::connect_tcp(&addresses, shared.timeouts.get().acknowledgement).await?;
    let mut stream = shared.connect_unverified(socket).await?;
    if !peer.key_matches(stream.peer_keys()) {
        return Err(DialError::WrongKey);
    }

    let ca = stream.presented_ca().ok_or(DialError::WrongKey)?;
    let mut replacement = ReplacementCertificates { ca, member: None };
    let mut result = check(identity, &replacement).await;

    // Only a voter may vouch for the CA, because voters hold the CA key anyway.
    let may_vouch = peer.has_key() && peer.is_voter.get();
    if result.is_err() && may_vouch && !identity.has_certificate() {
        let certificate = request_certificate(shared, peer, &mut stream, identity).await?;
        replacement.member = Some(certificate.to_vec().into());
        result = check(identity, &replacement).await;
    }

    stream::close_quietly(stream).await;
    result?;
    Ok(replacement)
}

async fn request_certificate(
    shared: &Shared,
    peer: &Peer,
    stream: &mut PeerStream,
    identity: &TlsIdentity,
) -> Result<Bytes, DialError> {
    // This rejects a voter that has left for a new cluster, where it may have a new CA.
    attempt::greet(shared, peer, Purpose::Certificate, stream).await?;
    Ok(certificate::exchange(stream, &Frame::Certify(identity.public_key())).await?)
}

/// Checks that `identity` accepts the replacement, and gains something by it.
async fn check(identity: &TlsIdentity, replacement: &ReplacementCertificates) -> io::Result<()> {
    let had_ca = identity.ca().is_some();
    let mut restored = identity.clone();
    let replacement = replacement.clone();

    let checked = unblock(move || {
        restored.restore_certificates(&replacement).map_err(io::Error::other)?;
        if had_ca && !restored.has_certificate() {
            return Err(io::Error::other("only a voter can issue a certificate"));
        }
        Ok(())
    });
    checked.await
}

/// Serves a request for the certificate of `member`. The caller must apply a timeout.
pub(crate) async fn serve(shared: &Shared, mut stream: PeerStream, member: &Peer) {
    let id = member.id;
    let message = match reissue(shared, &mut stream, member).await {
        Ok(()) => format!("replaced the lost certificate of member {id}"),
        Err(error) => format!("cannot replace the lost certificate of member {id}: {error}"),
    };
    shared.warn_throttled(&message);

    stream::close_and_drain(stream).await;
}

async fn reissue(shared: &Shared, stream: &mut PeerStream, member: &Peer) -> io::Result<()> {
    let id = member.id;
    write_greeting(stream, &shared.greeting(id, Purpose::Certificate, None)).await?;
    let public_key = match read_frame(stream, CA_FRAME_BYTES_MAX).await? {
        Frame::Certify(public_key) if member.is_listed_key(&public_key) => public_key,
        _ => return Err(io::Error::other("the request is not for that member's key")),
    };

    let dir = shared.key_dir().ok_or_else(|| io::Error::other(IdentityError::NoCa))?;
    let permit = shared.incoming.reissue_permit.acquire_arc().await;
    let signed = unblock(move || {
        let _permit = permit;
        TlsIdentity::open(&dir)?.ok_or(IdentityError::NoCa)?.issue_certificate(&public_key, id)
    });

    let certificate = signed.await.map_err(io::Error::other)?;
    write_frame(stream, &Frame::Certificate(certificate), CA_FRAME_BYTES_MAX).await
}
