//! Key ranges, with etcd's rules for `range_end`.

use std::cmp;

use serde::{Deserialize, Serialize};

use super::{Bytes, limits};

/// The keys of a request: `[key, end)`, in etcd's notation.
///
/// | `range_end` | means |
/// |---|---|
/// | empty | the one key |
/// | one zero byte | all keys >= key |
/// | anything else | all keys in `[key, range_end)`; none if `range_end <= key` |
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyRange {
    pub key: Bytes,
    pub range_end: Bytes,
}

/// The end of a range, according to the rules above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeEnd<'a> {
    /// Only the start key.
    Single,
    /// All keys from the start key on.
    Open,
    /// Keys below this one.
    Before(&'a [u8]),
}

impl KeyRange {
    pub fn new(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> KeyRange {
        KeyRange { key: key.into(), range_end: range_end.into() }
    }

    pub fn single(key: impl Into<Bytes>) -> KeyRange {
        KeyRange::new(key, Bytes::new())
    }

    /// All keys.
    pub fn all() -> KeyRange {
        KeyRange::new(b"\0", b"\0")
    }

    /// The first valid key after `key`, where the next page of a range starts. A key of the maximum
    /// length cannot be extended.
    pub fn key_after(key: &[u8]) -> Bytes {
        let has_max_length = key.len() == limits::KEY_BYTES_MAX;
        if has_max_length && key.iter().any(|&byte| byte != 0xff) {
            KeyRange::prefix(key).range_end
        } else {
            [key, b"\0"].concat().into()
        }
    }

    /// All keys that start with `prefix`. An empty prefix means all keys.
    pub fn prefix(prefix: &[u8]) -> KeyRange {
        if prefix.is_empty() {
            return KeyRange::all();
        }

        // The end is the prefix with its last byte below 0xff incremented, and the rest cut off. If
        // all bytes are 0xff, the range is open-ended.
        let Some(last) = prefix.iter().rposition(|&byte| byte != 0xff) else {
            return KeyRange::new(prefix, b"\0");
        };
        let mut end = prefix[..=last].to_vec();
        end[last] += 1;
        KeyRange::new(prefix, end)
    }

    pub fn end(&self) -> RangeEnd<'_> {
        match &self.range_end[..] {
            [] => RangeEnd::Single,
            [0] => RangeEnd::Open,
            end => RangeEnd::Before(end),
        }
    }

    /// Returns whether the range is written as a single key, rather than as a range that happens to
    /// hold one.
    pub fn is_single(&self) -> bool {
        self.range_end.is_empty()
    }

    /// Returns whether no key can be in the range.
    pub fn is_empty(&self) -> bool {
        self.ends_by(&self.key)
    }

    /// Returns whether the range has an explicit end, and that end is not greater than `limit`.
    pub fn ends_by(&self, limit: &[u8]) -> bool {
        matches!(self.end(), RangeEnd::Before(end) if end <= limit)
    }

    /// The intersection of two ranges, or `None` if it is empty.
    pub fn intersection(&self, other: &KeyRange) -> Option<KeyRange> {
        if self.is_single() {
            return if other.contains(&self.key) { Some(self.clone()) } else { None };
        }
        if other.is_single() {
            return other.intersection(self);
        }

        let key = cmp::max(&self.key, &other.key);
        let range_end = match (self.end(), other.end()) {
            (RangeEnd::Open, _) => &other.range_end,
            (_, RangeEnd::Open) => &self.range_end,
            _ => cmp::min(&self.range_end, &other.range_end),
        };

        let common = KeyRange::new(key.clone(), range_end.clone());
        if common.is_empty() { None } else { Some(common) }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match self.end() {
            RangeEnd::Single => key == &self.key[..],
            RangeEnd::Open => key >= &self.key[..],
            RangeEnd::Before(end) => key >= &self.key[..] && key < end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_intersection_contains_the_keys_that_are_in_both_ranges() {
        let keys = ["a", "b", "b\0", "c"];
        let mut ranges = Vec::new();
        for key in keys {
            for end in ["", "\0", "a", "b", "b\0", "c"] {
                ranges.push(KeyRange::new(key, end));
            }
        }

        for first in &ranges {
            for second in &ranges {
                let common = first.intersection(second);

                for key in keys.map(str::as_bytes) {
                    let is_in_both = first.contains(key) && second.contains(key);
                    let is_in_common = common.as_ref().is_some_and(|common| common.contains(key));
                    assert_eq!(is_in_common, is_in_both, "{first:?} {second:?}");
                }
            }
        }
    }

    #[test]
    fn the_range_end_follows_the_rules_of_etcd() {
        type Keys = &'static [&'static [u8]];
        let cases: [(KeyRange, Keys, Keys); 6] = [
            (KeyRange::single(b"b"), &[b"b"], &[b"a", b"b\0", b"c", b""]),
            (KeyRange::new(b"b", b"\0"), &[b"b", b"b\0", b"\xff\xff"], &[b"a", b""]),
            (KeyRange::new(b"b", b"d"), &[b"b", b"c", b"c\xff"], &[b"a", b"d"]),
            (KeyRange::new(b"b", b"b"), &[], &[b"a", b"b", b"c"]),
            (KeyRange::new(b"\0", b"\0\0"), &[b"\0"], &[b"\0\0", b"a"]),
            (KeyRange::all(), &[b"\0", b"a", b"\xff"], &[b""]),
        ];

        for (range, inside, outside) in cases {
            assert!(inside.iter().all(|key| range.contains(key)), "{range:?}");
            assert!(!outside.iter().any(|key| range.contains(key)), "{range:?}");
        }
    }

    #[test]
    fn a_prefix_range_ends_after_the_last_key_with_the_prefix() {
        assert_eq!(KeyRange::prefix(b"ab"), KeyRange::new(b"ab", b"ac"));
        assert_eq!(KeyRange::prefix(b"a\xff"), KeyRange::new(b"a\xff", b"b"));
        assert_eq!(KeyRange::prefix(b"\xff\xff"), KeyRange::new(b"\xff\xff", b"\0"));
        assert_eq!(KeyRange::prefix(b""), KeyRange::all());
    }
}
