//! Reads the validity and the purposes of a certificate (RFC 5280), which rustls does not expose.
//!
//! Parsing verifies nothing, and does not look inside the other fields. Callers must verify the
//! certificate separately.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use super::der::{BIT_STRING, BOOLEAN, INTEGER, OBJECT_ID, OCTET_STRING, Reader, SEQUENCE};

// The tags of a certificate's optional fields.
const VERSION: u8 = 0xa0;
const ISSUER_ID: u8 = 0x81;
const SUBJECT_ID: u8 = 0x82;
const EXTENSIONS: u8 = 0xa3;

/// 2.5.29.37, the extension that lists the purposes.
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 29, 37];
/// 2.5.29.37.0
const ANY_PURPOSE: &[u8] = &[0x55, 29, 37, 0];
/// 1.3.6.1.5.5.7.3.1
const SERVER_PURPOSE: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
/// 1.3.6.1.5.5.7.3.2
const CLIENT_PURPOSE: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];

/// A certificate's validity period, in seconds since 1970. Earlier times count as 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub not_before_s: u64,
    pub not_after_s: u64,
}

impl Validity {
    /// Returns `None` if the bytes are not an RFC 5280 certificate.
    pub fn parse(der: &[u8]) -> Option<Validity> {
        Some(Certificate::parse(der)?.validity)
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
    let certificate = Certificate::parse(der).ok_or(CertificateError::BadEncoding)?;
    if certificate.validity.not_after_s < now.as_secs() {
        return Err(CertificateError::Expired);
    }

    let suits_role = certificate.suits(role).ok_or(CertificateError::BadEncoding)?;
    if suits_role { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

struct Certificate<'a> {
    validity: Validity,
    extensions: Reader<'a>,
}

impl Certificate<'_> {
    fn parse(der: &[u8]) -> Option<Certificate<'_>> {
        let mut certificate = Reader(der).enter(SEQUENCE)?;
        let mut fields = certificate.enter(SEQUENCE)?;
        let _algorithm = certificate.read(SEQUENCE)?;
        let _signature = certificate.read(BIT_STRING)?;

        fields.skip(VERSION);
        let _serial_number = fields.read(INTEGER)?;
        let _algorithm = fields.read(SEQUENCE)?;
        let _issuer = fields.read(SEQUENCE)?;
        let mut times = fields.enter(SEQUENCE)?;
        let _subject = fields.read(SEQUENCE)?;
        let _public_key = fields.read(SEQUENCE)?;
        fields.skip(ISSUER_ID);
        fields.skip(SUBJECT_ID);
        let mut wrapper = fields.enter(EXTENSIONS).unwrap_or(Reader(&[SEQUENCE, 0]));
        let extensions = wrapper.enter(SEQUENCE)?;

        // Whatever is left over could be extensions that restrict the certificate.
        if !fields.is_empty() || !wrapper.is_empty() {
            return None;
        }

        let validity =
            Validity { not_before_s: times.read_time()?, not_after_s: times.read_time()? };
        Some(Certificate { validity, extensions })
    }

    /// A certificate without a list of purposes suits every role. Returns `None` if an extension is
    /// malformed, or if there are several lists.
    fn suits(mut self, role: Role) -> Option<bool> {
        let mut list = None;
        while !self.extensions.is_empty() {
            let mut extension = self.extensions.enter(SEQUENCE)?;
            let id = extension.read(OBJECT_ID)?;
            extension.skip(BOOLEAN);
            let value = extension.enter(OCTET_STRING)?;

            let is_duplicate = id == EXTENDED_KEY_USAGE && list.replace(value).is_some();
            if is_duplicate || !extension.is_empty() {
                return None;
            }
        }

        let Some(mut list) = list else { return Some(true) };
        let wanted = match role {
            Role::Client => CLIENT_PURPOSE,
            Role::Server => SERVER_PURPOSE,
        };

        let mut purposes = list.enter(SEQUENCE)?;
        let mut is_listed = false;
        while !purposes.is_empty() {
            is_listed |= [wanted, ANY_PURPOSE].contains(&purposes.read(OBJECT_ID)?);
        }
        Some(is_listed)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use rcgen::CustomExtension;
    use rcgen::ExtendedKeyUsagePurpose::{Any, ClientAuth, CodeSigning, ServerAuth};
    use x509_parser::prelude::{ASN1Time, FromDer as _, X509Certificate};

    use super::*;
    use crate::tls::read_certificates;

    /// A time in 2030.
    const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_900_000_000));

    /// The validity, and whether a client and a server may use the certificate.
    type Verdict = (Validity, [Result<(), CertificateError>; 2]);

    fn verdict(der: &[u8]) -> Option<Verdict> {
        let usable = [Role::Client, Role::Server].map(|role| check_usable(der, role, NOW));
        Some((Validity::parse(der)?, usable))
    }

    fn verdict_of_x509_parser(der: &[u8]) -> Option<Verdict> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let seconds = |time: ASN1Time| time.timestamp().max(0) as u64;
        let validity = Validity {
            not_before_s: seconds(certificate.validity().not_before),
            not_after_s: seconds(certificate.validity().not_after),
        };

        let usable = match certificate.extended_key_usage() {
            _ if validity.not_after_s < NOW.as_secs() => {
                [const { Err(CertificateError::Expired) }; 2]
            }
            Err(_) => [const { Err(CertificateError::BadEncoding) }; 2],
            Ok(None) => [Ok(()), Ok(())],
            Ok(Some(usage)) => {
                [usage.value.client_auth, usage.value.server_auth].map(|is_listed| {
                    (is_listed || usage.value.any)
                        .then_some(())
                        .ok_or(CertificateError::InvalidPurpose)
                })
            }
        };
        Some((validity, usable))
    }

    /// Certificates with various purposes, then with an empty, a malformed and a second list of
    /// purposes, and an expired certificate.
    fn generated_certificates() -> Vec<Vec<u8>> {
        let key = rcgen::KeyPair::generate().expect("a key");
        let generate = |purposes: &[_], raw_list: Option<&[u8]>, expiry_year| {
            let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
            params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
            params.extended_key_usages = purposes.to_vec();
            if let Some(list) = raw_list {
                let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, 37], list.into());
                extension.set_criticality(true);
                params.custom_extensions.push(extension);
            }
            params.self_signed(&key).expect("a certificate").der().to_vec()
        };

        vec![
            generate(&[], None, 2040),
            generate(&[Any], None, 2040),
            generate(&[ClientAuth], None, 2060),
            generate(&[CodeSigning, ServerAuth], None, 2060),
            generate(&[], Some(&[SEQUENCE, 0]), 2060),
            generate(&[], Some(&[SEQUENCE, 1, 0]), 2060),
            generate(&[ServerAuth], Some(&[SEQUENCE, 0]), 2060),
            generate(&[ServerAuth], None, 2029),
        ]
    }

    /// Compares the verdicts on a certificate, on its prefixes, and after changes to each byte.
    fn compare_with_x509_parser(original: &[u8], flipped_bits: &[u8]) {
        let expected = verdict_of_x509_parser(original).expect("a certificate");
        assert_eq!(verdict(original).as_ref(), Some(&expected), "{original:02x?}");

        for index in 0..original.len() {
            assert_eq!(verdict(&original[..index]), None, "{index} bytes of {original:02x?}");

            for bits in flipped_bits {
                let mut der = original.to_vec();
                der[index] ^= bits;

                // x509-parser tolerates some wrong tags and lengths, so a rejection is always fine.
                let Some((validity, usable)) = verdict(&der) else { continue };
                // It also checks the fields that are skipped here. Those must not have any effect.
                let expected = verdict_of_x509_parser(&der).unwrap_or(expected.clone());

                assert_eq!(validity, expected.0, "byte {index} of {der:02x?}");
                let is_rejected = usable == [const { Err(CertificateError::BadEncoding) }; 2];
                assert!(is_rejected || usable == expected.1, "byte {index} of {der:02x?}");
            }
        }
    }

    #[test]
    fn agrees_with_x509_parser_on_generated_certificates() {
        for der in generated_certificates() {
            compare_with_x509_parser(&der, &[1, 2, 4, 8, 0x10, 0x20, 0x40, 0x80, 0xff]);
        }
    }

    #[test]
    #[ignore = "needs ca-certificates"]
    fn agrees_with_x509_parser_on_the_cas_of_the_system() {
        let bundle = read_certificates(Path::new("/etc/ssl/certs/ca-certificates.crt"));
        for (index, der) in bundle.expect("the package is installed").iter().enumerate() {
            // Changing every certificate would take minutes.
            compare_with_x509_parser(der, if index % 16 == 0 { &[1, 0x80] } else { &[] });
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
}
