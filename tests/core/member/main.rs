//! Tests of members through their `Member` handle, without an API server. Most have no peers.

mod boards;
mod damaged_files;
mod data_dir;
mod disk_faults;
mod fixture;
mod force_new_cluster;
mod formation;
mod free_space;
mod kv;
mod leases;
mod lock_queue;
mod quota;
mod repair;
mod shutdown;
mod small_boards;
mod watch;
mod watch_compaction;
mod watch_fixture;
