//! REST endpoints for curl and scripts: `/kv`, `/self`, and the routes of the service catalog. They
//! use raw values and plain JSON. `/devices` is in `devices::rest`.

pub(super) mod catalog;
mod drains;
mod events;
pub(super) mod keys;
mod ndjson;
mod precondition;
mod prometheus;
pub(super) mod self_info;
mod service_description;
mod services;
pub(super) mod singletons;
