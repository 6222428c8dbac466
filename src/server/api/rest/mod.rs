//! REST endpoints for curl and scripts: `/kv`, `/services` and `/self`. They use raw values and plain JSON.
//! `/devices` is in `devices::rest`.

mod events;
pub(super) mod keys;
mod ndjson;
pub(super) mod self_info;
pub(super) mod services;

use std::borrow::Cow;

use crate::api::codec::{ApiError, Code};

/// Returns an `InvalidArgument` error.
pub(super) fn bad_request(reason: impl Into<Cow<'static, str>>) -> ApiError {
    ApiError::new(Code::InvalidArgument, reason)
}
