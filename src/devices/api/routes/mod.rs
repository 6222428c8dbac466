//! The routes that need this board's view of the devices.
//!
//! ```text
//!   rest            /devices                     --+--> Gateway
//!   raw_commands    puts that the store rejects  --'
//!   watch           /devices?watch
//!   history         /page/past
//!   metrics         the device metrics of /metrics
//!   conditions      a device and its problems, for the status and the web UI
//!   alert_switches  the conditions of alarms
//!   switchable      the devices that a token for switching may command
//!   target          the device that a command to /devices names
//! ```
//!
//! This file holds what those endpoints and the web UI share: sending commands, and `ReadScope`,
//! which selects the devices that a client may see. A client commands an output through its key
//! `set`, and a simulated button through its key `press`. A wire makes an input switch an output.

mod alert_switches;
mod conditions;
mod history;
mod metrics;
mod raw_commands;
mod rest;
mod switchable;
mod target;
mod watch;

use std::time::Duration;

use serde::Serialize;
use solder_api::Api;
use solder_api::auth::{Caller, Needs, UserRule};
use solder_api::codec::text::bad_request;
use solder_api::codec::{ApiError, ApiResult, Code, HandlerError, HandlerResult};
use solder_api::lists::ListKind;
use solder_api::overview::{key_conditions, stored};
use solder_auth::Need;
use solder_base::key_limits::KeyProblem;
use solder_base::signal::within;
use solder_base::time_slice::map_in_slices;
use solder_base::types::{Bytes, Error, KeyRange};
use solder_client::internal::ErrorClass;
use solder_client::rpc::Condition;
use solder_device_logic::{
    BoardOverview, ChangeSet, DEVICES, DeviceName, DeviceRegistry, DeviceState, KeyPart, Overview,
    token_of_client,
};
use solder_device_runtime::{
    Command, CommandError, CommandReply, CommandRequest, CommandSender, Rejection, View, dangling,
    delete_rules_of_ended_tokens, parse_device_name,
};
use solder_http::Exchange;

pub(super) use self::alert_switches::watch_alert_switches;
pub use self::conditions::device_status;
pub(super) use self::history::{handle_history, serve_history_topic};
pub(super) use self::metrics::write_metrics;
pub(super) use self::raw_commands::{execute_if_cut_off, propose_commands};
pub(super) use self::rest::handle;
pub use self::rest::{read_ticket, send_ticket};
pub use self::switchable::LimitInputs;
pub(super) use self::switchable::check_switchable;
pub use self::target::CommandTarget;
use super::keys::permissions::{client_name, write_need};
use super::{DeviceApi, DeviceStatus, DevicesStatus};

/// How long the overview waits for the devices. Its other parts may explain why they are late.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of notes about dangling references.
const NOTES_MAX: usize = 20;

/// The lists that cover all devices, or a device's history.
const DEVICE_LIST: ListKind = ListKind::paced("devices");

/// The JSON of a single device. A deleted device has only its name.
#[derive(Serialize)]
struct NamedState<'a> {
    device: String,
    #[serde(flatten)]
    state: Option<&'a DeviceState>,
}

/// Returns the device with exactly this name if a command waits for it. It need not exist.
async fn waiting_device(
    api: &Api,
    caller: &Caller,
    name: &str,
) -> HandlerResult<Option<DeviceName>> {
    let is_linearizable = true;
    let waiting = overview(api, caller, is_linearizable).await?.waiting;
    Ok(parse_device_name(name).ok().filter(|device| waiting.contains_key(&device.to_string())))
}

/// Withdraws a command that the device's board has not seen yet.
pub async fn withdraw(api: &Api, caller: &Caller, device: &DeviceName) -> HandlerResult {
    api.require(caller, Need::Switch(KeyRange::single(device.key(&KeyPart::Set)))).await?;
    api.begin_cluster_change(caller).await?;

    let was_pending =
        view(api)?.gateway().cancel(device).await.map_err(|error| to_api_error(device, error))?;
    if !was_pending {
        let reason = format!("no command is pending for {device}");
        return Err(ApiError::new(Code::NotFound, reason).into());
    }
    Ok(())
}

/// Withdraws the rules and the waiting commands that have ended with their access tokens.
pub(super) async fn withdraw_revoked(api: &Api) -> Result<(), Error> {
    let Ok(view) = view(api) else { return Ok(()) };
    delete_rules_of_ended_tokens(view.cluster()).await?;

    api.member.read_barrier().await?;
    let registry = view.read_stale().await?;

    for (device, waiting) in registry.waiting_commands() {
        if let Some(token) = token_of_client(&waiting.by)
            && !api.member.auth().is_token_valid(token)
            && view.gateway().cancel_waiting(&registry, &device).await?
        {
            log::info!("withdrew a command for {device}, because access token {token} has ended");
        }
    }
    Ok(())
}

/// Describes a command that has arrived over HTTP. `anonymous` is the name for a client without a
/// credential.
pub fn command_request(
    api: &Api,
    caller: &Caller,
    exchange: &Exchange<'_>,
    device: DeviceName,
    command: Command,
    anonymous: &str,
) -> CommandRequest {
    let is_local = caller.is_trusted() && exchange.peer().is_loopback();
    let sender = CommandSender { name: client_name(api, caller, anonymous), is_local };
    let request = CommandRequest::new(device, command, sender).after_waiting(exchange.waited());
    CommandRequest { is_abandoned: exchange.is_abandoned(), ..request }
}

/// Authorizes a command, sends it to the device and waits for the result.
pub async fn send_command(
    api: &Api,
    caller: &Caller,
    request: &CommandRequest,
) -> HandlerResult<CommandReply> {
    let CommandRequest { device, command, .. } = request;
    let key = device.key(&command.key_part());
    api.require(caller, write_need(&key, command.to_string().as_bytes())).await?;
    if device.board == api.member.name() {
        api.begin_board_change(caller).await;
    } else {
        api.begin_cluster_change(caller).await?;
    }

    let error = match view(api)?.gateway().execute(request).await {
        Ok(reply) => return Ok(reply),
        Err(CommandError::Rejected(Rejection::Device(failure))) => {
            let all_devices = Need::Read(KeyRange::prefix(DEVICES.as_bytes()));
            let sees_all = api.require(caller, all_devices).await.is_ok();
            Rejection::Device(if sees_all { failure } else { failure.without_readings() }).into()
        }
        // The gateway reports a write that may have been stored as `Unknown`.
        Err(CommandError::Cluster(error @ (Error::Timeout | Error::LeaderChanged))) => {
            return Err(ApiError::from(error).with_class(ErrorClass::Unavailable).into());
        }
        Err(error) => error,
    };
    Err(to_api_error(device, error).into())
}

fn to_api_error(device: &DeviceName, error: CommandError) -> ApiError {
    let (code, class) = match &error {
        CommandError::Rejected(Rejection::Overtaken) => {
            (Code::FailedPrecondition, ErrorClass::Overtaken)
        }
        CommandError::Rejected(Rejection::Device(failure)) if failure.is_limited() => {
            (Code::FailedPrecondition, ErrorClass::BlockedByLimit)
        }
        CommandError::Rejected(_) => (Code::FailedPrecondition, ErrorClass::Rejected),
        CommandError::Offline(_) => (Code::DeadlineExceeded, ErrorClass::BoardOffline),
        CommandError::Unknown(_) => (Code::DeadlineExceeded, ErrorClass::Unconfirmed),
        CommandError::Cluster(error) => return error.clone().into(),
    };
    ApiError::new(code, format!("{device}: {error}")).with_class(class)
}

/// Returns this board's view of all devices in the cluster.
pub fn view(api: &Api) -> ApiResult<&View> {
    api.extension::<DeviceApi>()
        .view
        .as_ref()
        .ok_or_else(|| ApiError::new(Code::Unimplemented, "this server has no devices"))
}

/// Fills in the devices of a status, and returns the problems of the read.
pub(super) async fn read_status(
    api: &Api,
    caller: &Caller,
    status: &mut DevicesStatus,
) -> Vec<Condition> {
    match list_statuses(api, caller).await {
        Ok((devices, problems)) => {
            status.devices = devices;
            key_conditions::collect(api, caller, &problems).await
        }
        Err(error) => vec![stored::incomplete(api, "devices", &error)],
    }
}

/// Returns the devices that the client may read, for `/page/overview`, and the keys that cannot be
/// used. The devices are `None` if the client may not read any.
async fn list_statuses(
    api: &Api,
    caller: &Caller,
) -> Result<(Option<Vec<DeviceStatus>>, Vec<KeyProblem>), Error> {
    let (Ok(readable), Ok(view)) = (ReadScope::for_caller(api, caller).await, view(api)) else {
        return Ok((None, Vec::new()));
    };

    // A subscription would start a watch, which each scrape would then count in its own metrics.
    let read = within(LIST_TIMEOUT, view.read_stale_with_problems()).await;
    let (registry, problems) = read.ok_or(Error::Timeout)??;

    let mut all = ChangeSet::default();
    all.devices.extend(registry.devices().map(|(name, _)| name));
    add_orphans(&mut all, &registry);

    let may_read = |device: &DeviceName| readable.contains(api, &device.to_string());
    let devices = all.devices.iter().filter(|device| may_read(device));
    let statuses =
        map_in_slices(devices, |device| device_status(device, &registry, &may_read)).await;
    Ok((Some(statuses), problems))
}

/// Adds the removed outputs that still have rules or a limit, so that their problem is reported.
pub fn add_orphans(all: &mut ChangeSet, registry: &DeviceRegistry) {
    all.devices.extend(registry.control_problems().into_iter().map(|(name, _)| name));
}

/// Returns the devices that the client may read. With `is_linearizable`, the result includes every
/// acknowledged change, unless this board is cut off from the cluster.
pub async fn overview(api: &Api, caller: &Caller, is_linearizable: bool) -> ApiResult<Overview> {
    let readable = ReadScope::for_caller(api, caller).await?;

    let view = view(api)?;
    let registry = if is_linearizable { view.read().await? } else { view.read_stale().await? };

    let mut overview = registry.overview();
    if caller.is_trusted() {
        overview.notes = dangling_notes(api, &registry);
    }

    hide_unreadable(api, &readable, &mut overview);
    Ok(overview)
}

/// Removes the devices and boards that are outside `readable`.
///
/// A board is listed in full if the client may read all its devices. If the client may read only
/// some of them, the board keeps only its protocol version and whether it has a location.
fn hide_unreadable(api: &Api, readable: &ReadScope, overview: &mut Overview) {
    overview.devices.retain(|name, _| readable.contains(api, name));
    overview.waiting.retain(|name, _| readable.contains(api, name));
    overview.orphans.retain(|orphan| readable.contains(api, &orphan.output));

    overview.boards.retain(|name, board| {
        if readable.contains(api, name) {
            return true;
        }

        // A client with only some of a board's devices needs to know whether their rules can follow
        // the sun.
        *board = BoardOverview {
            protocol: board.protocol,
            located: board.located,
            ..BoardOverview::default()
        };
        overview.devices.keys().any(|device| device.split('/').next() == Some(name))
    });
}

/// The devices, and the per-board lists, that a client may read.
pub enum ReadScope {
    /// The devices whose keys below `devices/BOARD/NAME/` start with one of these prefixes.
    Prefixes(Vec<Bytes>),
    /// The devices that this user's roles permit.
    User(String),
}

impl ReadScope {
    /// Fails if the client may not read any device.
    pub async fn for_caller(api: &Api, caller: &Caller) -> ApiResult<ReadScope> {
        let Some(user) = caller.user() else {
            return api.readable_under(caller, DEVICES.as_bytes()).await.map(ReadScope::Prefixes);
        };

        let rule = UserRule::ReadsAny(KeyRange::prefix(DEVICES.as_bytes()));
        api.authorize(caller, Needs::default().for_users(rule)).await?;
        Ok(ReadScope::User(user.login.user.clone()))
    }

    /// Returns whether the client may read `name`: a device such as `kitchen/lamp`, or `kitchen`
    /// for that board's list of devices and GPIO lines.
    pub fn contains(&self, api: &Api, name: &str) -> bool {
        let key = format!("{DEVICES}{name}");
        let subkeys = format!("{key}/");
        // A board's list requires permission to read all its devices.
        let range = if name.contains('/') {
            KeyRange::single(key.as_bytes())
        } else {
            KeyRange::prefix(subkeys.as_bytes())
        };

        match self {
            ReadScope::Prefixes(prefixes) => {
                prefixes.iter().any(|prefix| subkeys.as_bytes().starts_with(prefix))
            }
            ReadScope::User(user) => {
                // While authentication is disabled, a user who is still served is trusted.
                let users = api.member.auth().users();
                let writes = false;
                !users.is_enabled || users.permits(user, &range, writes)
            }
        }
    }
}

/// Describes the rules, wires and access tokens that refer to a missing board or device.
fn dangling_notes(api: &Api, registry: &DeviceRegistry) -> Vec<String> {
    let boards = devices_by_board(registry);
    let wires: Vec<(DeviceName, DeviceName)> = registry.wires().collect();
    let mut notes = dangling::wires(wires.iter().map(|(output, input)| (output, input)), &boards);
    notes.extend(dangling::rules(registry, &boards));

    let mut tokens: Vec<(String, String)> = Vec::new();
    for (name, prefix) in api.member.auth().token_prefixes() {
        tokens.push((name, String::from_utf8_lossy(&prefix).into_owned()));
    }
    let token_prefixes = tokens.iter().map(|(name, prefix)| (name.as_str(), prefix.as_str()));
    notes.extend(dangling::access_tokens(token_prefixes, &boards));

    notes.truncate(NOTES_MAX);
    notes
}

fn devices_by_board(registry: &DeviceRegistry) -> dangling::DevicesByBoard {
    registry
        .boards()
        .map(|(board, list)| (board.to_owned(), list.and_then(dangling::names)))
        .collect()
}
