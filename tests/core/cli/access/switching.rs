//! What a token from `solder access new --switch-devices` can and cannot do.

use serde_json::json;
use test_support::client::b64;
use test_support::{Server, assert_contains};

use super::{create_guest_token_with_flags, send_as_guest};

const VIRTUAL_DEVICES: &str = r#"
[devices]
target = { virtual = true, min = 5, max = 25, initial = 20 }
cutoff = { virtual = true, min = 5, max = 90, initial = 30 }
floor = { virtual = true, min = 0, max = 90, max-age = "1h" }
permit = { virtual = true }
"#;

/// Starts the board `home`, which also has the output GPIO17 and the input GPIO4.
fn start_home() -> Server {
    let server =
        Server::new().args("--name=home --gpio=simulated").config(VIRTUAL_DEVICES).started();
    server.cli().retry("gpio set home/GPIO17 off");
    server.cli().ok("gpio set home/GPIO4 input");
    server
}

#[test]
fn switches_outputs_and_set_points_unless_a_limit_depends_on_them() {
    let server = start_home();
    let url = create_guest_token_with_flags(&server, "--switch-devices");
    let phone = server.cli().endpoint(&url);

    assert_contains(&phone.ok("gpio list"), "home/floor");
    for command in ["GPIO17 on --for 1m", "GPIO17 toggle", "cutoff 31", "permit off"] {
        phone.ok(format!("gpio set home/{command}"));
    }
    assert_eq!(
        send_as_guest(&server, &url, "PUT", "/kv/devices/home/GPIO17/set", "off").status,
        200
    );
    assert_eq!(phone.error_code("lease grant 60"), "permission-denied");

    server.cli().ok("put devices/home/permit/rule/cool 'on while home/floor below home/cutoff'");
    server.cli().ok("gpio limit home/GPIO17 --while 'home/permit on'");

    for command in
        ["gpio set home/permit on", "gpio set home/cutoff 90", "put devices/home/permit/set on"]
    {
        assert_contains(&phone.fails(command), "the limit of home/GPIO17 depends on it");
    }
    phone.fails("gpio set home/GPIO17 on --keep");
    phone.ok("gpio set home/target 21.5");
}

/// The prefix lets the token use leases, which must not give it a way to other keys.
#[test]
fn changes_nothing_else_by_any_route() {
    let server = start_home();
    let url = create_guest_token_with_flags(&server, "--switch-devices --prefix phone/");
    let assert_denied = |method: &str, path: &str, body: &str| {
        let response = send_as_guest(&server, &url, method, path, body);
        assert!(
            response.text().contains("permission denied"),
            "{path} {body}: {}",
            response.text()
        );
    };

    for (device, command) in
        [("GPIO5", "on"), ("GPIO17", "input"), ("GPIO4", "press"), ("GPIO4", "on"), ("floor", "5")]
    {
        assert_denied("PUT", &format!("/devices/home/{device}"), command);
        assert_denied("PUT", &format!("/kv/devices/home/{device}/set"), command);
    }

    for part in
        ["rule/a", "wire/home/GPIO4", "schedule", "combine", "limit", "label", "info", "press"]
    {
        let key = format!("devices/home/GPIO17/{part}");
        assert_denied("PUT", &format!("/kv/{key}"), "on");
        assert_denied("DELETE", &format!("/kv/{key}"), "");
    }
    assert_denied("DELETE", "/kv/devices/home/GPIO17/rule/?prefix", "");
    assert_denied("GET", "/kv/other", "");

    let set_key = b64(b"devices/home/GPIO17/set");
    let put = |key: &str| json!({"request_put": {"key": key, "value": b64(b"1")}});
    let nested = json!({"request_txn": {"failure": [put(&b64(b"devices/home/floor/set"))]}});
    let report = server.cli().json("get devices/home/GPIO17/info");
    for (path, body) in [
        ("/v3/kv/txn", json!({"success": [put(&set_key), nested]})),
        ("/v3/kv/deleterange", json!({"key": set_key})),
        ("/v3/election/proclaim", json!({"leader": {"key": set_key}})),
        ("/v3/lease/revoke", json!({"ID": report["kvs"][0]["lease"].to_string()})),
    ] {
        assert_denied("POST", path, &body.to_string());
    }

    let register = "/v1/agent/service/register";
    assert_eq!(
        send_as_guest(&server, &url, "PUT", register, r#"{"Name":"a","Port":1}"#).status,
        403
    );
}

#[test]
fn a_token_for_named_devices_only_sees_and_switches_those() {
    let server = start_home();
    let flags = "--switch-devices --device home/GPIO17 --device Home/Target";
    let url = create_guest_token_with_flags(&server, flags);
    let guest = server.cli().endpoint(&url);
    let send = |method: &str, path: &str| send_as_guest(&server, &url, method, path, "on");

    guest.ok("gpio set home/GPIO17 on");
    guest.ok("gpio set home/target 21");
    assert_eq!(send("PUT", "/kv/devices/home/GPIO17/set").status, 200);

    for list in [guest.ok("gpio list"), send("GET", "/page/overview").text().to_owned()] {
        assert!(list.contains("GPIO17") && !list.contains("permit"), "{list}");
    }
    assert_eq!(send("PUT", "/devices/home/permit").status, 404);
    for key in ["permit/set", "GPIO170/set", "GPIO17/rule/a", "GPIO17/limit", "GPIO17/label"] {
        assert_eq!(send("PUT", &format!("/kv/devices/home/{key}")).status, 403, "{key}");
    }
    for command in ["get devices/home/permit", "del devices/home/GPIO17/limit", "lease grant 60"] {
        assert_eq!(guest.error_code(command), "permission-denied", "{command}");
    }

    assert_eq!(server.cli().json(format!("access new guest {flags}"))["changed"], false);
    assert_eq!(
        server.cli().ok("access list"),
        "guest, switch devices, devices/home/GPIO17/ devices/home/target/, until revoked\n"
    );

    // Version 0.4 reads the stored rights literally, and must find none on devices.
    let tokens = server.client().call("/v3/cluster/access/list", &json!({})).unwrap();
    let stored = concat!(
        r#"/_solder/needs-0.4/{"write_prefixes":[],"read_prefixes":["#,
        r#""/_solder/switch/devices/home/GPIO17/","/_solder/switch/devices/home/target/"],"#,
        r#""switch_devices":false}"#,
    );
    assert_eq!(tokens["accesses"][0]["prefix"], b64(stored.as_bytes()));
}

#[test]
fn a_rejection_does_not_name_the_hidden_output_of_a_limit() {
    let server = start_home();
    let url = create_guest_token_with_flags(&server, "--switch-devices --device home/permit");
    server.cli().ok("gpio limit home/GPIO17 --while 'home/permit on'");

    let error = server.cli().endpoint(&url).fails("gpio set home/permit on");

    assert!(error.contains("a limit depends on it") && !error.contains("GPIO17"), "{error}");
}
