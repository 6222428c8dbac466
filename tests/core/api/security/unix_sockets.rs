//! Serving clients on Unix sockets, with `unix://` for plain HTTP and `unixs://` for TLS.
//!
//! In flags, `DIR` is the test's temporary directory, which the fixture `Pki` provides.

use std::fs;
use std::os::unix::net::UnixStream;

use solder_base::tls::Trust;
use tempfile::TempDir;
use test_support::server::free_address;
use test_support::{Cli, assert_contains, golden};

use super::pki::Pki;
use super::requests::Outcome::Status;
use super::requests::{get, with_tls};
use super::spawn_server;

#[test]
fn serves_unix_sockets_after_a_crash_and_removes_them_at_exit() {
    let pki = Pki::new();
    let mut server =
        pki.start_server("--auto-tls --listen-client-http-urls=unix://DIR/plain,unixs://DIR/tls");

    // A crash leaves the socket files behind.
    server.kill();
    server.start();

    let connect = |file| UnixStream::connect(pki.path(file)).unwrap();
    // The TLS socket rejects plain HTTP with status 400.
    assert_eq!(get(connect("plain"), "/version"), Status(200));
    assert_eq!(get(connect("tls"), "/version"), Status(400));
    // This client accepts any server certificate, and has none of its own.
    let secured = with_tls(connect("tls"), Trust::Any.config(None).unwrap());
    assert_eq!(get(secured, "/version"), Status(200));

    assert!(server.terminate().success());
    assert!(!pki.path("plain").exists());
}

#[test]
fn never_replaces_a_live_socket_or_another_file() {
    let pki = Pki::new();
    pki.write("notes", "important");
    let _server = pki.start_server("--listen-client-http-urls=unix://DIR/live");

    for file in ["live", "notes"] {
        let error = pki.startup_error(&format!("--listen-client-http-urls=unix://DIR/{file}"));
        golden::assert_message(file, &error);
    }

    assert_eq!(get(UnixStream::connect(pki.path("live")).unwrap(), "/version"), Status(200));
    assert_eq!(fs::read_to_string(pki.path("notes")).unwrap(), "important");
}

#[test]
fn cluster_commands_skip_an_advertised_socket() {
    let dir = TempDir::new().unwrap();
    let url = format!("http://{}", free_address());
    let urls = format!("unix://socket,{url}");
    let _server = spawn_server(
        &Cli::new().current_dir(&dir),
        &format!("serve --listen-client-urls={urls} --advertise-client-urls={urls}"),
    );

    // The command runs in another directory, so it would fail if it tried the socket.
    Cli::new().endpoint(url).retry("endpoint health --cluster");
}

#[test]
fn commands_connect_to_sockets() {
    let pki = Pki::with_certificates(&["localhost"]);
    let _server = pki.start_server(
        "--cert-file=DIR/localhost.crt --key-file=DIR/localhost.key --trusted-ca-file=DIR/ca.crt \
         --listen-client-http-urls=unix://DIR/plain,unixs://DIR/tls",
    );
    let cli = Cli::new().current_dir(pki.dir());

    cli.ok(pki.flags("--endpoints=unix://DIR/plain put lamp on"));
    let tls = "--endpoints=unixs://tls --cacert=ca.crt --cert=localhost.crt --key=localhost.key";
    for flags in ["--endpoints=UNIX://plain", tls] {
        assert_contains(&cli.ok(format!("{flags} get lamp")), "on");
    }
    assert_contains(&cli.run("--endpoints=unix:// get lamp").stderr, "path is missing");
}
