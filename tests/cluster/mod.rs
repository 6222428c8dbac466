//! Clusters with a static member list: startup, membership, the service catalog, and faults.

mod auto_compaction;
mod faults;
mod helpers;
mod idle;
mod large_requests;
mod members;
mod real_time;
mod service_catalog;
mod service_lease;
mod service_load;
mod service_views;
mod startup;
