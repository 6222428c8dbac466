//! A minimal DER parser for the few certificate and key fields that Solder reads. `validity` shows
//! the structure of a certificate.

use rustls::pki_types::CertificateDer;
use rustls::server::ParsedCertificate;

use super::sha256;

pub(super) const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const BOOLEAN: u8 = 0x01;
const OCTET_STRING: u8 = 0x04;
const OID: u8 = 0x06;
const SET: u8 = 0x31;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// The tag of `keyIdentifier` in an authority key identifier.
const KEY_ID: u8 = 0x80;

/// id-at-commonName, 2.5.4.3.
const COMMON_NAME: [u8; 3] = [0x55, 4, 3];

/// id-ce-subjectKeyIdentifier and id-ce-authorityKeyIdentifier, 2.5.29.14 and 2.5.29.35.
const SUBJECT_KEY_ID: [u8; 3] = [0x55, 29, 14];
const AUTHORITY_KEY_ID: [u8; 3] = [0x55, 29, 35];

/// A cursor over DER: the bytes that remain to be read.
pub(super) struct DerReader<'a>(pub(super) &'a [u8]);

impl<'a> DerReader<'a> {
    /// Consumes the next element, and returns its content if it has this tag. An element is a tag,
    /// a length and the content.
    pub(super) fn take(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (&[actual_tag, first], rest) = self.0.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            // The number of bytes that hold the length. Certificates are far shorter than four
            // bytes can express.
            0x81..=0x84 => {
                let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                let length = bytes.iter().fold(0u64, |length, &byte| length << 8 | u64::from(byte));
                (usize::try_from(length).ok()?, rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        (actual_tag == tag).then_some(content)
    }
}

/// Returns a certificate's validity field, and the fields after it, starting with the subject and
/// its key.
pub(super) fn split_at_subject(der: &[u8]) -> Option<(DerReader<'_>, DerReader<'_>)> {
    let certificate = DerReader(der).take(SEQUENCE)?;
    let mut fields = DerReader(DerReader(certificate).take(SEQUENCE)?);
    if fields.0.first() == Some(&VERSION) {
        fields.take(VERSION)?;
    }
    // Skip the serial number, the signature algorithm and the issuer.
    fields.take(INTEGER)?;
    fields.take(SEQUENCE)?;
    fields.take(SEQUENCE)?;
    let validity = DerReader(fields.take(SEQUENCE)?);
    Some((validity, fields))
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
        let (_, mut fields) = split_at_subject(der)?;
        let mut names = DerReader(fields.take(SEQUENCE)?);
        let mut common_name = None;
        while !names.0.is_empty() {
            let mut pair = DerReader(DerReader(names.take(SET)?).take(SEQUENCE)?);
            if pair.take(OID)? == COMMON_NAME {
                let kind = *pair.0.first()?;
                common_name = Some(str::from_utf8(pair.take(kind)?).ok()?.to_owned());
            }
        }
        let certificate = CertificateDer::from(der);
        let key_hash =
            sha256(&ParsedCertificate::try_from(&certificate).ok()?.subject_public_key_info());
        common_name
            .filter(|name| !name.is_empty())
            .map(|common_name| Subject { common_name, key_hash })
    }
}

/// The content of an extension of a certificate.
fn extension(der: &[u8], wanted: [u8; 3]) -> Option<DerReader<'_>> {
    let (_, mut fields) = split_at_subject(der)?;
    let _subject = fields.take(SEQUENCE)?;
    let _key = fields.take(SEQUENCE)?;
    let mut extensions = DerReader(DerReader(fields.take(EXTENSIONS)?).take(SEQUENCE)?);
    while !extensions.0.is_empty() {
        let mut entry = DerReader(extensions.take(SEQUENCE)?);
        let id = entry.take(OID)?;
        // Skip the optional `critical` flag.
        if entry.0.first() == Some(&BOOLEAN) {
            entry.take(BOOLEAN)?;
        }
        if id == wanted {
            return entry.take(OCTET_STRING).map(DerReader);
        }
    }
    None
}

/// The identifier of the key that a certificate is for.
pub fn subject_key_id(der: &[u8]) -> Option<&[u8]> {
    extension(der, SUBJECT_KEY_ID)?.take(OCTET_STRING)
}

/// The identifier of the key that has signed a certificate.
pub fn authority_key_id(der: &[u8]) -> Option<&[u8]> {
    DerReader(extension(der, AUTHORITY_KEY_ID)?.take(SEQUENCE)?).take(KEY_ID)
}

/// Returns the raw key inside a SubjectPublicKeyInfo, in the form that `ring` uses.
pub fn public_key(der: &[u8]) -> Option<&[u8]> {
    let mut fields = DerReader(DerReader(der).take(SEQUENCE)?);
    fields.take(SEQUENCE)?;
    // The sequence before the key names its algorithm. The key's first byte counts unused bits at
    // the end, of which a key has none.
    fields.take(BIT_STRING)?.strip_prefix(&[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_and_keys() {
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
        assert_eq!(public_key(&info), Some(rcgen::PublicKeyData::der_bytes(&key)));
        assert_eq!((Subject::parse(b"x"), public_key(b"")), (None, None));
    }

    #[test]
    fn identifiers_of_keys() {
        let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        params.is_ca = rcgen::IsCa::ExplicitNoCa;
        let key = rcgen::KeyPair::generate().expect("a key");
        let without = params.self_signed(&key).expect("a certificate");
        assert_eq!(authority_key_id(without.der()), None);
        params.use_authority_key_identifier_extension = true;
        let with = params.self_signed(&key).expect("a certificate");
        let id = subject_key_id(with.der()).expect("it has one");
        assert_eq!((id.len(), authority_key_id(with.der())), (20, Some(id)));
        for length in 0..with.der().len() {
            assert_eq!(authority_key_id(&with.der()[..length]), None, "{length} bytes");
        }
    }
}
