//! `solder discovery new` gets a token from a discovery service, and appends a secret to its URL.
//!
//! Boards that start with the resulting URL, `http://HOST/TOKEN#SECRET`, form one cluster. They
//! find each other by registering under the token, and use the secret to recognize each other's
//! registrations. Every Solder server includes a discovery service, and `StandaloneService` runs
//! one alone.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread;

use test_support::server::free_address;
use test_support::{Cli, Server, assert_contains};

use super::protocol::{StandaloneService, get, lan_address, start_on_all_addresses};
use crate::cluster::joining::fixture::assert_golden;

/// Splits a discovery URL into the token's URL and the secret.
#[track_caller]
fn split_secret(url: &str) -> (&str, &str) {
    let (token_url, secret) = url.trim_end().split_once('#').unwrap();
    let is_hex = secret.chars().all(|digit| matches!(digit, '0'..='9' | 'a'..='f'));
    assert!(is_hex && secret.len() == 32, "{url}");
    (token_url, secret)
}

#[test]
#[ignore = "needs root"]
fn prints_a_url_that_other_machines_can_reach() {
    let (_network, server) = start_on_all_addresses(&[]);

    let output = server.cli().run("discovery new --size 5 -w json");
    assert!(output.is_success(), "{output:?}");
    let report = output.json();
    let (token_url, secret) = split_secret(report["url"].as_str().unwrap());

    let second_url = server.cli().ok("discovery new");
    let (second_token_url, second_secret) = split_secret(&second_url);
    assert_ne!(second_token_url, token_url);
    assert_ne!(second_secret, secret);

    let address = lan_address(&server);
    let token = token_url.strip_prefix(&format!("http://{address}")).unwrap();
    // The protocol stores a token's size in the key `_config/size`.
    assert_contains(get(address, &format!("{token}/_config/size")).text(), r#""value":"5""#);
    assert_golden("stderr", &output.stderr.replace(&address.to_string(), "<address>"));
}

#[test]
fn warns_if_the_service_listens_only_on_loopback() {
    let server = Server::new().started();

    let output = server.cli().run("discovery new --size=1");

    assert!(output.is_success(), "{output:?}");
    let (token_url, _) = split_secret(&output.stdout);
    assert!(token_url.starts_with(&format!("http://{}/", server.address())), "{token_url}");
    assert_golden("stderr", &output.stderr);
}

/// A size must be from 1 to 9, the maximum number of voters. Exit code 2 is a usage error.
#[test]
fn rejects_invalid_sizes() {
    let service = StandaloneService::start();

    for size in ["0", "10", "x"] {
        let output = Cli::new().endpoint(service.address).run(["discovery", "new", "--size", size]);
        assert_eq!(output.code, Some(2), "{output:?}");
        assert_eq!(output.stdout, "");
    }
}

#[test]
fn explains_that_no_service_is_running() {
    let error = Cli::new().endpoint(free_address()).fails("discovery new");

    assert_golden("error", &error);
}

#[test]
fn never_sends_the_secret() {
    const TOKEN_URL: &str = "http://board.example:2379/abababababababababababababababab";
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let cli = Cli::new().endpoint(listener.local_addr().unwrap());
    let fake_service = thread::spawn(move || respond_and_record(&listener, TOKEN_URL));

    let url = cli.ok("discovery new");

    let (token_url, secret) = split_secret(&url);
    assert_eq!(token_url, TOKEN_URL);
    let received = fake_service.join().unwrap();
    // Without `--size`, the command requests a token for three boards.
    assert!(received.starts_with("POST /new?size=3 HTTP/1.1\r\n"), "{received}");
    assert!(!received.contains(secret), "{received}");
}

/// Responds to one request, and returns all that the client sends until it disconnects.
fn respond_and_record(listener: &TcpListener, body: &str) -> String {
    let (mut socket, _) = listener.accept().unwrap();
    let mut received = vec![0; 4096];
    let length = socket.read(&mut received).unwrap();
    received.truncate(length);

    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    socket.write_all(response.as_bytes()).unwrap();

    socket.read_to_end(&mut received).unwrap();
    String::from_utf8_lossy(&received).into_owned()
}

#[test]
fn the_help_promises_that_the_secret_stays_local() {
    let help = Cli::new().ok("discovery new --help");

    let unwrapped = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let sentence = unwrapped.split(". ").find(|sentence| sentence.contains("never sent"));
    assert_golden("sentence", sentence.unwrap());
}
