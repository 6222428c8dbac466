//! Builds the part of `docs/openapi.json` that describes `/devices`. These routes list a board's
//! inputs, outputs and sensors, and send commands to them.
//!
//! A *wire* makes one device switch an output. Named rules, wires and schedules are an output's
//! *automations*.

use serde_json::{Value, json};

use super::operation::Operation;
use crate::project::openapi::builders::{
    Annotate as _, JSON, array_of, boolean, header_parameter, integer, map_of, object,
    path_parameter_with_slashes, query_flag, query_parameter, response, schema_ref, string,
    string_enum,
};
use crate::project::openapi::errors::{ErrorFormat, error_responses};

pub(super) fn add_paths(paths: &mut Value) {
    paths["/devices"] = json!({"get": list_devices(), "post": issue_ticket()});

    let device = path_parameter_with_slashes("device").doc("`BOARD/NAME`, such as `kitchen/lamp`.");
    paths["/devices/{device}"] = json!({
        "parameters": [device],
        "get": get_device(),
        "put": send_command(),
        "delete": cancel_command(),
    });
}

fn operation_with_json_errors(id: &str, summary: &str) -> Operation {
    Operation::with_errors(id, summary, error_responses(ErrorFormat::Json))
}

fn list_devices() -> Value {
    let local = query_flag("local")
        .doc("Lists only this board, without labels. This works while the store is unavailable.");
    let start = "The stream starts with `reset`, a `put` for each device, and `synced`. On \
        `reset`, forget all devices.";

    operation_with_json_errors(
        "Devices_List",
        "Lists all devices and boards, or watches the devices",
    )
    .parameters([local].into_iter().chain(watch_parameters()))
    .response(200, json_or_events(schema_ref("DeviceList"), start))
    .build()
}

fn get_device() -> Value {
    let start = "The stream starts with a `put`, or with a `delete` if the device does not exist.";

    operation_with_json_errors("Devices_Get", "Returns or watches a device")
        .parameters(watch_parameters())
        .response(200, json_or_events(schema_ref("Device"), start))
        .build()
}

fn watch_parameters() -> [Value; 2] {
    [
        query_flag("watch")
            .doc("Streams the current state and then every change as server-sent events."),
        query_flag("now")
            .doc("Has no effect, because a watch always starts with the current state."),
    ]
}

/// The successful response to a GET. `start` describes the first events of a watch.
fn json_or_events(schema: Value, start: &str) -> Value {
    let events = format!(
        "The data of the event `put` is a `Device`. The data of `delete` has only the field \
            `device`. {start}"
    );
    let mut success = response("Success. With `watch`, a stream of events.", JSON, schema);
    success["content"]["text/event-stream"] = json!({"schema": string().doc(&events)});
    success
}

fn send_command() -> Value {
    let summary = "Sends a command and waits until the device has executed it";
    let parameters = [
        query_parameter("command", string())
            .doc("The command, for clients that cannot send a body."),
        query_parameter("for", string())
            .doc("Switches the output off again after this time, such as `10min`."),
        query_flag("keep")
            .doc("Holds the level against the output's rules until the next command."),
        query_parameter("when", string_enum(&["now", "back"]))
            .doc("With `back`, an offline board executes the command when it is online again."),
        query_parameter("as", string())
            .doc("The name to record as the cause. It is ignored if the client has a credential."),
        header_parameter("Solder-Ticket")
            .doc("Rejects the command if the device has had another since this ticket."),
    ];
    let commands = "`on`, `off`, `40%`, `toggle`, `pulse`, `press`, `press 2s`, `on for 10min`, \
        `off keep`, `auto` or `input pull-up`. A virtual number takes a number such as `21.5`, \
        optionally with its own unit.";

    operation_with_json_errors("Devices_Command", summary)
        .parameters(parameters)
        .text_request_body(commands)
        .returns_json(schema_ref("CommandResult"))
        .build()
}

fn issue_ticket() -> Value {
    let mut flag = query_flag("ticket").doc("Must be true.");
    flag["required"] = json!(true);
    flag["schema"]["default"] = json!(true);

    let properties =
        json!({"ticket": string().doc("For the header `Solder-Ticket` of a command.")});
    let summary = "Returns a ticket, which keeps a delayed command from undoing a later one";
    let waited = header_parameter("Solder-Waited").doc(
        "How many milliseconds the command has already waited. The ticket is that much older.",
    );
    operation_with_json_errors("Devices_Ticket", summary)
        .parameters([flag, waited])
        .returns_json(object(properties).required(&["ticket"]))
        .build()
}

fn cancel_command() -> Value {
    let properties = json!({"device": string().doc("`BOARD/NAME`.")});
    operation_with_json_errors("Devices_Cancel", "Cancels a pending command")
        .returns_json(object(properties).required(&["device"]))
        .build()
}

// The schemas of the responses.

pub(super) fn device_schema() -> Value {
    let properties = json!({
        "device": string().doc("`BOARD/NAME`. A list has it as the key instead."),
        "kind": string_enum(&["input", "output", "sensor"]),
        "dims": boolean().doc("The output has levels between off and on."),
        "momentary": boolean().doc("The output only pulses."),
        "longest_on_ms": integer().doc("The setting `longest-on` of an output."),
        "interlock": string().doc("The setting `interlock` of an output."),
        "awaits_value": boolean().doc(
            "The device is unknown, but its `max-age` has not passed yet, as after a restart. \
             Its `health` is `failed`."
        ),
        "unsubscribed": boolean()
            .doc("The device is unknown, and its board is not subscribed to its MQTT topic."),
        "outlives_sender": boolean().doc(
            "The switch reads an MQTT topic without `availability` or `max-age`, so it keeps its \
             state after its sender has died. The same holds for a virtual switch whose rules read \
             it. A limit that reads either of them trips."
        ),
        "throttled": boolean()
            .doc("The device changes so often that its reports or wires are delayed."),
        "counter": boolean().doc("The sensor counts pulses."),
        "class": string().doc("The class in Home Assistant, such as `light` or `door`."),
        "line": string().doc("The GPIO line or other hardware."),
        "state": string().doc("`on`, `off`, a percentage, a sensor's number, or `unknown`."),
        "unit": string().doc("The unit of a sensor's number."),
        "health": string_enum(&["healthy", "failed", "away"])
            .doc("`away` means that the board is offline."),
        "reason": string().doc("Why the device has failed or is offline, or another problem."),
        "wanted": wanted_level_schema().doc("A requested level that the output does not have yet."),
        "since": string().doc("When the state last changed, in UTC."),
        "by": string().doc("The access token, user, wire, rule or program that changed the state."),
        "label": label_schema(),
        "rules": map_of(string()).doc("The named rules of this output, by name."),
        "wires": map_of(string())
            .doc("The wires and thresholds that switch this output, by input."),
        "schedule": string().doc("The output's schedule."),
        "progress": map_of(rule_progress_schema())
            .doc("The status of each automation, by `rule NAME`, `schedule` or the input of a wire."),
        "virtual": boolean().doc("The device is a switch or a number without hardware."),
        "number": number_schema().doc("The device is a virtual number. Its `kind` is `sensor`."),
        "active_low": boolean().doc("The state `on` is a low voltage."),
        "alert": boolean().doc("The virtual switch raises an alert while it is on."),
        "limit": string().doc("The conditions without which the output stays off."),
        "combine": string().doc("How the output merges its rules: `any`, `all` or `latest`."),
        "control": schema_ref("OutputControl"),
    });
    object(properties).required(&["kind", "line", "state", "health"])
}

fn number_schema() -> Value {
    let number = || json!({"type": "number"});
    let properties = json!({
        "min": number(),
        "max": number(),
        "step": number().doc("The increment in user interfaces. Commands need not follow it."),
        "gap": number().doc("The hysteresis of a condition that compares with this number."),
        "max_age_ms": integer().doc("The value becomes unknown this long after it was set."),
    });
    object(properties).required(&["min", "max", "step", "gap"])
}

fn wanted_level_schema() -> Value {
    let properties = json!({
        "level": string(),
        "by": string().doc("What requested the level."),
        "why": string().doc("Why the hardware does not have the level yet."),
        "waits": boolean().doc("The board has not seen the command, so it can still be cancelled."),
    });
    object(properties).required(&["level", "why"])
}

fn label_schema() -> Value {
    let properties = json!({
        "name": string().doc("The display name."),
        "room": string(),
        "picture": string().doc("The type of device, such as `lamp` or `fan`."),
        "favourite": boolean().doc("The web UI shows the device first."),
    });
    object(properties)
}

fn rule_progress_schema() -> Value {
    let properties = json!({
        "wants": string().doc("The level that the automation requests."),
        "until": string().doc("The time or sensor value of its next change."),
        "note": string().doc("Why it cannot work, or why the output has another level."),
    });
    object(properties).required(&["wants", "until", "note"])
}

/// Why an output has its level. Five sources can request a level, and the one with the highest
/// priority decides. A *limit* keeps the output off unless its conditions hold.
pub(super) fn output_control_schema() -> Value {
    let priorities = ["safety", "limit", "override", "rules", "command"];
    let row = json!({
        "priority": string_enum(&priorities),
        "level": string().doc("The level that this priority wants, if any."),
        "reason": string(),
        "until": string().doc("The event that ends this row, such as `the next command`."),
        "until_time": string().doc("When this row ends at the latest, in RFC 3339 format."),
        "keep": boolean().doc("The override is a command with `keep`."),
        "off_for_s": integer().doc("The override is `off for` this many seconds."),
        "then": string().doc("What follows `off` with a duration, such as `on` or `stays off`."),
    });
    let condition = json!({
        "condition": string(),
        "holds": boolean().doc("The condition is true. Missing if that is unknown."),
    });
    let properties = json!({
        "level": string().doc("The decided level. The hardware may not have it yet."),
        "decided_by": string_enum(&priorities).doc("The priority that decides."),
        "rows": array_of(object(row).required(&["priority"])).doc("What each priority wants."),
        "limit": string().doc("The limit that the board enforces and has saved."),
        "limits": array_of(object(condition).required(&["condition"]))
            .doc("The conditions of the limit."),
        "blocked": string().doc("Why the output needs a person before it can come on."),
        "needs_clock": boolean().doc("A time window is waiting for the board's clock to be set."),
        "provisional": boolean()
            .doc("The rules want `off` only because a condition's `for` has begun again."),
        "longest_on_ms": integer().doc("The setting `longest-on`, if it ends a timed command early."),
    });
    object(properties).required(&["decided_by"])
}

pub(super) fn device_list_schema() -> Value {
    let line = json!({
        "name": string().doc("For example `GPIO17`."),
        "place": string().doc("The chip's label and the offset, such as `pinctrl-bcm2711:17`."),
        "aliases": array_of(string()).doc("The line's other names and addresses."),
        "direction": string(),
        "peripheral": boolean().doc("A UART, a bus or another peripheral may use the line."),
        "user": string().doc("The program that holds the line. Empty if the line is free."),
    });
    let board = json!({
        "host": string().doc("The board's hostname, if the host was renamed."),
        "lines": array_of(object(line).required(&["name", "place", "direction", "user"]))
            .doc("The GPIO lines."),
        "protocol": integer().doc("The version of the board's device protocol."),
        "located": boolean().doc("The board has the setting `location`."),
        "sensors": array_of(string()).doc("The sensors that the board's kernel provides."),
    });
    // An orphan is a rule or limit whose output no longer exists.
    let orphan = json!({
        "output": string().doc("`BOARD/NAME`."),
        "source": string().doc("`rule NAME`, the input of a wire, `schedule` or `limit`."),
        "value": string(),
    });
    let properties = json!({
        "orphans": array_of(object(orphan).required(&["output", "source", "value"]))
            .doc("The rules and limits of removed outputs."),
        "waiting": map_of(wanted_level_schema())
            .doc("The waiting commands by `BOARD/NAME`. The device may not exist."),
        "devices": map_of(schema_ref("Device")).doc("The devices by `BOARD/NAME`."),
        "boards": map_of(object(board).required(&["lines", "protocol"])).doc("The boards by name."),
        "notes": notes_schema(),
    });
    object(properties).required(&["devices", "boards"])
}

pub(super) fn command_result_schema() -> Value {
    let properties = json!({
        "device": string().doc("`BOARD/NAME`."),
        "state": string().doc("The state after the command."),
        "unit": string().doc("The unit of a virtual number."),
        "shared": boolean()
            .doc("The cluster has the new state. Otherwise only the device's board has it."),
        "quorum": boolean().doc("The responding board receives the cluster's changes."),
        "pending": boolean().doc("The command is stored until the device's board is back."),
        "pulsed": boolean().doc("The output is momentary, and the command triggered it."),
        "control": schema_ref("OutputControl"),
        "notes": notes_schema(),
    });
    object(properties).required(&["device", "state", "shared", "quorum", "pulsed", "notes"])
}

fn notes_schema() -> Value {
    array_of(string())
        .doc("Warnings about wires and access tokens that refer to a missing board or device.")
}
