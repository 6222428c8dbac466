//! The order in which commands list boards.

use std::cmp::Ordering;

use solder_base::input::natural_order;

/// Orders names of the form `BOARD` or `BOARD/NAME` by their boards, as `solder status` does.
pub fn board_order(left: &str, right: &str) -> Ordering {
    let [left, right] =
        [left, right].map(|name| name.split_once('/').map_or(name, |(board, _)| board));
    natural_order(left, right)
}
