//! Verifies key handovers, which let a board with a new key authenticate to a peer or a client that
//! knows only an older key.
//!
//! A handover is a certificate that is self-signed by the older key. Its only name is the hash of
//! the newer key in hexadecimal: `<32 digits>.<32 digits>.next.solder.internal`. In each handshake,
//! the handovers follow the board's certificate, newest first.
//!
//! Only the older key can sign a handover. If the CA signed handovers, a removed member that held
//! the CA key could impersonate any member.

use rustls::Error;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

use super::FIXED_CLOCK;
use super::rule::{CaSet, Presented, roots, sha256};
use crate::types::hex;

/// The most handovers in a chain. A peer that has missed more renewals cannot verify the member
/// until it learns the newest key from a third member. Each handover adds about 400 bytes to a
/// handshake.
pub const HANDOVERS_MAX: usize = 16;

/// Returns the hashes of the leaf's key and of its predecessors, the newest first. Each valid
/// handover in `chain` that names the oldest key so far adds its signer. Other certificates are
/// skipped.
pub fn key_history(
    leaf: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
) -> Result<Vec<[u8; 32]>, Error> {
    let mut oldest = subject_key_hash(leaf)?;
    let mut keys = vec![oldest];

    // Allow one extra certificate: the CA's. Files from an administrator may add several.
    for certificate in chain.iter().take(HANDOVERS_MAX + 1) {
        if let Some(predecessor) = verify_handover(certificate, &oldest) {
            keys.push(predecessor);
            oldest = predecessor;
        }
    }
    Ok(keys)
}

/// The key that has signed this handover, if it names `next` as its successor.
pub fn verify_handover(certificate: &CertificateDer<'_>, next: &[u8; 32]) -> Option<[u8; 32]> {
    // A handover is self-signed, so it serves as its own CA.
    let signer = roots([certificate.clone().into_owned()]).and_then(CaSet::new).ok()?;
    let presented = Presented { leaf: certificate, chain: &[], ocsp: &[], now: FIXED_CLOCK.now() };
    let name = ServerName::try_from(successor_name(next)).expect("a valid DNS name");

    signer.verify(&presented, &name).ok()?;
    subject_key_hash(certificate).ok()
}

/// The name in a handover to the key with this hash.
pub fn successor_name(next: &[u8; 32]) -> String {
    // A DNS label has at most 63 characters, so the 64 digits need two labels.
    let digits = hex(next);
    let (first, second) = digits.split_at(digits.len() / 2);
    format!("{first}.{second}.next.solder.internal")
}

/// The hash of the key that a certificate is for.
pub fn subject_key_hash(certificate: &CertificateDer<'_>) -> Result<[u8; 32], Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    Ok(sha256(&parsed.subject_public_key_info()))
}
