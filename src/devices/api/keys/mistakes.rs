//! Rejects the puts that a device's board would ignore, so that their clients do not rely on them.
//!
//! This applies only to the devices that a member reports. Other programs may keep their own keys
//! under `devices/`, as they can in etcd.

use solder_api::Api;
use solder_api::codec::ApiResult;
use solder_api::codec::text::bad_request;
use solder_device_logic::{DeviceName, StoredCommand};

use super::lookup::{DeviceLookup, read_list};

/// Fails if a member reports one of these devices, because its board would revert a put to its
/// state.
pub(super) async fn reject_states(api: &Api, devices: &[DeviceName]) -> ApiResult {
    for device in devices {
        let list = read_list(api, &device.board).await?;
        if list.devices.contains_key(&device.name) {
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
    let mut devices = DeviceLookup::default();
    for (device, command) in commands {
        if let Some(listed) = devices.find(api, device).await {
            StoredCommand::check(command, &listed)
                .map_err(|error| bad_request(format!("cannot set {device}: {error}")))?;
        }
    }
    Ok(())
}
