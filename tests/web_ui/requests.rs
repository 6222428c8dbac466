//! Tests the endpoints that the web UI reads and changes data with, without a browser.
//!
//! The endpoints are under `/page/`. `WebUiClient::open` fetches the token against cross-site
//! request forgery that changes need, and sends it with each request. `start_kitchen` starts the
//! real board `kitchen` with two simulated devices: a lamp on GPIO17, which is off, and a button on
//! GPIO27.

use std::fs;

use serde_json::{Value, json};
use test_support::http::{Connection, Request, Stream};
use test_support::{Cli, Server, golden, require, wait};

use super::client::WebUiClient;
use super::fixtures::{delete, post, put, send, start_kitchen};

/// The web UI's requests have keys in hexadecimal.
fn hex(key: &str) -> String {
    key.bytes().map(|byte| format!("{byte:02x}")).collect()
}

#[derive(Debug, PartialEq)]
struct StateChange {
    state: String,
    cause: String,
}

/// Returns the history of the kitchen's lamp, oldest change first.
fn lamp_history(server: &Server) -> Vec<StateChange> {
    let response = WebUiClient::open(server).get_json("/page/past?device=kitchen/GPIO17");
    let mut history = Vec::new();
    // Each change is `[time, state, cause]`.
    for change in response["changes"].as_array().unwrap() {
        let state = change[1].as_str().unwrap().to_owned();
        let cause = change[2].as_str().unwrap().to_owned();
        history.push(StateChange { state, cause });
    }
    history
}

#[test]
fn device_history_survives_a_restart() {
    let mut server = start_kitchen();
    for level in ["on", "off"] {
        let response = send(&server, "PUT", "/devices/kitchen/GPIO17", level);
        assert_eq!(response.status, 200, "{}", response.text());

        // The history would merge two changes at the same moment, so wait for each.
        wait::until("the history has the change", || {
            lamp_history(&server).last().is_some_and(|change| change.state == level)
        });
    }

    let history = lamp_history(&server);
    let [.., on, off] = &history[..] else { panic!("{history:?}") };
    assert_eq!([&on.state, &off.state], ["on", "off"]);
    // The same client has sent both commands.
    assert_eq!(on.cause, off.cause);
    golden::assert_message("cause", &on.cause);

    assert!(server.terminate().success());
    server.start();
    assert_eq!(lamp_history(&server), history);

    // The device must have a valid name, and its board must be reachable.
    let client = WebUiClient::open(&server);
    assert_eq!(client.get("/page/past?device=lamp").status, 400);
    assert_eq!(client.get("/page/past?device=attic/lamp").status, 503);
}

/// Writes the label key of the kitchen's lamp, and returns the label that the device API reports.
fn set_lamp_label(server: &Server, value: &str) -> Value {
    let client = WebUiClient::open(server);
    let key = hex("devices/kitchen/GPIO17/label");
    // A change must name the key's current revision, which is 0 for a missing key.
    let revision =
        client.get_json(&format!("/page/key?key={key}"))["revision"].as_i64().unwrap_or(0);
    client.post_json("/page/change", &json!({"key": key, "revision": revision, "value": value}));

    send(server, "GET", "/devices/kitchen/GPIO17", "").ok_json()["label"].take()
}

#[test]
fn device_label_is_json_or_a_plain_name() {
    let server = start_kitchen();

    let label =
        json!({"name": "Ceiling light", "room": "Kitchen", "picture": "lamp", "favourite": true});
    assert_eq!(set_lamp_label(&server, &label.to_string()), label);
    assert_eq!(set_lamp_label(&server, "Ceiling light"), json!({"name": "Ceiling light"}));
    // An empty label counts as no label.
    assert_eq!(set_lamp_label(&server, "{}"), Value::Null);
}

#[test]
fn invalid_device_command_lists_the_valid_commands() {
    let server = start_kitchen();

    let response = send(&server, "PUT", "/devices/kitchen/GPIO17?command=onn", "");

    assert_eq!(response.status, 400);
    golden::assert_message("response", response.text());
}

#[test]
fn deleted_keys_and_their_values_are_available_until_compaction() {
    let server = Server::new().started();
    put(&server, "a/kept", "1");
    put(&server, "a/deleted", "2");
    put(&server, "a/recreated", "3");
    put(&server, "b/deleted", "4");
    for key in ["a/deleted", "a/recreated", "b/deleted"] {
        delete(&server, key);
    }
    put(&server, "a/recreated", "5");

    // `/page/gone` lists the deleted keys below a prefix. Only one key with the prefix `a/` is
    // still deleted. Its `text` is the key without the prefix, and `deleted` is the revision of the
    // deletion.
    let client = WebUiClient::open(&server);
    let list_path = format!("/page/gone?below={}", hex("a/"));
    let list = client.get_json(&list_path);
    let [entry] = &list["entries"].as_array().unwrap()[..] else { panic!("{list}") };
    assert_eq!(entry["text"], "deleted");

    let deleted_at = entry["deleted"].as_i64().unwrap();
    let history =
        client.get_json(&format!("/page/history?key={}&before={deleted_at}", hex("a/deleted")));
    assert_eq!(history["versions"][0]["value"], "2", "{history}");

    // The list comes from the history, so compacting past the deletion empties it.
    post(&server, "/v3/kv/compaction", &json!({"revision": (deleted_at + 1).to_string()}));
    assert_eq!(client.get_json(&list_path)["entries"], json!([]));
}

fn key_age(server: &Server, key: &str) -> Value {
    WebUiClient::open(server).get_json(&format!("/page/key?key={}", hex(key)))["age"].take()
}

#[test]
fn key_has_an_age_only_if_it_was_written_since_the_server_started() {
    let mut server = start_kitchen();

    // The server estimates ages from periodic samples of its revision. This request makes it take
    // the first sample now.
    put(&server, "heating", "20");
    key_age(&server, "heating");

    put(&server, "heating", "21");
    assert!(key_age(&server, "heating").is_u64());

    assert!(server.terminate().success());
    server.start();
    // The samples do not survive a restart.
    assert_eq!(key_age(&server, "heating"), Value::Null);
}

#[test]
fn backup_downloads_a_valid_snapshot() {
    let server = Server::new().started();
    put(&server, "greeting", "hello");

    let response = WebUiClient::open(&server).get("/page/backup");

    assert_eq!(response.status, 200);
    let disposition = response.header("content-disposition").unwrap();
    assert!(disposition.starts_with("attachment; filename=\"solder-"), "{disposition}");
    assert!(disposition.ends_with(".db\""), "{disposition}");

    fs::write(server.path("backup.db"), &response.body).unwrap();
    Cli::new().current_dir(server.dir()).ok("snapshot status backup.db");
}

#[test]
fn qr_code_is_a_square_of_bits() {
    let server = Server::new().started();

    let code =
        WebUiClient::open(&server).post_json("/page/qr", &json!({"text": "http://10.0.0.7:2379/"}));

    // The smallest QR code has 21 rows, and each code has a finder pattern in its top left corner.
    let rows: Vec<String> = serde_json::from_value(code["rows"].clone()).unwrap();
    assert!(rows.len() >= 21, "{code}");
    assert!(rows.iter().all(|row| row.len() == rows.len()), "{code}");
    assert!(rows[0].starts_with("11111110"), "{code}");
}

/// Opens an event stream for all sections of the web UI, and waits for the list of boards.
fn open_event_stream(server: &Server) -> Stream {
    let request = Request::get("/page/events?show=boards,devices,services&keys=");
    let mut stream = Stream::open(Connection::open(server.address()).unwrap(), &request).unwrap();
    loop {
        let line = stream.message().unwrap().unwrap();
        if line.starts_with(b"event: boards") {
            return stream;
        }
    }
}

#[test]
fn event_streams_use_little_memory() {
    /// More open browsers than most homes have.
    const STREAMS: u64 = 10;

    // The first stream allocates memory that all streams share.
    let server = start_kitchen();
    drop(open_event_stream(&server));
    let Some(before) = server.usage().anonymous_bytes() else {
        require::missing_kernel_feature("anonymous memory figures in /proc");
    };

    let _streams: Vec<Stream> = (0..STREAMS).map(|_| open_event_stream(&server)).collect();

    let after = server.usage().anonymous_bytes().unwrap();
    let bytes_per_stream = after.saturating_sub(before) / STREAMS;
    println!("{bytes_per_stream} bytes per stream");
    assert!(bytes_per_stream < 100_000);
}
