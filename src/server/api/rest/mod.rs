//! REST endpoints for curl and scripts: `/kv`, `/services` and `/self`. They use raw values and
//! plain JSON. `/devices` is in `devices::rest`.

mod events;
pub(super) mod keys;
mod ndjson;
pub(super) mod self_info;
pub(super) mod services;
