//! Clusters with a static member list: startup, membership, the peer protocol, and faults.

mod auto_compaction;
mod faults;
mod idle;
pub(crate) mod members;
mod peer;
mod real_time;
mod startup;
