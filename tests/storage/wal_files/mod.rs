//! The log in real files, and the commands that read them.

#[path = "../../core/wal/fixture.rs"]
mod fixture;

mod files;
