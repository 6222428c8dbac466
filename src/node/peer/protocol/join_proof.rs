//! Proves to the other side of one connection that this side knows a secret.
//!
//! ```text
//! transcript = "solder join: " role NUL token exporter                       role: newcomer, or member
//! exporter   = 32 bytes of TLS's keying material for the label EXPORTER-solder-join (RFC 8446, 7.5)
//!
//! newcomer   Ed25519 signature of the transcript by the key pair of the seed HMAC-SHA256(secret, "solder join key")
//! member     HMAC-SHA256(public key of that pair, transcript)
//! ```
//!
//! The exporter differs for each connection, and is the same at both ends only if there is no man in the middle. The
//! role prevents a proof from being reflected back to its sender. Secrets have 128 bits, so a captured proof does not
//! help to guess one.
//!
//! Members store only the public key, which can verify a joining board's proof but cannot create one. A member's proof
//! shows only that it belongs to the cluster or has read the cluster's store. The fingerprint in a URL is a stronger
//! check.
//!
//! Version 0.1 stores the secret and uses `HMAC-SHA256(secret, transcript)` in both directions: see `compat`.

use ring::{
    hmac,
    signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey},
};
use solder_base::types::Bytes;

pub(crate) const EXPORTER_LABEL: &[u8] = b"EXPORTER-solder-join";

pub(crate) type Exporter = [u8; 32];

/// What members store to verify a proof: the secret, or a public key derived from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
    /// The secret itself. Version 0.1 stores this, and so does a cluster while any member runs that version.
    Secret([u8; 16]),
    /// The public key of the key pair that is derived from the secret.
    Public([u8; 32]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Newcomer,
    Member,
}

fn said(role: Role, token: &str, exporter: &Exporter) -> Vec<u8> {
    let role = match role {
        Role::Newcomer => "newcomer",
        Role::Member => "member",
    };
    [b"solder join: ", role.as_bytes(), b"\0", token.as_bytes(), exporter].concat()
}

fn key_pair(secret: &[u8; 16]) -> Ed25519KeyPair {
    let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"solder join key");
    Ed25519KeyPair::from_seed_unchecked(seed.as_ref()).expect("a seed has 32 bytes")
}

impl Known {
    /// Returns the public key. It is safe to store, because it is not enough to join.
    pub fn public(&self) -> [u8; 32] {
        match self {
            Known::Public(public) => *public,
            Known::Secret(secret) => {
                key_pair(secret).public_key().as_ref().try_into().expect("a public key has 32 bytes")
            }
        }
    }

    /// Verifies the joining board's signature.
    pub(in crate::peer) fn has_signed(&self, token: &str, exporter: &Exporter, signature: &[u8]) -> bool {
        let key = UnparsedPublicKey::new(&ED25519, self.public());
        key.verify(&said(Role::Newcomer, token, exporter), signature).is_ok()
    }
}

/// The joining board's proof.
pub(crate) fn sign(secret: &[u8; 16], token: &str, exporter: &Exporter) -> Bytes {
    Bytes::from(key_pair(secret).sign(&said(Role::Newcomer, token, exporter)).as_ref())
}

/// Computes an HMAC proof with a key that both sides know: the secret or, for a member's proof, the public key.
pub(crate) fn prove(key: &[u8], role: Role, token: &str, exporter: &Exporter) -> Bytes {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    Bytes::from(hmac::sign(&key, &said(role, token, exporter)).as_ref())
}

/// Compares in constant time.
pub(crate) fn is_proven(key: &[u8], role: Role, token: &str, exporter: &Exporter, mac: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::verify(&key, &said(role, token, exporter), mac).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_base::types::hex;

    const SECRET: &[u8; 16] = b"0123456789abcdef";
    const EXPORTER: Exporter = [7; 32];

    #[test]
    fn a_proof_belongs_to_one_secret_role_token_and_connection() {
        let mac = prove(SECRET, Role::Newcomer, "t", &EXPORTER);
        let holds =
            |secret: &[u8], role, token, exporter, mac: &[u8]| is_proven(secret, role, token, exporter, mac);
        assert!(holds(SECRET, Role::Newcomer, "t", &EXPORTER, &mac));
        assert!(!holds(b"0123456789abcdeg", Role::Newcomer, "t", &EXPORTER, &mac));
        assert!(!holds(SECRET, Role::Member, "t", &EXPORTER, &mac));
        assert!(!holds(SECRET, Role::Newcomer, "u", &EXPORTER, &mac));
        assert!(!holds(SECRET, Role::Newcomer, "t", &[8; 32], &mac));
        assert!(!holds(SECRET, Role::Newcomer, "t", &EXPORTER, &mac[..31]));
        assert!(!holds(SECRET, Role::Newcomer, "t", &EXPORTER, &[]));
        assert_eq!(mac[..4], [0xb4, 0x99, 0x71, 0x81], "as another build makes it");
    }

    #[test]
    fn a_signature_belongs_to_one_secret_token_and_connection() {
        let (known, signature) = (Known::Secret(*SECRET), sign(SECRET, "t", &EXPORTER));
        let kept = Known::Public(known.public());
        assert_eq!(kept.public(), known.public());
        for known in [known, kept] {
            assert!(known.has_signed("t", &EXPORTER, &signature));
            assert!(!known.has_signed("u", &EXPORTER, &signature));
            assert!(!known.has_signed("t", &[8; 32], &signature));
            assert!(!known.has_signed("t", &EXPORTER, &signature[..63]));
            assert!(!known.has_signed("t", &EXPORTER, &[]));
        }
        assert!(!Known::Secret(*b"0123456789abcdeg").has_signed("t", &EXPORTER, &signature));
        // The stored public key cannot be used in place of the secret.
        assert!(!hex(known.public()).contains(&hex(SECRET)));
        let stolen: [u8; 16] = known.public()[..16].try_into().expect("sixteen bytes");
        assert!(!kept.has_signed("t", &EXPORTER, &sign(&stolen, "t", &EXPORTER)));
        assert!(!kept.has_signed("t", &EXPORTER, &prove(&known.public(), Role::Newcomer, "t", &EXPORTER)));
    }
}
