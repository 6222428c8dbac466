//! Finds the device that a command is addressed to.
//!
//! Reading the devices of a hundred boards costs ten times as much as the command itself. So the
//! usual command, for an output that is named exactly, reads only the keys of that output.
//! A command for an output of this board reads no keys, so it works whatever happens to the store.
//! Virtual numbers are found in the same way as outputs.

use std::collections::BTreeSet;

use solder_base::signal::within;
use solder_base::types::Error;
use solder_device_logic::{DeviceKind, DeviceName, DeviceRegistry, DeviceState, Overview};
use solder_device_runtime::{View, dangling, parse_device_name, resolve_device};
use solder_member::Cluster;

use super::{
    Api, ApiError, ApiResult, Caller, Code, HandlerResult, NOTES_MAX, ReadScope, devices_by_board,
    hide_unreadable, view,
};

pub struct CommandTarget {
    pub(super) device: DeviceName,
    /// Has only this device and its board, because a command keeps its target while it waits.
    pub(super) overview: Overview,
    /// The device's wires that may lack an end, as pairs of output and input.
    wires: Vec<(DeviceName, DeviceName)>,
}

impl CommandTarget {
    /// Skips the read barrier, so that local devices react immediately, even before the board
    /// notices that it is cut off.
    pub async fn find(api: &Api, caller: &Caller, name: &str) -> HandlerResult<Self> {
        let readable = ReadScope::for_caller(api, caller).await?;
        let view = view(api)?;

        if let Some(target) = Self::find_own(api, caller, name).await?
            && target.state().is_none_or(takes_commands)
        {
            return Ok(target);
        }

        if let Ok(typed) = parse_device_name(name) {
            let registry = view.read_device(&typed).await?;
            // A wire is stored with its output, so the wires of an input may be on any board.
            if let Ok(target) = Self::resolve(api, &readable, name, &registry)
                && target.device.board == typed.board
                && target.state().is_some_and(takes_commands)
            {
                return Ok(target);
            }
        }

        let registry = view.read_stale().await?;
        Ok(Self::resolve(api, &readable, name, &registry)?)
    }

    /// Looks among this board's own devices and lines, without the store.
    pub(super) async fn find_own(
        api: &Api,
        caller: &Caller,
        name: &str,
    ) -> ApiResult<Option<Self>> {
        let readable = ReadScope::for_caller(api, caller).await?;
        let view = view(api)?;

        let Ok(typed) = parse_device_name(name) else { return Ok(None) };
        if names_other_board(view.cluster(), &typed.board) {
            return Ok(None);
        }

        let registry = view.read_own_around(&typed.name).await;
        match Self::resolve(api, &readable, name, &registry) {
            // The store knows of no further devices on this board.
            Err(error) if registry.is_local(&typed.board) => Err(error),
            result => Ok(result.ok()),
        }
    }

    fn resolve(
        api: &Api,
        readable: &ReadScope,
        name: &str,
        registry: &DeviceRegistry,
    ) -> ApiResult<Self> {
        let mut overview = registry.overview();
        hide_unreadable(api, readable, &mut overview);
        let device = resolve_name(name, &overview)?;

        let full_name = device.to_string();
        let overview = Overview {
            devices: overview.devices.remove_entry(&full_name).into_iter().collect(),
            boards: overview.boards.remove_entry(&device.board).into_iter().collect(),
            ..Overview::default()
        };

        let wires = registry.wires().filter(|(output, input)| {
            let ends = [output, input];
            ends.contains(&&device) && ends.iter().any(|end| registry.state(end).is_none())
        });
        Ok(CommandTarget { wires: wires.collect(), device, overview })
    }

    /// A free line has no state.
    pub fn state(&self) -> Option<&DeviceState> {
        self.overview.devices.get(&self.device.to_string())
    }

    /// Describes the wires between this device and a renamed or removed device. Returns nothing if
    /// the store is unavailable.
    pub(super) async fn dangling_notes(
        &self,
        api: &Api,
        caller: &Caller,
    ) -> ApiResult<Vec<String>> {
        if self.wires.is_empty() || !caller.is_trusted() {
            return Ok(Vec::new());
        }

        let read = self.read_boards_if_dangling(view(api)?);
        let Some(Ok(Some(registry))) = within(api.member.call_timeouts().details, read).await
        else {
            return Ok(Vec::new());
        };

        let wires = self.wires.iter().map(|(output, input)| (output, input));
        let mut notes = dangling::wires(wires, &devices_by_board(&registry));
        notes.truncate(NOTES_MAX);
        Ok(notes)
    }

    /// Reads the boards at the ends of the wires, unless each end exists.
    async fn read_boards_if_dangling(&self, view: &View) -> Result<Option<DeviceRegistry>, Error> {
        let ends = || self.wires.iter().flat_map(|(output, input)| [output, input]);
        for end in ends().filter(|end| **end != self.device || self.state().is_none()) {
            if view.read_device(end).await?.state(end).is_none() {
                let boards: BTreeSet<&str> = ends().map(|end| end.board.as_str()).collect();
                return view.read_boards(boards).await.map(Some);
            }
        }
        Ok(None)
    }
}

fn takes_commands(state: &DeviceState) -> bool {
    state.kind == DeviceKind::Output || state.number.is_some()
}

/// Another member's name takes precedence over this board's hostname, and over its name in another
/// letter case.
fn names_other_board(cluster: &Cluster, typed: &str) -> bool {
    if typed == cluster.name() {
        return false;
    }

    let mut others = cluster.named_members();
    others.remove(&cluster.id());
    others.values().any(|name| name.to_lowercase() == typed.to_lowercase())
}

pub(super) fn resolve_name(name: &str, overview: &Overview) -> ApiResult<DeviceName> {
    resolve_device(name, overview).map_err(|error| ApiError::new(Code::NotFound, error.to_string()))
}
