//! Reads the fields of certificates and keys that rustls does not expose, and that only servers
//! need. `solder_common::tls` reads the validity and the purposes.
//!
//! Parsing verifies nothing. Callers must verify the certificate separately.

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::OID_X509_COMMON_NAME;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::sha256;

fn parse_certificate(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (_rest, certificate) = X509Certificate::from_der(der).ok()?;
    Some(certificate)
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

        // Only the first attribute of a multi-valued name component, such as `O=a+CN=b`, counts.
        let attribute = certificate
            .subject()
            .iter_rdn()
            .filter_map(|component| component.iter().next())
            .filter(|attribute| *attribute.attr_type() == OID_X509_COMMON_NAME)
            .last()?;
        let common_name = str::from_utf8(attribute.attr_value().data).ok()?;
        if common_name.is_empty() {
            return None;
        }

        let key_hash = sha256(certificate.public_key().raw);
        Some(Subject { common_name: common_name.to_owned(), key_hash })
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
pub(super) fn may_sign_certificates(der: &[u8]) -> bool {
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
pub(super) struct SerialNumber(Vec<u8>);

impl SerialNumber {
    fn new(bytes: &[u8]) -> SerialNumber {
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        SerialNumber(bytes[zeros..].to_vec())
    }
}

pub(super) fn serial_number(der: &[u8]) -> Option<SerialNumber> {
    Some(SerialNumber::new(parse_certificate(der)?.raw_serial()))
}

/// Returns the entries of a revocation list, or `None` if the bytes are not exactly one list.
pub(super) fn revoked_serials(der: &[u8]) -> Option<Vec<SerialNumber>> {
    let Ok(([], list)) = CertificateRevocationList::from_der(der) else { return None };
    let entries = list.iter_revoked_certificates();
    Some(entries.map(|entry| SerialNumber::new(entry.raw_serial())).collect())
}

/// Returns a public key in the form that `ring` uses. `der` is an RSA key in PKCS #1, a
/// certificate, or a SubjectPublicKeyInfo.
pub(super) fn public_key(der: &[u8]) -> Option<Vec<u8>> {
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
    use super::*;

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
    fn accepts_long_negative_and_padded_serial_numbers() {
        let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        params.serial_number = Some(vec![0x11; 32].into());
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut der = params.self_signed(&key).expect("a certificate").der().to_vec();
        let start = der.windows(32).position(|bytes| bytes == [0x11; 32]).expect("the serial");

        for byte in [0x11, 0x99, 0] {
            der[start..start + 32].fill(byte);
            assert!(Subject::parse(&der).is_some(), "{byte}");
        }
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
