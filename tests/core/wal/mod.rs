//! The log on a simulated disk: crashes, damage at every byte, full and failing disks.
//! `tests/storage/wal_files` has real files.

mod crash;
mod damage;
mod large_records;
mod scripts;
mod space;
