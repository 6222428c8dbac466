//! Clients on unix sockets, and the sockets' files.

use std::fs;
use std::os::unix::net::UnixStream;

use solder_base::tls::Trust;
use test_support::program;
use test_support::program::server_binary;
use test_support::server::free_address;
use test_support::wait::{TIMEOUT, until_ok};

use super::pki::Pki;
use super::process::Process;
use super::requests::{get, tls};

#[test]
fn serves_unix_sockets_after_a_crash_and_removes_them_at_exit() {
    let pki = Pki::new(&[]);
    let mut server = pki.serve("--auto-tls --listen-client-http-urls=unix://DIR/a,unixs://DIR/b");
    server.kill();
    server.start();

    let connect = |file| UnixStream::connect(pki.path(file)).unwrap();
    assert_eq!(get(connect("a"), "/version", ""), Some(200));
    assert_eq!(get(connect("b"), "/version", ""), Some(400));
    let secured = tls(connect("b"), Trust::Any.config(None).unwrap());
    assert_eq!(get(secured, "/version", ""), Some(200));

    assert!(server.terminate().success());
    assert!(!pki.path("a").exists());
}

#[test]
fn never_replaces_a_live_socket_or_another_file() {
    let pki = Pki::new(&[]);
    pki.write("notes", "important");
    let _server = pki.serve("--listen-client-http-urls=unix://DIR/live");

    for file in ["live", "notes"] {
        let log = pki.startup_error(&format!("--listen-client-http-urls=unix://DIR/{file}"));
        assert!(log.contains("another server or file uses this path"), "{log}");
    }

    assert_eq!(get(UnixStream::connect(pki.path("live")).unwrap(), "/version", ""), Some(200));
    assert_eq!(fs::read_to_string(pki.path("notes")).unwrap(), "important");
}

#[test]
fn cluster_commands_skip_an_advertised_socket() {
    let pki = Pki::new(&[]);
    let url = format!("http://{}", free_address());
    let urls = format!("unix://socket,{url}");
    let line = format!("solder serve --listen-client-urls={urls} --advertise-client-urls={urls}");
    let _server = Process::start(&pki, &line, &[]);

    until_ok(TIMEOUT, || {
        let args = ["--endpoints", &url, "endpoint", "health", "--cluster"];
        let output = program::command(server_binary()).args(args).output().unwrap();
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    });
}
