//! Tests commands that clients write as keys.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Connection;

use super::interfaces::put_op;
use super::{House, OTHER, OWNER};

#[test]
#[ignore = "slow"]
fn every_waiting_command_is_listed_and_can_be_cancelled() {
    let mut house = House::start(OTHER);
    let cli = house.cluster.cli(OTHER);
    cli.ok("put devices/m0/typo/set on");
    house.wait_for_owner();
    house.kill_owner();

    // Cancelling the pump's second command must not bring back its first.
    for (name, command) in [
        ("attic/fan", "on"),
        ("m0/GPIO5", "input"),
        ("m0/pump", "on"),
        ("m0/pump", "on keep"),
        ("m2/lamp", "on"),
    ] {
        house.cluster.put(OTHER, &format!("devices/{name}/set"), command);
    }

    let names = ["attic/fan", "m0/GPIO5", "m0/pump", "m0/typo", "m2/lamp"];
    assert_eq!(house.waiting(), names);
    assert_eq!(cli.ok("gpio list").matches("is pending").count(), names.len());

    for name in names {
        cli.ok(["gpio", "cancel", name]);
    }
    assert!(house.waiting().is_empty());

    house.cluster.spawn(OWNER);
    house.assert_never_on();
}

#[test]
#[ignore = "slow"]
fn a_nested_transaction_records_its_client_without_changing_its_response() {
    let house = House::start(OTHER);
    let cli = house.cluster.cli(OTHER);
    cli.ok("user add root:secret");
    cli.ok("user grant-role root root");
    cli.ok("auth enable");
    let wait_for_reason = |client: &str| {
        let get = "get devices/m0/pump/reason --print-value-only --user root:secret";
        cli.wait_for(get, |reason| reason.trim_end() == client);
    };

    let login = json!({"name": "root", "password": "secret"});
    let session = house.cluster.call(OTHER, "/v3/auth/authenticate", &login);
    let authorization = format!("Authorization: {}", session["token"].as_str().unwrap());
    let mut connection = Connection::open(house.cluster.address(OTHER)).unwrap();
    let mut txn = |ops: Value| -> Value {
        let body = json!({"success": ops}).to_string();
        let response = connection.send("POST", "/v3/kv/txn", &[&authorization], body.as_bytes());
        assert_eq!(response.status, 200, "{}", response.text());
        serde_json::from_str(response.text()).unwrap()
    };

    let read = json!({"request_range": {"key": b64(b"other")}});
    let nested = json!({"request_txn": {"success": [put_op("devices/m0/pump/set", "on"), read]}});
    let response = txn(json!([put_op("devices/m0/valve/set", "on"), nested]));

    let inner = &response["responses"][1]["response_txn"]["responses"];
    assert!(inner[1]["response_range"].is_object() && inner[2].is_null(), "{response}");
    wait_for_reason("user root");

    // A client with full access can still write the name itself.
    txn(json!([put_op("devices/m0/pump/asked", "cron"), put_op("devices/m0/pump/set", "off")]));
    wait_for_reason("cron");
}
