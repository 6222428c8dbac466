//! Encodes the catalog's entries for Solder's own HTTP routes. This code does no I/O.
//!
//! - `listing` has the formats of `/services` and `/self`.
//! - `prometheus` has the format of Prometheus's HTTP service discovery.

pub mod listing;
pub mod prometheus;
