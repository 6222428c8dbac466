//! Tests of snapshots, the backup files of `solder snapshot save` and `solder snapshot restore`.
//!
//! A snapshot holds one state of the store, whatever happens while it is saved. Restoring it
//! recreates that state as a new cluster, and a damaged snapshot is rejected.

pub(crate) mod fixture;

mod format;
mod offline;
mod restore;
mod restore_wal;
mod salvage;
mod save;
