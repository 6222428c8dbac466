//! How a board checks the health of its services, and which addresses it may connect to.
//!
//! A service is registered in the config file or with `PUT /services/NAME`. The board `hall` then
//! publishes its *instance* of the service, such as `web/hall`, as JSON with the check's result.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::{fs, thread};

use tempfile::TempDir;
use test_support::fault::Network;
use test_support::golden::assert_message;
use test_support::program::write_script;
use test_support::{assert_contains, wait};

use super::{
    hall_board_with_config, http_put, http_request, reload_config, start_hall_board,
    wait_for_check_error, wait_until_healthy,
};

// The machines of the simulated network.
/// Has the address 10.77.0.1.
const BOARD: usize = 0;
/// Has the address 10.77.0.2.
const OTHER_HOST: usize = 1;

/// Responds to HTTP requests with 200, until the test program exits.
fn serve_http(address: &str) {
    let listener = TcpListener::bind(address).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            respond_with_ok(&stream);
        }
    });
}

fn respond_with_ok(mut stream: &TcpStream) {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let has_complete_head = lines.any(|line| line.is_empty());
    if has_complete_head {
        // The client may have closed the connection.
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
    }
}

#[test]
#[ignore = "needs root"]
fn a_path_is_checked_at_the_address_that_clients_get() {
    let mut network = Network::create(2);
    let config = "
        [service]
        loopback = {port = 9000, check = '/health', interval = 1}
        lan = {port = 9001, check = '/health', interval = 1}
        nas = {address = '10.77.0.2', port = 9002, check = '/health'}
        dead-nas = {address = '10.77.0.2', port = 9000, check = '/health?key=secret'}";
    network.run_inside(OTHER_HOST, || serve_http("10.77.0.2:9002"));
    let server = network.run_inside(BOARD, || {
        serve_http("127.0.0.1:9000");
        serve_http("10.77.0.1:9001");
        hall_board_with_config(config).started()
    });

    network.run_inside(BOARD, || {
        wait_until_healthy(&server, "lan/hall");
        wait_until_healthy(&server, "nas/hall");
        // The error shows the URL without its query.
        wait_for_check_error(&server, "dead-nas/hall", "http://10.77.0.2:9000/health: ");
    });

    // Clients on other boards cannot reach a service that listens only on the loopback address.
    let loopback =
        network.run_inside(BOARD, || wait_for_check_error(&server, "loopback/hall", "127.0.0.1"));
    assert_message("loopback only", loopback["error"].as_str().unwrap());

    // The checks follow the board to its new address.
    network.change_address(BOARD, Ipv4Addr::new(10, 77, 0, 9));
    network.run_inside(BOARD, || {
        serve_http("10.77.0.9:9000");
        assert_eq!(wait_until_healthy(&server, "loopback/hall")["addresses"][0], "10.77.0.9");
    });
}

/// The setting `check-networks` lists the networks that a check from an HTTP request may connect
/// to. Without that restriction, any client could make the board probe other hosts.
#[test]
#[ignore = "needs root"]
fn a_request_can_check_only_the_networks_that_the_config_file_allows() {
    let network = Network::create(2);
    let other_host = network.run_inside(OTHER_HOST, || TcpListener::bind("10.77.0.2:80").unwrap());
    other_host.set_nonblocking(true).unwrap();

    network.run_inside(BOARD, || {
        let server = start_hall_board();

        // An explicit check of another host is rejected.
        for definition in [
            "check=http://10.77.0.2/",
            "check=[::ffff:10.77.0.2]:80",
            "address=10.77.0.2&port=80&check=/health",
            // This is the broadcast address of the simulated network.
            "address=10.77.0.255&check=dns",
        ] {
            let response = http_request(&server, "PUT", "/services/web", definition);
            assert_eq!(response.status, 400, "{definition}");
            assert_contains(response.text(), "check-networks");
        }

        // The board's own address is always allowed.
        serve_http("10.77.0.1:80");
        http_put(&server, "/services/own", "check=http://10.77.0.1/");
        wait_until_healthy(&server, "own/hall");

        // The default check of another host is accepted, but fails without connecting.
        http_put(&server, "/services/web", "address=10.77.0.2&port=80&interval=1h&failures=1");
        wait_for_check_error(&server, "web/hall", "check-networks");
        assert!(other_host.accept().is_err());

        let add_nas = "service add nas --address=10.77.0.2 --port=81 --interval=1h --failures=1";
        assert_contains(&server.cli().ok(add_nas), r#"`check-networks = ["10.77.0.2"]`"#);

        // A reload applies to new checks, and immediately to existing checks.
        reload_config(&server, "check-networks = ['10.77.0.0/24']");
        wait_until_healthy(&server, "web/hall");
        http_put(&server, "/services/explicit", "check=10.77.0.2:80");

        // A check that still fails reports its new reason. Adding the service again repeats it.
        wait_for_check_error(&server, "nas/hall", "refused");
        network.run_inside(OTHER_HOST, || serve_http("10.77.0.2:81"));
        server.cli().wait_for(add_nas, |added| added.contains("is served by"));

        // This network excludes 10.77.0.2.
        reload_config(&server, "check-networks = ['10.77.0.128/25']");
        wait_for_check_error(&server, "web/hall", "check-networks");
    });
}

#[test]
#[ignore = "slow"]
fn only_the_first_output_of_a_failing_check_command_is_published() {
    // The script's output differs on each run. Each run also adds a byte to `check.runs`.
    let dir = TempDir::new().unwrap();
    let script = dir.path().join("check");
    write_script(&script, "#!/bin/sh\necho >>$0.runs; echo DISK FULL $$; echo noise >&2; exit 2\n");
    let run_count = || fs::read(dir.path().join("check.runs")).unwrap().len();
    let config = format!(
        "[service.disk]
         check-command = '{}'
         interval = 1
         timeout = 60",
        script.display()
    );
    let server = hall_board_with_config(&config).started();

    let first = wait_for_check_error(&server, "disk/hall", "DISK FULL");
    let runs_before = run_count();
    wait::until("the script has run twice more", || run_count() >= runs_before + 2);

    // Publishing each new output would write to the SD card every second.
    let later = wait_for_check_error(&server, "disk/hall", "DISK FULL");
    assert_eq!(later["error"], first["error"]);

    // Under systemd, `solder run-device` runs the check for the server. It returns the output too.
    if cfg!(feature = "gpio") {
        let command =
            format!("run-device - --config-file={}", server.path("solder.toml").display());
        // The input is the server's request to run the check of the service `disk`.
        let response = server.cli().stdin("service/disk \n").run(command).stdout;
        assert!(response.starts_with("failed "), "{response}");
        assert_contains(&response, "DISK FULL");
    }
}

#[test]
fn a_long_error_is_truncated_to_fit_a_large_instance() {
    const INSTANCE_LIMIT_BYTES: usize = 4096;
    let server = start_hall_board();
    // The published JSON of an instance has a size limit. A long tag uses up most of it.
    let definition =
        |tag_bytes| format!("check=heartbeat&interval=1h&tags={}", "x".repeat(tag_bytes));

    // This definition would leave no space for an error.
    let response = http_request(&server, "PUT", "/services/job", &definition(4000));
    // The size after the colon depends on this machine's addresses.
    let (problem, _) = response.text().split_once(':').unwrap();
    assert_message("too large", problem);

    http_put(&server, "/services/job", &definition(3400));
    http_put(&server, "/services/job/fail", &"€".repeat(5000));

    let instance = wait_for_check_error(&server, "job/hall", "€");
    assert!(instance.to_string().len() <= INSTANCE_LIMIT_BYTES);
}

#[test]
#[ignore = "slow"]
fn a_service_fails_after_two_intervals_without_a_heartbeat() {
    let server =
        hall_board_with_config("[service.job]\ncheck = 'heartbeat'\ninterval = 1").started();

    // Nothing sends a heartbeat. The error names the two intervals of 1 s.
    let instance = wait_for_check_error(&server, "job/hall", "2s");

    assert_message("error", instance["error"].as_str().unwrap());
}
