//! Tests of the MVCC store, on LMDB and on the in-memory `SimBackend`.
//!
//! `scripts` shows the store's behaviour by example, and is the best place to start. `model` checks
//! the same behaviour with random commands and faults. The other modules test one feature each.

pub(crate) mod commands;
pub(crate) mod fixture;

mod apply;
mod corruption;
mod damaged_files;
mod defragment;
mod deleted_keys;
mod format;
mod gc;
mod integrity;
mod interrupted_flush;
mod key_history;
mod lmdb;
mod lmdb_space;
mod model;
mod partial_apply;
mod repair;
mod scripts;
