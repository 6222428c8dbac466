//! The types and helpers that Solder's client shares with its server. This crate is internal, and
//! its API may change at any time, except for the types that `solder-client` exposes.
//!
//! Every program that uses the client builds this crate, so it has no dependency that the client
//! can do without. That is why `Debug`, `Display` and `Error` are implemented by hand. The server's
//! crates use these items through `solder-base`, which re-exports them.

pub mod input;
pub mod secret;
pub mod signal;
pub mod system;
pub mod tls;
pub mod types;
