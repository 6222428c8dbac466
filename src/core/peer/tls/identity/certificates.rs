//! Creates and verifies member certificates. Each has a name that all boards share and a name with
//! the member's ID, and never expires.
//!
//! This module also generates keys and the cluster's self-signed CA certificate. It reads and
//! writes no files.

use std::time::Duration;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PublicKeyData, SerialNumber, SignatureAlgorithm,
    date_time_ymd,
};
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName};
use rustls::server::ParsedCertificate;
use solder_base::tls::{subject_key_hash, subject_key_id};
use solder_base::types::NodeId;

use super::error::{CertificateError, IdentityError};
use super::key_hash;
use crate::tls::verifier::{self, MEMBER_NAME};

const CA_NAME: &str = "solder cluster authority";

/// The DER prefix of a P-256 key (RFC 5480), which precedes the curve point.
const P256_PREFIX: &[u8] = b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
                             \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";

/// An uncompressed point is this tag, followed by two coordinates of 32 bytes.
const P256_UNCOMPRESSED_TAG: u8 = 4;
const P256_POINT_BYTES: usize = 65;

/// The DER prefix of an Ed25519 key (RFC 8410), which precedes the key itself.
const ED25519_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const ED25519_KEY_BYTES: usize = 32;

/// The DER of the algorithm with which every CA signs: ECDSA with SHA-256 (RFC 5758).
const SIGNATURE_ALGORITHM: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";

/// Serial numbers are random, and long enough to be unique without coordination between voters.
const SERIAL_BYTES: usize = 16;

/// The time from midnight to 23:59:59.
const END_OF_DAY: Duration = Duration::from_secs(86_399);

/// A public key that may be certified.
struct PublicKey<'a> {
    bytes: &'a [u8],
    algorithm: &'static SignatureAlgorithm,
}

impl<'a> PublicKey<'a> {
    /// Parses a SubjectPublicKeyInfo, which has one form for each kind of key.
    fn parse(der: &'a [u8]) -> Option<PublicKey<'a>> {
        if let Some(bytes) = der.strip_prefix(P256_PREFIX)
            && bytes.len() == P256_POINT_BYTES
            && bytes[0] == P256_UNCOMPRESSED_TAG
        {
            return Some(PublicKey { bytes, algorithm: &PKCS_ECDSA_P256_SHA256 });
        }

        if let Some(bytes) = der.strip_prefix(ED25519_PREFIX)
            && bytes.len() == ED25519_KEY_BYTES
        {
            return Some(PublicKey { bytes, algorithm: &PKCS_ED25519 });
        }

        None
    }
}

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.bytes
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

/// A CA certificate with its private key, which together can issue certificates.
pub(super) struct CaSigner<'a> {
    pub(super) ca: &'a CertificateDer<'static>,
    pub(super) key: &'a KeyPair,
}

impl CaSigner<'_> {
    /// Signs a certificate for this public key, and checks it as other boards will.
    pub(super) fn issue_for_member(
        &self,
        public_key: &[u8],
        id: Option<NodeId>,
    ) -> Result<Vec<u8>, IdentityError> {
        let mut params = params(MEMBER_NAME)?;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

        // The board that founds the cluster has no ID yet, so it gets a wildcard. That grants
        // nothing extra, because it holds the CA key.
        let name = match id {
            Some(id) => member_name(id),
            None => format!("*.{MEMBER_NAME}"),
        };

        let certificate = self.issue(params, vec![MEMBER_NAME.to_owned(), name], public_key)?;
        verify(self.ca, certificate.der(), public_key).map_err(IdentityError::IssuedCertificate)?;
        Ok(certificate.der().to_vec())
    }

    /// Signs a certificate with these names for this public key. Its authority key identifier
    /// matches the CA certificate's subject key identifier, because Python rejects it otherwise.
    pub(super) fn issue(
        &self,
        mut params: CertificateParams,
        names: Vec<String>,
        public_key: &[u8],
    ) -> Result<Certificate, IdentityError> {
        let key = PublicKey::parse(public_key).ok_or(IdentityError::UnsupportedKey)?;

        let mut ca = ca_params()?;
        if let Some(id) = subject_key_id(self.ca) {
            ca.key_identifier_method = KeyIdMethod::PreSpecified(id.to_vec());
        }

        params.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;

        let issuer = Issuer::from_params(&ca, self.key);
        Ok(params.signed_by(&key, &issuer)?)
    }
}

pub(super) fn self_signed_ca(key: &KeyPair) -> Result<CertificateDer<'static>, IdentityError> {
    Ok(ca_params()?.self_signed(key)?.into())
}

fn ca_params() -> Result<CertificateParams, IdentityError> {
    let mut params = params(CA_NAME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// Returns the parameters that every certificate starts from: this common name, no expiry, and a
/// random serial number.
pub(super) fn params(name: &str) -> Result<CertificateParams, IdentityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);

    params.not_before = date_time_ymd(1970, 1, 1);
    // RFC 5280, 4.1.2.5: 99991231235959Z means no expiry.
    params.not_after = date_time_ymd(9999, 12, 31) + END_OF_DAY;

    let mut serial = [0; SERIAL_BYTES];
    SystemRandom::new().fill(&mut serial).map_err(|_| IdentityError::Random)?;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(params)
}

/// Checks that `ca` signed the certificate for `public_key`.
pub(super) fn verify(
    ca: &CertificateDer<'static>,
    certificate: &CertificateDer<'_>,
    public_key: &[u8],
) -> Result<(), CertificateError> {
    let key = subject_key_hash(certificate)
        .map_err(|error| CertificateError::Unreadable(error.into()))?;
    if key != key_hash(public_key) {
        return Err(CertificateError::OtherKey);
    }

    verifier::check_member(ca, certificate)
        .map_err(|error| CertificateError::Untrusted(error.into()))
}

/// Checks a CA certificate's own signature, which proves that no bit has changed. TLS never does.
pub(super) fn is_self_signed(ca: &CertificateDer<'static>) -> bool {
    split_signature(ca).is_some_and(|(signed, signature)| has_signed(ca, signed, signature))
}

/// Checks a signature by the key of this CA.
pub(super) fn has_signed(ca: &CertificateDer<'static>, signed: &[u8], signature: &[u8]) -> bool {
    let Ok(parsed) = ParsedCertificate::try_from(ca) else { return false };
    let key_info = parsed.subject_public_key_info();
    let Some(key) = key_info.strip_prefix(P256_PREFIX) else { return false };

    UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key).verify(signed, signature).is_ok()
}

/// Returns the signed part and the signature of a well-formed CA certificate.
///
/// ```text
///   | 30 82 length | 30 82 length, fields | SIGNATURE_ALGORITHM | 03 length 00 | signature |
///                  |<------ signed ------>|
/// ```
fn split_signature(ca: &[u8]) -> Option<(&[u8], &[u8])> {
    let [0x30, 0x82, _, _, body @ ..] = ca else { return None };
    let header @ [0x30, 0x82, high, low] = *body.first_chunk()? else { return None };
    let signed_bytes = header.len() + usize::from(u16::from_be_bytes([high, low]));

    let (signed, rest) = body.split_at_checked(signed_bytes)?;
    let [0x03, _, 0, signature @ ..] = rest.strip_prefix(SIGNATURE_ALGORITHM)? else { return None };
    Some((signed, signature))
}

/// Tells whether a certificate is for this key.
pub(super) fn matches_key(certificate: &CertificateDer<'_>, key: &KeyPair) -> bool {
    subject_key_hash(certificate).is_ok_and(|hash| hash == key_hash(&public_key(key)))
}

fn member_name(member: NodeId) -> String {
    format!("{member}.{MEMBER_NAME}")
}

/// Tells whether the certificate was made for this member.
pub(crate) fn is_for_member(certificate: &CertificateDer<'_>, member: NodeId) -> bool {
    has_name(certificate, &member_name(member))
}

/// Tells whether the certificate is valid for this DNS name or IP address.
pub(super) fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let Ok(parsed) = ParsedCertificate::try_from(certificate) else { return false };
    let Ok(name) = ServerName::try_from(name) else { return false };
    verify_server_name(&parsed, &name).is_ok()
}

pub(super) fn generate_key() -> Result<KeyPair, IdentityError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(IdentityError::GenerateKey)
}

/// Reads a key in PKCS #8, DER.
pub(super) fn read_key(der: &[u8]) -> Result<KeyPair, rcgen::Error> {
    let key = PrivatePkcs8KeyDer::from(der);
    KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ECDSA_P256_SHA256)
}

pub(super) fn public_key(key: &KeyPair) -> Vec<u8> {
    key.subject_public_key_info()
}
