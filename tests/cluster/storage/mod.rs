//! Tests of one member with real files: crashes, full disks, large operations and the WAL tools.

mod crash;
pub(crate) mod history;
mod large_deletes;
mod wal_files;
