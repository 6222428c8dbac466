//! The API and the commands of a running cluster, in which each member is a separate process.
//!
//! With `SOLDER_UNDER_TEST=/usr/bin/etcd`, the tests of etcd's own features run against etcd.

mod activity_metrics;
mod auth;
mod autopilot;
mod changes;
mod commands;
mod conditions;
mod corruption;
mod follower_responses;
mod followers;
mod frozen;
mod full_disks;
mod hot_keys;
mod keep_alives;
mod learners;
mod metric_labels;
mod metrics;
mod no_quorum;
mod power;
mod quota_recovery;
mod request_metrics;
mod require_leader;
mod rolled_back_storage;
mod rolling_restart;
mod serializable_txns;
mod service_costs;
mod slow_links;
mod timeouts;
mod upgrade;
