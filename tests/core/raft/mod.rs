//! Raft: golden scripts (`tests/scripts/raft`), random runs, and invalid messages.

mod board;
mod random;
mod relay;
mod script;
mod totality;
mod words;
