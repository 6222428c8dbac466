//! Reads the validity period of a certificate, which webpki does not expose.
//!
//! ```text
//! Certificate ::= SEQUENCE { tbsCertificate, signatureAlgorithm, signature }        (RFC 5280, 4.1)
//! tbsCertificate ::= SEQUENCE { [0] version, serial INTEGER, signature SEQUENCE, issuer SEQUENCE,
//!                               validity SEQUENCE { notBefore, notAfter }, .. }
//! time ::= UTCTime "YYMMDDHHMMSSZ" | GeneralizedTime "YYYYMMDDHHMMSSZ"
//! ```
//!
//! Parsing verifies nothing. Callers must verify the certificate separately.

use jiff::civil::{Date, date};

use super::der::{DerReader, split_at_subject};

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// A certificate's validity period, in seconds since 1970. Earlier times count as 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub not_before_s: u64,
    pub not_after_s: u64,
}

impl Validity {
    /// Returns `None` if the bytes are not an RFC 5280 certificate.
    pub fn parse(der: &[u8]) -> Option<Validity> {
        let (mut validity, _) = split_at_subject(der)?;
        Some(Validity { not_before_s: validity.time()?, not_after_s: validity.time()? })
    }
}

impl DerReader<'_> {
    fn time(&mut self) -> Option<u64> {
        let tag = *self.0.first()?;
        let text = self.take(tag)?.strip_suffix(b"Z")?;
        let (year, rest) = text.split_at_checked(if tag == UTC_TIME { 2 } else { 4 })?;
        let year = match (tag, parse_digits(year)?) {
            // RFC 5280, 4.1.2.5.1: two digits of a year between 1950 and 2049.
            (UTC_TIME, year @ 50..) => 1900 + year,
            (UTC_TIME, year) => 2000 + year,
            (GENERALIZED_TIME, year) => year,
            _ => return None,
        };
        let pairs: Vec<u64> = rest.chunks(2).map(parse_digits).collect::<Option<_>>()?;
        let [month @ 1..=12, day @ 1..=31, hour @ 0..24, minute @ 0..60, second @ 0..=60] =
            pairs[..]
        else {
            return None;
        };
        // The rest is added to the first of the month, so that a leap second or a surplus day rolls
        // over. `Timestamp` is not used, because it ends before 9999-12-31, the date of
        // certificates that never expire.
        let first =
            Date::new(i16::try_from(year).ok().filter(|year| *year > 0)?, month as i8, 1).ok()?;
        let month_start_s = first.duration_since(date(1970, 1, 1)).as_secs();
        let day_start_s = u64::try_from(month_start_s + (day as i64 - 1) * 86_400).unwrap_or(0);
        Some(day_start_s + hour * 3600 + minute * 60 + second)
    }
}

fn parse_digits(digits: &[u8]) -> Option<u64> {
    let digit = |byte: &u8| byte.is_ascii_digit().then(|| u64::from(byte - b'0'));
    digits.iter().try_fold(0, |number, byte| Some(number * 10 + digit(byte)?))
}

#[cfg(test)]
mod tests {
    use super::super::der::SEQUENCE;
    use super::*;

    fn time(tag: u8, text: &str) -> Option<u64> {
        let length = u8::try_from(text.len()).expect("short");
        DerReader(&[&[tag, length], text.as_bytes()].concat()).time()
    }

    #[test]
    fn times() {
        for (tag, text, seconds) in [
            (UTC_TIME, "700101000000Z", Some(0)),
            (UTC_TIME, "500101000000Z", Some(0)),
            (UTC_TIME, "000229000000Z", Some(951_782_400)),
            (UTC_TIME, "491231235959Z", Some(2_524_607_999)),
            (GENERALIZED_TIME, "20241231235959Z", Some(1_735_689_599)),
            (GENERALIZED_TIME, "21000301000000Z", Some(4_107_542_400)),
            (GENERALIZED_TIME, "99991231235959Z", Some(253_402_300_799)),
            (GENERALIZED_TIME, "00000101000000Z", None),
            (GENERALIZED_TIME, "00010101000000Z", Some(0)),
            (GENERALIZED_TIME, "99991231235960Z", Some(253_402_300_800)),
            (UTC_TIME, "000230000000Z", Some(951_868_800)),
            (UTC_TIME, "241301000000Z", None),
            (UTC_TIME, "240132000000Z", None),
            (UTC_TIME, "240101240000Z", None),
            (UTC_TIME, "2401010000Z", None),
            (UTC_TIME, "240101000000", None),
            (UTC_TIME, "24010100000xZ", None),
            (SEQUENCE, "240101000000Z", None),
        ] {
            assert_eq!(time(tag, text), seconds, "{text}");
        }
    }

    #[test]
    fn certificates() {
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
