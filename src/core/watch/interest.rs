//! The watched part of the key space as one range: cheap to pass on, and cheap to check.

use std::cmp;

use solder_base::types::{Bytes, KeyRange, RangeEnd};

/// The smallest range that holds all watched keys, and the smallest that holds all keys watched
/// with previous values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyInterest {
    /// `None`: there are no watches.
    pub events: Option<KeyRange>,
    /// `None`: no watch wants previous values.
    pub prev: Option<KeyRange>,
}

impl KeyInterest {
    pub(super) fn add(&mut self, range: &KeyRange, prev_kv: bool) {
        extend(&mut self.events, range);
        if prev_kv {
            extend(&mut self.prev, range);
        }
    }

    pub(super) fn covers(&self, range: &KeyRange, prev_kv: bool) -> bool {
        let inside = |of: &Option<KeyRange>| of.as_ref().is_some_and(|outer| covers(outer, range));
        inside(&self.events) && (!prev_kv || inside(&self.prev))
    }

    pub fn wants_prev(&self, key: &[u8]) -> bool {
        self.prev.as_ref().is_some_and(|range| range.contains(key))
    }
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
    fn interest_is_the_smallest_enclosing_range() {
        let mut interest = KeyInterest::default();
        assert!(!interest.covers(&KeyRange::single(b"b"), false));
        interest.add(&KeyRange::single(b"b"), false);
        assert_eq!(interest.events, Some(KeyRange::single(b"b")));
        interest.add(&KeyRange::single(b"d"), true);
        assert_eq!(interest.events, Some(KeyRange::new(b"b", b"d\0")));
        assert_eq!(interest.prev, Some(KeyRange::single(b"d")));
        assert!(interest.covers(&KeyRange::new(b"c", b"d"), false));
        assert!(!interest.covers(&KeyRange::new(b"c", b"d"), true), "the value before of c");
        interest.add(&KeyRange::prefix(b"a"), false);
        assert_eq!(interest.events, Some(KeyRange::new(b"a", b"d\0")));
        interest.add(&KeyRange::new(b"c", b"\0"), false);
        assert_eq!(interest.events, Some(KeyRange::new(b"a", b"\0")));
        assert!(
            interest.covers(&KeyRange::new(b"zz", b"\0"), false)
                && !interest.covers(&KeyRange::single(b"\0"), false)
        );
    }
}
