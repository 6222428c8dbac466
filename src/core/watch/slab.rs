//! Adapts `slab::Slab` to the memory budget of an idle watcher: 32-bit keys, slow growth, and no
//! memory while empty.

use std::ops::{Index, IndexMut};

/// Values with small, stable keys. The most recently freed key is reused first, and iteration is in
/// key order.
pub(super) struct Slab<T>(slab::Slab<T>);

impl<T> Default for Slab<T> {
    fn default() -> Slab<T> {
        Slab(slab::Slab::new())
    }
}

impl<T> Slab<T> {
    pub(super) fn insert(&mut self, value: T) -> u32 {
        if self.0.len() == self.0.capacity() {
            // It grows by a quarter instead of doubling, because unused capacity still takes
            // memory.
            self.0.reserve_exact(self.0.len() / 4 + 4);
        }
        u32::try_from(self.0.insert(value)).expect("the slab index fits in u32")
    }

    pub(super) fn remove(&mut self, key: u32) -> T {
        let value = self.0.remove(key as usize);
        if self.0.is_empty() {
            *self = Slab::default();
        }
        value
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        self.0.iter().map(|(key, value)| (key as u32, value))
    }
}

impl<T> Index<u32> for Slab<T> {
    type Output = T;

    fn index(&self, key: u32) -> &T {
        &self.0[key as usize]
    }
}

impl<T> IndexMut<u32> for Slab<T> {
    fn index_mut(&mut self, key: u32) -> &mut T {
        &mut self.0[key as usize]
    }
}
