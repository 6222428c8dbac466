//! REST endpoints for curl and scripts: `/kv`, `/services` and `/self`. They use raw values and
//! plain JSON. `/devices` is in `devices::rest`.

mod events;
pub(super) mod keys;
mod ndjson;
mod precondition;
pub(super) mod self_info;
mod service_description;
pub(super) mod services;
