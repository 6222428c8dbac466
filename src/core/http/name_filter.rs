//! A Bloom filter of a request's header names. Most lookups ask for a header that the request does
//! not have, and the filter answers them without a search.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct NameFilter(u64);

impl NameFilter {
    pub(super) fn insert(&mut self, name: &str) {
        self.0 |= bit(name);
    }

    /// Ignores case.
    pub(super) fn may_contain(self, name: &str) -> bool {
        self.0 & bit(name) != 0
    }
}

/// Hashes a name to one bit, using its length and its lowercased first letter.
fn bit(name: &str) -> u64 {
    let first = name.as_bytes().first().map_or(0, u8::to_ascii_lowercase);
    1 << ((name.len() * 7 + usize::from(first)) % 64)
}
