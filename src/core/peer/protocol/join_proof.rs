//! The *proofs* with which a joining board and a member show each other that they know the secret
//! of an invitation, without sending it. The token is the invitation's ID.
//!
//! ```text
//! role       = "newcomer" or "member"
//! exporter   = 32 bytes of TLS keying material for the label EXPORTER-solder-join (RFC 8446, 7.5)
//! transcript = "solder join: " role NUL token exporter
//! key pair   = Ed25519, from the seed HMAC-SHA256(secret, "solder join key")
//!
//! the joining board's proof = signature of the transcript by the key pair
//! the member's proof        = HMAC-SHA256(public key of the pair, transcript)
//! ```
//!
//! The exporter differs for each connection, and is the same at both ends only if there is no man
//! in the middle. The role prevents a proof from being reflected back to its sender. Secrets have
//! 128 bits, so a captured proof does not help to guess one.
//!
//! Members store only the public key, which can verify a joining board's proof but cannot create
//! one. A member's proof shows only that it belongs to the cluster or has read the cluster's store.
//! The certificate fingerprint in an invite URL is a stronger check.

use ring::hmac;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use solder_base::types::Bytes;

pub(crate) const EXPORTER_LABEL: &[u8] = b"EXPORTER-solder-join";

pub(crate) type Exporter = [u8; 32];

/// What members store to verify a proof: the public key that is derived from the secret. It is not
/// enough to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinVerifier {
    pub public_key: [u8; 32],
}

/// The side that makes a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Joiner,
    Member,
}

fn transcript(role: Role, token: &str, exporter: &Exporter) -> Vec<u8> {
    let role = match role {
        Role::Joiner => "newcomer",
        Role::Member => "member",
    };
    [b"solder join: ", role.as_bytes(), b"\0", token.as_bytes(), exporter].concat()
}

fn key_pair(secret: &[u8; 16]) -> Ed25519KeyPair {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let seed = hmac::sign(&key, b"solder join key");
    Ed25519KeyPair::from_seed_unchecked(seed.as_ref()).expect("a seed has 32 bytes")
}

impl JoinVerifier {
    pub fn from_secret(secret: &[u8; 16]) -> JoinVerifier {
        let pair = key_pair(secret);
        let public_key = pair.public_key().as_ref().try_into().expect("a public key has 32 bytes");
        JoinVerifier { public_key }
    }

    /// Verifies the joining board's signature.
    pub(crate) fn verify_signature(&self, token: &str, exporter: &Exporter, proof: &[u8]) -> bool {
        let key = UnparsedPublicKey::new(&ED25519, self.public_key);
        key.verify(&transcript(Role::Joiner, token, exporter), proof).is_ok()
    }
}

/// The joining board's proof.
pub(crate) fn sign(secret: &[u8; 16], token: &str, exporter: &Exporter) -> Bytes {
    let signature = key_pair(secret).sign(&transcript(Role::Joiner, token, exporter));
    Bytes::from(signature.as_ref())
}

/// Computes the member's proof. `key` is the invitation's public key.
pub(crate) fn compute_mac(key: &[u8], role: Role, token: &str, exporter: &Exporter) -> Bytes {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    let mac = hmac::sign(&key, &transcript(role, token, exporter));
    Bytes::from(mac.as_ref())
}

/// Verifies a proof from `compute_mac`, in constant time.
pub(crate) fn verify_mac(
    key: &[u8],
    role: Role,
    token: &str,
    exporter: &Exporter,
    mac: &[u8],
) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::verify(&key, &transcript(role, token, exporter), mac).is_ok()
}

#[cfg(test)]
mod tests {
    use solder_base::types::hex;

    use super::*;

    const SECRET: &[u8; 16] = b"0123456789abcdef";
    const EXPORTER: Exporter = [7; 32];

    #[test]
    fn a_proof_belongs_to_one_secret_role_token_and_connection() {
        let mac = compute_mac(SECRET, Role::Joiner, "t", &EXPORTER);

        assert!(verify_mac(SECRET, Role::Joiner, "t", &EXPORTER, &mac));
        assert_eq!(mac[..4], [0xb4, 0x99, 0x71, 0x81], "the same bytes as in other versions");

        assert!(!verify_mac(b"0123456789abcdeg", Role::Joiner, "t", &EXPORTER, &mac));
        assert!(!verify_mac(SECRET, Role::Member, "t", &EXPORTER, &mac));
        assert!(!verify_mac(SECRET, Role::Joiner, "u", &EXPORTER, &mac));
        assert!(!verify_mac(SECRET, Role::Joiner, "t", &[8; 32], &mac));
        assert!(!verify_mac(SECRET, Role::Joiner, "t", &EXPORTER, &mac[..31]));
        assert!(!verify_mac(SECRET, Role::Joiner, "t", &EXPORTER, &[]));
    }

    #[test]
    fn a_signature_belongs_to_one_secret_token_and_connection() {
        let signature = sign(SECRET, "t", &EXPORTER);
        let verifier = JoinVerifier::from_secret(SECRET);

        assert!(verifier.verify_signature("t", &EXPORTER, &signature));
        assert!(!verifier.verify_signature("u", &EXPORTER, &signature));
        assert!(!verifier.verify_signature("t", &[8; 32], &signature));
        assert!(!verifier.verify_signature("t", &EXPORTER, &signature[..63]));
        assert!(!verifier.verify_signature("t", &EXPORTER, &[]));

        let other_secret = JoinVerifier::from_secret(b"0123456789abcdeg");
        assert!(!other_secret.verify_signature("t", &EXPORTER, &signature));
    }

    #[test]
    fn the_stored_public_key_cannot_replace_the_secret() {
        let stored = JoinVerifier::from_secret(SECRET);
        let public_key = stored.public_key;
        assert!(!hex(public_key).contains(&hex(SECRET)));

        let stolen: [u8; 16] = public_key[..16].try_into().expect("sixteen bytes");
        assert!(!stored.verify_signature("t", &EXPORTER, &sign(&stolen, "t", &EXPORTER)));

        let mac = compute_mac(&public_key, Role::Joiner, "t", &EXPORTER);
        assert!(!stored.verify_signature("t", &EXPORTER, &mac));
    }
}
