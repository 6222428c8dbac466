//! Tests of the write-ahead log (WAL) in real files, and of the `solder wal` commands.
//! `tests/core/wal` tests the WAL much more thoroughly on a simulated disk.

mod directory;
mod fixture;
mod inspect;
mod old_formats;
