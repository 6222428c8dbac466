//! `solder service add FILE`, which reads a service definition file of Consul.

use std::fs;
use std::net::TcpListener;

use serde_json::json;
use test_support::{assert_contains, assert_fields};

use super::{http_request, start_hall_board};

#[test]
fn a_file_adds_and_replaces_its_services() {
    let server = start_hall_board();
    let cli = server.cli().current_dir(server.dir());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let check = json!({"tcp": listener.local_addr().unwrap(), "interval": "1h"});
    let mut file = json!({"services": [
        {"name": "web", "port": 80, "tags": ["v2"], "enable_tag_override": true, "check": check},
        {"Name": "db", "ID": "db-1", "Address": "192.0.2.7", "Token": "tulip"},
    ]});

    // Notepad saves a byte order mark and CRLF.
    let text = format!("\u{feff}{file:#}").replace('\n', "\r\n");
    fs::write(server.path("web.json"), text).unwrap();
    let added = cli.json_lines("service add web.json");
    let web = json!({"id": "web", "port": 80, "tags": ["v2"], "healthy": true, "changed": true});
    assert_fields(&added[0], &web);
    assert_fields(&added[1], &json!({"service": "db", "id": "db-1", "address": "192.0.2.7"}));
    assert_contains(&cli.run("service add web.json").stderr, "ignores the token of db-1");

    // A check that the file no longer has is removed.
    file["services"][0]["check"].take();
    fs::write(server.path("web.json"), file.to_string()).unwrap();
    let added = cli.json_lines("service add web.json");
    assert_eq!([&added[0]["changed"], &added[1]["changed"]], [true, false]);
    assert_eq!(http_request(&server, "GET", "/v1/agent/checks", "").ok_json(), json!({}));
}

#[test]
fn an_unusable_file_adds_nothing() {
    let server = start_hall_board();
    let cli = server.cli().current_dir(server.dir());
    let mixed = json!({"services": [{"name": "web"}, {"name": "db", "prot": 1}]});
    fs::write(server.path("mixed.json"), mixed.to_string()).unwrap();
    fs::write(server.path("web.hcl"), "service { name = \"web\" }").unwrap();

    for (command, expected) in [
        ("service add missing.JSON", "No such file"),
        ("service add web.hcl", "JSON format"),
        ("service add mixed.json", "\"prot\""),
        ("service add mixed.json --port 80", "flags"),
        ("service run mixed.json -- true", "service add"),
    ] {
        let output = cli.run(command);
        assert!(!output.is_success(), "{output:?}");
        assert_contains(&output.stderr, expected);
    }
    assert_eq!(http_request(&server, "GET", "/v1/agent/services", "").ok_json(), json!({}));
}
