//! The device API: everything that needs this board's device subsystem. Builds without the `gpio` feature use
//! `no_devices` instead. The permissions for device keys are in `key_rules`.
//!
//! ```text
//!   rest      /devices                              --.
//!   web_ui    /page/device, and the event stream    --+--> send_command --> View::command
//!   (here)    PUT /kv/.. without a quorum           --'
//!   history   /page/past
//!   metrics   the device metrics of /metrics
//! ```

mod history;
mod metrics;
mod rest;
#[cfg(feature = "page")]
mod web_ui;

use std::time::Duration;

use serde_json::{Value, json};
use solder_base::{
    input,
    types::{Bytes, KeyRange},
};
use solder_control::device::{Action, BoardOverview, DEVICES, DeviceName, House, Overview, Part};
pub(super) use solder_edge::devices::View;
use solder_edge::devices::{Client, Command, Done, Failure, When, dangling};
use solder_node::auth::Need;

#[cfg(feature = "page")]
pub(super) use self::web_ui::{Feed, handle_page_post};
pub(super) use self::{history::handle_history, metrics::write_metrics, rest::handle};
use super::{
    Api,
    forms::{Code, Fault, HandlerResult, Refusal},
    key_rules::client_name,
    rest::wrong,
    rights::Caller,
};
use crate::http::Exchange;

/// The maximum number of notes about dangling references.
const NOTES_MAX: usize = 20;

/// How long `press` holds a button by default.
const HELD: Duration = Duration::from_millis(200);
const HELD_MAX: Duration = Duration::from_secs(60);

impl Api {
    /// Lets clients see and command devices.
    pub fn with_devices(self, devices: View) -> Api {
        self.with(|shared| shared.devices = Some(devices))
    }
}

/// Withdraws a command that the device's board has not seen yet.
async fn withdraw(api: &Api, caller: &Caller, device: &DeviceName) -> HandlerResult {
    api.require(caller, Need::Delete(KeyRange::single(device.key(&Part::Set)))).await?;
    match view(api)?.cancel(device).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Refusal::told(Code::NotFound, format!("no command waits for {device}")).into()),
        Err(failure) => Err(refusal(device, failure).into()),
    }
}

/// Sends a command to a device and waits for the result. Every route that commands a device calls this function.
async fn send_command(
    api: &Api,
    caller: &Caller,
    device: &DeviceName,
    command: &Command,
    by: &Client,
    when: When,
) -> HandlerResult<Done> {
    let part = if matches!(command, Command::Press(_)) { Part::Press } else { Part::Set };
    api.require(caller, Need::Write(KeyRange::single(device.key(&part)))).await?;
    view(api)?.command(device, command, by, when).await.map_err(|failure| refusal(device, failure).into())
}

fn refusal(device: &DeviceName, failure: Failure) -> Refusal {
    match failure {
        Failure::Device(why) => Refusal::told(Code::FailedPrecondition, format!("{device}: {why}")),
        Failure::Away(why) | Failure::Unknown(why) => {
            Refusal::told(Code::DeadlineExceeded, format!("{device}: {why}"))
        }
        Failure::Cluster(error) => error.into(),
    }
}

/// Describes the client of a request to the device layer. `open` is the name for a client without a credential.
fn client(api: &Api, caller: &Caller, exchange: &Exchange<'_>, open: &str) -> Client {
    let is_here = matches!(caller, Caller::Open) && exchange.peer().is_loopback();
    Client { name: client_name(api, caller, open), is_here }
}

fn view(api: &Api) -> Result<&View, Refusal> {
    api.devices.as_ref().ok_or_else(|| Refusal::told(Code::Unimplemented, "this server has no devices"))
}

/// Parses a device command. The error is a message with an example.
fn parse_command(text: &str) -> Result<Command, String> {
    let bare = input::bare(text).to_ascii_lowercase();
    Ok(match bare.split_once(' ').unwrap_or((&bare, "")) {
        ("toggle", "") => Command::Toggle,
        ("input", "" | "none" | "pull-up" | "pull-down") => Command::Input(bare),
        ("press", "") => Command::Press(HELD),
        ("press", time) => Command::Press(input::duration(time, input::SECOND)?.min(HELD_MAX)),
        _ => Command::Act(Action::parse(text)?),
    })
}

/// Executes a put as a command if `key` is the `set` key of one of this board's outputs, and this board is cut off from
/// the cluster and cannot write the key. Returns false for any other put.
pub(crate) async fn put_without_quorum(
    api: &Api,
    caller: &Caller,
    key: &[u8],
    value: &[u8],
    exchange: &mut Exchange<'_>,
) -> HandlerResult<bool> {
    let Some((device, Part::Set)) = DeviceName::of_key(key) else { return Ok(false) };
    let has_outputs = api.devices.as_ref().and_then(View::own).is_some();
    if !has_outputs || api.member.health().is_current() || device.board != api.member.name() {
        return Ok(false);
    }
    let command = Command::Act(Action::parse(&String::from_utf8_lossy(value)).map_err(wrong)?);
    let by = client(api, caller, exchange, "a client");
    send_command(api, caller, &device, &command, &by, When::Now).await?;
    Ok(true)
}

/// Returns the devices that the client may read, for `/page/overview`. Returns null if there are none for this client.
pub(super) async fn list_json(api: &Api, caller: &Caller) -> Value {
    let (Ok(view), Ok(readable)) = (view(api), Readable::of(api, caller).await) else { return Value::Null };
    let mut follower = view.follow();
    let all = follower.loaded().await;
    let Some(house) = follower.house() else { return Value::Null };
    let devices = all.devices.iter().filter(|device| readable.has(api, &device.to_string()));
    devices.map(|device| device_json(device, &house)).collect()
}

/// Encodes a device. The field `device` is its `State`, or null if the device was removed.
fn device_json(name: &DeviceName, house: &House) -> Value {
    let state = house.state(name);
    let broken = state.as_ref().and_then(|state| house.broken_automation(state));
    json!({ "board": name.board, "name": name.name, "device": state, "broken": broken })
}

/// Returns the devices that the client may read. With `is_newest`, the result includes every acknowledged change.
async fn overview(api: &Api, caller: &Caller, is_newest: bool) -> HandlerResult<Overview> {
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
enum Readable {
    All,
    /// The devices whose keys start with this prefix.
    Below(Bytes),
    /// The devices that this user's roles permit.
    Of(String),
}

impl Readable {
    /// Fails if the client may not read any device.
    async fn of(api: &Api, caller: &Caller) -> Result<Readable, Refusal> {
        let all = KeyRange::prefix(DEVICES.as_bytes());
        match caller {
            Caller::Access(granted) if granted.rights.prefix.starts_with(DEVICES.as_bytes()) => {
                Ok(Readable::Below(granted.rights.prefix.clone()))
            }
            Caller::User(user) if api.member.auth().users().reads_some(&user.login.user, &all) => {
                api.require(caller, Need::Known).await?;
                Ok(Readable::Of(user.login.user.clone()))
            }
            _ => api.require(caller, Need::Read(all)).await.map(|()| Readable::All),
        }
    }

    /// `name`: `kitchen/lamp`, or `kitchen` for the list of that board.
    fn has(&self, api: &Api, name: &str) -> bool {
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
            Readable::Of(user) => api.member.auth().users().permits(user, &range, false),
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
        api.member.auth().access_prefixes().into_iter().map(|(name, prefix)| (name, text(&prefix))).collect();
    notes.extend(dangling::accesses(accesses.iter().map(|(name, prefix)| (&**name, &**prefix)), &boards));
    notes.truncate(NOTES_MAX);
    notes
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
            assert_eq!(parse_command(text), Ok(expected), "{text}");
        }
        for text in ["", "blink", "input sideways", "press hard"] {
            assert!(parse_command(text).is_err(), "{text}");
        }
    }
}
