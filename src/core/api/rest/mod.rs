//! REST endpoints for curl and scripts: `/kv`, which uses raw values and plain JSON, and the
//! description of the API.

mod current_values;
mod events;
pub(super) mod keys;
mod listing;
mod ndjson;
pub(super) mod openapi;
mod precondition;
mod stale_keys;
mod watch;
