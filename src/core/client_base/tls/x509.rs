//! Reads the fields of certificates (RFC 5280), keys and revocation lists that rustls does not
//! expose.
//!
//! Parsing verifies nothing. Callers must verify the certificate separately.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::time::ASN1Time;
use x509_parser::x509::{AttributeTypeAndValue, SubjectPublicKeyInfo};

use super::sha256;

pub(super) fn parse_certificate(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (_rest, certificate) = X509Certificate::from_der(der).ok()?;
    Some(certificate)
}

/// A certificate's validity period, in seconds since 1970. Earlier times count as 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub not_before_s: u64,
    pub not_after_s: u64,
}

impl Validity {
    /// Returns `None` if the bytes are not an RFC 5280 certificate.
    pub fn parse(der: &[u8]) -> Option<Validity> {
        Some(Validity::of(&parse_certificate(der)?))
    }

    fn of(certificate: &X509Certificate<'_>) -> Validity {
        let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        let validity = certificate.validity();
        Validity {
            not_before_s: seconds(validity.not_before),
            not_after_s: seconds(validity.not_after),
        }
    }
}

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    Client,
    Server,
}

/// Checks the expiry and the purpose of a certificate that is trusted without a CA's signature.
pub fn check_usable(der: &[u8], role: Role, now: UnixTime) -> Result<(), CertificateError> {
    let certificate = parse_certificate(der).ok_or(CertificateError::BadEncoding)?;
    if Validity::of(&certificate).not_after_s < now.as_secs() {
        return Err(CertificateError::Expired);
    }

    // A certificate without a list of purposes suits every role.
    let purposes = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    let Some(purposes) = purposes.map(|extension| extension.value) else { return Ok(()) };

    let is_listed = match role {
        Role::Client => purposes.client_auth,
        Role::Server => purposes.server_auth,
    };
    if is_listed || purposes.any { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

/// The subject of a certificate. The caller must have verified the certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    pub common_name: String,
    /// SHA-256 of its public key.
    pub key_hash: [u8; 32],
}

impl Subject {
    /// Returns `None` if there is no common name. If there are several, the last one is used, as in
    /// Go.
    pub fn parse(der: &[u8]) -> Option<Subject> {
        let certificate = parse_certificate(der)?;

        let common_name = attribute_text(certificate.subject().iter_common_name().last()?)?;
        if common_name.is_empty() {
            return None;
        }

        let key_hash = sha256(certificate.public_key().raw);
        Some(Subject { common_name, key_hash })
    }
}

/// Decodes the string types that openssl writes, depending on its `string_mask`.
fn attribute_text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match (attribute.attr_value().tag(), str::from_utf8(bytes)) {
        (Tag::BmpString, _) => String::from_utf16be(bytes).ok(),
        (_, Ok(text)) => Some(text.to_owned()),
        // In practice, this type holds Latin-1.
        (Tag::T61String, Err(_)) => Some(bytes.iter().copied().map(char::from).collect()),
        (_, Err(_)) => None,
    }
}

/// The identifier of the key that a certificate is for.
pub fn subject_key_id(der: &[u8]) -> Option<&[u8]> {
    for extension in parse_certificate(der)?.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            return Some(id.0);
        }
    }
    None
}

/// The identifier of the key that has signed a certificate.
pub fn authority_key_id(der: &[u8]) -> Option<&[u8]> {
    for extension in parse_certificate(der)?.extensions() {
        if let ParsedExtension::AuthorityKeyIdentifier(authority) = extension.parsed_extension() {
            return authority.key_identifier.as_ref().map(|id| id.0);
        }
    }
    None
}

/// Returns false if the certificate is known not to be a CA's. X.509 v1 and some home-made CAs have
/// no basic constraints, so the other extensions decide for them.
pub fn may_sign_certificates(der: &[u8]) -> bool {
    let Some(certificate) = parse_certificate(der) else { return true };

    if let Ok(Some(constraints)) = certificate.basic_constraints() {
        return constraints.value.ca;
    }
    if let Ok(Some(usage)) = certificate.key_usage() {
        return usage.value.key_cert_sign();
    }

    // Host names and purposes are typical of a client's or a server's certificate.
    matches!(certificate.subject_alternative_name(), Ok(None))
        && matches!(certificate.extended_key_usage(), Ok(None))
}

/// A certificate's serial number: big-endian, without leading zeros.
#[derive(PartialEq, Eq)]
pub struct SerialNumber(Vec<u8>);

impl SerialNumber {
    fn new(bytes: &[u8]) -> SerialNumber {
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        SerialNumber(bytes[zeros..].to_vec())
    }
}

pub fn serial_number(der: &[u8]) -> Option<SerialNumber> {
    Some(SerialNumber::new(parse_certificate(der)?.raw_serial()))
}

/// Returns the entries of a revocation list, or `None` if the bytes are not exactly one list.
pub fn revoked_serials(der: &[u8]) -> Option<Vec<SerialNumber>> {
    let Ok(([], list)) = CertificateRevocationList::from_der(der) else { return None };
    let entries = list.iter_revoked_certificates();
    Some(entries.map(|entry| SerialNumber::new(entry.raw_serial())).collect())
}

/// Returns a public key in the form that `ring` uses. `der` is an RSA key in PKCS #1, a
/// certificate, or a SubjectPublicKeyInfo.
pub fn public_key(der: &[u8]) -> Option<Vec<u8>> {
    if RSAPublicKey::from_der(der).is_ok() {
        return Some(der.to_vec());
    }

    let info = match parse_certificate(der) {
        Some(certificate) => certificate.tbs_certificate.subject_pki,
        None => SubjectPublicKeyInfo::from_der(der).ok()?.1,
    };
    let key = info.subject_public_key;
    if key.unused_bits != 0 {
        return None;
    }
    Some(key.data.into_owned())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use rcgen::ExtendedKeyUsagePurpose::{Any, ClientAuth, CodeSigning, ServerAuth};
    use rcgen::{CustomExtension, ExtendedKeyUsagePurpose};

    use super::*;
    use crate::tls::read_certificates;

    /// A time in 2030.
    const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_900_000_000));

    const SEQUENCE: u8 = 0x30;

    /// Returns whether a client and a server may use a certificate. `raw_list` is a further list of
    /// purposes, in DER.
    fn usability(
        purposes: &[ExtendedKeyUsagePurpose],
        raw_list: Option<&[u8]>,
        expiry_year: i32,
    ) -> [Result<(), CertificateError>; 2] {
        let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
        params.extended_key_usages = purposes.to_vec();
        if let Some(list) = raw_list {
            let extension = CustomExtension::from_oid_content(&[2, 5, 29, 37], list.into());
            params.custom_extensions.push(extension);
        }

        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        [Role::Client, Role::Server].map(|role| check_usable(certificate.der(), role, NOW))
    }

    #[test]
    fn a_list_of_purposes_must_include_the_role() {
        const UNLISTED: Result<(), CertificateError> = Err(CertificateError::InvalidPurpose);

        assert_eq!(usability(&[], None, 2040), [Ok(()), Ok(())]);
        assert_eq!(usability(&[Any], None, 2040), [Ok(()), Ok(())]);
        assert_eq!(usability(&[ClientAuth], None, 2060), [Ok(()), UNLISTED]);
        assert_eq!(usability(&[CodeSigning, ServerAuth], None, 2060), [UNLISTED, Ok(())]);
        assert_eq!(usability(&[], Some(&[SEQUENCE, 0]), 2060), [UNLISTED; 2]);
    }

    #[test]
    fn rejects_expired_certificates_and_malformed_or_repeated_purposes() {
        const MALFORMED: Result<(), CertificateError> = Err(CertificateError::BadEncoding);

        assert_eq!(usability(&[], None, 2029), [const { Err(CertificateError::Expired) }; 2]);
        assert_eq!(usability(&[], Some(&[SEQUENCE, 1, 0]), 2060), [MALFORMED; 2]);
        assert_eq!(usability(&[ServerAuth], Some(&[SEQUENCE, 0]), 2060), [MALFORMED; 2]);
    }

    #[test]
    #[ignore = "needs ca-certificates"]
    fn reads_the_cas_of_the_system() {
        let bundle = read_certificates(Path::new("/etc/ssl/certs/ca-certificates.crt"));
        for der in bundle.expect("the package is installed") {
            assert!(Validity::parse(&der).is_some(), "{der:?}");
        }
    }

    /// Returns a certificate in which the bytes `old` are overwritten with `new`. It is valid from
    /// 2001 to 2060, and its serial number has 32 bytes of 0x11.
    fn patched_certificate(old: &[u8], new: &[u8]) -> Vec<u8> {
        let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        params.not_before = rcgen::date_time_ymd(2001, 1, 1);
        params.not_after = rcgen::date_time_ymd(2060, 1, 1);
        params.serial_number = Some(vec![0x11; 32].into());
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut der = params.self_signed(&key).expect("a certificate").der().to_vec();

        let start = der.windows(old.len()).position(|bytes| bytes == old).expect("the old bytes");
        der[start..start + old.len()].copy_from_slice(new);
        der
    }

    #[test]
    fn accepts_long_negative_and_padded_serial_numbers() {
        for serial in [[0x11; 32], [0x99; 32], [0; 32]] {
            let der = patched_certificate(&[0x11; 32], &serial);
            assert!(Validity::parse(&der).is_some(), "{serial:?}");
        }
    }

    #[test]
    fn reads_dates_with_two_digit_years() {
        for (text, seconds) in [
            ("700101000000Z", Some(0)),
            ("500101000000Z", Some(0)),
            ("000229000000Z", Some(951_782_400)),
            ("491231235959Z", Some(2_524_607_999)),
            ("241301000000Z", None),
            ("240132000000Z", None),
            ("240101240000Z", None),
            ("24010100000xZ", None),
        ] {
            let der = patched_certificate(b"010101000000Z", text.as_bytes());
            let not_before_s = Validity::parse(&der).map(|validity| validity.not_before_s);
            assert_eq!(not_before_s, seconds, "{text}");
        }
    }

    #[test]
    fn reads_dates_with_four_digit_years() {
        for (text, seconds) in [
            ("00010101000000Z", 0),
            ("20241231235959Z", 1_735_689_599),
            ("21000301000000Z", 4_107_542_400),
            ("99991231235959Z", 253_402_300_799),
        ] {
            let der = patched_certificate(b"20600101000000Z", text.as_bytes());
            let validity = Validity::parse(&der).expect(text);
            assert_eq!(validity.not_after_s, seconds, "{text}");
        }
    }

    #[test]
    fn loads_der_files_with_impossible_dates() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        for date in [b"20600230000000Z", b"99991231235960Z"] {
            let der = patched_certificate(b"20600101000000Z", date);
            std::fs::write(&file, &der).expect("free space");

            let chain = crate::tls::read_certificates(file.path()).expect("a certificate");
            assert_eq!(chain, [der.into()]);
        }
    }

    #[test]
    fn reads_the_validity_of_complete_certificates_only() {
        let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        params.not_before = rcgen::date_time_ymd(2024, 2, 29);
        params.not_after = rcgen::date_time_ymd(2060, 1, 1);
        let key = rcgen::KeyPair::generate().expect("a key");
        let der = params.self_signed(&key).expect("a certificate").der().to_vec();

        let validity = Validity { not_before_s: 1_709_164_800, not_after_s: 2_840_140_800 };
        assert_eq!(Validity::parse(&der), Some(validity));

        for length in 0..der.len() {
            assert_eq!(Validity::parse(&der[..length]), None, "{length} bytes");
        }
        assert_eq!(Validity::parse(&[SEQUENCE, 0x84, 0xff, 0xff, 0xff, 0xff]), None);
        assert_eq!(Validity::parse(&[SEQUENCE, 0x80]), None);
    }

    #[test]
    fn reads_the_common_name_and_the_public_key() {
        let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::OrganizationName, "house");
        let key = rcgen::KeyPair::generate().expect("a key");

        let nameless = params.self_signed(&key).expect("a certificate");
        assert_eq!(Subject::parse(nameless.der()), None);

        params.distinguished_name.push(rcgen::DnType::CommonName, "alice");
        let named = params.self_signed(&key).expect("a certificate");
        let info = rcgen::PublicKeyData::subject_public_key_info(&key);
        let subject = Subject { common_name: "alice".into(), key_hash: sha256(&info) };
        assert_eq!(Subject::parse(named.der()), Some(subject));
        assert_eq!(public_key(&info).as_deref(), Some(rcgen::PublicKeyData::der_bytes(&key)));

        assert_eq!(Subject::parse(b"x"), None);
        assert_eq!(public_key(b""), None);
    }

    #[test]
    fn reads_key_identifiers() {
        let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        params.is_ca = rcgen::IsCa::ExplicitNoCa;
        let key = rcgen::KeyPair::generate().expect("a key");

        let without = params.self_signed(&key).expect("a certificate");
        assert_eq!(authority_key_id(without.der()), None);

        params.use_authority_key_identifier_extension = true;
        let with = params.self_signed(&key).expect("a certificate");
        let id = subject_key_id(with.der()).expect("a subject key identifier");
        assert_eq!(id.len(), 20);
        assert_eq!(authority_key_id(with.der()), Some(id));

        for length in 0..with.der().len() {
            assert_eq!(authority_key_id(&with.der()[..length]), None, "{length} bytes");
        }
    }
}
