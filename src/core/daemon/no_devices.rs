//! Replaces `devices.rs` in a build without the `gpio` feature. It has the same interface, and does
//! nothing.

use std::net::SocketAddr;
use std::path::PathBuf;

use solder_api::Api;
use solder_cluster::member::Member;
use solder_config::Settings;

use super::Executor;
use super::error::ServeError;
use super::reload::ReloadError;

pub(super) async fn make_outputs_safe(_: &Settings) -> bool {
    true
}

pub(super) fn abandoned_outputs(_: &Settings) -> Vec<(String, PathBuf)> {
    Vec::new()
}

pub(super) fn was_rejected(_: &Member, _: &Settings) -> bool {
    false
}

pub(super) async fn set_rejected(_: &Settings, _: bool) {}

pub(super) struct PigpioSockets;

impl PigpioSockets {
    pub(super) fn bind(_: &Settings) -> Result<PigpioSockets, ServeError> {
        Ok(PigpioSockets)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        std::iter::empty()
    }
}

pub(super) struct DeviceTasks;

impl DeviceTasks {
    pub(super) fn start(_: PigpioSockets, _: &Member, _: &Settings, _: &Executor) -> DeviceTasks {
        DeviceTasks
    }

    pub(super) fn add_routes(&self, api: Api) -> Api {
        api
    }

    pub(super) async fn retire(&self, _: &Settings) -> Result<Vec<String>, ReloadError> {
        Ok(Vec::new())
    }

    pub(super) async fn cancel_retirement(&self) {}

    pub(super) async fn reconfigure(&mut self, _: &Settings, _: &mut Vec<String>) {}

    pub(super) async fn stop(&mut self, _: &Settings) {}

    pub(super) async fn make_plain_outputs_safe(&mut self, _: &Settings) {}
}
