//! A consistent key-value store with etcd's v3 API for small boards.
//!
//! Programs can use [`client`], a client of any cluster, and [`rpc`], its messages: what works with one version works with every later
//! one. `examples/lamps.rs` begins with them. The other modules are the server's own. They are public for its tests, and change freely.
#![doc = include_str!("../docs/architecture/README.md")]

pub use solder_core::{
    autopilot, device, input, lease, logging, raft, replica, snapshot, store, system, types, wal, watch,
};

// First, because other modules declare messages and calls, too.
#[macro_use]
pub mod rpc;

pub mod api;
pub mod auth;
pub mod cli;
pub mod client;
pub mod config;
pub mod dbus;
#[cfg(feature = "gpio")]
pub mod devices;
pub mod dns;
pub mod http;
pub mod join;
pub mod mdns;
pub mod member;
#[cfg(feature = "gpio")]
pub mod mqtt;
pub mod peer;
#[cfg(feature = "gpio")]
pub mod pigpio;
pub mod programs;
pub mod recipes;
pub mod run;
pub mod services;
pub mod tls;

pub mod budget;
mod signal;
