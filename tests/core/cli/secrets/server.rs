//! The health check of a service may need a secret, such as a token in its URL. The server must
//! send that secret to the service, but must not show it in a key, a list, a response or its log.
//!
//! A *service* is a program that a board registers for discovery and checks periodically. Every
//! secret here contains `PASSWORD`, which `assert_no_secret` searches for. The server is the board
//! `hall`, so `file/hall` is its instance of the service `file`. The routes under `/v1/` imitate
//! Consul's API.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;

use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;
use test_support::program::write_script;
use test_support::server::free_address;
use test_support::{Server, wait};

use super::{PASSWORD, assert_no_secret, tricky_urls_with_password};
use crate::services::commands::{
    hall_board_with_config, http_put, http_request, reload_config, wait_for_check_error,
};

/// An HTTP service that responds with 503, and records the head of each request.
struct FailingService {
    address: SocketAddr,
    received: Arc<Mutex<String>>,
}

impl FailingService {
    fn start() -> FailingService {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let received = Arc::new(Mutex::new(String::new()));

        let shared = received.clone();
        thread::spawn(move || FailingService::serve(&listener, &shared));
        FailingService { address, received }
    }

    fn serve(listener: &TcpListener, received: &Mutex<String>) {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            *received.lock().unwrap() += &head.join("\n");

            // The client may have closed the connection.
            let _ = stream.write_all(b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n");
        }
    }

    /// Waits until each of `texts` has been part of a request.
    #[track_caller]
    fn wait_for_requests(&self, texts: &[String]) {
        for text in texts {
            wait::until(text, || self.received.lock().unwrap().contains(text));
        }
    }

    fn forget_requests(&self) {
        self.received.lock().unwrap().clear();
    }
}

fn start_with_debug_log(config: &str) -> Server {
    hall_board_with_config(config).args("--log-level=debug").started()
}

/// Checks the log, and all commands and routes that list services or conditions.
#[track_caller]
fn assert_lists_and_log_have_no_secret(server: &Server) {
    for format in ["simple", "json", "table", "fields"] {
        for command in ["service list", "status"] {
            let output = server.cli().run(format!("{command} -w {format}"));
            assert_no_secret(&(output.stdout + &output.stderr));
        }
    }

    for path in ["/services", "/self", "/metrics", "/v1/health/state/any", "/v1/agent/checks"] {
        let response = http_request(server, "GET", path, "");
        assert_eq!(response.status, 200, "{path}");
        assert_no_secret(response.text());
    }

    assert_no_secret(&server.log());
}

/// Returns a config file with secrets in the MQTT URL, in the check URL of the service `file`, and
/// in the check command of the service `program`. `version` changes the secret of `file`.
fn config_with_secrets(service: SocketAddr, script: &Path, version: u32) -> String {
    let broker = free_address();
    let script = script.display();
    format!(
        "mqtt = 'mqtt://al:{PASSWORD}/ {PASSWORD}@{broker}'
         [service.file]
         check = 'http://{service}/file?token={PASSWORD}-{version}'
         interval = 1
         [service.program]
         check-command = '{script} http://al:{PASSWORD}@{service}/?token={PASSWORD}'
         interval = 1"
    )
}

/// Registers the service `cli` with a command, and the service `consul` with Consul's API.
fn register_services_with_secrets(server: &Server, service: SocketAddr) {
    let url = format!("http://{service}/cli?token={PASSWORD}");
    server.cli().run(["service", "add", "cli", "--check", &url, "--interval", "1s"]);

    let check = json!({
        "HTTP": format!("http://{service}/consul?token={PASSWORD}"),
        "Header": { "Authorization": [format!("Bearer {PASSWORD}")] },
        "Interval": "1s",
    });
    let definition = json!({ "Name": "consul", "Check": check });
    http_put(server, "/v1/agent/service/register", &definition.to_string());
}

/// Returns the secrets that the checks of `file`, `cli` and `consul` must send.
fn expected_in_requests(config_version: u32) -> [String; 4] {
    [
        format!("/file?token={PASSWORD}-{config_version}"),
        format!("/cli?token={PASSWORD}"),
        format!("/consul?token={PASSWORD}"),
        format!("Authorization: Bearer {PASSWORD}"),
    ]
}

#[test]
#[ignore = "slow"]
fn checks_send_their_secrets_but_nothing_shows_them() {
    // All checks fail, so each produces an error message. The script prints its secret argument.
    let service = FailingService::start();
    let dir = TempDir::new().unwrap();
    let script = dir.path().join("check");
    write_script(&script, "#!/bin/sh\necho \"cannot fetch $1\"; exit 2");
    let mut server = start_with_debug_log(&config_with_secrets(service.address, &script, 1));
    register_services_with_secrets(&server, service.address);

    service.wait_for_requests(&expected_in_requests(1));
    for instance in ["file/hall", "cli/hall", "consul/hall"] {
        wait_for_check_error(&server, instance, "503");
    }
    wait_for_check_error(&server, "program/hall", "cannot fetch");
    assert_no_secret(&server.cli().ok("get '' --prefix"));
    assert_lists_and_log_have_no_secret(&server);

    // A reload applies a change that affects only a secret.
    reload_config(&server, &config_with_secrets(service.address, &script, 2));
    service.wait_for_requests(&expected_in_requests(2));

    // The secrets survive a restart.
    server.terminate();
    service.forget_requests();
    server.start();
    service.wait_for_requests(&expected_in_requests(2));
    assert_no_secret(&server.log());
}

#[test]
#[ignore = "slow"]
fn rejected_definitions_and_reloads_hide_their_secrets() {
    let server = start_with_debug_log("");
    let mut invalid_urls = tricky_urls_with_password("http");
    invalid_urls.push(format!("http://{}/?token=a {PASSWORD}", free_address()));

    for url in invalid_urls {
        let native = json!({ "check": url });
        let consul = json!({ "Name": "web", "Check": { "HTTP": url, "Interval": "1s" } });
        for (path, body) in [("/services/web", native), ("/v1/agent/service/register", consul)] {
            let response = http_request(&server, "PUT", path, &body.to_string());
            // Consul's API accepts a login and spaces.
            if path.starts_with("/v1/") && response.status == 200 {
                continue;
            }
            assert_eq!(response.status, 400, "{url}");
            assert_no_secret(response.text());
        }
    }

    // This check is invalid because the service has no port.
    server.write_config(&format!("service.web.check = '/health?token={PASSWORD}'"));
    server.signal(Signal::HUP);
    server.wait_for_condition("config-invalid");

    assert_lists_and_log_have_no_secret(&server);
}

/// A board with an older version of Solder publishes the whole check URL in its error.
#[test]
#[ignore = "slow"]
fn lists_hide_the_query_in_a_record_of_an_older_version() {
    let server = start_with_debug_log("");
    let error = format!("http://localhost:80/health?token={PASSWORD} returned status 503");
    let record = json!({"addresses": ["127.0.0.1"], "port": 80, "healthy": false, "error": error});

    server.cli().ok(["put", "services/web/hall", &record.to_string()]);

    server.cli().wait_for("service list", |list| list.contains("status 503"));
    assert_lists_and_log_have_no_secret(&server);
}
