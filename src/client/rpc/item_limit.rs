//! Limits the number of list items in a message, because a few bytes of input can decode to a large
//! item.
//!
//! The server wraps a decoder in `with_item_limit`, and the decoders of lists call `count_item`.
//! The count is thread-local, because serde has no way to pass state to nested values.

use std::cell::Cell;

/// How many more list items may be decoded.
#[derive(Clone, Copy)]
enum Budget {
    Unlimited,
    Remaining(usize),
    Exceeded,
}

thread_local! {
    static BUDGET: Cell<Budget> = const { Cell::new(Budget::Unlimited) };
}

/// A message has more list items than its limit allows.
pub(super) struct TooManyItems;

/// Runs a decoder. Returns `None` if all its lists together have more than this many items.
pub fn with_item_limit<T>(items_max: usize, decode: impl FnOnce() -> T) -> Option<T> {
    BUDGET.set(Budget::Remaining(items_max));
    let decoded = decode();
    let budget = BUDGET.replace(Budget::Unlimited);

    match budget {
        Budget::Unlimited | Budget::Remaining(_) => Some(decoded),
        Budget::Exceeded => None,
    }
}

/// Counts one list item against the limit.
pub(super) fn count_item() -> Result<(), TooManyItems> {
    match BUDGET.get() {
        Budget::Unlimited => Ok(()),
        Budget::Remaining(0) | Budget::Exceeded => {
            BUDGET.set(Budget::Exceeded);
            Err(TooManyItems)
        }
        Budget::Remaining(items) => {
            BUDGET.set(Budget::Remaining(items - 1));
            Ok(())
        }
    }
}
