//! The extension point for keys with a special meaning. The KV handlers and the authorization code treat all keys
//! alike, and call this module to add permissions to a request or to rewrite it.
//!
//! Only the keys under `devices/` have such rules. The rules also apply in builds without the `gpio` feature, because
//! other boards of the cluster may have devices.

use solder_base::types::{AuthError, Bytes, KeyRange, PutRequest, TxnOp};
use solder_client::rpc::WireEnds;
use solder_control::device::{Automation, DEVICES, DeviceName, Part, closed_to_delete, closed_to_write, txn};
use solder_node::auth::Need;

pub(super) use super::devices::put_without_quorum;
use super::{
    Api,
    forms::Refusal,
    rights::{Caller, Needs, describe_range},
};

/// The maximum length of a device command or a wire.
pub(super) const COMMAND_BYTES_MAX: usize = 256;
const SCHEDULE_BYTES_MAX: usize = 1024;

/// Returns the permission that a put to `key` needs in addition to writing the key.
pub(super) fn extra_need(key: &[u8]) -> Option<Need> {
    match DeviceName::of_key(key)? {
        // A wire reveals the input's state through the output.
        (_, Part::Wire(input)) => Some(read_state(&input)),
        _ => None,
    }
}

/// Returns the needs of a put that depend on its value. Only device commands may use the quota reserve.
pub(super) fn value_needs(key: &[u8], value: &[u8]) -> Needs {
    let part = DeviceName::of_key(key).map(|(_, part)| part);
    let takes_room = !matches!(part, Some(Part::Set | Part::Press));
    let bytes_max = match &part {
        Some(Part::Schedule) => SCHEDULE_BYTES_MAX,
        Some(Part::Set | Part::Press | Part::Wire(_)) => COMMAND_BYTES_MAX,
        _ => usize::MAX,
    };
    // A `while` clause also reveals that device's state through the output.
    let parse = |part| Automation::parse(&part, &String::from_utf8_lossy(value)).ok()?.gate;
    let gate = part.filter(Part::is_automation).and_then(parse);
    let needs = Vec::from_iter(gate.map(|gate| read_state(&gate.device)));
    Needs { needs, takes_room, has_oversized_value: value.len() > bytes_max, ..Needs::default() }
}

fn read_state(device: &DeviceName) -> Need {
    Need::Read(KeyRange::single(device.key(&Part::State)))
}

/// Explains to the access token `name` why its value is too long. Boards keep these values in memory.
pub(super) fn explain_oversized(name: &str) -> String {
    format!(
        "the access {name} may write at most {COMMAND_BYTES_MAX} bytes into a key of a device, and {SCHEDULE_BYTES_MAX} into a schedule"
    )
}

/// Rejects writes to the keys in which boards report on their devices. A limited client may never write those keys,
/// whatever its other permissions are.
pub(super) async fn check_reserved(api: &Api, client: &str, needs: &[Need]) -> Result<(), Refusal> {
    for need in needs {
        let closed = match need {
            Need::Write(range) => closed_to_write(range),
            // A range delete is rejected only if the range contains such keys.
            Need::Delete(range) => match closed_to_delete(range) {
                Some(part) if !part.is_single() && !api.member.has_any(part.clone()).await? => None,
                part => part,
            },
            _ => None,
        };
        if let Some(part) = closed {
            let why = format!(
                "{client} may change devices only by their keys `set`, `press`, `label`, `schedule` and `wire/..`, and only boards write {}",
                describe_range(&part)
            );
            return Err(Refusal::from(AuthError::Denied).because(why));
        }
    }
    Ok(())
}

/// Returns an operation to run in the same transaction as `put`. For a device command from an authenticated client,
/// it records the client's name, for messages such as "off since 07:30, by access phone".
pub(super) fn companion_op(api: &Api, caller: &Caller, put: &PutRequest) -> Option<TxnOp> {
    if matches!(caller, Caller::Open | Caller::Stranger(_)) {
        return None;
    }
    let (device, part) = DeviceName::of_key(&put.key)?;
    (part == Part::Set).then(|| txn::put(device.key(&Part::Asked), &*client_name(api, caller, ""), put.lease))
}

/// Returns the client's display name. `anonymous` is the name for a client without a credential.
pub(super) fn client_name(api: &Api, caller: &Caller, anonymous: &str) -> String {
    match caller {
        Caller::Open | Caller::Stranger(_) => format!("{anonymous} on {}", api.member.name()),
        Caller::Access(granted) => format!("access {}", granted.credential.access()),
        Caller::User(user) => format!("user {}", user.login.user),
    }
}

/// Returns the wires and schedules whose keys start with `prefix`, each with its key.
pub(super) async fn automations_under(api: &Api, prefix: &[u8]) -> Result<Vec<(Bytes, WireEnds)>, Refusal> {
    let Some(range) = KeyRange::prefix(prefix).overlap(&KeyRange::prefix(DEVICES.as_bytes())) else {
        return Ok(Vec::new());
    };
    let (rows, _) = api.member.read_here(range).await?;
    let parts = rows.iter().filter_map(|row| DeviceName::of_key(&row.key));
    let automations = parts.filter(|(_, part)| part.is_automation()).map(|(output, part)| {
        (output.key(&part), WireEnds { input: part.source(), output: output.to_string() })
    });
    Ok(automations.collect())
}
