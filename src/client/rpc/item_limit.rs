//! Limits the number of list items in a message, because a few bytes of input can decode to a large
//! item.

use std::cell::Cell;

thread_local! {
    /// How many more list items may be decoded. `None`: the limit was exceeded. serde has no way to
    /// pass state to nested values.
    static ITEMS_LEFT: Cell<Option<usize>> = const { Cell::new(Some(usize::MAX)) };
}

/// Runs a decoder. Returns `None` if all its lists together have more than this many items.
#[doc(hidden)]
pub fn with_item_limit<T>(items_max: usize, decode: impl FnOnce() -> T) -> Option<T> {
    ITEMS_LEFT.set(Some(items_max));
    let decoded = decode();
    ITEMS_LEFT.replace(Some(usize::MAX)).map(|_| decoded)
}

/// Counts one item, and returns how many more are allowed. `None`: the limit is exceeded.
pub(super) fn count_item() -> Option<usize> {
    let left = match ITEMS_LEFT.get()? {
        usize::MAX => Some(usize::MAX),
        left => left.checked_sub(1),
    };
    ITEMS_LEFT.set(left);
    left
}
