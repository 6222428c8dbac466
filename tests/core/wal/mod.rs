//! Tests of the write-ahead log (WAL) on a simulated disk. Start with the golden scripts in
//! `tests/core/scripts/wal`, which `script` runs and documents.
//!
//! `src/core/wal/lib.rs` describes the format. `tests/core/cluster/storage/wal_files` tests real
//! files.

mod batching;
mod crash;
mod damage;
mod disk_full;
mod fixture;
mod io_errors;
mod large_records;
mod script;
mod segments;
