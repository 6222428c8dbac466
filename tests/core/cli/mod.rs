//! The `solder` commands, run as separate processes as a user would run them.
//!
//! Most tests start a real server. Those that need an unusual response or a broken connection use
//! [`mock_server`]. The expected wording of a file's messages is in the `.golden` file next to it.

pub(crate) mod access;
mod aliases;
mod arguments;
mod backup;
mod check_config;
mod check_config_files;
mod check_perf;
mod disk_space;
mod disk_wear;
mod etcd_import;
mod etcdctl;
mod failover;
mod help;
mod help_text;
pub(crate) mod helpers;
pub(crate) mod inspect;
mod invite_card;
mod join;
mod json;
mod keys;
mod large_input;
mod leases;
mod links;
mod lists;
mod locks;
mod lost_responses;
pub(crate) mod mock_server;
mod progress;
mod recovery;
mod rejected_member;
mod reload;
mod secrets;
mod service_config;
mod service_environment;
mod settings;
mod signals;
mod stream_failover;
mod terminal;
mod trace;
mod units;
mod unsafe_storage;
mod users;
mod watch;
