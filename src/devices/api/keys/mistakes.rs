//! Rejects the puts that a device's board would ignore, so that their clients do not rely on them.
//!
//! This applies only to the devices that a member reports. Other programs may keep their own keys
//! under `devices/`, as they can in etcd.

use std::collections::BTreeMap;

use solder_api::Api;
use solder_api::codec::ApiResult;
use solder_api::codec::text::bad_request;
use solder_base::types::{Error, KeyRange};
use solder_device_logic::{BoardList, DeviceName, ListedDevice, StoredCommand};

/// Fails if a member reports one of these devices, because its board would revert a put to its
/// state.
pub(super) async fn reject_states(api: &Api, devices: &[DeviceName]) -> ApiResult {
    for device in devices {
        let list = read_list(api, &device.board).await?;
        if list.devices.is_some_and(|listed| listed.contains_key(&device.name)) {
            return Err(bad_request(format!(
                "devices/{device} is the state that its board reports. To change an output or a \
                 set point, write to devices/{device}/set, or run `solder gpio set`"
            )));
        }
    }
    Ok(())
}

/// Fails if one of these values of the key `set` is no command for its device.
pub(super) async fn reject_invalid_commands(
    api: &Api,
    commands: &[(DeviceName, String)],
) -> ApiResult {
    let mut lists = BTreeMap::new();
    for (device, command) in commands {
        let mut listed = own_device(api, device).await;
        if listed.is_none() {
            if !lists.contains_key(&device.board) {
                // A store that cannot be read must not hold back an "off".
                let list = read_list(api, &device.board).await.unwrap_or_default();
                lists.insert(&device.board, list);
            }
            listed = find_device(&lists[&device.board], &device.name);
        }

        if let Some(listed) = listed {
            StoredCommand::check(command, &listed)
                .map_err(|error| bad_request(format!("cannot set {device}: {error}")))?;
        }
    }
    Ok(())
}

/// Returns an empty list unless a member has published one under this name.
async fn read_list(api: &Api, board: &str) -> Result<BoardList, Error> {
    if !api.member.membership().names_by_id().values().any(|name| name == board) {
        return Ok(BoardList::default());
    }

    let (rows, _) = api.member.read_local(KeyRange::single(BoardList::key(board))).await?;
    let list = rows.first().and_then(|row| BoardList::parse(&row.value));
    Ok(list.filter(|list| !list.member.is_empty()).unwrap_or_default())
}

/// A free line takes the commands of a device without any settings.
fn find_device(list: &BoardList, name: &str) -> Option<ListedDevice> {
    let device = list.devices.as_ref().and_then(|devices| devices.get(name)).cloned();
    device.or_else(|| list.lines.iter().any(|line| line.name == name).then(ListedDevice::default))
}

/// This board knows its own devices even if it is cut off, and cannot publish their list.
#[cfg(feature = "gpio")]
async fn own_device(api: &Api, device: &DeviceName) -> Option<ListedDevice> {
    let agent = crate::api::routes::view(api).ok()?.agent()?;
    if device.board != api.member.name() || !agent.has_started() {
        return None;
    }
    Some(agent.report(&device.name).await?.device).filter(ListedDevice::exists)
}

#[cfg(not(feature = "gpio"))]
async fn own_device(_: &Api, _: &DeviceName) -> Option<ListedDevice> {
    None
}
