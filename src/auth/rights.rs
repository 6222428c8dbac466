//! Rights, and what they allow.

use crate::types::{Bytes, KeyRange, RangeEnd};

/// A mirror keeps its position at this key followed by its prefix. An access to the prefix has the same rights there.
pub const MIRRORS: &str = "solder/mirror/";

/// What a request needs. A request with several needs is allowed if all are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Any valid credential is enough.
    Known,
    Read(KeyRange),
    Write(KeyRange),
    Delete(KeyRange),
    /// To change something that belongs to no key.
    Change,
    /// To change members, settings, accesses or a board itself.
    Manage,
    /// To read all that the store holds, with the hashes of passwords and what clients never see.
    Everything,
}

/// What an access may do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    pub read_only: bool,
    /// Only keys that begin with this. Empty: all keys.
    pub prefix: Bytes,
}

/// An access that was given to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// SHA-256 of the secret.
    pub hash: [u8; 32],
    pub rights: Rights,
}

impl Rights {
    /// No limit at all.
    pub fn are_full(&self) -> bool {
        *self == Rights::default()
    }

    /// Can write, but not all keys.
    pub fn is_limited_writer(&self) -> bool {
        !self.read_only && !self.prefix.is_empty()
    }

    pub fn allows(&self, need: &Need) -> bool {
        match need {
            Need::Known => true,
            Need::Read(range) => self.covers(range),
            Need::Write(range) | Need::Delete(range) => !self.read_only && self.covers(range),
            Need::Change => !self.read_only,
            Need::Manage | Need::Everything => self.are_full(),
        }
    }

    fn covers(&self, range: &KeyRange) -> bool {
        self.prefix.is_empty()
            || is_below(range, &self.prefix)
            || is_below(range, &[MIRRORS.as_bytes(), &self.prefix].concat())
    }
}

/// All keys of the range begin with the prefix, those that do not exist yet, too.
fn is_below(range: &KeyRange, prefix: &[u8]) -> bool {
    let all = KeyRange::prefix(prefix);
    let ends_within = match (range.end(), all.end()) {
        (RangeEnd::Single, _) | (_, RangeEnd::Open) => true,
        (RangeEnd::Open, _) => false,
        (RangeEnd::Before(end), RangeEnd::Before(last)) => end <= last,
        (RangeEnd::Before(_), RangeEnd::Single) => false,
    };
    range.key.starts_with(prefix) && ends_within
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &str, end: &str) -> KeyRange {
        KeyRange::new(key.as_bytes(), end.as_bytes())
    }

    #[test]
    fn a_prefix_covers_what_begins_with_it() {
        let rights = Rights { prefix: b"hall/".into(), ..Rights::default() };
        for (key, end) in
            [("hall/", ""), ("hall/lamp", ""), ("hall/", "hall0"), ("hall/a", "hall/b"), ("hall/b", "hall/a")]
        {
            let range = range(key, end);
            assert!(
                rights.allows(&Need::Read(range.clone())) && rights.allows(&Need::Write(range)),
                "{key} {end}"
            );
        }
        for (key, end) in [
            ("hall", ""),
            ("attic/", ""),
            ("hall/", "\0"),
            ("hall/lamp", "\0"),
            ("hall/", "hall0\0"),
            ("hall/", "z"),
            ("hall", "hall0"),
            ("\0", "\0"),
            ("", ""),
        ] {
            let range = range(key, end);
            assert!(
                !rights.allows(&Need::Read(range.clone())) && !rights.allows(&Need::Write(range)),
                "{key} {end}"
            );
        }
        assert!(rights.allows(&Need::Known) && !rights.allows(&Need::Manage));
    }

    /// There is no key after all that begin with 0xff.
    #[test]
    fn the_last_prefix_of_all() {
        let rights = Rights { prefix: b"\xff".into(), ..Rights::default() };
        assert!(rights.allows(&Need::Read(KeyRange::new(b"\xff", b"\0"))));
        assert!(!rights.allows(&Need::Read(KeyRange::new(b"\xfe", b"\0"))));
    }

    #[test]
    fn reading_only() {
        let rights = Rights { read_only: true, ..Rights::default() };
        assert!(rights.allows(&Need::Read(KeyRange::all())) && rights.allows(&Need::Known));
        assert!(!rights.allows(&Need::Write(range("a", ""))) && !rights.allows(&Need::Change));
        let full = Rights::default();
        assert!([Need::Manage, Need::Write(KeyRange::all())].iter().all(|need| full.allows(need)));
    }
}
