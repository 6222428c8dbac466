//! The client commands: their output compared with recorded answers of etcd, how they change
//! endpoints, and how they work with a running server.

mod access;
pub(crate) mod board;
mod card;
mod check;
mod commands;
mod data_partition;
mod demo;
mod disks;
#[cfg(feature = "gpio")]
mod gpio_add;
mod hanging;
mod held;
mod help;
mod join;
mod lamp;
mod leases;
mod lists;
mod locks;
mod long_running;
mod mirror;
mod moves;
mod progress;
mod pty;
mod queue;
mod recorded;
mod recover;
mod reload;
mod render;
mod restore;
mod restore_access;
mod restore_split;
mod restored_outputs;
mod running;
mod scripted;
mod secrets;
mod service_checks;
mod services;
mod settings;
mod systemd;
mod terminal;
mod trace;
mod typed;
mod users;
mod verbs;
mod wear;
