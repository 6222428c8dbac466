//! The OpenAPI description of the routes outside `/v3/`.

use serde_json::{Value, json};

use super::document::{
    ErrorFormat, JSON, TEXT, base64, described, error_responses, response, schema, text_errors,
    text_response,
};

const BINARY: &str = "application/octet-stream";

pub(super) fn paths() -> Value {
    let mut paths = json!({
        "/kv/{key}": {
            "parameters": [multi_segment("key", "The key, percent-encoded. Solder does not normalize it.")],
            "get": get_key(), "put": put_key(), "delete": delete_key(),
        },
    });
    add_devices(&mut paths);
    add_services(&mut paths);
    add_drains(&mut paths);
    add_singletons(&mut paths);
    add_prometheus(&mut paths);
    add_self(&mut paths);
    for (path, item) in paths.as_object_mut().expect("an object") {
        if let Some(get) = item.get("get") {
            item["head"] = head_of(get);
        }
        // Some clients cannot send PUT. `/kv/` rejects POST, because `curl -d` sends it by
        // accident.
        if let Some(put) = item.get("put").filter(|_| !path.starts_with("/kv/")) {
            item["post"] = variant_of(put, "Post", "The same as PUT.");
        }
    }
    add_monitoring(&mut paths);
    paths
}

/// `id` is the tag and the name, such as `Keys_Get`. `responses` are added to `errors`.
fn operation(
    id: &str,
    summary: &str,
    parameters: Value,
    mut errors: Value,
    responses: Value,
) -> Value {
    for (status, response) in responses.as_object().expect("an object") {
        errors[status] = response.clone();
    }
    let tag = id.split('_').next();
    json!({"operationId": id, "tags": [tag], "summary": summary, "parameters": parameters, "responses": errors})
}

fn text_operation(id: &str, summary: &str, parameters: Value, responses: Value) -> Value {
    operation(id, summary, parameters, error_responses(ErrorFormat::Text), responses)
}

fn variant_of(operation: &Value, suffix: &str, description: &str) -> Value {
    let mut variant = described(operation.clone(), description);
    variant["operationId"] =
        format!("{}_{suffix}", operation["operationId"].as_str().expect("an ID")).into();
    variant
}

fn head_of(get: &Value) -> Value {
    variant_of(get, "Head", "The same as GET, but the response has no body.")
}

fn parameter(location: &str, name: &str, schema: Value, description: &str) -> Value {
    json!({"name": name, "in": location, "schema": schema, "description": description})
}

fn query(name: &str, description: &str) -> Value {
    parameter("query", name, string(""), description)
}

/// A boolean parameter that is also true without a value, as in `?prefix`.
fn flag(name: &str, description: &str) -> Value {
    let mut flag = parameter("query", name, boolean(""), description);
    flag["allowEmptyValue"] = true.into();
    flag
}

fn header(name: &str, description: &str) -> Value {
    parameter("header", name, string(""), description)
}

fn segment(name: &str, description: &str) -> Value {
    let mut segment = parameter("path", name, string(""), description);
    segment["required"] = true.into();
    segment
}

fn multi_segment(name: &str, description: &str) -> Value {
    let mut segment = segment(name, description);
    segment["x-multi-segment"] = true.into();
    segment
}

fn string(description: &str) -> Value {
    described(json!({"type": "string"}), description)
}

fn nullable_string(description: &str) -> Value {
    described(json!({"anyOf": [string(""), {"type": "null"}]}), description)
}

fn boolean(description: &str) -> Value {
    described(json!({"type": "boolean"}), description)
}

fn integer(description: &str) -> Value {
    described(json!({"type": "integer", "format": "int64"}), description)
}

fn one_of(names: &[&str], description: &str) -> Value {
    described(json!({"type": "string", "enum": names}), description)
}

fn list(item: Value, description: &str) -> Value {
    described(json!({"type": "array", "items": item}), description)
}

fn map(value: Value, description: &str) -> Value {
    described(json!({"type": "object", "additionalProperties": value}), description)
}

fn object(required: &[&str], properties: Value) -> Value {
    json!({"type": "object", "required": required, "properties": properties})
}

fn etag(is_required: bool) -> Value {
    let description = "The revision of the key's last change, in double quotes.";
    json!({"ETag": {"description": description, "required": is_required, "schema": string("")}})
}

fn get_key() -> Value {
    let parameters = json!([
        flag("prefix", "Selects all keys that start with `key`."),
        flag("watch", "Streams changes as server-sent events."),
        parameter("query", "rev", integer(""), "With `watch`: the first revision to report."),
        header(
            "Last-Event-ID",
            "With `watch`: resumes after this revision. It takes precedence over `rev`."
        ),
        header(
            "If-None-Match",
            "For a single value: returns 304 if the key has one of these entity tags."
        ),
    ]);
    let events = "The events `put` and `delete` have a `KeyLine` as their data. The last event of a revision has the \
        revision as its ID. The event `compacted` ends the stream, and its data has the oldest available revision in `rev`.";
    let responses = json!({
        "200": {
            "description": "The value. With `prefix`, one line of JSON for each key. With `watch`, a stream of events.",
            "headers": etag(false),
            "content": {
                BINARY: {},
                "application/x-ndjson": {"schema": schema("KeyLine"), "x-stream": "lines"},
                "text/event-stream": {"schema": string(events)},
            },
        },
        "304": {"description": "The key has not changed.", "headers": etag(true)},
    });
    text_operation("Keys_Get", "Reads, lists or watches keys", parameters, responses)
}

fn with_preconditions(parameter: Value) -> Value {
    json!([
        parameter,
        header(
            "If-Match",
            "Requires that the key has one of these entity tags, such as `\"7\"`. `*` requires that it exists."
        ),
        header(
            "If-None-Match",
            "`*` requires that the key does not exist. Do not combine it with `If-Match`."
        ),
    ])
}

fn precondition_failed() -> Value {
    text_response("The key does not meet the condition of `If-Match` or `If-None-Match`.")
}

fn put_key() -> Value {
    let ttl = query(
        "ttl",
        "Deletes the key after this time, such as `10s` or `5min`. A plain number is in seconds.",
    );
    let responses = json!({
        "200": {"description": "The value is stored.", "headers": etag(true)},
        "202": text_response("There is no quorum, but the key commands an output of this board, which has executed the command."),
        "412": precondition_failed(),
    });
    let mut put = text_operation("Keys_Put", "Stores a value", with_preconditions(ttl), responses);
    put["requestBody"] =
        json!({"description": "The value. The content type is ignored.", "content": {BINARY: {}}});
    put
}

fn delete_key() -> Value {
    let prefix = flag("prefix", "Deletes all keys that start with `key`.");
    let count = object(&["deleted"], json!({"deleted": integer("The number of deleted keys.")}));
    let mut deleted = response("Deleted. The response has a body only with `prefix`.", JSON, count);
    deleted["x-optional-body"] = true.into();
    let responses = json!({"200": deleted, "412": precondition_failed()});
    text_operation(
        "Keys_Delete",
        "Deletes a key or a prefix",
        with_preconditions(prefix),
        responses,
    )
}

fn add_devices(paths: &mut Value) {
    let device_operation = |id, summary, parameters, body| {
        let success = json!({"200": response("Success.", JSON, body)});
        operation(id, summary, parameters, error_responses(ErrorFormat::Json), success)
    };
    let commands = "`on`, `off`, `40%`, `toggle`, `pulse`, `press`, `press 2s`, `on for 10min`, `off keep`, `auto` or `input pull-up`.";
    let parameters = json!([
        query("command", "The command, for clients that cannot send a body."),
        query("for", "Switches the output off again after this time, such as `10min`."),
        flag("keep", "Holds the level against the output's rules until the next command."),
        parameter(
            "query",
            "when",
            one_of(&["now", "back"], ""),
            "With `back`, an offline board executes the command when it is online again."
        ),
        query(
            "as",
            "The name to record as the cause. It is ignored if the client has a credential."
        ),
    ]);
    let summary = "Sends a command and waits until the device has executed it";
    let mut put = device_operation("Devices_Command", summary, parameters, schema("CommandResult"));
    put["requestBody"] =
        json!({"description": commands, "content": {TEXT: {"schema": string("")}}});
    let cancelled = object(&["device"], json!({"device": string("`BOARD/NAME`.")}));
    paths["/devices"] = json!({
        "get": device_operation("Devices_List", "Lists all devices and boards", json!([]), schema("DeviceList")),
    });
    paths["/devices/{device}"] = json!({
        "parameters": [multi_segment("device", "`BOARD/NAME`, such as `kitchen/lamp`.")],
        "get": device_operation("Devices_Get", "Returns a device", json!([]), schema("Device")),
        "put": put,
        "delete": device_operation("Devices_Cancel", "Cancels a pending command", json!([]), cancelled),
    });
}

fn found(body: Value) -> Value {
    json!({"200": response("Success.", JSON, body)})
}

fn done() -> Value {
    json!({"200": text_response("A confirmation.")})
}

fn tag_filter() -> Value {
    let description = "Lists only instances that have all of these tags, ignoring ASCII case.";
    parameter("query", "tag", list(string(""), ""), description)
}

fn with_reason(mut operation: Value) -> Value {
    operation["requestBody"] =
        json!({"description": "The reason.", "content": {TEXT: {"schema": string("")}}});
    operation
}

fn add_services(paths: &mut Value) {
    let name = json!([segment("name", "The service's name.")]);
    let instances = map(
        schema("ServiceInstance"),
        "The instances by `BOARD`, or by `BOARD/ID` if they have their own ID.",
    );
    let services = map(instances.clone(), "The services by lower-case name.");
    let id = query("id", "The instance's ID. The default is the service's name.");
    let filters =
        json!([tag_filter(), flag("healthy", "Lists only the instances that clients should use.")]);

    let definition = service_definition();
    let fields = definition["properties"].as_object().expect("an object");
    let parameters = fields
        .iter()
        .map(|(name, field)| query(name, field["description"].as_str().expect("a text")));
    let mut register = text_operation(
        "Services_Register",
        "Registers a service on this board",
        parameters.collect(),
        done(),
    );
    register["requestBody"] = json!({
        "description": "Each setting may be in the body or in the query. In a form or query, separate list items with commas.",
        "content": {
            JSON: {"schema": schema("ServiceDefinition")},
            "application/x-www-form-urlencoded": {"schema": schema("ServiceDefinition")},
        },
    });
    let temporary = json!([id, flag("temporary", "Removes the service only if it is temporary.")]);
    let fail =
        text_operation("Services_Fail", "Reports that a service is unhealthy", json!([id]), done());

    paths["/services"] = json!({"get": text_operation("Services_List", "Lists all services", filters.clone(), found(services))});
    paths["/services/{name}"] = json!({
        "parameters": name,
        "get": text_operation("Services_Get", "Lists the instances of a service", filters, found(instances)),
        "put": register,
        "delete": text_operation("Services_Remove", "Removes a service from this board", temporary, done()),
    });
    paths["/services/{name}/pass"] = json!({
        "parameters": name,
        "put": text_operation("Services_Pass", "Reports that a service is healthy", json!([id]), done()),
    });
    paths["/services/{name}/fail"] = json!({"parameters": name, "put": with_reason(fail)});
}

fn add_drains(paths: &mut Value) {
    let name = json!([segment("name", "The service's name.")]);
    let target = json!([
        query("board", "The instance's board. The default is this board."),
        query("id", "The instance's ID. The default is all of the service's instances there."),
    ]);
    let drain = text_operation("Services_Drain", "Drains instances", target.clone(), done());
    let undrain = text_operation("Services_Undrain", "Ends the drain of instances", target, done());
    paths["/services/{name}/drain"] = json!({"parameters": name, "put": with_reason(drain)});
    paths["/services/{name}/undrain"] = json!({"parameters": name, "put": undrain});

    let drain = text_operation("Services_DrainBoard", "Drains a whole board", json!([]), done());
    let undrain =
        text_operation("Services_UndrainBoard", "Ends the drain of a board", json!([]), done());
    paths["/drains/{board}"] = json!({
        "parameters": [segment("board", "The board's name.")],
        "put": with_reason(drain),
        "delete": undrain,
    });

    let properties = json!({
        "board": string(""),
        "id": nullable_string("The instance's ID, or null for the whole board."),
        "reason": string(""),
    });
    let drains = list(object(&["board", "id", "reason"], properties), "");
    let get = text_operation("Services_Drains", "Lists all drains", json!([]), found(drains));
    paths["/drains"] = json!({"get": get});
}

fn add_singletons(paths: &mut Value) {
    let properties = json!({
        "unit": string("The systemd unit."),
        "holder": nullable_string("The board that holds the lock, if it is known."),
        "is_running": boolean(""),
        "boards": map(string(""), "The boards that can run the unit, with their last errors."),
    });
    let singletons = list(object(&["unit", "is_running"], properties), "");
    let get =
        text_operation("Services_Singletons", "Lists all singletons", json!([]), found(singletons));
    paths["/singletons"] = json!({"get": get});
}

fn add_prometheus(paths: &mut Value) {
    let properties = json!({"targets": list(string(""), ""), "labels": map(string(""), "")});
    let groups = list(object(&["targets", "labels"], properties), "Targets for `http_sd_configs`.");
    let get = |id, summary, parameters| json!({"get": text_operation(id, summary, parameters, found(groups.clone()))});

    paths["/prometheus/boards"] = get("Prometheus_Boards", "Lists all boards", json!([]));
    paths["/prometheus/services"] =
        get("Prometheus_Services", "Lists all instances", json!([tag_filter()]));

    let mut service =
        get("Prometheus_Service", "Lists the instances of a service", json!([tag_filter()]));
    service["parameters"] = json!([segment("name", "The service's name.")]);
    paths["/prometheus/services/{name}"] = service;
}

fn add_self(paths: &mut Value) {
    let get = |id, summary, description, body| {
        let mut wait = parameter("query", "wait", integer(""), "");
        wait["description"] =
            "Responds when something has changed after this revision. Without a value, waits for the next change.".into();
        wait["allowEmptyValue"] = true.into();
        let mut found = response(description, JSON, body);
        found["content"][TEXT] = json!({"schema": string("")});
        json!({"get": text_operation(id, summary, json!([wait]), json!({"200": found}))})
    };
    let formats = "JSON. With `Accept: text/plain`, one `PATH=VALUE` line for each value.";
    paths["/self"] =
        get("Self_Get", "Returns this board's details and settings", formats, schema("Board"));
    let formats =
        "A string is returned as plain text. Other values have the same formats as `/self`.";
    paths["/self/{field}"] =
        get("Self_GetField", "Returns one part of `/self`", formats, json!({}));
    paths["/self/{field}"]["parameters"] = json!([multi_segment(
        "field",
        "A path in the response of `/self`, such as `board` or `settings/interval`."
    )]);
}

fn add_monitoring(paths: &mut Value) {
    let get = |id: &str, summary: &str, parameters, responses| {
        let errors = text_errors(&[400, 401, 403, 429, 503]);
        json!({"get": operation(&format!("Monitoring_{id}"), summary, parameters, errors, responses)})
    };
    let exclude = |description| parameter("query", "exclude", list(string(""), ""), description);

    let versions = json!({
        "etcdserver": string("The etcd version whose API Solder implements."),
        "etcdcluster": string("etcd's cluster version, or `not_decided`."),
    });
    let mut version = response("Success.", JSON, object(&["etcdserver", "etcdcluster"], versions));
    version["headers"] = json!({"Solder-Version": {"description": "Solder's own version.", "required": true, "schema": string("")}});
    paths["/version"] = get("Version", "Returns the versions", json!([]), json!({"200": version}));

    let metrics = json!({"200": text_response("The metrics in the Prometheus text format.")});
    paths["/metrics"] = get("Metrics", "Returns the metrics", json!([]), metrics);

    let health = object(
        &["health", "reason"],
        json!({"health": one_of(&["true"], ""), "reason": string("")}),
    );
    let health = json!({"type": "string", "contentMediaType": JSON, "contentSchema": health});
    let parameters = json!([
        parameter(
            "query",
            "serializable",
            boolean(""),
            "Checks only this member, so that no leader is needed."
        ),
        exclude("Alarms to ignore: `NOSPACE` or `CORRUPT`."),
    ]);
    let responses = json!({
        "200": response("The member is healthy. As in etcd, the body is JSON despite its content type.", TEXT, health),
        "503": text_response("The member is unhealthy. The body is JSON in which `health` is `\"false\"`, unless there are too many connections."),
    });
    paths["/health"] = get("Health", "Runs etcd's health check", parameters, responses);

    let ready = ["data_corruption", "serializable_read", "linearizable_read", "non_learner"];
    for (probe, summary, checks) in [
        ("livez", "Checks that the process is working", &["serializable_read"][..]),
        ("readyz", "Checks that the board can serve requests", &ready[..]),
    ] {
        let mut verbose = query("verbose", "If present, lists the checks even if all pass.");
        verbose["allowEmptyValue"] = true.into();
        let responses = json!({
            "200": text_response("`ok`."),
            "503": text_response("The results of the checks, with the reason for each failure."),
        });
        let parameters = json!([verbose, exclude("Checks to skip.")]);
        paths[format!("/{probe}")] = get(probe, summary, parameters, responses.clone());
        for check in checks {
            let (id, summary) =
                (format!("{probe}_{check}"), format!("Runs one check of `/{probe}`"));
            paths[format!("/{probe}/{check}")] =
                get(&id, &summary, json!([verbose]), responses.clone());
        }
    }
}

pub(super) fn schemas() -> Value {
    json!({
        "KeyLine": key_line(),
        "Device": device(),
        "DeviceList": device_list(),
        "OutputControl": output_control(),
        "CommandResult": command_result(),
        "ServiceDefinition": service_definition(),
        "ServiceInstance": service_instance(),
        "Board": board(),
    })
}

fn key_line() -> Value {
    let properties = json!({
        "key": string("The key, if it is UTF-8."),
        "key_b64": described(base64(), "The key, if it is not UTF-8."),
        "value": string("The value, if it is UTF-8. A deletion has no value."),
        "value_b64": described(base64(), "The value, if it is not UTF-8."),
        "rev": integer("The revision of the key's last change."),
    });
    object(&["rev"], properties)
}

fn device() -> Value {
    let wanted = json!({
        "level": string(""),
        "by": string("What requested the level."),
        "why": string("Why the hardware does not have the level yet."),
        "waits": boolean("The board has not seen the command, so it can still be cancelled."),
    });
    let label = json!({
        "name": string("The display name."),
        "room": string(""),
        "picture": string("The type of device, such as `lamp` or `fan`."),
        "favourite": boolean("The web UI shows the device first."),
    });
    let progress = json!({
        "wants": string("The level that the automation requests."),
        "until": string("The time or sensor value of its next change."),
        "note": string("Why it cannot work, or why the output has another level."),
    });
    let properties = json!({
        "kind": one_of(&["input", "output", "sensor"], ""),
        "dims": boolean("The output has levels between off and on."),
        "momentary": boolean("The output only pulses."),
        "throttled": boolean("The device changes so often that its reports or wires are delayed."),
        "counter": boolean("The sensor counts pulses."),
        "class": string("The class in Home Assistant, such as `light` or `door`."),
        "line": string("The GPIO line or other hardware."),
        "state": string("`on`, `off`, a percentage, a sensor's number, or `unknown`."),
        "unit": string("The unit of a sensor's number."),
        "health": one_of(&["healthy", "failed", "away"], "`away` means that the board is offline."),
        "reason": string("Why the device has failed or is offline, or another problem."),
        "wanted": described(object(&["level", "why"], wanted), "A requested level that the output does not have yet."),
        "since": string("When the state last changed, in UTC."),
        "by": string("The access token, user, wire, rule or program that changed the state."),
        "label": object(&[], label),
        "wires": map(string(""), "The wires and thresholds that switch this output, by input."),
        "schedule": string("The output's schedule."),
        "progress": map(object(&["wants", "until", "note"], progress), "The status of each rule."),
        "virtual": boolean("The output has no hardware."),
        "limit": string("The conditions without which the output stays off."),
        "combine": string("How the output merges its rules: `any`, `all` or `latest`."),
        "control": schema("OutputControl"),
    });
    object(&["kind", "line", "state", "health"], properties)
}

fn output_control() -> Value {
    let priorities = ["safety", "limit", "override", "rules", "command"];
    let row = json!({
        "priority": one_of(&priorities, ""),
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
        "decided_by": one_of(&priorities, "The priority that decides."),
        "rows": list(object(&["priority"], row), "What each priority wants."),
        "limit": string("The limit that the board enforces and has saved."),
        "limits": list(object(&["condition"], condition), "The conditions of the limit."),
        "blocked": string("Why the output needs a person before it can come on."),
        "needs_clock": boolean("A time window is waiting for the board's clock to be set."),
    });
    object(&["decided_by"], properties)
}

fn notes() -> Value {
    list(
        string(""),
        "Warnings about wires and access tokens that refer to a missing board or device.",
    )
}

fn device_list() -> Value {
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
        "orphans": list(object(&["output", "source", "value"], orphan), "The rules and limits of removed outputs."),
        "devices": map(schema("Device"), "The devices by `BOARD/NAME`."),
        "boards": map(object(&["lines", "protocol"], board), "The boards by name."),
        "notes": notes(),
    });
    object(&["devices", "boards"], properties)
}

fn command_result() -> Value {
    let properties = json!({
        "device": string("`BOARD/NAME`."),
        "state": string("The state after the command."),
        "shared": boolean("The cluster has the new state. Otherwise only the device's board has it."),
        "quorum": boolean("The responding board receives the cluster's changes."),
        "pulsed": boolean("The output is momentary, and the command triggered it."),
        "control": schema("OutputControl"),
        "notes": notes(),
    });
    object(&["device", "state", "shared", "quorum", "pulsed", "notes"], properties)
}

fn service_definition() -> Value {
    let properties = json!({
        "id": string("The instance's ID, unique on its board. The default is the service's name."),
        "port": integer("The port that the service listens on."),
        "udp": boolean("The service uses UDP."),
        "address": string("The IP address or host name, if the service runs on another machine."),
        "tags": list(string(""), "Any text. A tag that is a valid DNS label is also a DNS name."),
        "weight": integer("How often DNS lists this instance first, relative to other instances."),
        "meta": map(string(""), "Key-value pairs for the service's clients. In a form or query, write `KEY=VALUE`."),
        "check": string("The health check: an HTTP path or URL, `tcp`, `HOST:PORT`, `dns`, `dns:NAME`, `unit:NAME`, `heartbeat` or `off`."),
        "interval": string("The time between checks, such as `10s`."),
        "timeout": string("The time limit for one check."),
        "failures": integer("The number of consecutive failed checks that makes the service unhealthy."),
        "temporary": boolean("The board does not save the service, as with `solder service run`."),
    });
    object(&[], properties)
}

fn service_instance() -> Value {
    let check = json!({
        "id": string(""),
        "name": string(""),
        "kind": string(""),
        "status": one_of(&["passing", "warning", "critical"], ""),
        "output": string(""),
    });
    let properties = json!({
        "addresses": list(string(""), "The IP addresses, starting with the one that most machines can reach."),
        "port": integer("0 means no port."),
        "udp": boolean(""),
        "healthy": boolean(""),
        "tags": list(string(""), ""),
        "weight": integer("Absent if it is 1."),
        "meta": map(string(""), ""),
        "error": string("Why the instance is unhealthy."),
        "since": string("When the instance became unhealthy, in UTC."),
        "web": boolean("The instance has an HTTP check, so a browser can open it."),
        "name": string("The service's name as it was typed, if it has upper-case letters."),
        "service": string("The service's name. Only in `/self`, if the ID differs from it."),
        "host": string("The address, if it was given as a host name."),
        "drained": string("Present while the instance is drained. The reason may be empty."),
        "checks": list(object(&[], check), "Absent if `healthy` and `error` have the same facts."),
        "singleton": boolean("The instance is a singleton, and its board is the holder."),
    });
    object(&["addresses", "port", "healthy"], properties)
}

fn board() -> Value {
    let properties = json!({
        "board": string("The board's name."),
        "member": string("The member ID in hexadecimal."),
        "addresses": list(string(""), "The board's IP addresses."),
        "hasLeader": boolean(""),
        "services": map(schema("ServiceInstance"), "This board's instances by ID."),
        "settings": map(string(""), "The keys under `settings/BOARD/`, with defaults from `settings/all/`."),
        "revision": integer("The value for `wait` in the next request."),
    });
    object(
        &["board", "member", "addresses", "hasLeader", "services", "settings", "revision"],
        properties,
    )
}
