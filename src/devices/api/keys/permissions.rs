//! The permissions for the keys of devices.
//!
//! Clients control a device through these keys, which `KeyPart` names:
//!
//! - `set` holds a command for an output or a virtual number, and `press` the position of a
//!   simulated button.
//! - Rules, wires and schedules are the automations that switch an output. Their inputs and `while`
//!   conditions make them depend on other devices.
//! - `combine` selects how an output merges its automations.
//! - `limit` keeps an output off, even against commands. Limited clients may not change it.
//!
//! The quota reserve is the last tenth of the store's quota, which limited access tokens may not
//! fill.

use solder_api::Api;
use solder_api::auth::{Caller, Needs, Principal, describe_range};
use solder_api::codec::{ApiError, ApiResult};
use solder_auth::Need;
use solder_base::types::{AuthError, Bytes, KeyRange, Revision};
use solder_client::rpc::WireEnds;
use solder_device_logic::{
    Command, DeviceName, KeyPart, client_of_token, inputs_of, protected_from_delete,
    protected_from_write,
};

/// The maximum length of a device command or a `combine` mode.
pub(crate) const COMMAND_BYTES_MAX: usize = 256;

/// The maximum length of a rule, a wire or a schedule, which can list many conditions and times.
const AUTOMATION_BYTES_MAX: usize = 1024;

/// Returns what a put needs. Only device commands may use the quota reserve.
pub(super) fn put_needs(key: &[u8], value: &[u8]) -> Needs {
    let part = DeviceName::from_key(key).map(|(_, part)| part);
    let uses_quota = !matches!(part, Some(KeyPart::Set | KeyPart::Press));
    let bytes_max = match &part {
        Some(part) if part.is_automation() => AUTOMATION_BYTES_MAX,
        Some(KeyPart::Set | KeyPart::Press | KeyPart::Combine) => COMMAND_BYTES_MAX,
        _ => usize::MAX,
    };

    // A wire's input and a condition's device reveal their states through the output.
    let inputs = match &part {
        Some(part) if part.is_automation() => inputs_of(part, &String::from_utf8_lossy(value)),
        _ => Vec::new(),
    };
    let mut needs = vec![write_need(key, value)];
    needs.extend(inputs.iter().map(read_state));

    let exceeded_limit = (value.len() > bytes_max).then(describe_size_limits);
    Needs { needs, uses_quota, exceeded_limit, ..Needs::default() }
}

/// Returns the permission for the key itself. Making a line an input is more than switching it.
pub(crate) fn write_need(key: &[u8], value: &[u8]) -> Need {
    let is_switch = matches!(DeviceName::from_key(key), Some((_, KeyPart::Set)))
        && !matches!(Command::parse(&String::from_utf8_lossy(value)), Ok(Command::Input(_)));

    let range = KeyRange::single(key);
    if is_switch { Need::Switch(range) } else { Need::Write(range) }
}

fn read_state(device: &DeviceName) -> Need {
    Need::Read(KeyRange::single(device.key(&KeyPart::State)))
}

/// Boards keep these values in memory.
fn describe_size_limits() -> String {
    format!(
        "at most {COMMAND_BYTES_MAX} bytes to a device key, and {AUTOMATION_BYTES_MAX} bytes to a \
         rule or a wire"
    )
}

fn is_limit_key(key: &[u8]) -> bool {
    matches!(DeviceName::from_key(key), Some((_, KeyPart::Limit)))
}

/// Rejects writes to the reserved keys: limits, and the keys in which boards report on their
/// devices. A limited client may never write those keys, whatever its other permissions are.
pub(super) async fn check_reserved(api: &Api, client: &str, need: &Need) -> ApiResult {
    let Some(reserved) = reserved_keys(api, need).await? else { return Ok(()) };

    let reason = if is_limit_key(&reserved.key) {
        format!(
            "changing a limit needs unrestricted access, which {client} does not have. Use an \
             unrestricted access token, or a user with the root role"
        )
    } else {
        format!(
            "{client} may change a device only through its keys `combine`, `set`, `press`, \
             `label`, `rule/..` and `wire/..`. Only boards may write {}",
            describe_range(&reserved)
        )
    };
    Err(ApiError::from(AuthError::Denied).because(reason))
}

/// Without the devices' states, a server cannot tell which of them a token may switch.
#[cfg(not(feature = "gpio"))]
pub(super) fn reject_switching(token: &str, needs: &[Need]) -> ApiResult {
    if needs.iter().any(|need| matches!(need, Need::Switch(_))) {
        let reason = format!(
            "this server was built without devices, so it cannot check what access token {token} \
             may switch. Use another board"
        );
        return Err(ApiError::from(AuthError::Denied).because(reason));
    }
    Ok(())
}

/// Returns the reserved keys that `need` would change.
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

/// `command_author` attaches a device's `asked` key to the lease of the client's own command.
pub(super) fn governing_key(key: Bytes) -> Bytes {
    match DeviceName::from_key(&key) {
        Some((device, KeyPart::Asked)) => device.key(&KeyPart::Set),
        _ => key,
    }
}

/// Returns the client's display name. `anonymous` is the name for a client without a credential.
pub(crate) fn client_name(api: &Api, caller: &Caller, anonymous: &str) -> String {
    match &caller.principal {
        Principal::Board | Principal::Trusted | Principal::Unauthenticated(_) => {
            format!("{anonymous} on {}", api.member.name())
        }
        Principal::AccessToken(grant) => client_of_token(grant.credential.token_name()),
        Principal::User(user) => format!("user {}", user.login.user),
    }
}

/// Returns the automations in `range`, each with its key.
pub(super) async fn automations_in(
    api: &Api,
    range: KeyRange,
) -> ApiResult<Vec<(Bytes, WireEnds)>> {
    let is_automation =
        |key: &[u8]| DeviceName::from_key(key).is_some_and(|(_, part)| part.is_automation());
    let (rows, _) = api.member.read_matching(range, Revision(0), is_automation).await?;

    let mut automations = Vec::new();
    for row in &rows {
        if let Some((output, part)) = DeviceName::from_key(&row.key) {
            let ends = WireEnds { input: part.automation_id(), output: output.to_string() };
            automations.push((output.key(&part), ends));
        }
    }
    Ok(automations)
}
