//! Boards whose SD card damages the database or the WAL, and that repair themselves.
//!
//! Each test stores the same *settings*, damages files, and expects all settings back. The tests
//! observe only what an owner can: responses, conditions, metrics, relays and files.

mod alone;
pub(crate) mod card;
mod daily_check;
mod database;
mod devices;
mod failed_storage;
mod fixture;
mod forks;
mod hung_disk;
mod invited;
mod misapplied;
mod random_trials;
mod random_trials_alone;
mod rechecks;
mod released;
mod small_files;
mod survival;
mod wal;
