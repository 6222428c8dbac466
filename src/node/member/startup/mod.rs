//! Starts a member from its data directory. Also contains the offline operations: restore,
//! defragment, and force-new-cluster.

pub(super) mod board_name;
pub(super) mod bootstrap;
pub(super) mod cluster_identity;
pub(super) mod defragment;
pub(super) mod force_new_cluster;
pub(super) mod inherited;
pub(super) mod open;
pub(super) mod restore;
pub(super) mod unused_store;
