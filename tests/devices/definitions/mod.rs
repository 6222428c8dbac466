//! The commands that change the definitions of a board's devices in its config files.

mod add;
mod edit;
mod rename;
