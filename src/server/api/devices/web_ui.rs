//! Devices in the web UI: commands, the validation of automations, and the `devices` events of its
//! event stream.

use serde_json::{Value, json};
use solder_control::device::{
    Automation, ChangeSet, DeviceName, DeviceRegistry, KeyPart, ListedLine,
};
use solder_edge::devices::{Command, IfOffline, Subscription};

use super::{
    Api, ApiError, ApiResult, Caller, Exchange, HandlerError, HandlerResult, ReadScope,
    bad_request, client, device_json, overview, send_command, view, withdraw,
};
use crate::api::codec::text::{self, read_json, send_json};

/// The maximum number of devices in one event.
const DEVICES_MAX: usize = 200;

/// Handles a POST request. `path` is what follows `/page`.
pub(crate) async fn handle_web_ui_post(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    match path {
        "/device" => post_command(api, caller, exchange).await,
        "/automation" => check_automation(api, caller, exchange).await,
        _ => Ok(text::not_found(exchange).await?),
    }
}

/// Handles `{"board":"kitchen","name":"lamp","value":"on"}`. The value `cancel` withdraws a pending
/// command. With `"when":"back"`, an offline board executes the command when it is back online. The
/// response is sent when the command has been executed or has failed.
async fn post_command(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let request = read_json(exchange).await?;
    let [board, name, value] =
        ["board", "name", "value"].map(|part| request[part].as_str().unwrap_or_default());
    let device = parse_device(&format!("{board}/{name}"))?;
    let when = if request["when"] == "back" { IfOffline::Wait } else { IfOffline::Fail };
    let result = match value {
        "cancel" => withdraw(api, caller, &device).await,
        value => {
            let sender = client(api, caller, exchange, "the web UI");
            let command = Command::parse(value).map_err(bad_request)?;
            send_command(api, caller, &device, &command, &sender, when).await.map(drop)
        }
    };
    match result {
        // The web UI receives the new state through its event stream, as for any other device.
        Ok(()) => send_json(exchange, json!({})).await,
        Err(HandlerError::Api(error)) => {
            send_json(exchange, json!({ "error": api.explain(error).text() })).await
        }
        Err(error) => Err(error),
    }
}

/// Checks `{"output":"cellar/heater","source":"hall/temp","value":"below 20 until 21"}`, and
/// returns the value in its normal form. An automation switches `output` automatically. `source` is
/// the input or sensor that controls it, or "schedule". Nothing is stored: the web UI writes the
/// key afterwards.
async fn check_automation(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let request = read_json(exchange).await?;
    let [output, source, value] =
        ["output", "source", "value"].map(|part| request[part].as_str().unwrap_or_default());
    let output = parse_device(output)?;
    let part = KeyPart::from_automation_id(source);
    let automation = Automation::parse(&part, value).map_err(bad_request)?;
    api.authorize_put(caller, &output.key(&part), value.as_bytes()).await?;
    let is_linearizable = false;
    overview(api, caller, is_linearizable)
        .await?
        .check_automation(&output, &part, &automation)
        .map_err(bad_request)?;
    send_json(exchange, json!({ "value": automation.to_string() })).await
}

fn parse_device(name: &str) -> ApiResult<DeviceName> {
    DeviceName::parse(name).ok_or_else(|| bad_request("invalid device name"))
}

/// A server-sent event: its name and its JSON data.
type SseEvent = (&'static str, String);

/// Produces the device events for one web UI. It is idle until it is started.
#[derive(Default)]
pub(crate) struct DeviceFeed(Option<(Subscription, ReadScope)>);

impl DeviceFeed {
    /// Starts to follow the devices. Returns the events that list all of them, or a `denied` event.
    pub(crate) async fn start(&mut self, api: &Api, caller: &Caller) -> ApiResult<Vec<SseEvent>> {
        let denied = |error: ApiError| {
            ("denied", json!({ "show": "devices", "why": error.text() }).to_string())
        };
        let readable = match ReadScope::for_caller(api, caller).await {
            Ok(readable) => readable,
            Err(error) => return Ok(vec![denied(error)]),
        };
        let mut subscription = view(api)?.subscribe();
        let all = subscription.loaded().await;
        Ok(events(api, self.0.insert((subscription, readable)), &all, true))
    }

    /// Waits for a change. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> ChangeSet {
        match &mut self.0 {
            Some((subscription, _)) => subscription.changed().await,
            None => std::future::pending().await,
        }
    }

    /// Returns the events for `changed` and for all changes since.
    pub(crate) fn drain(&self, api: &Api, mut changed: ChangeSet) -> Vec<SseEvent> {
        let Some(source) = &self.0 else { return Vec::new() };
        changed.merge(source.0.take_changes());
        events(api, source, &changed, false)
    }
}

/// Encodes the changed boards and devices that the client may read. There is always at least one
/// event. `is_all` means that `changed` lists everything, so the first event replaces the web UI's
/// list.
fn events(
    api: &Api,
    (subscription, readable): &(Subscription, ReadScope),
    changed: &ChangeSet,
    is_all: bool,
) -> Vec<SseEvent> {
    let mut items: Vec<Value> = Vec::new();
    if let Some(registry) = subscription.registry() {
        let boards = changed.boards.iter().filter(|board| readable.contains(api, board));
        items.extend(boards.map(|board| lines(board, &registry)));
        let devices =
            changed.devices.iter().filter(|device| readable.contains(api, &device.to_string()));
        items.extend(devices.map(|device| device_json(device, &registry)));
    }
    let (mut rest, mut events) = (&*items, Vec::new());
    while events.is_empty() || !rest.is_empty() {
        let (part, later) = rest.split_at(rest.len().min(DEVICES_MAX));
        let data =
            json!({ "all": is_all && events.is_empty(), "more": !later.is_empty(), "items": part });
        events.push(("devices", data.to_string()));
        rest = later;
    }
    events
}

/// Lists a board's simulated GPIO lines. The web UI needs only those: it can press them, and use
/// the free ones. A line is free if nothing uses it yet.
fn lines(board: &str, registry: &DeviceRegistry) -> Value {
    let list = registry.boards().find(|(name, _)| *name == board).and_then(|(_, list)| list);
    let lines = list.map(|list| &*list.lines).unwrap_or_default();
    let simulated = lines.iter().filter(|line| line.address.starts_with("simulated:"));
    let (free, used): (Vec<_>, Vec<_>) = simulated.partition(|line| line.consumer.is_empty());
    let names =
        |lines: Vec<&ListedLine>| Vec::from_iter(lines.into_iter().map(|line| line.name.clone()));
    json!({ "board": board, "lines": { "used": names(used), "free": names(free) } })
}

#[cfg(test)]
mod tests {
    #[test]
    fn simulated_lines() {
        use solder_control::device::{BoardList, DeviceRegistry, ListedLine};
        let line = |name: &str, place: &str, user: &str| ListedLine {
            name: name.into(),
            address: place.into(),
            consumer: user.into(),
            ..ListedLine::default()
        };
        let lines = vec![
            line("GPIO5", "simulated:5", ""),
            line("GPIO6", "simulated:6", "x"),
            line("GPIO7", "pinctrl-bcm2711:7", ""),
        ];
        let mut registry = DeviceRegistry::new(None);
        registry.apply_list("hall", Some(BoardList { lines, ..BoardList::default() }));
        assert_eq!(
            lines_text("hall", &registry),
            r#"{"board":"hall","lines":{"free":["GPIO5"],"used":["GPIO6"]}}"#
        );
        assert_eq!(
            lines_text("attic", &registry),
            r#"{"board":"attic","lines":{"free":[],"used":[]}}"#
        );
    }

    fn lines_text(board: &str, registry: &solder_control::device::DeviceRegistry) -> String {
        super::lines(board, registry).to_string()
    }
}
