//! Describes `/devices`, which lists inputs, outputs and sensors, and sends commands to them.
//!
//! This file has no tests. It builds a part of `docs/openapi.json`, the OpenAPI description of the
//! HTTP API, against which the tests' HTTP client checks responses. The last argument of a builder
//! such as `string` is the description, and `object` takes the required fields first.
//!
//! A *wire* makes one device switch an output. Wires and schedules are an output's *rules* or
//! *automations*. A command can *override* them, and a *limit* keeps the output off unless its
//! conditions hold. A *momentary* output only sends pulses.

use serde_json::{Value, json};

use super::{json_success, operation};
use crate::api::openapi::builders::{
    TEXT, boolean, described, enumeration, flag, integer, list, map, multi_segment, object,
    parameter, query, schema_ref, string,
};
use crate::api::openapi::errors::{ErrorFormat, error_responses};

pub(super) fn add_paths(paths: &mut Value) {
    let list =
        device_operation("Devices_List", "Lists all devices and boards", schema_ref("DeviceList"));
    paths["/devices"] = json!({"get": list});

    let cancelled = object(&["device"], json!({"device": string("`BOARD/NAME`.")}));
    paths["/devices/{device}"] = json!({
        "parameters": [multi_segment("device", "`BOARD/NAME`, such as `kitchen/lamp`.")],
        "get": device_operation("Devices_Get", "Returns a device", schema_ref("Device")),
        "put": send_command(),
        "delete": device_operation("Devices_Cancel", "Cancels a pending command", cancelled),
    });
}

/// Describes an operation without parameters, whose result and errors are JSON.
fn device_operation(id: &str, summary: &str, result: Value) -> Value {
    operation(id, summary, json!([]), error_responses(ErrorFormat::Json), json_success(result))
}

fn send_command() -> Value {
    let summary = "Sends a command and waits until the device has executed it";
    let mut put = device_operation("Devices_Command", summary, schema_ref("CommandResult"));

    put["parameters"] = json!([
        query("command", "The command, for clients that cannot send a body."),
        query("for", "Switches the output off again after this time, such as `10min`."),
        flag("keep", "Holds the level against the output's rules until the next command."),
        parameter(
            "query",
            "when",
            enumeration(&["now", "back"], ""),
            "With `back`, an offline board executes the command when it is online again."
        ),
        query(
            "as",
            "The name to record as the cause. It is ignored if the client has a credential."
        ),
    ]);

    let commands = "`on`, `off`, `40%`, `toggle`, `pulse`, `press`, `press 2s`, `on for 10min`, \
        `off keep`, `auto` or `input pull-up`.";
    put["requestBody"] =
        json!({"description": commands, "content": {TEXT: {"schema": string("")}}});
    put
}

// The schemas of the responses.

pub(super) fn device() -> Value {
    let properties = json!({
        "kind": enumeration(&["input", "output", "sensor"], ""),
        "dims": boolean("The output has levels between off and on."),
        "momentary": boolean("The output only pulses."),
        "throttled": boolean("The device changes so often that its reports or wires are delayed."),
        "counter": boolean("The sensor counts pulses."),
        "class": string("The class in Home Assistant, such as `light` or `door`."),
        "line": string("The GPIO line or other hardware."),
        "state": string("`on`, `off`, a percentage, a sensor's number, or `unknown`."),
        "unit": string("The unit of a sensor's number."),
        "health": enumeration(
            &["healthy", "failed", "away"],
            "`away` means that the board is offline."
        ),
        "reason": string("Why the device has failed or is offline, or another problem."),
        "wanted": described(wanted_level(), "A requested level that the output does not have yet."),
        "since": string("When the state last changed, in UTC."),
        "by": string("The access token, user, wire, rule or program that changed the state."),
        "label": label(),
        "wires": map(string(""), "The wires and thresholds that switch this output, by input."),
        "schedule": string("The output's schedule."),
        "progress": map(rule_progress(), "The status of each rule."),
        "virtual": boolean("The output has no hardware."),
        "limit": string("The conditions without which the output stays off."),
        "combine": string("How the output merges its rules: `any`, `all` or `latest`."),
        "control": schema_ref("OutputControl"),
    });
    object(&["kind", "line", "state", "health"], properties)
}

fn wanted_level() -> Value {
    let properties = json!({
        "level": string(""),
        "by": string("What requested the level."),
        "why": string("Why the hardware does not have the level yet."),
        "waits": boolean("The board has not seen the command, so it can still be cancelled."),
    });
    object(&["level", "why"], properties)
}

fn label() -> Value {
    let properties = json!({
        "name": string("The display name."),
        "room": string(""),
        "picture": string("The type of device, such as `lamp` or `fan`."),
        "favourite": boolean("The web UI shows the device first."),
    });
    object(&[], properties)
}

fn rule_progress() -> Value {
    let properties = json!({
        "wants": string("The level that the automation requests."),
        "until": string("The time or sensor value of its next change."),
        "note": string("Why it cannot work, or why the output has another level."),
    });
    object(&["wants", "until", "note"], properties)
}

pub(super) fn output_control() -> Value {
    let priorities = ["safety", "limit", "override", "rules", "command"];
    let row = json!({
        "priority": enumeration(&priorities, ""),
        "level": string("The level that this priority wants, if any."),
        "reason": string(""),
        "until": string("The event that ends this row, such as `the next command`."),
        "until_time": string("When this row ends at the latest, in RFC 3339 format."),
    });
    let condition = json!({
        "condition": string(""),
        "holds": boolean("The condition is true. Missing if that is unknown."),
    });
    let properties = json!({
        "level": string("The decided level. The hardware may not have it yet."),
        "decided_by": enumeration(&priorities, "The priority that decides."),
        "rows": list(object(&["priority"], row), "What each priority wants."),
        "limit": string("The limit that the board enforces and has saved."),
        "limits": list(object(&["condition"], condition), "The conditions of the limit."),
        "blocked": string("Why the output needs a person before it can come on."),
        "needs_clock": boolean("A time window is waiting for the board's clock to be set."),
    });
    object(&["decided_by"], properties)
}

pub(super) fn device_list() -> Value {
    let line = json!({
        "name": string("For example `GPIO17`."),
        "place": string("The chip's label and the offset, such as `pinctrl-bcm2711:17`."),
        "direction": string(""),
        "user": string("The program that holds the line. Empty if the line is free."),
    });
    let board = json!({
        "host": string("The board's hostname, if the host was renamed."),
        "lines": list(object(&["name", "place", "direction", "user"], line), "The GPIO lines."),
        "protocol": integer("The version of the board's device protocol."),
        "located": boolean("The board has the setting `location`."),
        "sensors": list(string(""), "The sensors that the board's kernel provides."),
    });
    let orphan = json!({
        "output": string("`BOARD/NAME`."),
        "source": string("The input of a wire, `schedule` or `limit`."),
        "value": string(""),
    });
    let properties = json!({
        "protocol": integer("The version of the responding board's device protocol."),
        "orphans": list(
            object(&["output", "source", "value"], orphan),
            "The rules and limits of removed outputs."
        ),
        "devices": map(schema_ref("Device"), "The devices by `BOARD/NAME`."),
        "boards": map(object(&["lines", "protocol"], board), "The boards by name."),
        "notes": notes(),
    });
    object(&["devices", "boards"], properties)
}

pub(super) fn command_result() -> Value {
    let properties = json!({
        "device": string("`BOARD/NAME`."),
        "state": string("The state after the command."),
        "shared": boolean(
            "The cluster has the new state. Otherwise only the device's board has it."
        ),
        "quorum": boolean("The responding board receives the cluster's changes."),
        "pulsed": boolean("The output is momentary, and the command triggered it."),
        "control": schema_ref("OutputControl"),
        "notes": notes(),
    });
    object(&["device", "state", "shared", "quorum", "pulsed", "notes"], properties)
}

fn notes() -> Value {
    list(
        string(""),
        "Warnings about wires and access tokens that refer to a missing board or device.",
    )
}
