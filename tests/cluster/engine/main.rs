//! Tests of a single member through its `Member` handle, without peers or an API server.

mod data_dir;
mod disk_faults;
mod fixture;
mod force_new_cluster;
mod formation;
mod kv;
mod leases;
mod lock_queue;
mod quota;
mod shutdown;
mod watch;
mod watch_compaction;
mod watch_fixture;
