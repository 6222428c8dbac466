//! Gets commands that clients write as keys through to their outputs when the store rejects writes.
//!
//! A user must be able to command an output's safe level even if the store is full, or if the
//! output's board is cut off from the cluster. In the first case, the write may use a
//! [reserve](ReservePurpose).

use futures_lite::future::zip;
use solder_api::CheckedWrite;
use solder_base::types::{AlarmKind, Error, PutRequest, ReservePurpose};
use solder_device_logic::{Command, DeviceName, Level, StoredCommand, reserves};
use solder_device_runtime::{CommandRequest, CommandSender};
use solder_engine::Applied;

use super::{
    Api, ApiError, ApiResult, Caller, Exchange, HandlerResult, View, bad_request, client_name,
    command_request, send_command, view,
};
use crate::api::keys::writes::DeviceWrites;

const ANONYMOUS: &str = "a client";

/// Proposes a transaction that commands devices. The result says only whether it was stored.
pub(crate) async fn propose_commands(
    api: &Api,
    caller: &Caller,
    txn: CheckedWrite,
    writes: &DeviceWrites,
) -> ApiResult<Applied> {
    let Ok(view) = view(api) else { return api.propose(txn).await };

    let switching = make_safe_if_cut_off(api, view, caller, writes);
    let ((), stored) = zip(switching, store(api, view, txn, writes)).await;

    if matches!(stored, Err(Error::Timeout | Error::LeaderChanged)) {
        for (device, command) in &writes.commands {
            view.gateway().cancel_if_time_critical(device, command).await;
        }
    }
    stored.map_err(ApiError::from_write)
}

/// Executes a put as a command, instead of storing it, if its device is on this board and this
/// board is cut off. Returns false for any other put.
///
/// The caller must tell its client that nothing was stored. etcd's API has no such response.
pub(crate) async fn execute_if_cut_off(
    api: &Api,
    caller: &Caller,
    put: &PutRequest,
    exchange: &Exchange<'_>,
) -> HandlerResult<bool> {
    let writes = &DeviceWrites::of_put(put);
    let [(device, command)] = &writes.commands[..] else { return Ok(false) };
    if !may_bypass_store(api, device, writes) {
        return Ok(false);
    }

    let state = view(api)?.read_own_around(&device.name).await.state(device);
    let command = StoredCommand::parse_for(command, state.as_ref()).map_err(bad_request)?.into();
    let request = command_request(api, caller, exchange, device.clone(), command, ANONYMOUS);
    send_command(api, caller, &request).await?;
    Ok(true)
}

fn may_bypass_store(api: &Api, device: &DeviceName, writes: &DeviceWrites) -> bool {
    let has_outputs = view(api).ok().and_then(View::agent).is_some();
    let is_local = has_outputs && device.board == api.member.name();
    let is_plain = !writes.is_conditional && !writes.has_other_effects;
    is_local && is_plain && !api.member.health().is_current()
}

/// Executes the commands that make this board's outputs safe, although their write will probably
/// fail. If the write succeeds, executing them again is harmless.
async fn make_safe_if_cut_off(api: &Api, view: &View, caller: &Caller, writes: &DeviceWrites) {
    let Some(agent) = view.agent() else { return };

    for (device, command) in &writes.commands {
        let Ok(StoredCommand::Action(action)) = StoredCommand::parse(command) else { continue };
        if !may_bypass_store(api, device, writes) {
            continue;
        }

        let Some(report) = agent.report(&device.name).await else { continue };
        let safe_level = Level::parse(&report.device.safe).unwrap_or(Level::OFF);
        if !report.device.is_output() || !action.is_safe(safe_level) {
            continue;
        }

        let sender = CommandSender { name: client_name(api, caller, ANONYMOUS), is_local: false };
        let request = CommandRequest::new(device.clone(), Command::Action(action), sender);
        if let Err(error) = view.gateway().execute(&request).await {
            log::warn!("cannot switch {device} {safe_level} without the cluster: {error}");
        }
    }
}

async fn store(
    api: &Api,
    view: &View,
    txn: CheckedWrite,
    writes: &DeviceWrites,
) -> Result<Applied, Error> {
    // The store itself would accept a nested put during the alarm, as etcd does.
    if view.cluster().alarm() == Some(AlarmKind::NoSpace) {
        reserve_for(view, writes).await.ok_or(Error::NoSpace)?;
    }

    match api.member.propose(txn.clone()).await {
        Err(Error::NoSpace) => {}
        result => return result,
    }

    let purpose = reserve_for(view, writes).await.ok_or(Error::NoSpace)?;
    api.member.propose_from_reserve(txn, purpose).await
}

/// Returns `None` unless the write does nothing but command safe levels.
async fn reserve_for(view: &View, writes: &DeviceWrites) -> Option<ReservePurpose> {
    if writes.has_other_effects {
        return None;
    }

    let mut is_needed = false;
    for (device, command) in &writes.commands {
        let purpose =
            view.gateway().reserve_for(device, StoredCommand::parse(command).ok()?).await?;
        is_needed |= purpose == reserves::SAFE_COMMAND;
    }

    // A write whose condition fails can be repeated forever, like a command that changes nothing.
    if is_needed && !writes.is_conditional {
        Some(reserves::SAFE_COMMAND)
    } else {
        Some(reserves::REPEATED_COMMAND)
    }
}
