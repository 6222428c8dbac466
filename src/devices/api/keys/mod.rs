//! The rules for the keys under `devices/`. They also apply in builds without the `gpio` feature,
//! because other boards of the cluster may have devices.

mod command_author;
mod lookup;
mod mistakes;
pub(super) mod permissions;
mod rule_limit;
mod token_rules;
pub(super) mod writes;

use solder_api::auth::{Caller, Needs};
use solder_api::codec::ApiResult;
use solder_api::{Api, CheckedWrite, KeyRules};
use solder_auth::{Need, Rights, TokenGrant};
use solder_base::signal::Boxed;
use solder_base::types::{Bytes, KeyRange};
use solder_client::rpc::WireEnds;
use solder_device_logic::{DEVICES, DeviceName, KeyPart, protected_from_write};
use solder_engine::Applied;

use self::rule_limit::RuleLimit;
#[cfg(feature = "gpio")]
use {
    super::routes,
    solder_api::codec::HandlerResult,
    solder_base::types::{Error, NodeId, PutRequest},
    solder_http::Exchange,
};

pub(super) struct DeviceKeyRules {
    rule_limit: RuleLimit,
}

impl DeviceKeyRules {
    pub(super) fn new() -> DeviceKeyRules {
        DeviceKeyRules { rule_limit: RuleLimit::new() }
    }
}

impl KeyRules for DeviceKeyRules {
    fn prefix(&self) -> &'static str {
        DEVICES
    }

    fn put_needs(&self, key: &[u8], value: &[u8]) -> Needs {
        permissions::put_needs(key, value)
    }

    fn governing_key(&self, key: Bytes) -> Bytes {
        permissions::governing_key(key)
    }

    fn reporter_of(&self, key: &[u8]) -> Option<String> {
        let (device, part) = DeviceName::from_key(key)?;
        matches!(part, KeyPart::State | KeyPart::Info).then_some(device.board)
    }

    fn is_reserved(&self, key: &KeyRange) -> bool {
        protected_from_write(key).is_some()
    }

    fn check_reserved<'a>(
        &self,
        api: &'a Api,
        client: &'a str,
        need: &'a Need,
    ) -> Boxed<'a, ApiResult> {
        Box::pin(permissions::check_reserved(api, client, need))
    }

    fn check_token<'a>(
        &self,
        api: &'a Api,
        grant: &'a TokenGrant,
        needs: &'a [Need],
    ) -> Boxed<'a, ApiResult> {
        Box::pin(token_rules::check_needs(api, grant, needs))
    }

    #[cfg(feature = "gpio")]
    fn check_switching<'a>(
        &self,
        api: &'a Api,
        token: &'a str,
        rights: &'a Rights,
        needs: &'a [Need],
    ) -> Boxed<'a, ApiResult> {
        Box::pin(routes::check_switchable(api, token, rights, needs))
    }

    #[cfg(not(feature = "gpio"))]
    fn check_switching<'a>(
        &self,
        _: &'a Api,
        token: &'a str,
        _: &'a Rights,
        needs: &'a [Need],
    ) -> Boxed<'a, ApiResult> {
        Box::pin(async move { permissions::reject_switching(token, needs) })
    }

    /// The new token must not adopt the waiting commands of an expired token with its name.
    fn prepare_token<'a>(&self, api: &'a Api, _: &'a str, _: &'a Rights) -> Boxed<'a, ApiResult> {
        let withdrawal = self.withdraw_revoked(api);
        Box::pin(async { Ok(withdrawal.await?) })
    }

    fn write<'a>(
        &'a self,
        api: &'a Api,
        caller: &'a Caller,
        write: CheckedWrite,
    ) -> Boxed<'a, ApiResult<Applied>> {
        Box::pin(writes::check_and_propose(api, caller, &self.rule_limit, write))
    }

    #[cfg(feature = "gpio")]
    fn execute_if_cut_off<'a>(
        &self,
        api: &'a Api,
        caller: &'a Caller,
        put: &'a PutRequest,
        exchange: &'a Exchange<'_>,
    ) -> Boxed<'a, HandlerResult<bool>> {
        Box::pin(routes::execute_if_cut_off(api, caller, put, exchange))
    }

    #[cfg(feature = "gpio")]
    fn withdraw_revoked<'a>(&self, api: &'a Api) -> Boxed<'a, Result<(), Error>> {
        Box::pin(routes::withdraw_revoked(api))
    }

    #[cfg(feature = "gpio")]
    fn prepare_removal<'a>(&self, api: &'a Api, member: NodeId) -> Boxed<'a, ()> {
        Box::pin(async move {
            if let Ok(view) = routes::view(api) {
                solder_device_runtime::pause_rules_of_member(view.cluster(), member).await;
            }
        })
    }

    fn automations_in<'a>(
        &self,
        api: &'a Api,
        range: KeyRange,
    ) -> Boxed<'a, ApiResult<Vec<(Bytes, WireEnds)>>> {
        Box::pin(permissions::automations_in(api, range))
    }
}
