//! Key handovers, which let a member with a renewed key authenticate to peers that know only an
//! older key.
//!
//! ```text
//!   member.crt   signed by the CA:  key 3 belongs to member 7
//!                signed by key 2:   my successor is key 3
//!                signed by key 1:   my successor is key 2
//! ```
//!
//! `solder_base::tls` describes the format of a handover, and verifies it.
//!
//! - A peer whose table lists an older key accepts the newer key. Once its table lists the newer
//!   key, it rejects the older one. So a member can connect to all peers after a renewal, whether
//!   or not they have learned of it.
//! - A stolen older key can impersonate the member only to peers that have not learned of the
//!   renewal.

use std::sync::Arc;

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use rustls::pki_types::CertificateDer;
use solder_base::tls::{HANDOVERS_MAX, key_history, successor_name, verify_handover};

use super::certificates::params;
use super::{IdentityError, KeyHash, key_hash};

/// The subject of a handover, in place of a name.
const SUBJECT: &str = "solder handover";

/// The key that the other side of a connection has proven to hold, then its predecessors, the
/// newest first.
#[derive(Clone, Debug)]
pub(crate) struct PresentedKeys(Arc<[KeyHash]>);

impl PresentedKeys {
    /// Reads the certificates as received. The first is known to be signed by the CA; the rest are
    /// not checked yet. Returns `None` for an empty chain.
    pub(crate) fn from_chain(
        chain: &[CertificateDer<'_>],
    ) -> Result<Option<PresentedKeys>, rustls::Error> {
        let Some((first, rest)) = chain.split_first() else { return Ok(None) };
        Ok(Some(PresentedKeys(key_history(first, rest)?.into())))
    }

    /// Whether `listed`, a key hash from the member table, is the presented key or one of its
    /// predecessors.
    pub(crate) fn contains(&self, listed: &[u8]) -> bool {
        self.0.iter().any(|key| key[..] == *listed)
    }
}

/// A certificate by which the key `old` names `next` as its successor.
pub(super) fn sign_handover(
    old: &KeyPair,
    next: &KeyHash,
) -> Result<CertificateDer<'static>, IdentityError> {
    let mut params = params(SUBJECT)?;
    params.subject_alt_names =
        CertificateParams::new(vec![successor_name(next)])?.subject_alt_names;
    params.is_ca = IsCa::ExplicitNoCa;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

    Ok(params.self_signed(old)?.into())
}

/// Returns the handovers that lead back from `public_key`, up to the first invalid one.
pub(super) fn valid_prefix(
    public_key: &[u8],
    handovers: impl Iterator<Item = CertificateDer<'static>>,
) -> Vec<CertificateDer<'static>> {
    let mut oldest = key_hash(public_key);
    let mut valid = Vec::new();
    for handover in handovers.take(HANDOVERS_MAX) {
        let Some(predecessor) = verify_handover(&handover, &oldest) else { break };
        oldest = predecessor;
        valid.push(handover);
    }
    valid
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::identity::certificates::{generate_key, public_key};

    struct TestKey {
        pair: KeyPair,
        hash: KeyHash,
    }

    fn key() -> TestKey {
        let pair = generate_key().expect("generate a key");
        let hash = key_hash(&public_key(&pair));
        TestKey { pair, hash }
    }

    fn handover(old: &TestKey, next: &TestKey) -> CertificateDer<'static> {
        sign_handover(&old.pair, &next.hash).expect("sign a handover")
    }

    /// Returns the keys of a chain that has a certificate for `current`, followed by `handovers`.
    fn presented(current: &TestKey, handovers: &[CertificateDer<'static>]) -> Vec<KeyHash> {
        // Only the key of the first certificate is read, so any certificate for that key will do.
        let mut chain = vec![handover(current, &key())];
        chain.extend_from_slice(handovers);

        let keys = PresentedKeys::from_chain(&chain).expect("parse the chain");
        keys.expect("the chain is not empty").0.to_vec()
    }

    #[test]
    fn only_the_older_key_can_name_its_successor() {
        let first = key();
        let second = key();
        let third = key();

        let to_second = handover(&first, &second);
        assert_eq!(verify_handover(&to_second, &second.hash), Some(first.hash));
        assert_eq!(verify_handover(&to_second, &third.hash), None);
        assert_eq!(verify_handover(&to_second, &first.hash), None);

        let to_third = handover(&second, &third);
        assert_eq!(verify_handover(&to_third, &third.hash), Some(second.hash));
    }

    #[test]
    fn rejects_a_handover_with_any_changed_byte() {
        let next = key();
        let valid = handover(&key(), &next);

        for offset in 0..valid.len() {
            let mut forged = valid.to_vec();
            forged[offset] ^= 1;

            let signer = verify_handover(&CertificateDer::from(forged), &next.hash);
            assert_eq!(signer, None, "byte {offset} is changed");
        }
    }

    #[test]
    fn follows_the_chain_only_up_to_a_gap() {
        let first = key();
        let second = key();
        let third = key();
        let fourth = key();
        assert_eq!(presented(&fourth, &[]), [fourth.hash]);

        let all = [handover(&third, &fourth), handover(&second, &third), handover(&first, &second)];
        assert_eq!(presented(&fourth, &all), [fourth.hash, third.hash, second.hash, first.hash]);

        let with_gap = [handover(&third, &fourth), handover(&first, &second)];
        assert_eq!(presented(&fourth, &with_gap), [fourth.hash, third.hash]);

        let out_of_order = [handover(&second, &third), handover(&third, &fourth)];
        assert_eq!(presented(&fourth, &out_of_order), [fourth.hash, third.hash]);
    }

    #[test]
    fn ignores_certificates_beyond_the_limit() {
        let old = key();
        let current = key();
        let unrelated = handover(&key(), &key());

        let mut handovers = vec![unrelated.clone(); HANDOVERS_MAX];
        handovers.push(handover(&old, &current));
        assert_eq!(presented(&current, &handovers), [current.hash, old.hash]);

        handovers.insert(0, unrelated);
        assert_eq!(presented(&current, &handovers), [current.hash]);
    }
}
