//! Clusters with a static member list: startup, membership, the peer protocol, and faults.

mod auto_compaction;
mod faults;
mod idle;
mod large_requests;
pub(crate) mod members;
mod real_time;
mod service_catalog;
mod service_detection;
mod service_load;
mod service_views;
mod startup;
