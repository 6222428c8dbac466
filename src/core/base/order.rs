//! Reorders lists with little code.
//!
//! Every call of the standard library's stable sort adds 4 to 10 KB to the binary. Code that runs
//! rarely uses these functions instead, which share one copy of it.

use std::cmp::Ordering;

/// Like [`slice::sort_by`].
pub fn sort_by<T>(items: &mut [T], mut compare: impl FnMut(&T, &T) -> Ordering) {
    let mut sources = sorted_indices(items.len(), &mut |a, b| compare(&items[a], &items[b]));

    // Each cycle of the permutation carries its first item along, until it has found its place.
    for start in 0..items.len() {
        let mut index = start;
        loop {
            let source = std::mem::replace(&mut sources[index], index);
            if source == start || source == index {
                break;
            }
            items.swap(index, source);
            index = source;
        }
    }
}

/// Like [`slice::sort_by_key`].
pub fn sort_by_key<T, K: Ord>(items: &mut [T], mut key: impl FnMut(&T) -> K) {
    sort_by(items, |a, b| key(a).cmp(&key(b)));
}

#[inline(never)]
fn sorted_indices(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices = Vec::from_iter(0..len);
    indices.sort_by(|&a, &b| compare(a, b));
    indices
}

/// Moves the matching items to the front. Both groups keep their order.
pub fn move_to_front<T>(items: &mut Vec<T>, matches: impl FnMut(&T) -> bool) {
    let (front, mut back): (Vec<T>, Vec<T>) = std::mem::take(items).into_iter().partition(matches);
    *items = front;
    items.append(&mut back);
}

/// Moves the matching items to the back. Both groups keep their order.
pub fn move_to_back<T>(items: &mut Vec<T>, mut matches: impl FnMut(&T) -> bool) {
    move_to_front(items, |item| !matches(item));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_like_the_standard_library() {
        let mut rng = fastrand::Rng::with_seed(1);
        for len in 0..100 {
            let mut items = Vec::from_iter((0..len).map(|index| (rng.u8(..10), index)));
            let mut expected = items.clone();
            expected.sort_by_key(|(key, _)| *key);

            sort_by_key(&mut items, |(key, _)| *key);
            assert_eq!(items, expected);
        }
    }

    #[test]
    fn both_groups_keep_their_order() {
        let is_even = |number: &u8| number.is_multiple_of(2);

        let mut numbers = vec![5, 4, 1, 8, 3, 2];
        move_to_front(&mut numbers, is_even);
        assert_eq!(numbers, [4, 8, 2, 5, 1, 3]);

        move_to_back(&mut numbers, is_even);
        assert_eq!(numbers, [5, 1, 3, 4, 8, 2]);
    }
}
