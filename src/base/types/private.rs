//! The store's private key range, in which the cluster keeps internal data such as invitations.
//! Clients cannot read, watch, compare, write or save these keys.
//!
//! ```text
//!                 /_solder/        /_solder0
//!   ..............[  private       )..............
//!   [ a range that covers them          )            is seen as two: [     )              [  )
//! ```
//!
//! All client requests are checked here. A range that covers only private keys is rejected. A
//! larger range is trimmed or split to exclude them.

use super::{Error, KeyRange, RangeEnd};

/// The prefix of all private keys.
pub const PRIVATE_PREFIX: &[u8] = b"/_solder/";

/// The first key after all private keys.
const PRIVATE_END: &[u8] = b"/_solder0";

/// The part of a range that is visible to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VisibleRange {
    /// The whole range.
    All,
    Trimmed(KeyRange),
    /// The parts before and after the private keys.
    Split(KeyRange, KeyRange),
}

pub fn is_private(key: &[u8]) -> bool {
    key.starts_with(PRIVATE_PREFIX)
}

impl KeyRange {
    /// The visible part of the range. Errors: `PrivateKeys` if there is none.
    pub fn visible(&self) -> Result<VisibleRange, Error> {
        if self.is_single() {
            return if is_private(&self.key) {
                Err(Error::PrivateKeys)
            } else {
                Ok(VisibleRange::All)
            };
        }
        // `ends_after`: the range extends beyond the private keys. `ends_before`: it ends before
        // the first of them.
        let ends_after = !matches!(self.end(), RangeEnd::Before(end) if end <= PRIVATE_END);
        let ends_before = matches!(self.end(), RangeEnd::Before(end) if end <= PRIVATE_PREFIX);
        if self.is_empty() || ends_before || &self.key[..] >= PRIVATE_END {
            return Ok(VisibleRange::All);
        }
        let before = || KeyRange::new(self.key.clone(), PRIVATE_PREFIX);
        let after = || KeyRange::new(PRIVATE_END, self.range_end.clone());
        let starts_before = &self.key[..] < PRIVATE_PREFIX;
        match (starts_before, ends_after) {
            (true, true) => Ok(VisibleRange::Split(before(), after())),
            (true, false) => Ok(VisibleRange::Trimmed(before())),
            (false, true) => Ok(VisibleRange::Trimmed(after())),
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
        let parts = |a, b| Ok(VisibleRange::Split(a, b));
        let cases = [
            (range("a", ""), Ok(VisibleRange::All)),
            (range("/_solder", ""), Ok(VisibleRange::All)),
            (range("/_solder/", ""), Err(Error::PrivateKeys)),
            (range("/_solder/join/1", ""), Err(Error::PrivateKeys)),
            (range("/_solder0", ""), Ok(VisibleRange::All)),
            (range("/_solder/", "/_solder0"), Err(Error::PrivateKeys)),
            (range("/_solder/join/", "/_solder/join0"), Err(Error::PrivateKeys)),
            (range("/", "/_solder/"), Ok(VisibleRange::All)),
            (range("/_solder0", "\0"), Ok(VisibleRange::All)),
            (range("b", "a"), Ok(VisibleRange::All)),
            (range("/", "/_solder/\0"), Ok(VisibleRange::Trimmed(range("/", "/_solder/")))),
            (range("/", "/_solder0"), Ok(VisibleRange::Trimmed(range("/", "/_solder/")))),
            (
                range("/_solder/x", "/_solder1"),
                Ok(VisibleRange::Trimmed(range("/_solder0", "/_solder1"))),
            ),
            (range("/_solder/x", "\0"), Ok(VisibleRange::Trimmed(range("/_solder0", "\0")))),
            (range("\0", "\0"), parts(range("\0", "/_solder/"), range("/_solder0", "\0"))),
            (
                range("/_solder", "/_soldes"),
                parts(range("/_solder", "/_solder/"), range("/_solder0", "/_soldes")),
            ),
        ];
        for (range, seen) in cases {
            assert_eq!(range.visible(), seen, "{range:?}");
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
        for (from, end) in
            keys.iter().flat_map(|from| keys.iter().chain([&""]).map(move |end| (from, end)))
        {
            let range = KeyRange::new(from.as_bytes(), end.as_bytes());
            let parts = match range.visible() {
                Ok(VisibleRange::All) => vec![range.clone()],
                Ok(VisibleRange::Trimmed(part)) => vec![part],
                Ok(VisibleRange::Split(first, second)) => vec![first, second],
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
