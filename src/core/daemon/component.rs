//! An extension's part of the server.

pub trait Component: Sync {}
