//! An extension's part of a full backup.

pub trait Part: Sync {}
