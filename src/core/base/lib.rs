//! Types and helpers that every other Solder crate uses. This crate is internal, and its API may
//! change at any time.

pub mod blocking;
pub mod budget;
pub mod dbus;
pub mod input;
pub mod key_limits;
pub mod logging;
pub mod order;
pub mod pieces;
pub mod secret;
pub mod signal;
pub mod system;
pub mod time_slice;
pub mod tls;
pub mod types;
