//! Devices in the web UI: commands, the rule editor, and the `devices` events of its event stream.

mod condition_fields;
mod rule_editor;
mod rule_fields;

use std::collections::BTreeSet;
use std::{future, mem};

use futures_lite::future::yield_now;
use serde::Serialize;
use serde_json::{Value, json};
use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::codec::text::{bad_request, read_json, send_json};
use solder_api::codec::{ApiError, ApiResult, Code, HandlerError, HandlerResult};
use solder_auth::{Need, Rights};
use solder_base::types::KeyRange;
use solder_client::internal::ErrorClass;
use solder_device_logic::controller::{ShownCause, is_failure_note, is_override_note};
use solder_device_logic::{ChangeSet, DEVICES, DeviceName, DeviceRegistry, KeyPart, PendingLevel};
use solder_device_runtime::{Command, IfOffline, Subscription};
use solder_devices::api::DeviceStatus;
use solder_devices::api::routes::{
    CommandTarget, LimitInputs, ReadScope, add_orphans, command_request, device_status, overview,
    read_ticket, send_command, view, withdraw,
};
use solder_http::Exchange;

use self::rule_editor::RuleListing;
pub(crate) use self::rule_editor::post_edit;

/// The maximum number of devices in one event.
const DEVICES_MAX: usize = 200;

/// Handles `{"board":"kitchen","name":"lamp","value":"on"}`. The value `cancel` withdraws a pending
/// command. With `"when":"back"`, an offline board executes the command when it is back online. The
/// response is sent when the command has been executed or has failed.
pub(crate) async fn post_command(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let request = read_json(exchange).await?;
    let board = text_field(&request, "board");
    let name = text_field(&request, "name");
    let value = text_field(&request, "value");
    let device = parse_device(&format!("{board}/{name}"))?;
    let when = if request["when"] == "back" { IfOffline::Wait } else { IfOffline::Fail };

    let result = if value == "cancel" {
        withdraw(api, caller, &device).await.map(|()| None)
    } else {
        let command = parse_command(api, caller, &device, value).await?;
        let mut request = command_request(api, caller, exchange, device, command, "the web UI");
        request.if_offline = when;
        request.ticket = read_ticket(api, exchange).await?;
        send_command(api, caller, &request).await.map(|reply| reply.control)
    };

    // The web UI receives the new state through its event stream, as for any other device.
    let response = match result {
        Ok(None) => json!({}),
        Ok(Some(control)) => json!({ "control": control }),
        Err(HandlerError::Api(error)) => {
            let is_overtaken = error.class() == ErrorClass::Overtaken;
            json!({ "error": api.explain(error).text(), "overtaken": is_overtaken })
        }
        Err(HandlerError::Closed) => return Err(HandlerError::Closed),
    };
    send_json(exchange, response).await
}

/// The device decides whether `0` is a level or a number. A word such as `off` needs no lookup.
async fn parse_command(
    api: &Api,
    caller: &Caller,
    device: &DeviceName,
    text: &str,
) -> ApiResult<Command> {
    if text.starts_with(char::is_alphabetic)
        && let Ok(command) = Command::parse(text)
    {
        return Ok(command);
    }

    // A command may wait for a device that is not known yet.
    let target = CommandTarget::find(api, caller, &device.to_string()).await.ok();
    Command::parse_for(text, target.as_ref().and_then(CommandTarget::state)).map_err(bad_request)
}

/// Returns a string field of a request. A missing field is empty.
fn text_field<'a>(request: &'a Value, name: &str) -> &'a str {
    request[name].as_str().unwrap_or_default()
}

fn parse_device(name: &str) -> ApiResult<DeviceName> {
    DeviceName::parse(name).ok_or_else(|| bad_request("invalid device name"))
}

/// A server-sent event: its name and its JSON data.
type SseEvent = (&'static str, String);

/// A device in a `devices` event.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DeviceItem {
    #[serde(flatten)]
    status: DeviceStatus,
    #[serde(flatten)]
    rules: RuleListing,
    /// The client may switch this device, although it may not write the device's keys.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_switchable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting: Option<PendingLevel>,
    shown: Option<Value>,
}

/// Returns what the command line also derives from a device's status.
fn shown_fields(status: &DeviceStatus) -> Option<Value> {
    let state = status.state.as_ref()?;
    let overridden = state.progress.iter().filter(|(_, rule)| is_override_note(&rule.note));
    let notes = state.progress.values().map(|rule| &rule.note);
    let failures: BTreeSet<&String> = notes.filter(|note| is_failure_note(note)).collect();
    Some(json!({
        "rounded": state.rounded(&state.state),
        "cause": ShownCause::parse(&state.by),
        "hasFailed": status.has_failed(),
        "isSilenced": status.is_silenced(),
        "overriddenRules": Vec::from_iter(overridden.map(|(source, _)| source)),
        "ruleFailures": failures,
    }))
}

/// Produces the device events for one web UI. It is idle until it is started.
#[derive(Default)]
pub(crate) struct DeviceFeed {
    source: Option<FeedSource>,
}

/// The changes of all devices, and which of those devices the client may see.
struct FeedSource {
    subscription: Subscription,
    readable: ReadScope,
    /// `None` unless the client has a token for switching devices.
    switching: Option<(Rights, LimitInputs)>,
}

impl DeviceFeed {
    /// Starts to follow the devices. Returns the events that list all of them, or a `denied` event.
    pub(crate) async fn start(&mut self, api: &Api, caller: &Caller) -> ApiResult<Vec<SseEvent>> {
        let readable = match ReadScope::for_caller(api, caller).await {
            Ok(readable) => readable,
            Err(error) => {
                let denied = json!({ "show": "devices", "why": error.text() });
                return Ok(vec![("denied", denied.to_string())]);
            }
        };

        let mut subscription = view(api)?.subscribe();
        let mut all = subscription.loaded().await;
        if let Some(registry) = subscription.registry() {
            // Include removed outputs that still have rules or a limit.
            add_orphans(&mut all, &registry);
            all.devices.extend(registry.waiting_commands().map(|(name, _)| name));
        }

        // The stream ends if a user loses a device, so that the web UI does not keep showing it.
        for device in all.devices.iter().filter(|_| caller.user().is_some()) {
            // The stream holds each distinct need, so it needs a whole board where it can.
            let range = if readable.contains(api, &device.board) {
                KeyRange::prefix(format!("{DEVICES}{}/", device.board).as_bytes())
            } else if readable.contains(api, &device.to_string()) {
                KeyRange::single(format!("{DEVICES}{device}").as_bytes())
            } else {
                continue;
            };
            api.require(caller, Need::Read(range)).await?;
        }

        let switching = match caller.access_token() {
            Some(grant) if grant.rights.switches_devices() => {
                Some((grant.rights.clone(), LimitInputs::default()))
            }
            _ => None,
        };
        let source = self.source.insert(FeedSource { subscription, readable, switching });
        source.update_limit_inputs(&mut all);

        // Encoding all rules without yielding would delay commands.
        let devices = mem::take(&mut all.devices);
        let mut items = source.items(api, &all);
        for device in devices {
            let one = ChangeSet { devices: [device].into(), ..ChangeSet::default() };
            items.extend(source.items(api, &one));
            yield_now().await;
        }

        let is_full_list = true;
        Ok(split_into_events(&items, is_full_list))
    }

    /// Waits until `drain` should be called. Cancel-safe.
    pub(crate) async fn changed(&self) {
        match &self.source {
            Some(source) => source.subscription.wait_for_changes().await,
            None => future::pending().await,
        }
    }

    /// Returns the events for all changes since the last call.
    pub(crate) fn drain(&mut self, api: &Api) -> Vec<SseEvent> {
        let Some(source) = &mut self.source else { return Vec::new() };
        let mut changed = source.subscription.take_changes();
        source.update_limit_inputs(&mut changed);

        // An empty event would reveal when a device changes that the client may not read.
        let items = source.items(api, &changed);
        if items.is_empty() {
            return Vec::new();
        }

        let is_full_list = false;
        split_into_events(&items, is_full_list)
    }
}

impl FeedSource {
    /// Adds the devices to `changed` on which a limit has begun or ceased to depend.
    fn update_limit_inputs(&mut self, changed: &mut ChangeSet) {
        let Some((_, previous)) = &mut self.switching else { return };
        let Some(registry) = self.subscription.registry() else { return };
        if !changed.has_edits && changed.boards.is_empty() {
            return;
        }

        let current = LimitInputs::find(&registry);
        for device in previous.0.keys().chain(current.0.keys()) {
            if previous.0.get(device) != current.0.get(device) {
                changed.devices.insert(device.clone());
            }
        }
        *previous = current;
    }

    /// Encodes the changed boards and devices that the client may read, each as JSON text. A
    /// `Value` would take many times as much memory.
    fn items(&self, api: &Api, changed: &ChangeSet) -> Vec<String> {
        let Some(registry) = self.subscription.registry() else { return Vec::new() };

        let mut items = Vec::new();
        for board in &changed.boards {
            if self.readable.contains(api, board) {
                items.push(simulated_lines(board, &registry).to_string());
            }
        }
        for device in &changed.devices {
            if self.readable.contains(api, &device.to_string()) {
                // A reading in a condition would not be updated. The web UI has the current value.
                let status = device_status(device, &registry, &|_| false);
                let is_switchable = self.switching.as_ref().is_some_and(|(rights, inputs)| {
                    rights.allows(&Need::Switch(KeyRange::single(device.key(&KeyPart::Set))))
                        && inputs.check(device, status.state.as_ref()).is_ok()
                });
                let item = DeviceItem {
                    rules: status.state.as_ref().map(RuleListing::new).unwrap_or_default(),
                    shown: shown_fields(&status),
                    status,
                    is_switchable,
                    waiting: registry.waiting_command(device),
                };
                items.push(json!(item).to_string());
            }
        }
        items
    }
}

/// Splits `items` into events. There is always at least one event. With `is_full_list`, the first
/// event replaces the web UI's list.
fn split_into_events(items: &[String], is_full_list: bool) -> Vec<SseEvent> {
    let mut events = Vec::new();
    let mut remaining = items;
    loop {
        let (batch, rest) = remaining.split_at(remaining.len().min(DEVICES_MAX));
        let replaces_list = is_full_list && events.is_empty();
        let has_more = !rest.is_empty();
        let batch = batch.join(",");
        let data = format!(r#"{{"all":{replaces_list},"items":[{batch}],"more":{has_more}}}"#);
        events.push(("devices", data));

        if rest.is_empty() {
            return events;
        }
        remaining = rest;
    }
}

/// Lists a board's simulated GPIO lines. The web UI needs only those: it can press them, and use
/// the free ones. A line is free if nothing uses it yet.
fn simulated_lines(board: &str, registry: &DeviceRegistry) -> Value {
    let list = registry.boards().find(|(name, _)| *name == board).and_then(|(_, list)| list);
    let lines = list.map(|list| &*list.lines).unwrap_or_default();

    let mut free = Vec::new();
    let mut used = Vec::new();
    for line in lines.iter().filter(|line| line.address.starts_with("simulated:")) {
        if line.consumer.is_empty() {
            free.push(&line.name);
        } else {
            used.push(&line.name);
        }
    }

    json!({ "board": board, "lines": { "used": used, "free": free } })
}

#[cfg(test)]
mod tests {
    use solder_device_logic::{BoardList, ListedLine};

    use super::*;

    #[test]
    fn lists_only_simulated_lines() {
        let line = |name: &str, address: &str, consumer: &str| ListedLine {
            name: name.into(),
            address: address.into(),
            consumer: consumer.into(),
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
            simulated_lines("hall", &registry).to_string(),
            r#"{"board":"hall","lines":{"free":["GPIO5"],"used":["GPIO6"]}}"#
        );
        assert_eq!(
            simulated_lines("attic", &registry).to_string(),
            r#"{"board":"attic","lines":{"free":[],"used":[]}}"#
        );
    }
}
