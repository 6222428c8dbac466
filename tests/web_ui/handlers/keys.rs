//! The JSON routes below `/page/` with which the web UI browses and edits keys.
//!
//! These routes take keys in hex. A request that changes data must send the CSRF token that the UI
//! receives in the first event of `/page/events`.
//!
//! `ApiFixture` runs a server in the test's process. The UI shows keys as a tree, in which `/`
//! separates folders. `/page/events` is a stream of server-sent events, and its first event is
//! `hello`.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::http::{Connection, Response};
use test_support::{assert_fields, golden};

use super::{csrf_header_from, hex};
use crate::api::handlers::client::items;
use crate::api::handlers::fixture::ApiFixture;

/// Returns the next server-sent event that is about keys, or is `hello`.
fn next_event(events: &mut Connection) -> String {
    loop {
        let event = String::from_utf8(events.chunk().unwrap()).unwrap();
        if event.starts_with("event: keys") || event.starts_with("event: hello") {
            return event;
        }
    }
}

/// Sends the requests of an open browser tab.
struct BrowserTab<'a> {
    server: &'a ApiFixture,
    csrf_header: String,
}

impl BrowserTab<'_> {
    fn open(server: &ApiFixture) -> BrowserTab<'_> {
        let mut events = server.open_stream("GET", "/page/events", &[], "");
        BrowserTab { server, csrf_header: csrf_header_from(&next_event(&mut events)) }
    }

    fn view(&self, key: &str) -> Value {
        self.server.get_json(&format!("/page/key?key={}", hex(key)))
    }

    /// `revision` is the revision at which the user saw the key, or 0 for a new key.
    fn change(&self, key: &str, revision: &Value, value: &str) -> Response {
        let body = json!({"key": hex(key), "revision": revision, "value": value});
        self.server.send("POST", "/page/change", &[&self.csrf_header], body.to_string())
    }

    fn create(&self, key: &str, value: &str) {
        let response = self.change(key, &json!(0), value);
        assert_eq!(response.status, 200, "{}", response.text());
    }

    fn delete(&self, key: &str, revision: &Value) -> Response {
        let body = json!({"key": hex(key), "revision": revision});
        self.server.send("POST", "/page/delete", &[&self.csrf_header], body.to_string())
    }
}

#[test]
fn changes_need_the_csrf_token_and_the_same_origin() {
    let server = ApiFixture::start();
    let token = BrowserTab::open(&server).csrf_header;
    let body = json!({"key": hex("a"), "revision": 0, "value": "1"}).to_string();
    let change = |headers: &[&str]| server.send("POST", "/page/change", headers, &body).status;

    assert_eq!(change(&[]), 403);
    assert_eq!(change(&["Solder-Token: 00000000000000000000000000000000"]), 403);
    assert_eq!(change(&[&token, "Origin: http://evil.example"]), 403);
    assert_eq!(change(&[&token, "Sec-Fetch-Site: same-site"]), 403);
    assert_eq!(server.get("/kv/a").status, 404);

    // Other sites cannot read the token either.
    for header in ["Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site"] {
        assert_eq!(server.send("GET", "/page/events", &[header], "").status, 403);
    }

    assert_eq!(change(&[&token, "Origin: http://localhost", "Sec-Fetch-Site: same-origin"]), 200);
}

#[test]
fn rejects_a_change_that_is_based_on_a_stale_revision() {
    let server = ApiFixture::start();
    let tab = BrowserTab::open(&server);
    tab.create("lamp", "on");
    let stale = tab.view("lamp");
    assert_fields(&stale, &json!({"value": "on", "canEdit": true, "version": 1}));

    golden::assert_message("create again", tab.change("lamp", &json!(0), "new").text());

    server.put("lamp", "dim");
    let response = tab.change("lamp", &stale["revision"], "off");
    assert_eq!(response.status, 400);
    golden::assert_message("stale revision", response.text());

    assert_eq!(tab.change("lamp", &tab.view("lamp")["revision"], "off").status, 200);
}

#[test]
fn lists_the_earlier_values_of_a_key() {
    let server = ApiFixture::start();
    for value in ["on", "dim", "off"] {
        server.put("lamp", value);
    }
    let revision = &BrowserTab::open(&server).view("lamp")["revision"];

    let history = server.get_json(&format!("/page/history?key={}&before={revision}", hex("lamp")));

    let values: Vec<_> =
        items(&history["versions"]).iter().map(|version| &version["value"]).collect();
    assert_eq!(values, ["dim", "on"]);
    golden::assert_message("end of the history", history["end"].as_str().unwrap());
}

#[test]
fn deletes_a_key_only_once() {
    let server = ApiFixture::start();
    let tab = BrowserTab::open(&server);
    tab.create("lamp", "on");
    let revision = &tab.view("lamp")["revision"];

    assert_eq!(tab.delete("lamp", revision).status, 200);
    assert_eq!(tab.delete("lamp", revision).status, 400);

    assert_eq!(tab.view("lamp")["isGone"], true);
}

#[test]
fn an_edited_value_keeps_its_lease() {
    let server = ApiFixture::start();
    let tab = BrowserTab::open(&server);
    server.send_ok("PUT", "/kv/a?ttl=10min", "1");
    let before = tab.view("a");
    let lease = before["lease"].as_str().unwrap();
    assert!(lease.contains("9 min") || lease.contains("10 min"), "{lease}");

    assert_eq!(tab.change("a", &before["revision"], "2").status, 200);

    // The text starts with the lease's ID. The remaining time that follows may have changed.
    assert_eq!(tab.view("a")["lease"].as_str().unwrap()[..22], lease[..22]);
}

fn entry_names(listing: &Value) -> Vec<&str> {
    items(&listing["entries"]).iter().map(|entry| entry["text"].as_str().unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn lists_and_searches_a_large_key_tree_in_pages() {
    let server = ApiFixture::start();
    let tab = BrowserTab::open(&server);
    // Each folder is so large that the server has to skip over most of its keys.
    for folder in 0..120 {
        server.put_all((0..60).map(|key| format!("f{folder:03}/{key}")), "1");
    }
    // `f050` and `z/a` are both a key and a folder.
    tab.create("f050", "beside");
    tab.create("z/a/b", "deep");
    tab.create("z/a", "<b>both</b>");

    // The top level has 122 entries: 120 folders, the key `f050` and the folder `z/`. A page has
    // 100.
    let first = server.get_json("/page/keys");
    let second = server.get_json(&format!("/page/keys?from={}", first["next"].as_str().unwrap()));
    assert_eq!(entry_names(&first).len(), 100);
    assert_eq!(entry_names(&first)[49..53], ["f049/", "f050", "f050/", "f051/"]);
    assert_eq!(entry_names(&second).len(), 22);
    assert_eq!(second["next"], Value::Null);

    let small_folder = server.get_json(&format!("/page/keys?below={}", hex("z/")));
    assert_eq!(entry_names(&small_folder), ["a", "a/"]);
    assert_eq!(small_folder["entries"][0]["value"], "<b>both</b>");
    let large_folder = server.get_json(&format!("/page/keys?below={}", hex("f007/")));
    assert_eq!(entry_names(&large_folder).len(), 60);

    // The search ignores case, and matches `f007/1` and `f007/10` to `f007/19`.
    let matches = server.get_json("/page/find?text=F007/1");
    assert_eq!(items(&matches["entries"]).len(), 11);
    // The search has read all keys: those in the folders, and the three that the tab created.
    assert_eq!(matches["searched"], 120 * 60 + 3);
}

#[test]
#[ignore = "slow"]
fn sends_at_most_one_change_event_per_second() {
    let server = ApiFixture::start();
    // The stream sends an empty `keys` event when something below this prefix has changed.
    let path = format!("/page/events?keys={}", hex("hall/"));
    let mut events = server.open_stream("GET", &path, &[], "");
    assert!(next_event(&mut events).starts_with("event: hello"));
    let start = Instant::now();

    for value in 0..50 {
        server.put("hall/lamp", &value.to_string());
    }
    server.put("attic/lamp", "1");
    assert_eq!(next_event(&mut events), "event: keys\ndata: {}\n\n");

    server.put("hall/lamp", "last");
    assert_eq!(next_event(&mut events), "event: keys\ndata: {}\n\n");
    assert!(start.elapsed() >= Duration::from_secs(1));
}
