//! A single board whose flags are probably a mistake. The board starts anyway, and reports the
//! problem in `solder status` and in its log.

use std::fs;

use test_support::Server;

use super::assert_reports_and_logs;

#[test]
fn new_store_reports_a_neighbouring_data_dir_until_it_is_used() {
    let mut server = Server::new().args("--name=kitchen").started();
    server.client().put(b"old", b"value").unwrap();
    server.kill();
    // Move the data to a sibling directory. The board then starts with an empty store, as it would
    // after a mistaken change of `--data-dir`. The board looks for directories named `NAME.solder`,
    // which is the default for that flag.
    fs::rename(server.data_dir(), server.path("default.solder")).unwrap();

    server.set_args(&["--name=hall"]);
    server.start();
    assert_reports_and_logs(&server, "other-data-dir");

    server.client().put(b"new", b"value").unwrap();
    server.kill();
    server.start();
    assert!(server.conditions("other-data-dir").is_empty());
}

#[test]
fn starts_although_a_listen_address_is_missing() {
    // No interface has this address, which is reserved for documentation.
    let server = Server::new().args("--listen-metrics-urls=http://192.0.2.20:2381").started();

    assert_reports_and_logs(&server, "address-missing");
}
