//! Adapts `slab::Slab` to the memory budget of an idle watcher: 32-bit keys, slow growth, and no
//! memory while empty.

use std::ops::{Index, IndexMut};

/// A full slab grows by a quarter instead of doubling, because unused capacity still takes memory.
const GROWTH_DIVISOR: usize = 4;

/// Added to each growth, so that a small slab does not reallocate for every value.
const GROWTH_ENTRIES_MIN: usize = 4;

/// Values with small, stable keys. The most recently freed key is reused first, and iteration is in
/// key order.
pub(super) struct Slab<T> {
    entries: slab::Slab<T>,
}

impl<T> Default for Slab<T> {
    fn default() -> Slab<T> {
        Slab { entries: slab::Slab::new() }
    }
}

impl<T> Slab<T> {
    pub(super) fn insert(&mut self, value: T) -> u32 {
        if self.entries.len() == self.entries.capacity() {
            self.entries.reserve_exact(self.entries.len() / GROWTH_DIVISOR + GROWTH_ENTRIES_MIN);
        }

        let key = self.entries.insert(value);
        u32::try_from(key).expect("the slab index fits in u32")
    }

    pub(super) fn remove(&mut self, key: u32) -> T {
        let value = self.entries.remove(key as usize);
        if self.entries.is_empty() {
            // Free the allocation.
            *self = Slab::default();
        }
        value
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        self.entries.iter().map(|(key, value)| (key as u32, value))
    }
}

impl<T> Index<u32> for Slab<T> {
    type Output = T;

    fn index(&self, key: u32) -> &T {
        &self.entries[key as usize]
    }
}

impl<T> IndexMut<u32> for Slab<T> {
    fn index_mut(&mut self, key: u32) -> &mut T {
        &mut self.entries[key as usize]
    }
}
