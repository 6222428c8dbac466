//! The *interest*: one key range that encloses all watched keys.
//!
//! The store only passes on changes inside this range. The range may include keys that no client
//! watches, but it is cheap to send to the store's thread and cheap to check.
//!
//! Solder's own watches of private keys have a separate range. Otherwise the interest would include
//! all the clients' keys that sort between `/_solder/` and the other watched keys.

use std::cmp;

use solder_base::types::{Bytes, KeyRange, RangeEnd, is_private};

/// The smallest range that holds all watched keys, and the smallest that holds all keys watched
/// with previous values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyInterest {
    /// `None`: there are no watches of visible keys.
    pub events: Option<KeyRange>,
    /// `None`: no watch wants previous values.
    pub prev: Option<KeyRange>,
    /// `None`: there are no watches of private keys.
    pub private: Option<KeyRange>,
}

impl KeyInterest {
    /// Widens the interest to cover a watch of `range`, with previous values if `prev_kv` is set.
    pub(super) fn add(&mut self, range: &KeyRange, prev_kv: bool) {
        let watched = if is_all_private(range) { &mut self.private } else { &mut self.events };
        extend(watched, range);
        if prev_kv {
            extend(&mut self.prev, range);
        }
    }

    /// Returns whether the interest includes everything that such a watch needs.
    pub(super) fn covers(&self, range: &KeyRange, prev_kv: bool) -> bool {
        let covers_range = |outer: &KeyRange| covers(outer, range);
        let watched = if is_all_private(range) { &self.private } else { &self.events };
        if !watched.as_ref().is_some_and(covers_range) {
            return false;
        }
        !prev_kv || self.prev.as_ref().is_some_and(covers_range)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        let watched = if is_private(key) { &self.private } else { &self.events };
        watched.as_ref().is_some_and(|range| range.contains(key))
    }

    pub fn is_empty(&self) -> bool {
        self.events.is_none() && self.private.is_none()
    }

    pub fn wants_prev(&self, key: &[u8]) -> bool {
        self.prev.as_ref().is_some_and(|range| range.contains(key))
    }
}

/// Returns whether the range has only private keys. Clients cannot watch such a range.
pub(super) fn is_all_private(range: &KeyRange) -> bool {
    range.visible().is_err()
}

fn extend(enclosing_range: &mut Option<KeyRange>, range: &KeyRange) {
    match enclosing_range {
        None => *enclosing_range = Some(range.clone()),
        Some(old) if covers(old, range) => {}
        Some(old) => *old = enclosing(old, range),
    }
}

fn covers(outer: &KeyRange, inner: &KeyRange) -> bool {
    match (outer.end(), inner.end()) {
        (_, RangeEnd::Single) => outer.contains(&inner.key),
        (RangeEnd::Open, _) => outer.key <= inner.key,
        (RangeEnd::Before(outer_end), RangeEnd::Before(inner_end)) => {
            outer.key <= inner.key && outer_end >= inner_end
        }
        _ => false,
    }
}

/// The smallest range that holds both.
fn enclosing(a: &KeyRange, b: &KeyRange) -> KeyRange {
    let key = cmp::min(&a.key, &b.key).clone();
    let range_end = match (a.end(), b.end()) {
        // In etcd's API, an end of "\0" means that the range has no end.
        (RangeEnd::Open, _) | (_, RangeEnd::Open) => Bytes::from(b"\0"),
        _ => cmp::max(end_bytes(a), end_bytes(b)),
    };
    KeyRange { key, range_end }
}

/// The first key after a range that has an end.
fn end_bytes(range: &KeyRange) -> Bytes {
    if range.is_single() {
        [&range.key[..], b"\0"].concat().into()
    } else {
        range.range_end.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_and_visible_ranges_do_not_widen_each_other() {
        let drains = KeyRange::prefix(b"/_solder/drains/");
        let mut interest = KeyInterest::default();
        interest.add(&KeyRange::prefix(b"config/"), false);
        interest.add(&drains, false);
        assert!(interest.contains(b"/_solder/drains/1"));
        assert!(!interest.contains(b"lamp"));

        let mut everything = KeyInterest::default();
        everything.add(&KeyRange::new(b"\0", b"\0"), false);
        assert!(!everything.contains(b"/_solder/drains/1"));
        assert!(!everything.covers(&drains, false));
    }

    #[test]
    fn interest_is_the_smallest_enclosing_range() {
        let mut interest = KeyInterest::default();
        assert!(!interest.covers(&KeyRange::single(b"b"), false));

        interest.add(&KeyRange::single(b"b"), false);
        assert_eq!(interest.events, Some(KeyRange::single(b"b")));

        interest.add(&KeyRange::single(b"d"), true);
        assert_eq!(interest.events, Some(KeyRange::new(b"b", b"d\0")));
        assert_eq!(interest.prev, Some(KeyRange::single(b"d")));
        assert!(interest.covers(&KeyRange::new(b"c", b"d"), false));
        assert!(!interest.covers(&KeyRange::new(b"c", b"d"), true), "the previous value of c");

        interest.add(&KeyRange::prefix(b"a"), false);
        assert_eq!(interest.events, Some(KeyRange::new(b"a", b"d\0")));

        interest.add(&KeyRange::new(b"c", b"\0"), false);
        assert_eq!(interest.events, Some(KeyRange::new(b"a", b"\0")));
        assert!(interest.covers(&KeyRange::new(b"zz", b"\0"), false));
        assert!(!interest.covers(&KeyRange::single(b"\0"), false));
    }
}
