//! The store's private key range, in which the cluster keeps internal data such as invitations. Clients cannot read,
//! watch, compare, write or save these keys.
//!
//! ```text
//!                 /_solder/        /_solder0
//!   ..............[  private       )..............
//!   [ a range that covers them          )            is seen as two: [     )              [  )
//! ```
//!
//! All client requests are checked here. A range that covers only private keys is rejected. A larger range is trimmed
//! or split to exclude them.

use super::{Error, KeyRange, RangeEnd};

/// The prefix of all private keys.
pub const PRIVATE: &[u8] = b"/_solder/";

/// The first key after all private keys.
const BEHIND: &[u8] = b"/_solder0";

/// The part of a range that is visible to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The whole range.
    Whole,
    Part(KeyRange),
    /// The parts before and after the private keys.
    Parts(KeyRange, KeyRange),
}

pub fn is_private(key: &[u8]) -> bool {
    key.starts_with(PRIVATE)
}

impl KeyRange {
    /// The visible part of the range. Errors: `PrivateKeys` if there is none.
    pub fn seen(&self) -> Result<Seen, Error> {
        if self.is_single() {
            return if is_private(&self.key) { Err(Error::PrivateKeys) } else { Ok(Seen::Whole) };
        }
        let ends_behind = match self.end() {
            RangeEnd::Before(end) => end > BEHIND,
            RangeEnd::Single | RangeEnd::Open => true,
        };
        let ends_before = matches!(self.end(), RangeEnd::Before(end) if end <= PRIVATE);
        if self.is_empty() || ends_before || &self.key[..] >= BEHIND {
            return Ok(Seen::Whole);
        }
        let before = || KeyRange::new(self.key.clone(), PRIVATE);
        let behind = || KeyRange::new(BEHIND, self.range_end.clone());
        match (&self.key[..] < PRIVATE, ends_behind) {
            (true, true) => Ok(Seen::Parts(before(), behind())),
            (true, false) => Ok(Seen::Part(before())),
            (false, true) => Ok(Seen::Part(behind())),
            (false, false) => Err(Error::PrivateKeys),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_visible_part_of_a_range() {
        let range = |key: &str, end: &str| KeyRange::new(key.as_bytes(), end.as_bytes());
        let parts = |a, b| Ok(Seen::Parts(a, b));
        let cases = [
            (range("a", ""), Ok(Seen::Whole)),
            (range("/_solder", ""), Ok(Seen::Whole)),
            (range("/_solder/", ""), Err(Error::PrivateKeys)),
            (range("/_solder/join/1", ""), Err(Error::PrivateKeys)),
            (range("/_solder0", ""), Ok(Seen::Whole)),
            (range("/_solder/", "/_solder0"), Err(Error::PrivateKeys)),
            (range("/_solder/join/", "/_solder/join0"), Err(Error::PrivateKeys)),
            (range("/", "/_solder/"), Ok(Seen::Whole)),
            (range("/_solder0", "\0"), Ok(Seen::Whole)),
            (range("b", "a"), Ok(Seen::Whole)),
            (range("/", "/_solder/\0"), Ok(Seen::Part(range("/", "/_solder/")))),
            (range("/", "/_solder0"), Ok(Seen::Part(range("/", "/_solder/")))),
            (range("/_solder/x", "/_solder1"), Ok(Seen::Part(range("/_solder0", "/_solder1")))),
            (range("/_solder/x", "\0"), Ok(Seen::Part(range("/_solder0", "\0")))),
            (range("\0", "\0"), parts(range("\0", "/_solder/"), range("/_solder0", "\0"))),
            (
                range("/_solder", "/_soldes"),
                parts(range("/_solder", "/_solder/"), range("/_solder0", "/_soldes")),
            ),
        ];
        for (range, seen) in cases {
            assert_eq!(range.seen(), seen, "{range:?}");
        }
    }

    /// In any range, each key is visible once, unless it is private.
    #[test]
    fn every_other_key_is_visible_once() {
        let keys = [
            "\0",
            "/",
            "/_solder",
            "/_solder/",
            "/_solder/\0",
            "/_solder/z",
            "/_solder0",
            "/_solder0\0",
            "a",
        ];
        for (from, end) in keys.iter().flat_map(|from| keys.iter().chain([&""]).map(move |end| (from, end))) {
            let range = KeyRange::new(from.as_bytes(), end.as_bytes());
            let parts = match range.seen() {
                Ok(Seen::Whole) => vec![range.clone()],
                Ok(Seen::Part(part)) => vec![part],
                Ok(Seen::Parts(first, second)) => vec![first, second],
                Err(_) => Vec::new(),
            };
            for key in keys.map(str::as_bytes) {
                let times = parts.iter().filter(|part| part.contains(key)).count();
                assert_eq!(
                    times,
                    usize::from(range.contains(key) && !is_private(key)),
                    "{key:?} of {range:?}"
                );
            }
        }
    }
}
