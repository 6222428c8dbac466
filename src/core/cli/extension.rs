//! An extension's commands.

pub trait Commands: Sync {}
