//! Encodes the catalog's entries for Solder's own HTTP routes. This code does no I/O.
//!
//! - `listing` has the formats of `/services` and `/self`.
//! - `prometheus` has the format of Prometheus's HTTP service discovery.

pub mod listing;
pub mod prometheus;

/// A response with at most this many instances is cheap enough to build for each client. The server
/// makes clients share a longer list.
pub const SHORT_LIST_INSTANCES_MAX: usize = 20;
