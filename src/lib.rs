//! A consistent key-value store with etcd's v3 API for small boards.
//!
//! Programs can use [`client`], a client for any cluster, and [`rpc`], its messages. Both are stable: code that works
//! with one version works with every later version. See `examples/lamps.rs` to get started.
//!
//! The other modules are internal to the server. They are public only for its tests, and may change at any time.
#![doc = include_str!("../docs/architecture/README.md")]

pub use solder_core::{
    autopilot, device, input, lease, logging, raft, replica, snapshot, store, system, types, wal, watch,
};

// Must come first, because other modules use its macros to declare messages and calls.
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
