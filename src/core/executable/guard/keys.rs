//! Refuses whatever would need the rules for the keys of devices.

use futures_lite::future::ready;
use solder_api::auth::Caller;
use solder_api::codec::{ApiError, ApiResult};
use solder_api::{Api, CheckedWrite, KeyRules};
use solder_auth::{Need, Rights};
use solder_base::signal::Boxed;
use solder_base::types::{Bytes, KeyRange};
use solder_client::rpc::WireEnds;
use solder_engine::Applied;

use super::{DEVICES, Guard, unsupported};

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
                Need::Delete(range) if !has_device_keys(api, range).await? => Ok(()),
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
        Box::pin(ready(Err(switching_error(token))))
    }

    fn prepare_token<'a>(
        &self,
        api: &'a Api,
        name: &'a str,
        rights: &'a Rights,
    ) -> Boxed<'a, ApiResult> {
        Box::pin(async {
            if rights.switches_devices() {
                return Err(switching_error(name));
            }
            // The token could adopt the waiting commands of an earlier token with its name.
            if has_device_keys(api, &KeyRange::all()).await? {
                return Err(unsupported("create access tokens in a cluster that has devices"));
            }
            Ok(())
        })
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
        Box::pin(async move {
            if has_device_keys(api, &range).await? {
                return Err(unsupported("list the rules that the revoked token may have written"));
            }
            Ok(Vec::new())
        })
    }
}

async fn has_device_keys(api: &Api, range: &KeyRange) -> ApiResult<bool> {
    let Some(range) = range.intersection(&KeyRange::prefix(DEVICES.as_bytes())) else {
        return Ok(false);
    };

    api.member.read_barrier().await?;
    Ok(api.member.has_key_in(range).await?)
}

fn switching_error(token: &str) -> ApiError {
    unsupported(&format!("check which devices access token {token} may switch"))
}

fn device_keys_error() -> ApiError {
    unsupported(&format!("apply the rules for the keys under {DEVICES}"))
}
