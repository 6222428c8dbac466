//! Key ranges, with etcd's rules for `range_end`.

use serde::{Deserialize, Serialize};

use super::Bytes;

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
        if key.len() == super::limits::KEY_BYTES_MAX && key.iter().any(|byte| *byte != 0xff) {
            KeyRange::prefix(key).range_end
        } else {
            [key, b"\0"].concat().into()
        }
    }

    /// All keys that start with `prefix`. An empty prefix means all keys.
    pub fn prefix(prefix: &[u8]) -> KeyRange {
        // The end is the prefix with its last byte below 0xff incremented, and the rest cut off. If
        // all bytes are 0xff, the range is open-ended.
        match prefix.iter().rposition(|&byte| byte != 0xff) {
            None if prefix.is_empty() => KeyRange::all(),
            None => KeyRange::new(prefix, b"\0"),
            Some(last) => {
                let mut end = prefix[..=last].to_vec();
                end[last] += 1;
                KeyRange::new(prefix, end)
            }
        }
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
        matches!(self.end(), RangeEnd::Before(end) if end <= &self.key[..])
    }

    /// The intersection of two ranges, or `None` if it is empty.
    pub fn intersection(&self, other: &KeyRange) -> Option<KeyRange> {
        for (one, all) in [(self, other), (other, self)] {
            if one.is_single() {
                return all.contains(&one.key).then(|| one.clone());
            }
        }
        let range_end = match (self.end(), other.end()) {
            (RangeEnd::Open, _) => &other.range_end,
            (_, RangeEnd::Open) => &self.range_end,
            _ => (&self.range_end).min(&other.range_end),
        };
        let common =
            KeyRange { key: (&self.key).max(&other.key).clone(), range_end: range_end.clone() };
        Some(common).filter(|common| !common.is_empty())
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
    fn what_is_in_both() {
        let (keys, ends) = (["a", "b", "b\0", "c"], ["", "\0", "a", "b", "b\0", "c"]);
        let ranges =
            keys.iter().flat_map(|key| ends.iter().map(move |end| KeyRange::new(*key, *end)));
        let ranges: Vec<KeyRange> = ranges.collect();
        for (one, other) in
            ranges.iter().flat_map(|one| ranges.iter().map(move |other| (one, other)))
        {
            let common = one.intersection(other);
            for key in keys.map(str::as_bytes) {
                let is_in_both = one.contains(key) && other.contains(key);
                assert_eq!(
                    common.as_ref().is_some_and(|common| common.contains(key)),
                    is_in_both,
                    "{one:?} {other:?}"
                );
            }
        }
    }

    #[test]
    fn range_end_rules() {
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
    fn prefixes() {
        assert_eq!(KeyRange::prefix(b"ab"), KeyRange::new(b"ab", b"ac"));
        assert_eq!(KeyRange::prefix(b"a\xff"), KeyRange::new(b"a\xff", b"b"));
        assert_eq!(KeyRange::prefix(b"\xff\xff"), KeyRange::new(b"\xff\xff", b"\0"));
        assert_eq!(KeyRange::prefix(b""), KeyRange::all());
    }
}
