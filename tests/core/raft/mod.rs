//! Tests of the Raft node. Start with the golden scripts in `tests/core/scripts/raft`, which
//! `script` runs and documents.

mod damage;
mod handover;
mod invalid_messages;
mod random;
mod relay;
mod script;
pub(crate) mod scripting;
mod sim_node;
mod slow_elections;
