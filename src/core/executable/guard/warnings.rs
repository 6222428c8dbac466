//! Warns wherever `solder` would have checked devices or services.

use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::status::{BoardStatus, ReadMode, StatusPart};
use solder_base::signal::Boxed;
use solder_base::types::reserved::{DEFAULT_REGISTRATIONS, OTHER_REGISTRATIONS};
use solder_base::types::{Error, KeyRange, Revision};
use solder_cli::{Commands, Outline, Session};
use solder_client::rpc::conditions::STATUS_INCOMPLETE;
use solder_client::rpc::{Condition, RangeRequest};

use super::{DEVICES, Guard};

/// A status must not call a cluster healthy if it has subjects that nobody has checked.
impl StatusPart for Guard {
    fn prefixes(&self) -> &'static [&'static str] {
        &[]
    }

    fn read<'a>(
        &'a mut self,
        api: &'a Api,
        _: &'a Caller,
        _: ReadMode<'a>,
    ) -> Boxed<'a, Vec<Condition>> {
        Box::pin(async {
            if has_devices_or_services(api).await == Ok(false) {
                return Vec::new();
            }

            let condition = STATUS_INCOMPLETE.with(
                "devices and services are not shown, because this board runs solder-core",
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

/// Other programs may use the prefix `services/`, so this looks for the private registrations.
async fn has_devices_or_services(api: &Api) -> Result<bool, Error> {
    let mut is_found = api.member.has_key_in(KeyRange::prefix(DEVICES.as_bytes())).await?;

    for prefix in [DEFAULT_REGISTRATIONS, OTHER_REGISTRATIONS] {
        let range = KeyRange::prefix(prefix.as_bytes());
        api.member.scan(range, Revision(0), &mut |_| is_found = true).await?;
    }
    Ok(is_found)
}

impl Commands for Guard {
    fn outline(&self) -> &'static Outline {
        &Outline::EMPTY
    }

    fn removal_warning<'a>(&self, _: u64, session: &'a Session) -> Boxed<'a, Option<String>> {
        Box::pin(async {
            let KeyRange { key, range_end } = KeyRange::prefix(DEVICES.as_bytes());
            let request = RangeRequest { key, range_end, count_only: true, ..Default::default() };
            if session.client.call(&request).await.is_ok_and(|response| response.count == 0) {
                return None;
            }

            let warning = "Warning: solder-core cannot tell whether any outputs were on\nThe board \
                           switches them to their safe level when it learns of its removal. Check \
                           them if it is offline";
            Some(warning.to_owned())
        })
    }
}
