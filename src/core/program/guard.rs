//! Keeps `solder-core` from being a way around the rules of an extension.
//!
//! The server refuses a data directory that has outputs or services. It may still share a cluster
//! with boards that have devices, so it also refuses to write their keys, and the tokens that may
//! switch them. `solder-config` and `solder-backup` refuse the settings and backups of extensions.

use std::rc::Rc;

use futures_lite::future::ready;
use solder_api::auth::Caller;
use solder_api::codec::{ApiError, ApiResult, Code};
use solder_api::status::{BoardStatus, StatusPart};
use solder_api::{Api, CheckedWrite, Extension, KeyRules};
use solder_base::signal::Boxed;
use solder_base::types::{Bytes, KeyRange};
use solder_client::rpc::conditions::STATUS_INCOMPLETE;
use solder_client::rpc::{Condition, WireEnds};
use solder_cluster::auth::{Need, Rights};
use solder_cluster::board::record;
use solder_cluster::member::Applied;
use solder_config::Settings;
use solder_daemon::{Bound, Component, OnlyApi, ServeError};

const DEVICES: &str = "devices/";

pub(crate) struct Guard;

impl Component for Guard {
    fn bind(&self, settings: &Settings) -> Result<Box<dyn Bound>, ServeError> {
        check_data_dir(settings).map_err(ServeError::Extension)?;
        Ok(Box::new(OnlyApi(|| Box::new(Guard))))
    }
}

fn check_data_dir(settings: &Settings) -> Result<(), String> {
    let dir = settings.data_dir.display();
    let files = record::extension_files(&settings.data_dir)
        .map_err(|error| format!("cannot list {dir}: {error}"))?;
    match files.first() {
        Some(file) => Err(format!(
            "{dir} has the data of devices or services ({}), which solder-core cannot run. Use \
             `solder`",
            file.display()
        )),
        None => Ok(()),
    }
}

impl Extension for Guard {
    fn key_rules(&self) -> Option<Rc<dyn KeyRules>> {
        Some(Rc::new(Guard))
    }

    fn status_part(&self) -> Option<Box<dyn StatusPart>> {
        Some(Box::new(Guard))
    }
}

impl KeyRules for Guard {
    fn prefix(&self) -> &'static str {
        DEVICES
    }

    fn is_reserved(&self, _: &KeyRange) -> bool {
        true
    }

    fn check_reserved<'a>(&self, api: &'a Api, _: &'a str, need: &'a Need) -> Boxed<'a, ApiResult> {
        Box::pin(async move {
            match need {
                Need::Delete(range) => reject_if_occupied(api, range).await,
                _ => Err(device_keys_error()),
            }
        })
    }

    fn check_switching<'a>(
        &self,
        _: &'a Api,
        token: &'a str,
        _: &'a Rights,
        _: &'a [Need],
    ) -> Boxed<'a, ApiResult> {
        let problem = format!("check which devices access token {token} may switch");
        Box::pin(ready(Err(unsupported(&problem))))
    }

    fn write<'a>(
        &'a self,
        _: &'a Api,
        _: &'a Caller,
        _: CheckedWrite,
    ) -> Boxed<'a, ApiResult<Applied>> {
        Box::pin(ready(Err(device_keys_error())))
    }

    fn automations_in<'a>(
        &self,
        api: &'a Api,
        range: KeyRange,
    ) -> Boxed<'a, ApiResult<Vec<(Bytes, WireEnds)>>> {
        Box::pin(async move { reject_if_occupied(api, &range).await.map(|()| Vec::new()) })
    }
}

/// Fails if `range` has a key of a device.
async fn reject_if_occupied(api: &Api, range: &KeyRange) -> ApiResult {
    match range.intersection(&KeyRange::prefix(DEVICES.as_bytes())) {
        Some(range) if api.member.has_key_in(range.clone()).await? => Err(device_keys_error()),
        _ => Ok(()),
    }
}

fn device_keys_error() -> ApiError {
    unsupported(&format!("apply the rules for the keys under {DEVICES}"))
}

fn unsupported(problem: &str) -> ApiError {
    let message = format!("solder-core cannot {problem}. Use a board that runs `solder`");
    ApiError::new(Code::FailedPrecondition, message)
}

/// A status must not call a cluster healthy if it has devices that nobody has checked.
impl StatusPart for Guard {
    fn prefixes(&self) -> &'static [&'static str] {
        &[DEVICES]
    }

    fn read<'a>(
        &'a mut self,
        api: &'a Api,
        caller: &'a Caller,
        _: bool,
    ) -> Boxed<'a, Vec<Condition>> {
        Box::pin(async {
            let keys = KeyRange::prefix(DEVICES.as_bytes());
            let may_read = api.require(caller, Need::Read(keys.clone())).await.is_ok();
            let serializable = true;
            if !may_read || api.count_keys(keys, serializable).await == Ok(0) {
                return Vec::new();
            }

            let condition = STATUS_INCOMPLETE.with(
                "devices are not shown, because this board runs solder-core",
                "run `solder status` on a board that runs `solder`",
            );
            vec![condition.about_board(api.member.id(), api.member.name())]
        })
    }

    fn to_json(&self) -> String {
        "{}".to_owned()
    }

    fn conditions(&self, _: &[BoardStatus], _: bool) -> Vec<Condition> {
        Vec::new()
    }
}
