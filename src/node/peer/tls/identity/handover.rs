//! Key handovers, which let a member with a renewed key authenticate to peers that know only an
//! older key.
//!
//! ```text
//!   member.crt   | CA: key 3 is member 7's | key 2: my successor is 3 | key 1: my successor is 2 | ..
//! ```
//!
//! A handover is a certificate that is self-signed by the older key. Its only name is the hash of
//! the newer key in hexadecimal: `<32 digits>.<32 digits>.next.solder.internal`. In each handshake,
//! the handovers follow the member's certificate, newest first.
//!
//! - A peer whose table lists an older key accepts the newer key. Once its table lists the newer
//!   key, it rejects the older one. So a member can connect to all peers after a renewal, whether
//!   or not they have learned of it.
//! - Only the older key can sign a handover. If the CA signed handovers, a removed member that held
//!   the CA key could impersonate any member.
//! - A stolen older key can impersonate the member only to peers that have not learned of the
//!   renewal.

use std::sync::Arc;

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use rustls::pki_types::CertificateDer;
use solder_base::types::hex;

use super::certificates::{params, subject_key_hash};
use super::{IdentityError, KeyHash};
use crate::peer::tls::verifier;

/// The most handovers in a chain. A peer that has missed more renewals cannot verify the member
/// until it learns the newest key from a third member. Each handover adds about 400 bytes to a
/// handshake.
pub(super) const HANDOVERS_MAX: usize = 16;

/// The subject of a handover, in place of a name.
const SUBJECT: &str = "solder handover";

/// The key that the other side of a connection has proven to hold, then its predecessors, the
/// newest first.
#[derive(Clone, Debug)]
pub(crate) struct PresentedKeys(Arc<[KeyHash]>);

impl PresentedKeys {
    /// Reads the certificates as received. The first is known to be signed by the CA; the rest are
    /// not checked yet. Each valid handover that names the oldest key so far adds its signer to the
    /// list. Other certificates are skipped. Returns `None` for an empty chain.
    pub(crate) fn from_chain(
        chain: &[CertificateDer<'_>],
    ) -> Result<Option<PresentedKeys>, rustls::Error> {
        let Some((first, rest)) = chain.split_first() else { return Ok(None) };
        let mut keys = vec![subject_key_hash(first)?];
        // Allow one extra certificate: the CA's. Files from an administrator may add several.
        for certificate in rest.iter().take(HANDOVERS_MAX + 1) {
            keys.extend(verify_handover(certificate, &keys[keys.len() - 1]));
        }
        Ok(Some(PresentedKeys(keys.into())))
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

/// The key that has signed this handover, if it names `next` as its successor.
fn verify_handover(certificate: &CertificateDer<'_>, next: &KeyHash) -> Option<KeyHash> {
    verifier::check_server(certificate, certificate, &successor_name(next)).ok()?;
    subject_key_hash(certificate).ok()
}

fn successor_name(next: &KeyHash) -> String {
    let digits = hex(next);
    let (first, second) = digits.split_at(digits.len() / 2);
    format!("{first}.{second}.next.solder.internal")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::tls::identity::certificates::public_key;
    use crate::peer::tls::identity::key_hash;

    fn key() -> (KeyPair, KeyHash) {
        let key = crate::peer::tls::identity::certificates::generate_key().expect("chance");
        let hash = key_hash(&public_key(&key));
        (key, hash)
    }

    #[test]
    fn only_the_older_key_can_name_its_successor() {
        let [(one, first), (two, second), (_, third)] = [key(), key(), key()];
        let good = sign_handover(&one, &second).expect("a certificate");
        assert_eq!(verify_handover(&good, &second), Some(first));
        assert_eq!(verify_handover(&good, &third), None, "it names another");
        assert_eq!(verify_handover(&good, &first), None);
        let next = sign_handover(&two, &third).expect("a certificate");
        assert_eq!(verify_handover(&next, &third), Some(second));
        let mut forged = good.to_vec();
        for offset in 0..forged.len() {
            forged[offset] ^= 1;
            let found = verify_handover(&CertificateDer::from(forged.clone()), &second);
            assert!(found.is_none(), "byte {offset} is another");
            forged[offset] ^= 1;
        }
    }

    #[test]
    fn the_chain_has_no_gaps() {
        let [(one, first), (two, second), (three, third), (four, fourth)] =
            [key(), key(), key(), key()];
        let leaf = sign_handover(&four, &first).expect("any certificate");
        let sign = |key: &KeyPair, next: &KeyHash| sign_handover(key, next).expect("a certificate");
        let shown = |rest: &[CertificateDer<'static>]| {
            let chain = [std::slice::from_ref(&leaf), rest].concat();
            PresentedKeys::from_chain(&chain)
                .expect("it can be read")
                .expect("not empty")
                .0
                .to_vec()
        };
        let (to_four, to_three, to_two) =
            (sign(&three, &fourth), sign(&two, &third), sign(&one, &second));
        assert_eq!(shown(&[]), [fourth]);
        let all = [to_four.clone(), to_three.clone(), to_two.clone()];
        assert_eq!(shown(&all), [fourth, third, second, first]);
        assert_eq!(shown(&[to_four.clone(), to_two.clone()]), [fourth, third], "a link is missing");
        assert_eq!(shown(&[to_three, to_four.clone()]), [fourth, third], "the order is another");
        let many: Vec<_> = std::iter::repeat_n(to_two, HANDOVERS_MAX).chain([to_four]).collect();
        assert_eq!(shown(&many), [fourth, third]);
        let more: Vec<_> = std::iter::once(many[0].clone()).chain(many).collect();
        assert_eq!(shown(&more), [fourth], "no more is looked at");
    }
}
