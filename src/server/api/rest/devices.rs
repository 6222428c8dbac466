//! `/devices`: the lamps, buttons and sensors of all boards, as JSON.
//!
//! | request | effect |
//! |---|---|
//! | `GET /devices` | lists all devices and boards; without a quorum, other boards show their last known states |
//! | `GET /devices/kitchen/lamp` | returns one device |
//! | `PUT /devices/kitchen/lamp` with `on`, `off`, `40%`, `toggle`, `press`, `input pull-up` | responds when done |
//! | `PUT /devices/garage/door` with `pulse` | triggers a momentary output |
//! | `PUT` with `on for 10min`, or with `on` and `?for=10min` | switches on, and off again after that time |
//! | `PUT` with `?when=back` | an offline board executes the command when it is back online |
//! | `DELETE /devices/kitchen/lamp` | withdraws a pending command |
//!
//! "Done" means that the device has executed the command.
//!
//! Clients that cannot send a body can use `?command=on` instead.

use std::time::Duration;

use serde_json::json;
use solder_base::{
    input,
    types::{Bytes, KeyRange},
};
use solder_control::device::{Action, BoardOverview, DEVICES, DeviceName, House, Overview, Part};
use solder_edge::devices::{Client, Command, Done, Failure, View, When, dangling, find, sensor_names};
use solder_node::auth::Need;

use crate::{
    api::{
        Api,
        forms::{
            Code, Fault, Refusal, query, refuse,
            text::{self, send_json},
        },
        rest::wrong,
        rights::{COMMAND_BYTES_MAX, Caller, Needs, client_name},
    },
    http::{BodyError, Closed, Exchange},
};

const ALLOW: &str = "GET, HEAD, PUT, POST, DELETE";

/// The maximum number of notes about dangling references.
const NOTES_MAX: usize = 20;

/// How long `press` holds a button by default.
pub(in crate::api) const HELD: Duration = Duration::from_millis(200);
const HELD_MAX: Duration = Duration::from_secs(60);

/// `path`: what follows `/devices`, still percent-encoded.
pub(in crate::api) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let name = path.trim_matches('/');
    let result = match exchange.method() {
        "GET" | "HEAD" => read(api, caller, name, exchange).await,
        "PUT" | "POST" if !name.is_empty() => change(api, caller, name, exchange).await,
        "DELETE" if !name.is_empty() => cancel(api, caller, name, exchange).await,
        _ => return text::method_not_allowed(exchange, ALLOW).await,
    };
    match result {
        Err(Fault::Refused(refusal)) => refuse(exchange, &api.explain(refusal)).await,
        Ok(()) => Ok(()),
        Err(Fault::Closed) => Err(Closed),
    }
}

async fn read(api: &Api, caller: &Caller, name: &str, exchange: &mut Exchange<'_>) -> Result<(), Fault> {
    query::strict(exchange.query(), &[])?;
    let mut overview = overview(api, caller, true).await?;
    let text = match name {
        "" => {
            // A 1-Wire sensor may have been connected since the start.
            if let Some(own) = overview.boards.get_mut(&api.member.name()) {
                own.sensors = smol::unblock(sensor_names).await;
            }
            serde_json::to_string(&overview)
        }
        name => {
            let device = found(name, &overview)?;
            let state = overview.devices.get(&device.to_string());
            let state =
                state.ok_or_else(|| Refusal::told(Code::NotFound, format!("{device} is a free line")))?;
            serde_json::to_string(state)
        }
    };
    send_json(exchange, text.expect("texts and numbers")).await
}

/// Returns the devices that the client may read. With `is_newest`, the result includes every acknowledged change.
pub(in crate::api) async fn overview(api: &Api, caller: &Caller, is_newest: bool) -> Result<Overview, Fault> {
    let readable = Readable::of(api, caller).await?;
    // Commands skip the read barrier, so local devices react immediately, even before the board notices it is cut off.
    let house = if is_newest { view(api)?.read().await? } else { view(api)?.look().await? };
    let mut overview = house.overview();
    if matches!(caller, Caller::Open) {
        overview.notes = notes(api, &house);
    }
    overview.devices.retain(|name, _| readable.has(api, name));
    overview.boards.retain(|name, board| {
        if readable.has(api, name) {
            return true;
        }
        // A client with only some of a board's devices needs to know which automations the board can run.
        *board =
            BoardOverview { protocol: board.protocol, located: board.located, ..BoardOverview::default() };
        overview.devices.keys().any(|device| device.split('/').next() == Some(name))
    });
    Ok(overview)
}

/// The devices, and the per-board lists, that a client may read.
pub(in crate::api) enum Readable {
    All,
    /// The devices whose keys start with this prefix.
    Below(Bytes),
    /// The devices that this user's roles permit.
    Of(String),
}

impl Readable {
    /// Fails if the client may not read any device.
    pub(in crate::api) async fn of(api: &Api, caller: &Caller) -> Result<Readable, Refusal> {
        let all = KeyRange::prefix(DEVICES.as_bytes());
        match caller {
            Caller::Access(granted) if granted.rights.prefix.starts_with(DEVICES.as_bytes()) => {
                Ok(Readable::Below(granted.rights.prefix.clone()))
            }
            Caller::User(user) if api.member.users().reads_some(&user.login.user, &all) => {
                api.authorize(caller, Needs::of(Need::Known)).await?;
                Ok(Readable::Of(user.login.user.clone()))
            }
            _ => api.authorize(caller, Needs::of(Need::Read(all))).await.map(|()| Readable::All),
        }
    }

    /// `name`: `kitchen/lamp`, or `kitchen` for the list of that board.
    pub(in crate::api) fn has(&self, api: &Api, name: &str) -> bool {
        let key = format!("{DEVICES}{name}");
        // A board's list requires permission to read all its devices.
        let range = if name.contains('/') {
            KeyRange::single(key.as_bytes())
        } else {
            KeyRange::prefix(format!("{key}/").as_bytes())
        };
        match self {
            Readable::All => true,
            Readable::Below(prefix) => range.key.starts_with(prefix),
            Readable::Of(user) => api.member.users().permits(user, &range, false),
        }
    }
}

/// Describes the wires and access tokens that refer to a renamed or removed board or device.
fn notes(api: &Api, house: &House) -> Vec<String> {
    let boards: dangling::Boards =
        house.boards().map(|(board, list)| (board.to_owned(), list.and_then(dangling::names))).collect();
    let wires: Vec<(DeviceName, DeviceName)> = house.wires().collect();
    let mut notes = dangling::wires(wires.iter().map(|(output, input)| (output, input)), &boards);
    let text = |prefix: &[u8]| String::from_utf8_lossy(prefix).into_owned();
    let accesses: Vec<(String, String)> =
        api.member.access_prefixes().into_iter().map(|(name, prefix)| (name, text(&prefix))).collect();
    notes.extend(dangling::accesses(accesses.iter().map(|(name, prefix)| (&**name, &**prefix)), &boards));
    notes.truncate(NOTES_MAX);
    notes
}

async fn change(api: &Api, caller: &Caller, name: &str, exchange: &mut Exchange<'_>) -> Result<(), Fault> {
    let query = query::strict(exchange.query(), &["command", "for", "when", "as"])?;
    let text = match query.first("command") {
        Some(text) => text.to_owned(),
        None => match exchange.body(COMMAND_BYTES_MAX).await {
            Ok(body) => String::from_utf8_lossy(&body).into_owned(),
            Err(BodyError::Closed) => return Err(Fault::Closed),
            Err(error) => return Err(wrong(error.to_string()).into()),
        },
    };
    let text = query.first("for").map_or(text.clone(), |time| format!("{} for {time}", input::bare(&text)));
    let when = match query.first("when") {
        None | Some("now") => When::Now,
        Some("back") => When::Back,
        Some(other) => return Err(wrong(format!("when={other} is neither now nor back")).into()),
    };
    let overview = overview(api, caller, false).await?;
    let device = found(name, &overview)?;
    let client_name = query.first("as").filter(|_| matches!(caller, Caller::Open));
    let by = client(api, caller, exchange, client_name.unwrap_or("a client"));
    let command = command(&text).map_err(wrong)?;
    let done = order(api, caller, &device, &command, &by, when).await?;
    let is_momentary = overview.devices.get(&device.to_string()).is_some_and(|state| state.momentary);
    let is_pulse = is_momentary && !matches!(command, Command::Act(action) if !action.level().is_on());
    let answer = json!({
        "device": device.to_string(), "state": done.state, "shared": done.is_shared, "quorum": api.member.is_current(),
        "pulsed": is_pulse, "notes": overview.notes,
    });
    send_json(exchange, answer).await
}

async fn cancel(api: &Api, caller: &Caller, name: &str, exchange: &mut Exchange<'_>) -> Result<(), Fault> {
    query::strict(exchange.query(), &[])?;
    let device = found(name, &overview(api, caller, false).await?)?;
    withdraw(api, caller, &device).await?;
    send_json(exchange, json!({ "device": device.to_string() })).await
}

/// Withdraws a command that the device's board has not seen yet.
pub(in crate::api) async fn withdraw(api: &Api, caller: &Caller, device: &DeviceName) -> Result<(), Fault> {
    api.authorize(caller, Needs::of(Need::Delete(KeyRange::single(device.key(&Part::Set))))).await?;
    match view(api)?.cancel(device).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Refusal::told(Code::NotFound, format!("no command waits for {device}")).into()),
        Err(failure) => Err(refusal(device, failure).into()),
    }
}

/// Sends a command to a device and waits for the result.
pub(in crate::api) async fn order(
    api: &Api,
    caller: &Caller,
    device: &DeviceName,
    command: &Command,
    by: &Client,
    when: When,
) -> Result<Done, Fault> {
    let part = if matches!(command, Command::Press(_)) { Part::Press } else { Part::Set };
    api.authorize(caller, Needs::of(Need::Write(KeyRange::single(device.key(&part))))).await?;
    view(api)?.command(device, command, by, when).await.map_err(|failure| refusal(device, failure).into())
}

pub(super) fn refusal(device: &DeviceName, failure: Failure) -> Refusal {
    match failure {
        Failure::Device(why) => Refusal::told(Code::FailedPrecondition, format!("{device}: {why}")),
        Failure::Away(why) | Failure::Unknown(why) => {
            Refusal::told(Code::DeadlineExceeded, format!("{device}: {why}"))
        }
        Failure::Cluster(error) => error.into(),
    }
}

/// Describes the client of a request to the device layer. `open` is the name for a client without a credential.
pub(in crate::api) fn client(api: &Api, caller: &Caller, exchange: &Exchange<'_>, open: &str) -> Client {
    let is_here = matches!(caller, Caller::Open) && exchange.peer().is_loopback();
    Client { name: client_name(api, caller, open), is_here }
}

pub(in crate::api) fn view(api: &Api) -> Result<&View, Refusal> {
    api.devices.as_ref().ok_or_else(|| Refusal::told(Code::Unimplemented, "this server has no devices"))
}

/// Parses a device command. The error is a message with an example.
pub(in crate::api) fn command(text: &str) -> Result<Command, String> {
    let bare = input::bare(text).to_ascii_lowercase();
    Ok(match bare.split_once(' ').unwrap_or((&bare, "")) {
        ("toggle", "") => Command::Toggle,
        ("input", "" | "none" | "pull-up" | "pull-down") => Command::Input(bare),
        ("press", "") => Command::Press(HELD),
        ("press", time) => Command::Press(input::duration(time, input::SECOND)?.min(HELD_MAX)),
        _ => Command::Act(Action::parse(text)?),
    })
}

fn found(name: &str, overview: &Overview) -> Result<DeviceName, Refusal> {
    let name = crate::http::decode_path(name).map_err(|_| Refusal::ESCAPE)?;
    find(&String::from_utf8_lossy(&name), overview).map_err(|error| Refusal::told(Code::NotFound, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_control::device::Level;

    #[test]
    fn commands() {
        let ms = Duration::from_millis;
        for (text, expected) in [
            ("ON\n", Command::Act(Action::Level(Level::ON))),
            ("Pulse", Command::Act(Action::Pulse)),
            (" Toggle ", Command::Toggle),
            ("input Pull-Up", Command::Input("input pull-up".into())),
            ("press", Command::Press(HELD)),
            ("press 1.5s", Command::Press(ms(1500))),
            ("press 1h", Command::Press(HELD_MAX)),
        ] {
            assert_eq!(command(text), Ok(expected), "{text}");
        }
        for text in ["", "blink", "input sideways", "press hard"] {
            assert!(command(text).is_err(), "{text}");
        }
    }
}
