//! REST endpoints for curl and scripts: `/kv`, `/self`, and the routes of the service catalog. They
//! use raw values and plain JSON. `/devices` is in `devices::rest`.

pub(super) mod catalog;
mod current_values;
mod drains;
mod events;
pub(super) mod keys;
mod listing;
mod ndjson;
pub(super) mod openapi;
mod precondition;
mod prometheus;
pub(super) mod self_info;
mod service_description;
mod services;
pub(super) mod singletons;
mod watch;

/// Prevents scripts from running if a browser renders a value despite its content type.
const SANDBOX: (&str, &str) = ("Content-Security-Policy", "sandbox");
