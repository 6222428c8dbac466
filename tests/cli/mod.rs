//! The `solder` commands, run as separate processes as a user would run them.
//!
//! Most tests start a real server. Those that need an unusual response or a broken connection use
//! [`mock_server`]. The expected wording of a file's messages is in the `.golden` file next to it.

mod access;
mod aliases;
mod arguments;
mod backup;
mod check_config;
mod check_config_files;
mod check_downgrade;
mod check_perf;
mod demo;
mod disk_space;
mod disk_wear;
mod etcd_import;
mod etcdctl;
mod export;
mod failover;
#[cfg(feature = "gpio")]
mod gpio_add;
#[cfg(feature = "gpio")]
mod gpio_edit;
#[cfg(feature = "gpio")]
mod gpio_rename;
mod help;
mod help_text;
mod helpers;
mod inspect;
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
mod mirror;
pub(crate) mod mock_server;
mod progress;
mod queue;
mod recovery;
mod rejected_member;
mod reload;
mod render;
mod salvage;
mod secrets;
mod service_config;
mod service_environment;
mod services;
mod settings;
mod signals;
mod stream_failover;
mod terminal;
mod trace;
mod units;
mod users;
mod watch;
