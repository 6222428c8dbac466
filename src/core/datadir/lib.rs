//! A member's data directory, and what can be done with it while the member is not running. This
//! crate is internal, and its API may change at any time.
//!
//! | module, from the top | contents |
//! |---|---|
//! | [`offline`] | founding, the checks at startup, restore, salvage, defragment and force-new-cluster |
//! | [`board`] | this board's options, identity, small files and addresses; replacing its data |
//! | [`clock`] | the time of day, on a board whose clock may be wrong |
//!
//! A module imports only those below it: see `tests/project/layers.rs`. `migrate` is beside these
//! layers. It converts the directory's older formats, and is called wherever such a file is read.

pub mod board;
pub mod clock;
mod migrate;
pub mod offline;
