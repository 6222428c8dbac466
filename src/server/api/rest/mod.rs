//! REST endpoints for curl and scripts: `/kv`, `/services` and `/self`. They use raw values and plain JSON.
//! `/devices` is in `devices::rest`.

mod events;
pub(super) mod keys;
mod line;
pub(super) mod own;
pub(super) mod services;

use std::borrow::Cow;

use crate::api::forms::{Code, Refusal};

/// Returns an `InvalidArgument` error.
pub(super) fn wrong(why: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal::told(Code::InvalidArgument, why)
}
