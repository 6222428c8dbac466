//! Replaces `devices.rs` in a build without the `gpio` feature. It has the same interface, and does
//! nothing.

use solder_node::member::Member;

use super::Executor;
use super::error::ServeError;
use crate::api::Api;
use crate::config::Settings;

pub(super) fn has_devices(_: &Settings) -> bool {
    false
}

pub(super) async fn make_outputs_safe(_: &Settings) -> bool {
    true
}

pub(super) fn was_rejected(_: &Member, _: &Settings) -> bool {
    false
}

pub(super) async fn set_rejected(_: &Settings, _: bool) {}

pub(super) struct DeviceTasks;

impl DeviceTasks {
    pub(super) fn bind(_: &Settings) -> Result<DeviceTasks, ServeError> {
        Ok(DeviceTasks)
    }

    pub(super) fn start(&mut self, api: Api, _: &Member, _: &Settings, _: &Executor) -> Api {
        api
    }

    pub(super) async fn stop(&mut self, _: &Settings) {}
}
