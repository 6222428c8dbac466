//! `VecDeque::pop_front_if`, which the minimum supported Rust version lacks.

use std::collections::VecDeque;

/// Removes and returns the first element if `predicate` is true for it.
pub(super) fn pop_front_if<T>(
    queue: &mut VecDeque<T>,
    predicate: impl FnOnce(&T) -> bool,
) -> Option<T> {
    if queue.front().is_some_and(predicate) { queue.pop_front() } else { None }
}
