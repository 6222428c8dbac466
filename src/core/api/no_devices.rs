//! Replaces the `devices` module in builds without the `gpio` feature. It has no devices, and its
//! paths do not exist.

use serde_json::Value;
use solder_base::key_limits::KeyProblem;
use solder_base::types::{AuthError, Error};
use solder_client::rpc::Condition;
use solder_cluster::auth::{Need, Rights};
use solder_cluster::member::Applied;
use solder_device_logic::ChangeSet;

use super::codec::HandlerResult;
use super::codec::prometheus::MetricsWriter;
use super::key_writes::{CheckedWrite, DeviceWrites};
use super::status::DeviceStatus;
use super::{Api, ApiError, ApiResult, Caller, Closed, Exchange, text};

pub(super) enum View {}

pub(super) async fn handle(
    _: &Api,
    _: &Caller,
    _: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    text::not_found(exchange).await
}

pub(super) async fn handle_web_ui_post(
    _: &Api,
    _: &Caller,
    _: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    Ok(text::not_found(exchange).await?)
}

pub(super) async fn handle_history(
    _: &Api,
    _: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    Ok(text::not_found(exchange).await?)
}

pub(super) async fn own_history(_: &Api, _: &str, _: u32) -> ApiResult<Value> {
    Err(ApiError::not_found())
}

pub(crate) async fn execute_if_cut_off(
    _: &Api,
    _: &Caller,
    _: &DeviceWrites,
    _: &Exchange<'_>,
) -> HandlerResult<bool> {
    Ok(false)
}

pub(super) async fn check_switchable(
    _: &Api,
    token: &str,
    _: &Rights,
    needs: &[Need],
) -> ApiResult {
    if needs.iter().any(|need| matches!(need, Need::Switch(_))) {
        let reason = format!(
            "this server was built without devices, so it cannot check what access token {token} \
             may switch. Use another board"
        );
        return Err(ApiError::from(AuthError::Denied).because(reason));
    }
    Ok(())
}

pub(super) async fn propose_commands(
    _: &Api,
    view: &View,
    _: &Caller,
    _: CheckedWrite,
    _: &DeviceWrites,
) -> ApiResult<Applied> {
    match *view {}
}

pub(super) async fn withdraw_revoked_commands(_: &Api) -> Result<(), Error> {
    Ok(())
}

pub(super) async fn list_statuses(
    _: &Api,
    _: &Caller,
) -> Result<(Option<Vec<DeviceStatus>>, Vec<KeyProblem>), Error> {
    Ok((None, Vec::new()))
}

pub(super) async fn write_metrics(_: &Api, _: &Caller, _: &mut MetricsWriter) {}

#[derive(Default)]
pub(super) struct DeviceFeed {}

impl DeviceFeed {
    pub(super) async fn start(
        &self,
        _: &Api,
        _: &Caller,
    ) -> ApiResult<Vec<(&'static str, String)>> {
        Ok(Vec::new())
    }

    pub(super) async fn changed(&self) -> ChangeSet {
        std::future::pending().await
    }

    pub(super) fn drain(&self, _: &Api, _: ChangeSet) -> Vec<(&'static str, String)> {
        Vec::new()
    }
}

#[derive(Default)]
pub(super) struct AlertSwitchWatch {}

impl AlertSwitchWatch {
    pub(super) fn set_active(&mut self, _: &Api, _: bool) {}

    pub(super) async fn changed(&mut self) -> Vec<Condition> {
        std::future::pending().await
    }
}
