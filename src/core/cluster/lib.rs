//! One cluster member: its event loop and storage threads, joining, and access. This crate is
//! internal, and its API may change at any time.
//!
//! | module, from the top | contents |
//! |---|---|
//! | `startup` | opening a data directory; offline restore, defragment and force-new-cluster |
//! | `recipes` | locks and elections |
//! | `member` | `Member`, which combines the modules below and serves clients |
//! | `access` | logins and access tokens |
//! | `join` | how boards become members, and how members find each other |
//! | `certificates` | this board's keys, the cluster's CA, and HTTPS certificates |
//! | `health` | detecting and explaining problems |
//! | `membership` | changes to the list of members and to the cluster settings |
//! | `engine` | the main thread's event loop |
//! | `threads` | the WAL, store and flush threads |
//! | `board` | this board's options, data directory, hardware id and addresses |
//! | `auth`, `clock` | credentials, passwords and rights; the time of day |
//!
//! A module imports only those below it: see `tests/project/layers.rs`.

pub mod access;
pub mod auth;
pub mod board;
pub mod certificates;
pub mod clock;
mod engine;
pub mod health;
pub mod join;
pub mod member;
mod membership;
pub mod recipes;
pub mod startup;
mod threads;

pub use solder_engine::remedy;
