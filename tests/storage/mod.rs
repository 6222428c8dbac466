//! Durability of one member with real files: kills, full disks, and large operations.

mod crash;
pub(crate) mod history;
mod large_deletes;
mod wal_files;
