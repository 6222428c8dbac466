//! The file `services.toml` in the data directory. A server saves the services that clients have
//! registered there, and registers them again after a restart.
//!
//! A client registers a service for discovery with `solder service add` or `PUT /services/NAME`.
//! The server is the board `hall`, and publishes each instance as `SERVICE/hall`, followed by `/ID`
//! if it has its own ID. A *condition* is a problem that `solder status` reports.

use std::fs;
use std::path::PathBuf;

use serde_json::json;
use test_support::golden::assert_message;
use test_support::{Server, assert_contains, wait};

use super::{
    http_put, http_request, reload_config, start_hall_board, wait_for_check_error,
    wait_until_healthy,
};

fn services_file(server: &Server) -> PathBuf {
    server.data_dir().join("services.toml")
}

fn read_services_file(server: &Server) -> String {
    fs::read_to_string(services_file(server)).unwrap()
}

/// Returns a server that has been restarted with this content in its file.
fn restart_with_services_file(content: &[u8]) -> Server {
    let mut server = start_hall_board();
    server.kill();
    fs::write(services_file(&server), content).unwrap();
    server.started()
}

#[test]
fn names_tags_and_metadata_survive_a_restart_and_a_reload_unchanged() {
    let mut server = start_hall_board();
    let tags = json!(["1.2.3", "rule=Host(`a`,`b`)", "\"quoted\"", "Küche"]);
    let meta = json!({ "base": "dc=home,dc=lan" });

    // One instance comes from the saved file, and an equal one from the config file.
    let definition = json!({ "tags": tags, "meta": meta }).to_string();
    http_put(&server, "/services/Node_Exporter?id=saved", &definition);
    server.kill();
    server.start();
    let config = format!(
        "[service.configured]
         name = 'Node_Exporter'
         meta = {{base = 'dc=home,dc=lan'}}
         tags = {tags}"
    );
    reload_config(&server, &config);

    for id in ["configured", "saved"] {
        // The key has the name in lower case, but the JSON keeps the original spelling.
        let instance = wait_until_healthy(&server, &format!("node_exporter/hall/{id}"));
        assert_eq!(instance["name"], "Node_Exporter");
        assert_eq!(instance["tags"], tags);
        assert_eq!(instance["meta"], meta);
    }

    // The restored definition equals the original, so registering it again writes nothing.
    fs::remove_file(services_file(&server)).unwrap();
    http_put(&server, "/services/Node_Exporter?id=saved", &definition);
    assert!(!services_file(&server).exists());
}

#[test]
fn repeating_a_request_retries_a_failed_save() {
    let server = start_hall_board();
    let cli = server.cli();
    let file = services_file(&server);
    let add = "service add web --port=8080 --check=off";

    // Saving fails while a directory has the file's name.
    fs::create_dir(&file).unwrap();
    assert_contains(&cli.fails(add), "services.toml");
    assert_contains(&cli.fails(add), "services.toml");

    fs::remove_dir(&file).unwrap();
    cli.ok(add);
    assert_contains(&read_services_file(&server), "web");

    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    assert_contains(&cli.fails("service remove web"), "services.toml");

    // The second removal finds no registered service, but it writes the file.
    fs::remove_dir(&file).unwrap();
    cli.ok("service remove web");
    assert!(!read_services_file(&server).contains("web"));
}

#[test]
fn a_registration_that_cannot_be_saved_changes_nothing() {
    let server = start_hall_board();
    http_put(&server, "/services/old?port=1&check=heartbeat", "");
    http_put(&server, "/services/old/fail", "overheated");
    wait_for_check_error(&server, "old/hall", "overheated");
    let published = server.cli().ok("get --prefix services/old");

    fs::create_dir(server.data_dir().join("services.toml.new")).unwrap();
    for name in ["old", "new"] {
        server.cli().fails(format!("service add {name} --port=2 --check=off"));
    }

    // Any earlier change is published by the time that this service is.
    http_put(&server, "/services/later", "temporary=true");
    wait_until_healthy(&server, "later/hall");
    assert_eq!(server.cli().ok("get --prefix services/old"), published);
    assert_eq!(http_request(&server, "GET", "/kv/services/new/hall", "").status, 404);
}

#[test]
fn removing_a_configured_service_does_not_revive_an_added_service() {
    let server = start_hall_board();
    http_put(&server, "/services/web?check=heartbeat", "");

    reload_config(&server, "[service.web]\nport = 2");
    reload_config(&server, "");

    assert_eq!(http_request(&server, "PUT", "/services/web/pass", "").status, 404);
    wait::until("the entry is removed", || !read_services_file(&server).contains("web"));
}

#[test]
fn an_invalid_entry_is_kept_and_reported_until_it_is_removed() {
    let server =
        restart_with_services_file(b"format = 1\n[services.bad]\nport = 'x'\n[services.good]\n");
    wait_until_healthy(&server, "good/hall");

    // Saving another service keeps the invalid entry.
    http_put(&server, "/services/new", "");
    assert_contains(&read_services_file(&server), "[services.bad]");
    server.wait_for_condition("services-file-damaged");

    // The entry can be removed only under its own service name.
    assert_eq!(http_request(&server, "DELETE", "/services/good?id=bad", "").status, 404);
    server.cli().ok("service rm bad");
    assert!(!read_services_file(&server).contains("bad"));
    wait::until("the condition has ended", || {
        server.conditions("services-file-damaged").is_empty()
    });
}

#[test]
fn a_file_of_a_newer_version_is_never_replaced() {
    let newer = "format = 2\nservices = []\n";
    let server = restart_with_services_file(newer.as_bytes());

    // A service that would have to be saved is not registered.
    assert_message("error", http_request(&server, "PUT", "/services/web", "").text());
    // A heartbeat for the service finds no instance, which shows that it was not registered.
    assert_eq!(http_request(&server, "PUT", "/services/web/pass", "").status, 404);

    // A temporary service is never saved, so it can still be registered.
    http_put(&server, "/services/job", "temporary=true");
    assert_eq!(read_services_file(&server), newer);
}

#[test]
fn a_damaged_file_is_backed_up_before_it_is_replaced() {
    let damaged = b"format = 1\n\xff";
    let server = restart_with_services_file(damaged);
    // This condition means that the server could not load the whole file.
    server.wait_for_condition("services-missing");

    http_put(&server, "/services/web", "");

    let backup = server.data_dir().join("services.toml.damaged-1");
    assert_eq!(fs::read(backup).unwrap(), damaged);
}
