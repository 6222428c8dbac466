//! An extension's settings.

pub trait Section: Sync {}
