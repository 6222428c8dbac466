//! The rights of an access token, and the check of a request's required permissions against them.

use solder_base::types::{Bytes, KeyRange, RangeEnd};

/// A mirror stores its position in the key `MIRROR_PREFIX` + its prefix. An access token for the
/// prefix has the same rights on that key.
pub const MIRROR_PREFIX: &str = "solder/mirror/";

/// A permission that a request needs. A request is allowed only if it has all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Any valid credential is enough.
    Authenticated,
    Read(KeyRange),
    Write(KeyRange),
    Delete(KeyRange),
    /// To change something that is not a key, such as a lease.
    Mutate,
    /// To change members, settings, access tokens or a board itself.
    Admin,
    /// To read the whole store, including password hashes and data that is hidden from clients.
    ReadAll,
}

/// What an access token may do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    pub read_only: bool,
    /// Limits the token to keys with this prefix. An empty prefix allows all keys.
    pub prefix: Bytes,
}

/// An access token as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessToken {
    /// SHA-256 of the secret.
    pub hash: [u8; 32],
    pub rights: Rights,
}

impl Rights {
    /// Returns whether the rights are unrestricted.
    pub fn is_unrestricted(&self) -> bool {
        *self == Rights::default()
    }

    /// Returns whether the rights allow writes, but only under a prefix.
    pub fn is_limited_writer(&self) -> bool {
        !self.read_only && !self.prefix.is_empty()
    }

    pub fn allows(&self, required: &Need) -> bool {
        match required {
            Need::Authenticated => true,
            Need::Read(range) => self.covers(range),
            Need::Write(range) | Need::Delete(range) => !self.read_only && self.covers(range),
            Need::Mutate => !self.read_only,
            Need::Admin | Need::ReadAll => self.is_unrestricted(),
        }
    }

    fn covers(&self, range: &KeyRange) -> bool {
        if self.prefix.is_empty() || is_within_prefix(range, &self.prefix) {
            return true;
        }

        let mirror_prefix = [MIRROR_PREFIX.as_bytes(), &self.prefix].concat();
        is_within_prefix(range, &mirror_prefix)
    }
}

/// Returns whether every possible key in `range` starts with `prefix`, including keys that do not
/// exist yet.
fn is_within_prefix(range: &KeyRange, prefix: &[u8]) -> bool {
    let allowed = KeyRange::prefix(prefix);
    let ends_within = match (range.end(), allowed.end()) {
        (RangeEnd::Single, _) | (_, RangeEnd::Open) => true,
        (RangeEnd::Open, _) => false,
        (RangeEnd::Before(end), RangeEnd::Before(allowed_end)) => end <= allowed_end,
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

        for (key, end) in [
            ("hall/", ""),
            ("hall/lamp", ""),
            ("hall/", "hall0"),
            ("hall/a", "hall/b"),
            ("hall/b", "hall/a"),
        ] {
            assert!(rights.allows(&Need::Read(range(key, end))), "{key} {end}");
            assert!(rights.allows(&Need::Write(range(key, end))), "{key} {end}");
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
            assert!(!rights.allows(&Need::Read(range(key, end))), "{key} {end}");
            assert!(!rights.allows(&Need::Write(range(key, end))), "{key} {end}");
        }

        assert!(rights.allows(&Need::Authenticated));
        assert!(!rights.allows(&Need::Admin));
    }

    /// No key sorts after the keys that start with 0xff.
    #[test]
    fn the_highest_prefix_covers_an_open_range() {
        let rights = Rights { prefix: b"\xff".into(), ..Rights::default() };

        assert!(rights.allows(&Need::Read(KeyRange::new(b"\xff", b"\0"))));
        assert!(!rights.allows(&Need::Read(KeyRange::new(b"\xfe", b"\0"))));
    }

    #[test]
    fn read_only_rights_allow_no_changes() {
        let rights = Rights { read_only: true, ..Rights::default() };

        assert!(rights.allows(&Need::Read(KeyRange::all())));
        assert!(rights.allows(&Need::Authenticated));
        assert!(!rights.allows(&Need::Write(range("a", ""))));
        assert!(!rights.allows(&Need::Mutate));
    }

    #[test]
    fn default_rights_are_unrestricted() {
        let rights = Rights::default();

        assert!(rights.allows(&Need::Admin));
        assert!(rights.allows(&Need::Write(KeyRange::all())));
    }
}
