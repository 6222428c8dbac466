//! The requests that clients and other members can make to a running member, as methods on `Member`
//! and its handles.

pub(super) mod auto_compaction;
pub(super) mod console;
pub(super) mod health;
pub(super) mod hidden_keys;
pub(super) mod identity;
pub(super) mod internal_keys;
pub(super) mod key_checksum;
pub(super) mod kv;
pub(super) mod leader_requests;
pub(super) mod leases;
pub(super) mod local_reads;
pub(super) mod maintenance;
pub(super) mod members;
pub(super) mod quorum_loss;
pub(super) mod range;
pub(super) mod reachability;
mod replication;
pub(super) mod role_times;
pub(super) mod settings;
pub(super) mod users;
pub(super) mod watches;
