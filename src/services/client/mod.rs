//! What the `service` commands ask of a board, and what they conclude from its responses. Arguments
//! and results belong to `commands`.

pub(crate) mod drains;
pub(crate) mod listing;
pub(crate) mod local_board;
pub(crate) mod singletons;
