//! Clusters with a static member list: startup, membership, the service catalog, and faults.
//!
//! As in etcd, these members get their peers from `--initial-cluster` and `member add`. Each member
//! is a real server process. Clusters that form from a URL are tested in `tests/joining`.

mod auto_compaction;
mod faults;
mod helpers;
mod idle;
mod large_requests;
mod members;
mod real_time;
mod service_catalog;
mod service_checks;
mod service_lease;
mod service_load;
mod service_views;
mod startup;
