//! Reads values in DER, the encoding of certificates (ITU-T X.690).
//!
//! ```text
//!   tag | length, below 0x80                    | content
//!   tag | 0x80 + N | length, N bytes big-endian | content
//! ```
//!
//! The input comes from the network. The reader neither allocates nor recurses, and returns `None`
//! for anything that it does not expect.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OBJECT_ID: u8 = 0x06;
pub(super) const UTC_TIME: u8 = 0x17;
pub(super) const GENERALIZED_TIME: u8 = 0x18;
pub(super) const SEQUENCE: u8 = 0x30;

/// If the first byte of a length has this bit, its other bits count the length bytes after it.
pub(super) const LONG_LENGTH: u8 = 0x80;

/// The values that have not been read yet.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Returns the content of the next value. If that value has another tag or is incomplete,
    /// nothing is consumed.
    pub(super) fn read(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (&first, mut rest) = self.0.strip_prefix(&[tag])?.split_first()?;

        let mut length = usize::from(first);
        if first & LONG_LENGTH != 0 {
            let digits;
            (digits, rest) = rest.split_at_checked(usize::from(first & !LONG_LENGTH))?;
            // DER has no indefinite length, and four bytes fit a `usize` on every board.
            if !(1..=4).contains(&digits.len()) {
                return None;
            }
            length = digits.iter().fold(0, |length, &digit| length << 8 | usize::from(digit));
        }

        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some(content)
    }

    /// Like `read`, for a value that consists of other values.
    pub(super) fn enter(&mut self, tag: u8) -> Option<Reader<'a>> {
        self.read(tag).map(Reader)
    }

    /// Consumes an optional value.
    pub(super) fn skip(&mut self, tag: u8) {
        self.read(tag);
    }

    /// Reads a time, and returns it in seconds since 1970. Earlier times count as 0.
    ///
    /// RFC 5280 requires `YYMMDDhhmmssZ` or `YYYYMMDDhhmmssZ`. Old tools omit the seconds, or write
    /// an offset such as `+0100` in place of the `Z`.
    pub(super) fn read_time(&mut self) -> Option<u64> {
        let mut text;
        let year = if let Some(content) = self.read(UTC_TIME) {
            text = content;
            let year = take_two_digits(&mut text, 99)?;
            if year >= 50 { 1900 + year } else { 2000 + year }
        } else {
            text = self.read(GENERALIZED_TIME)?;
            100 * take_two_digits(&mut text, 99)? + take_two_digits(&mut text, 99)?
        };

        let month = take_two_digits(&mut text, 12)?;
        let day = take_two_digits(&mut text, 31)?;
        let days = days_since_1970(year, month, day)?;
        let minutes = take_hours_and_minutes(&mut text)?;
        let has_seconds = text.first()?.is_ascii_digit();
        let seconds = if has_seconds { take_two_digits(&mut text, 59)? } else { 0 };

        let (sign, mut zone) = text.split_first()?;
        let offset_minutes = match (sign, zone.len()) {
            (b'Z', 0) => 0,
            (b'+', 4) => take_hours_and_minutes(&mut zone)?,
            (b'-', 4) => -take_hours_and_minutes(&mut zone)?,
            _ => return None,
        };

        let unix_seconds = days * 86_400 + (minutes - offset_minutes) * 60 + seconds;
        Some(u64::try_from(unix_seconds).unwrap_or(0))
    }
}

fn take_two_digits(text: &mut &[u8], max: i64) -> Option<i64> {
    let [tens @ b'0'..=b'9', ones @ b'0'..=b'9', rest @ ..] = *text else { return None };
    *text = rest;

    let number = i64::from(10 * (tens - b'0') + (ones - b'0'));
    (number <= max).then_some(number)
}

/// Returns `hhmm` in minutes.
fn take_hours_and_minutes(text: &mut &[u8]) -> Option<i64> {
    Some(60 * take_two_digits(text, 23)? + take_two_digits(text, 59)?)
}

/// Returns `None` if there is no such date.
fn days_since_1970(year: i64, month: i64, day: i64) -> Option<i64> {
    let leap_years_before = |year: i64| {
        (year - 1).div_euclid(4) - (year - 1).div_euclid(100) + (year - 1).div_euclid(400)
    };
    let february = 28 + leap_years_before(year + 1) - leap_years_before(year);
    let month_lengths = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

    let month_index = usize::try_from(month - 1).ok()?;
    if !(1..=*month_lengths.get(month_index)?).contains(&day) {
        return None;
    }

    let before_year = 365 * (year - 1970) + leap_years_before(year) - leap_years_before(1970);
    let before_month: i64 = month_lengths[..month_index].iter().sum();
    Some(before_year + before_month + day - 1)
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::{ASN1Time, FromDer as _};

    use super::*;

    #[test]
    fn reads_complete_values_with_a_definite_length() {
        assert_eq!(Reader(&[INTEGER, 1, 7, 8]).read(INTEGER), Some(&[7][..]));
        assert_eq!(Reader(&[INTEGER, 0x82, 0, 1, 7]).read(INTEGER), Some(&[7][..]));

        for bad in [
            &[BOOLEAN, 1, 7][..],
            &[INTEGER],
            &[INTEGER, 2, 7],
            &[INTEGER, 0x80, 0, 0],
            &[INTEGER, 0x82, 0],
            &[INTEGER, 0x84, 0xff, 0xff, 0xff, 0xff, 7],
            &[INTEGER, 0x89, 1, 0, 0, 0, 0, 0, 0, 0, 1, 7],
        ] {
            let mut reader = Reader(bad);
            assert_eq!(reader.read(INTEGER), None, "{bad:?}");
            assert_eq!(reader.0, bad);
        }
    }

    fn assert_time_matches_x509_parser(tag: u8, text: &str) {
        let der = [&[tag, text.len() as u8], text.as_bytes()].concat();
        let expected =
            ASN1Time::from_der(&der).ok().map(|(_, time)| time.timestamp().max(0) as u64);
        assert_eq!(Reader(&der).read_time(), expected, "{text}");
    }

    #[test]
    fn reads_the_same_times_as_x509_parser() {
        for year in (1948..2105).chain([0, 1, 2400, 9999]) {
            for month in 0..=13 {
                for day in [0, 1, 28, 29, 30, 31, 32] {
                    let text = format!("{year:04}{month:02}{day:02}123456Z");
                    assert_time_matches_x509_parser(GENERALIZED_TIME, &text);
                    assert_time_matches_x509_parser(UTC_TIME, &text[2..]);
                }
            }
        }

        let valid = ["235959Z", "1234Z", "123456+0130", "123456-0130"];
        let invalid = ["", "240000Z", "126000Z", "123460Z", "123456", "123456ZZ", "123456+01"];
        for time in valid.iter().chain(&invalid) {
            assert_time_matches_x509_parser(UTC_TIME, &format!("240229{time}"));
        }
    }
}
