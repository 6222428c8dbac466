//! An extension's part of the server.

pub trait Component: Sync {}

/// The extensions of this program, in the order in which the server calls them.
pub type Components = &'static [&'static dyn Component];
