//! The kinds of certificates that etcd accepts and rustls rejects, each with its fix.
//!
//! This module only explains. It never decides whether a certificate is trusted.

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use rustls::{CertificateError, ExtendedKeyPurpose};
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

use super::crypto_provider;
use super::x509::parse_certificate;

/// The sizes of the RSA keys whose signatures `ring` verifies.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

/// The OID of anyExtendedKeyUsage.
const ANY_PURPOSE: [usize; 5] = [2, 5, 29, 37, 0];

/// Why rustls rejects a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsupported {
    Version1,
    /// A client or a server presents a certificate that is marked as a CA.
    MarkedAsCa,
    /// anyExtendedKeyUsage stands in for the purposes of a client and a server.
    AnyPurpose,
    Signature,
    Key,
}

impl Unsupported {
    /// The problem and its fix, to follow "the certificate".
    pub fn description(self) -> &'static str {
        match self {
            Unsupported::Version1 => {
                "is X.509 v1. Issue it again with an extension, such as extendedKeyUsage=clientAuth"
            }
            Unsupported::MarkedAsCa => {
                "has CA:TRUE, but is not in the file of trusted CAs. If it is self-signed, add it \
                 to that file. Otherwise issue it again with basicConstraints=CA:FALSE"
            }
            Unsupported::AnyPurpose => {
                "relies on anyExtendedKeyUsage. Issue it again with \
                 extendedKeyUsage=serverAuth,clientAuth"
            }
            Unsupported::Signature => {
                "has an unsupported signature, such as ECDSA with SHA-512 or on P-521. Sign it \
                 again with -sha256 or -sha384, and with an RSA, P-256, P-384 or Ed25519 key"
            }
            Unsupported::Key => {
                "has an unsupported key. Replace the key with RSA of 2048 to 4096 bits, P-256, \
                 P-384 or Ed25519"
            }
        }
    }

    /// Recognizes the error of a handshake.
    pub fn from_error(error: &CertificateError) -> Option<Unsupported> {
        // rustls exposes some causes only through `Debug`.
        let wraps = |cause| format!("{error:?}").contains(cause);

        match error {
            CertificateError::InvalidPurposeContext { presented, .. } => presented
                .contains(&ExtendedKeyPurpose::Other(ANY_PURPOSE.to_vec()))
                .then_some(Unsupported::AnyPurpose),
            _ if wraps("UnsupportedCertVersion") => Some(Unsupported::Version1),
            _ if wraps("CaUsedAsEndEntity") => Some(Unsupported::MarkedAsCa),
            _ if wraps("UnsupportedSignatureAlgorithm") => Some(Unsupported::Signature),
            _ => None,
        }
    }

    /// Inspects the certificates that a client or a server presents, starting with its own. Returns
    /// each problem with the index of its certificate. `trusted` is the other side's CA file.
    pub fn in_chain(
        chain: &[CertificateDer<'_>],
        trusted: &[CertificateDer<'_>],
    ) -> Vec<(usize, Unsupported)> {
        let mut found = Vec::new();
        for (index, der) in chain.iter().enumerate() {
            let Some(certificate) = parse_certificate(der) else { continue };
            let is_leaf = index == 0;
            // Such a certificate is trusted by its bytes, so its issuer is not checked.
            let is_listed = trusted.contains(der) || certificate.subject() == certificate.issuer();

            let checks = [
                (Unsupported::Key, !has_supported_key(&certificate)),
                (
                    Unsupported::Version1,
                    (is_leaf || !is_listed) && certificate.version() != X509Version::V3,
                ),
                (Unsupported::MarkedAsCa, is_leaf && !is_listed && certificate.is_ca()),
                (Unsupported::AnyPurpose, !is_listed && relies_on_any_purpose(&certificate)),
                (Unsupported::Signature, !is_listed && !has_supported_signature(&certificate)),
            ];
            found.extend(checks.iter().filter(|check| check.1).map(|check| (index, check.0)));
        }
        found
    }

    /// Inspects an entry of a CA file. Its own signature is never checked, but shows how the CA
    /// probably signs other certificates.
    pub fn in_authority(der: &CertificateDer<'_>) -> Option<Unsupported> {
        let certificate = parse_certificate(der)?;
        if !has_supported_key(&certificate) {
            return Some(Unsupported::Key);
        }

        let is_ecdsa = matches!(certificate.public_key().parsed(), Ok(PublicKey::EC(_)));
        (is_ecdsa && !has_supported_signature(&certificate)).then_some(Unsupported::Signature)
    }
}

fn relies_on_any_purpose(certificate: &X509Certificate<'_>) -> bool {
    let Ok(Some(purposes)) = certificate.extended_key_usage() else { return false };
    purposes.value.any && !(purposes.value.client_auth && purposes.value.server_auth)
}

fn has_supported_key(certificate: &X509Certificate<'_>) -> bool {
    let key = certificate.public_key();
    if let Ok(PublicKey::RSA(rsa)) = key.parsed()
        && !RSA_BITS.contains(&rsa.key_size())
    {
        return false;
    }
    algorithms().any(|algorithm| contains(key.raw, &algorithm.public_key_alg_id()))
}

fn has_supported_signature(certificate: &X509Certificate<'_>) -> bool {
    let oid = certificate.signature_algorithm.algorithm.as_bytes();
    algorithms().any(|algorithm| contains(&algorithm.signature_alg_id(), oid))
}

fn algorithms() -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
    crypto_provider().signature_verification_algorithms.all.iter().copied()
}

fn contains(der: &[u8], part: &[u8]) -> bool {
    !part.is_empty() && der.windows(part.len()).any(|window| window == part)
}
