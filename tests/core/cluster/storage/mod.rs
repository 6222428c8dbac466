//! Tests with real files: crashes, damage, full disks, large operations and the WAL tools.

mod crash;
pub(super) mod damage;
pub(crate) mod history;
mod large_deletes;
mod power_cut;
mod wal_files;
