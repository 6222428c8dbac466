//! The extension point for keys with a special meaning. The KV handlers and the authorization code
//! treat all keys alike, and call this module to add permissions to a request or to rewrite it.
//!
//! Only the keys under `devices/` have such rules. The rules also apply in builds without the
//! `gpio` feature, because other boards of the cluster may have devices.
//!
//! Clients control a device through these keys, which `KeyPart` names:
//!
//! - `set` holds a command for an output, and `press` the position of a simulated button.
//! - A wire makes an input or a sensor switch an output, and a schedule switches an output by time.
//!   Both are automations. An automation's `while` clause (its `gate`) makes it depend on the state
//!   of another device.
//!
//! A limited client is an access token that is read-only or restricted to a prefix, or a user
//! without the root role. The quota reserve is the last tenth of the store's quota, which limited
//! access tokens may not fill.

use solder_base::types::{AuthError, Bytes, KeyRange, PutRequest, TxnOp};
use solder_client::rpc::WireEnds;
use solder_control::device::{
    Automation, DEVICES, DeviceName, KeyPart, protected_from_delete, protected_from_write, txn,
};
use solder_node::auth::Need;

use super::Api;
use super::auth::{Caller, Needs, describe_range};
use super::codec::{ApiError, ApiResult};
pub(super) use super::devices::put_without_quorum;

/// The maximum length of a device command or a wire.
pub(super) const COMMAND_BYTES_MAX: usize = 256;

/// The maximum length of a schedule, which is longer than a command because it can list many times.
const SCHEDULE_BYTES_MAX: usize = 1024;

/// Returns the permission that a put to `key` needs in addition to writing the key.
pub(super) fn extra_need(key: &[u8]) -> Option<Need> {
    match DeviceName::from_key(key)? {
        // A wire reveals the input's state through the output.
        (_, KeyPart::Wire(input)) => Some(read_state(&input)),
        _ => None,
    }
}

/// Returns the needs of a put that depend on its value. Only device commands may use the quota
/// reserve.
pub(super) fn value_needs(key: &[u8], value: &[u8]) -> Needs {
    let part = DeviceName::from_key(key).map(|(_, part)| part);
    let uses_quota = !matches!(part, Some(KeyPart::Set | KeyPart::Press));
    let bytes_max = match &part {
        Some(KeyPart::Schedule) => SCHEDULE_BYTES_MAX,
        Some(KeyPart::Set | KeyPart::Press | KeyPart::Wire(_)) => COMMAND_BYTES_MAX,
        _ => usize::MAX,
    };

    // A `while` clause also reveals that device's state through the output.
    let mut needs = Vec::new();
    if let Some(part) = &part
        && let Some(device) = gate_device(part, value)
    {
        needs.push(read_state(&device));
    }

    Needs { needs, uses_quota, has_oversized_value: value.len() > bytes_max, ..Needs::default() }
}

/// Returns the device in the `while` clause, if `value` is an automation that has such a clause.
fn gate_device(part: &KeyPart, value: &[u8]) -> Option<DeviceName> {
    if !part.is_automation() {
        return None;
    }
    let automation = Automation::parse(part, &String::from_utf8_lossy(value)).ok()?;
    Some(automation.gate?.device)
}

fn read_state(device: &DeviceName) -> Need {
    Need::Read(KeyRange::single(device.key(&KeyPart::State)))
}

/// Explains to the access token `name` why its value is too long. Boards keep these values in
/// memory.
pub(super) fn explain_oversized(name: &str) -> String {
    format!(
        "access token {name} may write at most {COMMAND_BYTES_MAX} bytes to a device key, and \
         {SCHEDULE_BYTES_MAX} bytes to a schedule"
    )
}

/// Rejects writes to the keys in which boards report on their devices. A limited client may never
/// write those keys, whatever its other permissions are.
pub(super) async fn check_reserved(api: &Api, client: &str, needs: &[Need]) -> ApiResult {
    for need in needs {
        if let Some(reserved) = reserved_keys(api, need).await? {
            let reason = format!(
                "{client} may change a device only through its keys `set`, `press`, `label`, \
                 `schedule` and `wire/..`. Only boards may write {}",
                describe_range(&reserved)
            );
            return Err(ApiError::from(AuthError::Denied).because(reason));
        }
    }
    Ok(())
}

/// Returns the keys that `need` would change although only boards may write them.
async fn reserved_keys(api: &Api, need: &Need) -> ApiResult<Option<KeyRange>> {
    match need {
        Need::Write(range) => Ok(protected_from_write(range)),
        Need::Delete(range) => {
            let Some(reserved) = protected_from_delete(range) else { return Ok(None) };

            // A range delete is allowed if the reserved part of the range holds no key.
            if !reserved.is_single() && !api.member.has_key_in(reserved.clone()).await? {
                return Ok(None);
            }
            Ok(Some(reserved))
        }
        _ => Ok(None),
    }
}

/// Returns an operation to run in the same transaction as `put`. For a device command from an
/// authenticated client, it records the client's name, for messages such as "off since 07:30, by
/// access phone".
pub(super) fn companion_op(api: &Api, caller: &Caller, put: &PutRequest) -> Option<TxnOp> {
    if matches!(caller, Caller::Trusted | Caller::Unauthenticated(_)) {
        return None;
    }

    let (device, part) = DeviceName::from_key(&put.key)?;
    if part != KeyPart::Set {
        return None;
    }

    let client = client_name(api, caller, "");
    Some(txn::put(device.key(&KeyPart::Asked), client.as_str(), put.lease))
}

/// Returns the client's display name. `anonymous` is the name for a client without a credential.
pub(super) fn client_name(api: &Api, caller: &Caller, anonymous: &str) -> String {
    match caller {
        Caller::Trusted | Caller::Unauthenticated(_) => {
            format!("{anonymous} on {}", api.member.name())
        }
        Caller::Access(grant) => format!("access {}", grant.credential.token_name()),
        Caller::User(user) => format!("user {}", user.login.user),
    }
}

/// Returns the wires and schedules whose keys start with `prefix`, each with its key.
pub(super) async fn automations_under(
    api: &Api,
    prefix: &[u8],
) -> ApiResult<Vec<(Bytes, WireEnds)>> {
    let device_keys = KeyRange::prefix(DEVICES.as_bytes());
    let Some(range) = KeyRange::prefix(prefix).intersection(&device_keys) else {
        return Ok(Vec::new());
    };
    let (rows, _) = api.member.read_local(range).await?;

    let mut automations = Vec::new();
    for row in &rows {
        if let Some((output, part)) = DeviceName::from_key(&row.key)
            && part.is_automation()
        {
            let ends = WireEnds { input: part.automation_id(), output: output.to_string() };
            automations.push((output.key(&part), ends));
        }
    }
    Ok(automations)
}
