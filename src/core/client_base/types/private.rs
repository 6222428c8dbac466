//! The store's private key range, in which the cluster keeps internal data such as invitations.
//! Clients cannot read, watch, compare, write or save these keys.
//!
//! ```text
//!                        /_solder/   /_solder0
//!   all keys     ........[  private  )........
//!   requested       [                      )
//!   visible         [    )           [     )
//! ```
//!
//! All client requests are checked here. A range that covers only private keys is rejected. A
//! larger range is trimmed or split to exclude them.

use super::{Error, KeyRange};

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
            if is_private(&self.key) {
                return Err(Error::PrivateKeys);
            }
            return Ok(VisibleRange::All);
        }

        // "Before" and "after" are relative to the private keys.
        let ends_before = self.ends_by(PRIVATE_PREFIX);
        let starts_after = &self.key[..] >= PRIVATE_END;
        if self.is_empty() || ends_before || starts_after {
            return Ok(VisibleRange::All);
        }

        let starts_before = &self.key[..] < PRIVATE_PREFIX;
        let ends_after = !self.ends_by(PRIVATE_END);
        let part_before = || KeyRange::new(self.key.clone(), PRIVATE_PREFIX);
        let part_after = || KeyRange::new(PRIVATE_END, self.range_end.clone());

        if starts_before && ends_after {
            Ok(VisibleRange::Split(part_before(), part_after()))
        } else if starts_before {
            Ok(VisibleRange::Trimmed(part_before()))
        } else if ends_after {
            Ok(VisibleRange::Trimmed(part_after()))
        } else {
            Err(Error::PrivateKeys)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visible_parts(range: &KeyRange) -> Vec<KeyRange> {
        match range.visible() {
            Ok(VisibleRange::All) => vec![range.clone()],
            Ok(VisibleRange::Trimmed(part)) => vec![part],
            Ok(VisibleRange::Split(first, second)) => vec![first, second],
            Err(_) => Vec::new(),
        }
    }

    #[test]
    fn private_keys_are_cut_out_of_a_range() {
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

        for (range, expected) in cases {
            assert_eq!(range.visible(), expected, "{range:?}");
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

        for start in keys {
            for end in keys.into_iter().chain([""]) {
                let range = KeyRange::new(start, end);
                let parts = visible_parts(&range);

                for key in keys.map(str::as_bytes) {
                    let count = parts.iter().filter(|part| part.contains(key)).count();
                    let expected = if range.contains(key) && !is_private(key) { 1 } else { 0 };
                    assert_eq!(count, expected, "{key:?} of {range:?}");
                }
            }
        }
    }
}
