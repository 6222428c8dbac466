//! `/devices`: the lamps, buttons and sensors of all boards, as JSON.
//!
//! - `GET /devices` lists all devices and boards. Without a quorum, other boards show their last
//!   known states.
//! - `GET /devices?local` lists only this board, without labels. It does not need the store.
//! - `GET /devices/kitchen/lamp` returns one device.
//! - `GET /devices?watch` and `GET /devices/kitchen/lamp?watch` stream the states (see `watch`).
//! - `PUT /devices/kitchen/lamp` with `on`, `off`, `40%`, `toggle`, `press` or `input pull-up`
//!   sends a command, and responds when the device has executed it.
//! - `PUT /devices/garage/door` with `pulse` triggers a momentary output.
//! - `PUT /devices/office/target` with `21.5` sets a virtual number.
//! - `PUT` with `on for 10min`, or with `on` and `?for=10min`, switches on, and off again after
//!   that time.
//! - `PUT` with `off keep`, or with `off` and `?keep`, holds the level against the output's rules
//!   until the next command. `auto` lets the rules decide again.
//! - `PUT` with `?when=back` lets an offline board execute the command when it is back online.
//! - `POST /devices?ticket` returns a [`Ticket`], which a command can carry in a header.
//! - `DELETE /devices/kitchen/lamp` withdraws a pending command.
//!
//! Clients that cannot send a body can use `?command=on` instead.

use std::time::Duration;

use serde_json::json;
use solder_api::codec::query::{self, Query};
use solder_api::codec::send_error;
use solder_api::codec::text::{self, send_json};
use solder_api::lists::{List, ListKind};
use solder_base::blocking::unblock;
use solder_base::input;
use solder_base::signal::within;
use solder_client::internal::{TICKET_HEADER, WAITED_HEADER};
use solder_device_logic::Overview;
use solder_device_runtime::{
    Command, IfOffline, ReplyState, Ticket, parse_device_name, sensor_names,
};
use solder_http::{BodyError, Closed, decode_path};

use super::target::{CommandTarget, resolve_name};
use super::{
    Api, ApiError, ApiResult, Caller, Code, DEVICE_LIST, Exchange, HandlerError, HandlerResult,
    NamedState, ReadScope, bad_request, command_request, hide_unreadable, overview, send_command,
    view, waiting_device, watch, withdraw,
};
use crate::api::keys::permissions::COMMAND_BYTES_MAX;

/// This board's devices, which `solder gpio` reads before it sends a command.
const OWN_DEVICE_LIST: ListKind = ListKind::unpaced("own devices");

const ALLOW: &str = "GET, HEAD, PUT, POST, DELETE";

/// Handles a request. `path` is what follows `/devices`, still percent-encoded.
pub(crate) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let name = path.trim_matches('/');
    let result = match exchange.method() {
        "GET" | "HEAD" if name.is_empty() => list(api, caller, exchange).await,
        "GET" | "HEAD" => get(api, caller, name, exchange).await,
        "PUT" | "POST" if !name.is_empty() => put(api, caller, name, exchange).await,
        "POST" => issue_ticket(api, caller, exchange).await,
        "DELETE" if !name.is_empty() => cancel(api, caller, name, exchange).await,
        _ => return text::method_not_allowed(exchange, ALLOW).await,
    };

    match result {
        Ok(()) => Ok(()),
        Err(HandlerError::Api(error)) => send_error(exchange, &api.explain(error)).await,
        Err(HandlerError::Closed) => Err(Closed),
    }
}

/// Sends all devices and boards, or with `?local` only this board.
async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["local", "watch", "now"])?;
    let is_local = query.flag("local")?;
    if is_watch(&query)? {
        if is_local {
            return Err(
                bad_request("local and watch cannot be combined. Remove one of them").into()
            );
        }
        return Box::pin(watch::serve(api, caller, None, exchange)).await;
    }

    if is_local {
        api.send_list(OWN_DEVICE_LIST, caller, exchange, Box::pin(list_own(api, caller))).await
    } else {
        api.send_list(DEVICE_LIST, caller, exchange, Box::pin(list_all(api, caller))).await
    }
}

/// A watch always starts with the current states, so `now` changes nothing. It is accepted because
/// `/kv` needs it.
fn is_watch(query: &Query) -> ApiResult<bool> {
    let is_watch = query.flag("watch")?;
    if query.flag("now")? && !is_watch {
        return Err(bad_request("now works only with watch. Add &watch"));
    }
    Ok(is_watch)
}

async fn list_own(api: &Api, caller: &Caller) -> ApiResult<List> {
    let readable = ReadScope::for_caller(api, caller).await?;
    let mut overview = view(api)?.read_own().await.overview();
    hide_unreadable(api, &readable, &mut overview);
    Ok(List::json(&overview))
}

async fn list_all(api: &Api, caller: &Caller) -> ApiResult<List> {
    let is_linearizable = true;
    let mut overview = overview(api, caller, is_linearizable).await?;

    // A 1-Wire sensor may have been connected since the start.
    if let Some(this_board) = overview.boards.get_mut(&api.member.name()) {
        this_board.sensors = unblock(sensor_names).await;
    }
    Ok(List::json(&overview))
}

/// Sends one device. A device of this board lacks only its label while the store is unavailable.
async fn get(api: &Api, caller: &Caller, name: &str, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["watch", "now"])?;
    let name = decode_name(name)?;
    if is_watch(&query)? {
        return Box::pin(watch::serve(api, caller, Some(&name), exchange)).await;
    }

    let describe_own = Box::pin(describe_if_own(api, caller, &name));
    let own = api.share_list(OWN_DEVICE_LIST, caller, exchange, describe_own).await?;

    let describe_stored = Box::pin(describe_stored(api, caller, &name));
    let stored = Box::pin(api.share_list(DEVICE_LIST, caller, exchange, describe_stored));
    let response = if own.is_empty() {
        stored.await?
    } else {
        within(api.member.call_timeouts().details, stored).await.and_then(Result::ok).unwrap_or(own)
    };
    Ok(response.send(exchange).await?)
}

/// Returns an empty list if the device is on another board.
async fn describe_if_own(api: &Api, caller: &Caller, name: &str) -> ApiResult<List> {
    match CommandTarget::find_own(api, caller, name).await? {
        Some(own) => describe(name, &own.overview),
        None => Ok(List::new(text::json_head(&[]), String::new())),
    }
}

async fn describe_stored(api: &Api, caller: &Caller, name: &str) -> ApiResult<List> {
    let readable = ReadScope::for_caller(api, caller).await?;
    let registry = match parse_device_name(name) {
        Ok(device) if readable.contains(api, &device.to_string()) => {
            view(api)?.read_for(&device).await?
        }
        // The name may be inexact, or the error must list the devices that the client may read.
        _ => view(api)?.read().await?,
    };

    let mut overview = registry.overview();
    hide_unreadable(api, &readable, &mut overview);
    describe(name, &overview)
}

fn describe(name: &str, overview: &Overview) -> ApiResult<List> {
    // The name may also resolve to a free line: a GPIO line that is not in use as a device, and so
    // has no state.
    let device = resolve_name(name, overview)?;
    let Some(state) = overview.devices.get(&device.to_string()) else {
        return Err(ApiError::new(
            Code::NotFound,
            format!("{device} is a free line, not a device"),
        ));
    };
    Ok(List::json(&NamedState { device: device.to_string(), state: Some(state) }))
}

/// Sends a command and waits for its result. A client that needs no credential may name itself with
/// `?as=`. In the response, `shared` means that the cluster has the new state, and not only the
/// device's board. `control` says what decides the output's level now, and until when.
async fn put(api: &Api, caller: &Caller, name: &str, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["command", "for", "keep", "when", "as"])?;
    let text = read_command(&query, exchange).await?;
    let when = parse_when(&query)?;

    let target = CommandTarget::find(api, caller, &decode_name(name)?).await?;

    let client_name = match query.first("as") {
        Some(name) if caller.is_trusted() => name,
        _ => "a client",
    };
    let command = Command::parse_for(&text, target.state()).map_err(bad_request)?;

    let mut request =
        command_request(api, caller, exchange, target.device.clone(), command, client_name);
    request.if_offline = when;
    request.ticket = read_ticket(api, exchange).await?;
    let reply = send_command(api, caller, &request).await?;

    // The notes read the store, which must not delay the command.
    let notes = target.dangling_notes(api, caller).await?;
    let mut response = json!({
        "device": target.device.to_string(),
        "state": reply.state.to_string(),
        "shared": reply.is_replicated,
        "quorum": api.member.health().is_current(),
        "pending": matches!(reply.state, ReplyState::Waiting { .. }),
        "pulsed": is_pulse(&target, &command),
        "notes": notes,
    });
    if let Some(state) =
        target.state().filter(|state| state.number.is_some() && !state.unit.is_empty())
    {
        response["unit"] = json!(state.unit);
    }
    if let Some(control) = reply.control {
        response["control"] = json!(control);
    }
    send_json(exchange, response).await
}

/// Reads the text of the command from the query or the body, and appends `?for=` or `?keep`.
async fn read_command(query: &Query, exchange: &mut Exchange<'_>) -> HandlerResult<String> {
    let text = match query.first("command") {
        Some(text) => text.to_owned(),
        None => match exchange.body(COMMAND_BYTES_MAX).await {
            Ok(body) => text::decode_text(exchange, String::from_utf8_lossy(&body).into_owned()),
            Err(BodyError::Closed) => return Err(HandlerError::Closed),
            Err(error) => return Err(bad_request(error).into()),
        },
    };

    match (query.first("for"), query.flag("keep")?) {
        (None, false) => Ok(text),
        (None, true) => Ok(format!("{} keep", input::unquote(&text))),
        (Some(duration), false) => Ok(format!("{} for {duration}", input::unquote(&text))),
        (Some(_), true) => Err(bad_request("use either `for` or `keep`, not both").into()),
    }
}

async fn issue_ticket(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    if !query::parse_strict(exchange.query(), &["ticket"])?.flag("ticket")? {
        return Err(bad_request("name a device, as in POST /devices/kitchen/lamp").into());
    }
    send_ticket(api, caller, exchange).await
}

/// Responds with a new [`Ticket`].
pub async fn send_ticket(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    // A ticket has the store's revision, so it is only for clients that may see a device.
    ReadScope::for_caller(api, caller).await?;

    let waited_ms = match exchange.header(WAITED_HEADER).map(String::from_utf8_lossy) {
        Some(text) => text.parse::<u32>().map_err(|_| {
            bad_request(format!("{WAITED_HEADER} must be a whole number of milliseconds"))
        })?,
        None => 0,
    };
    let waited = exchange.waited() + Duration::from_millis(waited_ms.into());
    let ticket = view(api)?.gateway().issue_ticket(waited);
    send_json(exchange, json!({ "ticket": ticket })).await
}

/// Reads the ticket in the header of a command, if it has one.
pub async fn read_ticket(api: &Api, exchange: &Exchange<'_>) -> ApiResult<Option<Ticket>> {
    let Some(header) = exchange.header(TICKET_HEADER) else { return Ok(None) };
    match view(api)?.gateway().read_ticket(&String::from_utf8_lossy(header)).await {
        Some(ticket) => Ok(Some(ticket)),
        None => Err(bad_request("the ticket is not valid. Get one with POST /devices?ticket")),
    }
}

fn parse_when(query: &Query) -> ApiResult<IfOffline> {
    match query.first("when") {
        None | Some("now") => Ok(IfOffline::Fail),
        Some("back") => Ok(IfOffline::Wait),
        Some(other) => Err(bad_request(format!("when must be `now` or `back`, not {other:?}"))),
    }
}

/// A momentary output only switches on briefly, so every command other than "off" and "auto" counts
/// as a pulse.
fn is_pulse(target: &CommandTarget, command: &Command) -> bool {
    let is_momentary = target.state().is_some_and(|state| state.momentary);
    let switches_off = matches!(command, Command::Action(action) if !action.level().is_on());
    is_momentary && !switches_off
}

async fn cancel(
    api: &Api,
    caller: &Caller,
    name: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    query::parse_strict(exchange.query(), &[])?;

    let name = decode_name(name)?;
    let device = match waiting_device(api, caller, &name).await? {
        Some(device) => device,
        None => CommandTarget::find(api, caller, &name).await?.device,
    };
    withdraw(api, caller, &device).await?;
    send_json(exchange, json!({ "device": device.to_string() })).await
}

fn decode_name(percent_encoded: &str) -> ApiResult<String> {
    let name = decode_path(percent_encoded).map_err(|_| ApiError::bad_escape())?;
    Ok(String::from_utf8_lossy(&name).into_owned())
}
