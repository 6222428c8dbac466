//! People paste help texts, errors, lists and logs into forums, so none of them may show a secret.
//! The tests plant `MARKER` in every part of a secret, and search for it in all output.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::{fs, thread};

use rustix::process::Signal;
use serde_json::json;
use solder_client::client::Options;
use solder_client::rpc::{AccessNewResponse, AuthenticateRequest};
use tempfile::TempDir;
use test_support::program;
use test_support::program::{server_binary, write_script};
use test_support::server::{Server, free_address};
use test_support::wait::{TIMEOUT, until, until_ok};

use super::board::Board;
use super::service_checks::{put, reload, send, wait_for_error};

const MARKER: &str = "hunter2";

const SECRET: &str = "00112233445566778899aabbccddeeff";

/// An invite URL, a discovery URL, a login URL and an access token.
fn credentials() -> [String; 4] {
    let pin = "5a".repeat(32);
    [
        format!("https://127.0.0.1:1/join/0123456789abcdef#{SECRET}.{pin}"),
        format!("http://127.0.0.1:1/{}#{SECRET}", "7".repeat(32)),
        format!("https://127.0.0.1:1/access/laptop#{SECRET}.{pin}"),
        format!("laptop.{SECRET}"),
    ]
}

/// URLs with a login, whose passwords contain the characters at which parsers split.
fn urls_with_logins(scheme: &str) -> Vec<String> {
    let mut urls = vec![format!("al:{MARKER}@127.0.0.1:1"), format!("{scheme}://{MARKER}@[::1")];
    for separator in ["@", ":", "/", "#", "?", " ", ",", "%40", "\""] {
        urls.push(format!("{scheme}://al:{MARKER}{separator}{MARKER}@127.0.0.1:1"));
    }
    urls
}

fn command(program: &Path, arguments: &[&str]) -> Command {
    let mut command = program::command(program);
    command.env_clear().env("SOLDER_ENDPOINTS", "127.0.0.1:1").args(arguments).stdin(Stdio::null());
    command
}

/// Returns the standard output and the standard error of a command.
fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("solder runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn printed(arguments: &[&str]) -> String {
    output_of(&mut command(&server_binary(), arguments))
}

#[track_caller]
fn assert_hidden(text: &str) {
    assert!(!text.is_empty(), "there is no output to check");
    assert!(!text.contains(MARKER) && !text.contains(SECRET), "{text}");
}

/// Starts a server with `config`, which logs at the debug level.
fn start(home: &Path, config: &str) -> Board {
    let file = home.join("solder.toml");
    fs::write(&file, config).unwrap();

    let flag = format!("--config-file={}", file.display());
    let flags = ["--name=hall", "--no-mdns", "--dns=off", "--log-level=debug", &flag];
    let mut server = Server::in_dir(home).args(&flags);
    server.start();
    Board(server)
}

/// Responds to HTTP requests with 503, and returns the head of each request.
fn failing_service() -> (SocketAddr, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, requests) = mpsc::channel();

    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let _ = stream.write_all(b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n");
            if sender.send(head.join("\n")).is_err() {
                return;
            }
        }
    });
    (address, requests)
}

/// Waits until each of `texts` has been part of a request.
fn wait_for_requests(requests: &Receiver<String>, texts: &[String]) {
    let mut received = String::new();
    until_ok(TIMEOUT, || {
        received.extend(requests.try_iter());
        let is_complete = texts.iter().all(|text| received.contains(text));
        if is_complete { Ok(()) } else { Err(received.clone()) }
    });
}

/// Checks the log, and all commands and routes that list services or conditions.
fn assert_lists_hide_secrets(board: &Board) {
    for format in ["simple", "json", "table", "fields"] {
        for list in [&["service", "list"][..], &["status"]] {
            let (_, stdout, stderr) = board.run(&[list, &["-w", format]].concat());
            assert_hidden(&(stdout + &stderr));
        }
    }
    for path in ["/services", "/self", "/metrics", "/v1/health/state/any", "/v1/agent/checks"] {
        let response = send(board, "GET", path, "");
        assert_eq!(response.status, 200, "{path}");
        assert_hidden(response.text());
    }
    assert_hidden(&board.0.log());
}

#[test]
fn help_and_man_pages_omit_the_values_of_variables() {
    let scratch = TempDir::new().unwrap();
    let etcdctl = scratch.path().join("etcdctl");
    std::os::unix::fs::symlink(server_binary(), &etcdctl).unwrap();

    let run = |program: &Path, arguments: &[&str]| {
        let mut command = command(program, arguments);
        for name in ["ENDPOINTS", "USER", "PASSWORD", "KEY", "REMOTE_USER", "MQTT", "DISCOVERY"] {
            for prefix in ["SOLDER", "ETCDCTL"] {
                command.env(format!("{prefix}_{name}"), format!("al:{MARKER}"));
            }
        }
        output_of(&mut command)
    };
    for arguments in
        [&["--help"][..], &["get", "-h"], &["member", "add", "--help"], &["help", "put"]]
    {
        assert_hidden(&run(&server_binary(), arguments));
        assert_hidden(&run(&etcdctl, arguments));
    }
    assert_hidden(&run(&server_binary(), &["serve", "--help"]));
    assert_hidden(&run(&server_binary(), &["mirror", "--help"]));

    let pages = scratch.path().join("man");
    let mut man = command(&server_binary(), &["man", pages.to_str().unwrap()]);
    assert!(man.env("SOLDER_ENDPOINTS", &credentials()[2]).status().unwrap().success());
    for page in fs::read_dir(pages).unwrap() {
        assert_hidden(&fs::read_to_string(page.unwrap().path()).unwrap());
    }
}

#[test]
fn errors_of_commands_hide_the_login_of_a_url() {
    for url in urls_with_logins("http") {
        for command in [
            &[][..],
            &["get", "k", "--endpoints"],
            &["mirror"],
            &["login"],
            &["member", "add", "shed", "--peer-urls"],
            &["service", "add", "web", "--check"],
        ] {
            assert_hidden(&printed(&[command, &[&url]].concat()));
        }
        assert_hidden(&output_of(
            command(&server_binary(), &["status"]).env("SOLDER_ENDPOINTS", &url),
        ));
    }

    assert_hidden(&printed(&["service", "add", "web", "--check", &format!("/?t=a {MARKER}")]));
    assert_hidden(&printed(&["lease", "revoke", &format!("laptop%3A{SECRET}")]));

    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("SOLDER_REMOTE_USER=al:{MARKER} solder mirror 127.0.0.1:1")).unwrap();
    assert_hidden(&printed(&["mirror", &format!("@{}", file.path().display())]));
}

#[test]
fn check_config_hides_the_secrets_of_valid_and_invalid_files() {
    let scratch = TempDir::new().unwrap();
    let file = scratch.path().join("solder.toml");
    let check = |config: &str| {
        fs::write(&file, config).unwrap();
        let text = printed(&["check-config", file.to_str().unwrap()]);
        assert_hidden(&text);
        text
    };

    for url in urls_with_logins("http") {
        for key in ["discovery", "listen-client-urls", "initial-cluster", "[service.web]\ncheck"] {
            check(&format!("{key} = '{url}'"));
        }
    }
    for url in urls_with_logins("mqtt") {
        check(&format!("mqtt = '{url}'"));
        check(&format!("mqtt = '{url}"));
        check(&format!("name: hall\nmqtt: [{url}"));
    }
    check(&format!("auth-token = '{MARKER}'"));

    // Without a fragment, the token of a discovery URL is its secret.
    let report = check(&format!(
        "discovery = 'http://127.0.0.1:1/{SECRET}'
         on-alert = '/bin/echo https://al:{MARKER}@127.0.0.1/?key={MARKER}'
         service.web = {{port = 80, check = '/health?{MARKER}'}}"
    ));
    assert!(report.contains(r#"check = "/health?(hidden)""#), "{report}");
}

#[test]
fn checks_send_their_secrets_but_nothing_shows_them() {
    let (address, requests) = failing_service();
    let home = TempDir::new().unwrap();
    let script = home.path().join("check");
    write_script(&script, "#!/bin/sh\necho \"cannot fetch $1\"; exit 2");
    let config = |version: u32| {
        format!(
            "mqtt = 'mqtt://al:{MARKER}/ {MARKER}@{broker}'
             [service.file]
             check = 'http://{address}/file?token={MARKER}-{version}'
             interval = 1
             [service.program]
             check-command = '{} http://al:{MARKER}@{address}/?token={MARKER}'
             interval = 1",
            script.display(),
            broker = free_address(),
        )
    };
    let mut board = start(home.path(), &config(1));

    let url = format!("http://{address}/cli?token={MARKER}");
    board.run(&["service", "add", "cli", "--check", &url, "--interval", "1s"]);
    let check = json!({
        "HTTP": format!("http://{address}/consul?token={MARKER}"),
        "Header": {"Authorization": [format!("Bearer {MARKER}")]},
        "Interval": "1s",
    });
    put(
        &board,
        "/v1/agent/service/register",
        &json!({"Name": "consul", "Check": check}).to_string(),
    );

    let mut expected = vec![
        format!("/cli?token={MARKER}"),
        format!("/consul?token={MARKER}"),
        format!("Authorization: Bearer {MARKER}"),
        format!("/file?token={MARKER}-1"),
    ];
    wait_for_requests(&requests, &expected);
    for service in ["file", "cli", "consul"] {
        wait_for_error(&board, &format!("{service}/hall"), "503");
    }
    wait_for_error(&board, "program/hall", "cannot fetch");
    assert_hidden(&board.ok(&["get", "", "--prefix"]));
    assert_lists_hide_secrets(&board);

    reload(&board, &config(2));
    expected[3] = format!("/file?token={MARKER}-2");
    wait_for_requests(&requests, &expected);

    board.0.terminate();
    requests.try_iter().for_each(drop);
    board.0.start();
    wait_for_requests(&requests, &expected);
    assert_hidden(&board.0.log());
}

#[test]
fn rejected_definitions_and_reloads_hide_their_secrets() {
    let home = TempDir::new().unwrap();
    let board = start(home.path(), "");

    let mut urls = urls_with_logins("http");
    urls.push(format!("http://127.0.0.1:1/?token=a {MARKER}"));
    for url in urls {
        let consul = json!({"Name": "web", "Check": {"HTTP": url, "Interval": "1s"}});
        for (path, body) in
            [("/services/web", json!({"check": url})), ("/v1/agent/service/register", consul)]
        {
            let response = send(&board, "PUT", path, &body.to_string());
            assert_eq!(response.status, 400, "{url}");
            assert_hidden(response.text());
        }
    }

    let config = format!("service.web.check = '/health?token={MARKER}'");
    fs::write(home.path().join("solder.toml"), config).unwrap();
    board.0.signal(Signal::HUP);
    board.0.wait_for_condition("config-invalid");
    assert_lists_hide_secrets(&board);
}

#[test]
fn lists_hide_the_query_in_a_record_of_an_older_version() {
    let home = TempDir::new().unwrap();
    let board = start(home.path(), "");

    let error = format!("http://localhost:80/health?token={MARKER} returned status 503");
    let record = json!({"addresses": ["127.0.0.1"], "port": 80, "healthy": false, "error": error});
    board.ok(&["put", "services/web/hall", &record.to_string()]);

    until("the list has the reason", || board.ok(&["service", "list"]).contains("status 503"));
    assert_lists_hide_secrets(&board);
}

#[test]
fn debug_output_of_the_client_library_hides_credentials() {
    let options = Options { authorization: Some(MARKER.into()), ..Options::new(Vec::new()) };
    let login = AuthenticateRequest { name: "al".into(), password: MARKER.into() };
    let token = AccessNewResponse { url: credentials()[2].clone(), ..Default::default() };

    assert_hidden(&format!("{options:?} {login:?} {token:?}"));
}

#[test]
fn check_config_hides_a_secret_under_a_wrong_key() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let file = scratch.path().join("solder.toml");
    // These give errors, a warning, and no complaint at all.
    for key in ["name", "listen-peer-urls", "voters", "host-whitelist", "initial-cluster-token"] {
        for credential in credentials() {
            fs::write(&file, format!("{key} = \"{credential}\"\n")).expect("a writable file");
            let text = printed(&["check-config", "--config-file", file.to_str().expect("UTF-8")]);
            assert!(text.contains(key) && !text.contains(SECRET), "{text}");
        }
    }
}

#[test]
fn errors_of_commands_hide_a_misplaced_secret() {
    for credential in credentials() {
        // The first two are errors of the argument parser.
        for command in [&[][..], &["invite", "--ttl"], &["lease", "revoke"]] {
            let text = printed(&[command, &[&credential]].concat());
            assert!(text.contains("(hidden)") && !text.contains(SECRET), "{text}");
        }
    }
}
