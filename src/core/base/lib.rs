//! Types and helpers that every crate of the server uses, including those of `solder-client-base`. This
//! crate is internal, and its API may change at any time.

pub mod blocking;
pub mod budget;
pub mod dbus;
pub mod input;
pub mod key_limits;
pub mod logging;
pub mod pieces;
pub mod system;
pub mod time_slice;
pub mod tls;
pub mod types;

pub use solder_client_base::{secret, signal};
