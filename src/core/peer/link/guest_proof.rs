//! Tells a real [guest](crate::PeerTable::accepts_guests) from a board that a thief has certified.
//!
//! A voter's SD card holds the CA key, so after a theft a certificate proves nothing. The cluster
//! then stores [guest secrets](crate::PeerTable::guest_secrets) that the card does not have.
//!
//! ```text
//!   caller  greeting
//!   callee  greeting with the refusal `Unproven`
//!   caller  frame: GuestProof, an HMAC of this TLS session by each of its secrets
//!   callee  greeting, which may be a refusal
//! ```
//!
//! The caller must prove every secret that the callee has. A real guest can, because it has joined
//! after the last entry that the callee has applied, and secrets are never deleted. So the callee
//! may have missed any number of thefts. A signature by the newest CA would not allow that, because
//! the callee could not verify it, and a new leader may not have that CA's key yet.

use std::io;

use ring::hmac;
use solder_base::secret::Secret;
use solder_base::types::Bytes;

use super::{Shared, read_frame, write_frame, write_greeting};
use crate::protocol::{Frame, GUEST_PROOF_BYTES_MAX, Greeting, PeerRejection};
use crate::tls::PeerStream;

/// See [`crate::PeerTable::guest_secrets`].
pub type GuestSecret = Secret<[u8; 16]>;

const LABEL: &[u8] = b"EXPORTER-solder-guest";

/// Responds to the refusal `Unproven`.
pub(super) async fn send(shared: &Shared, stream: &mut PeerStream) -> io::Result<()> {
    let proof = Frame::GuestProof(compute(shared, stream)?);
    write_frame(stream, &proof, GUEST_PROOF_BYTES_MAX).await
}

/// Asks the caller for its proof, which `is_valid` checks.
pub(crate) async fn request(
    shared: &Shared,
    stream: &mut PeerStream,
    theirs: &Greeting,
) -> io::Result<Vec<Bytes>> {
    let ours = shared.greeting(theirs.from, theirs.purpose, Some(PeerRejection::Unproven));
    write_greeting(stream, &ours).await?;

    match read_frame(stream, GUEST_PROOF_BYTES_MAX).await? {
        Frame::GuestProof(proof) => Ok(proof),
        _ => Err(io::Error::other("the response is not a guest's proof")),
    }
}

/// The comparison need not be constant-time, because each session has a different proof.
pub(crate) fn is_valid(shared: &Shared, stream: &PeerStream, proof: &[Bytes]) -> bool {
    compute(shared, stream).is_ok_and(|expected| expected.iter().all(|tag| proof.contains(tag)))
}

fn compute(shared: &Shared, stream: &PeerStream) -> io::Result<Vec<Bytes>> {
    let session = stream.exporter(LABEL)?;

    let mut tags = Vec::new();
    for secret in shared.table.guest_secrets.borrow().iter() {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.expose());
        tags.push(Bytes::from(hmac::sign(&key, &session).as_ref()));
    }
    Ok(tags)
}
