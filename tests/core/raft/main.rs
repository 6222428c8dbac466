//! Raft: golden scripts (`tests/scripts/raft`), random runs, and invalid messages.

extern crate solder_core as solder;

#[path = "../../seeds/mod.rs"]
pub mod seeds;

mod board;
mod random;
mod relay;
mod script;
mod totality;
mod words;
