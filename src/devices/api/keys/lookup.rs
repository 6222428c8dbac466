//! Looks up the settings of the devices that a write names.

use std::collections::BTreeMap;

use solder_api::Api;
use solder_base::types::{Error, KeyRange};
use solder_device_logic::{BoardList, DeviceName, ListedDevice};

/// Reads the list of each board at most once.
#[derive(Default)]
pub(super) struct DeviceLookup {
    lists: BTreeMap<String, BoardList>,
}

impl DeviceLookup {
    /// Returns `None` unless a member is known to have this device or free line.
    pub(super) async fn find(&mut self, api: &Api, device: &DeviceName) -> Option<ListedDevice> {
        if let Some(own) = own_device(api, device).await {
            return Some(own);
        }

        if !self.lists.contains_key(&device.board) {
            // A store that cannot be read must not hold back an "off".
            let list = read_list(api, &device.board).await.unwrap_or_default();
            self.lists.insert(device.board.clone(), list);
        }
        find_device(&self.lists[&device.board], &device.name)
    }
}

/// Returns an empty list unless a member has published one under this name.
pub(super) async fn read_list(api: &Api, board: &str) -> Result<BoardList, Error> {
    if !api.member.membership().names_by_id().values().any(|name| name == board) {
        return Ok(BoardList::default());
    }

    let (rows, _) = api.member.read_local(KeyRange::single(BoardList::key(board))).await?;
    let list = rows.first().and_then(|row| BoardList::parse(&row.value));
    Ok(list.filter(|list| !list.member.is_empty()).unwrap_or_default())
}

/// A free line takes the commands of a device without any settings.
fn find_device(list: &BoardList, name: &str) -> Option<ListedDevice> {
    let device = list.devices.get(name).cloned();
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
