//! Discovery URLs with several hosts or with mistakes, and tokens that other programs also use.
//!
//! A discovery URL has the form `http://HOSTS/TOKEN#SECRET`. Any client with the token can
//! register, but boards count only the registrations that prove knowledge of the secret.
//!
//! Boards with the same URL register under its token to find each other. The first creates the
//! cluster, and admits the others.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. The number of voters stays odd, so two boards have one voter.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use test_support::assert_contains;
use test_support::http::Request;

use crate::cluster::joining::fixture::loopback::{self, EMPTY_CONFIG};
use crate::cluster::joining::fixture::{
    CLIENT_PORT, LanFixture, SERVE_CLIENTS_ON_LAN, Voters, assert_golden, change_last_digit,
    discovery_token, log,
};

const LOG_WRONG_SECRET: &str = "with a different secret";
const LOG_TWO_FOREIGN_REGISTRATIONS: &str = "2 other boards have registered";

fn with_hosts(url: &str, hosts: &[SocketAddr]) -> String {
    let (_, token_and_secret) = url.rsplit_once('/').unwrap();
    let hosts: Vec<String> = hosts.iter().map(SocketAddr::to_string).collect();
    format!("http://{}/{token_and_secret}", hosts.join(","))
}

fn with_unknown_token(url: &str) -> String {
    url.replace(discovery_token(url), &"0".repeat(32))
}

/// Registers with the URL's token as etcd would, without the secret.
fn register_without_secret(lan: &LanFixture, url: &str, id: &str) {
    let request = Request {
        method: "PUT",
        path: &format!("/{}/{id}?prevExist=false", discovery_token(url)),
        headers: &[("content-type".to_owned(), "application/x-www-form-urlencoded".to_owned())],
        // The value is `x=https://10.77.0.99:2380`, URL-encoded.
        body: Some(b"value=x%3Dhttps%3A%2F%2F10.77.0.99%3A2380"),
    };
    let response = lan.http(lan.discovery_machine(), &request).unwrap();
    assert_eq!(response.status, 201, "{}", response.text());
}

/// Returns how long board 0 takes to form a one-member cluster. It must not be running.
fn time_to_form(lan: &mut LanFixture, url: &str) -> Duration {
    let start = Instant::now();
    lan.join(0, url);
    start.elapsed()
}

#[test]
#[ignore = "needs root"]
fn any_host_in_the_url_can_be_a_member() {
    let mut lan = LanFixture::with_boards(6);
    let url = lan.new_discovery_url_of_size(2);
    // Later URLs name board 1 as a host, so its client port must be reachable from other machines.
    for board in [0, 1] {
        lan.spawn_with(board, &["--discovery", &url, SERVE_CLIENTS_ON_LAN]);
    }
    lan.wait_until_serving(0);
    lan.wait_until_serving(1);
    let service = lan.net().address(lan.discovery_machine(), CLIENT_PORT);
    let member = lan.net().address(1, CLIENT_PORT);

    // A member does not have the service's registrations, but it can admit the board.
    lan.join(2, &with_hosts(&url, &[member, service]));
    lan.join(3, &with_hosts(&url, &[member]));

    lan.discovery_service.kill();
    lan.join(4, &with_hosts(&url, &[service, member]));
    lan.join(5, &with_hosts(&url, &[member, service]));

    lan.assert_one_healthy_cluster(Voters(5));
}

#[test]
#[ignore = "needs root"]
fn one_reachable_service_is_enough() {
    let mut lan = LanFixture::with_boards(1);
    // The simulated router drops packets for this address, so connections have to time out.
    lan.net().add_default_route(0);
    let unreachable: SocketAddr = "192.0.2.7:2379".parse().unwrap();
    let service = lan.net().address(lan.discovery_machine(), CLIENT_PORT);
    // The token and the secret are also valid in upper case.
    let url = with_hosts(&lan.new_discovery_url_of_size(1).to_uppercase(), &[unreachable, service]);

    // The unreachable service might know this token, so the board waits for it.
    lan.spawn_joining([0], &with_unknown_token(&url));
    lan.wait_for_log(0, log::DISCOVERY_UNREACHABLE);
    lan.kill(0);
    lan.wipe(0);

    let direct_url = lan.new_discovery_url_of_size(1);
    let baseline = time_to_form(&mut lan, &direct_url);
    lan.kill(0);
    lan.wipe(0);

    // The unreachable service delays the board by one timeout at most.
    // That timeout is 3 s. The bound doubles it and the baseline, to allow for a busy machine.
    let elapsed = time_to_form(&mut lan, &url);
    assert!(elapsed < Duration::from_secs(6) + 2 * baseline, "forming took {elapsed:?}");
    lan.assert_one_healthy_cluster(Voters(1));
}

#[test]
#[ignore = "needs root"]
fn rejects_invalid_sizes_and_unknown_tokens() {
    let mut lan = LanFixture::with_boards(1);
    let url = lan.new_discovery_url_of_size(1);

    // The valid sizes are 1 to 9. Exit code 2 is a usage error.
    for size in [0, 10] {
        let output = lan.discovery_service.cli().run(format!("discovery new --size {size}"));
        assert_eq!(output.code, Some(2), "{output:?}");
        assert_contains(&output.stderr, "--size");
    }

    let error = lan.expect_rejection_and_wipe(0, &["--discovery", &with_unknown_token(&url)]);
    assert_golden("unknown token", &error);
}

#[test]
#[ignore = "needs root"]
fn waits_while_the_service_is_down_or_the_secret_differs() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.new_discovery_url_of_size(1);

    lan.discovery_service.kill();
    lan.spawn_joining([0], &url);
    lan.wait_for_log(0, log::DISCOVERY_UNREACHABLE);
    lan.start_discovery_service();
    lan.wait_until_serving(0);

    // A board with a mistyped secret must not found a second cluster.
    lan.spawn_joining([1], &change_last_digit(&url));
    lan.wait_for_log(1, LOG_WRONG_SECRET);

    lan.kill(1);
    lan.wipe(1);
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));
}

#[test]
#[ignore = "needs root"]
fn ignores_registrations_without_the_secret() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.new_discovery_url_of_size(3);
    // One ID has the length of an etcd member's, and one has the length of a board's.
    register_without_secret(&lan, &url, "8e9e05c52164694d");
    register_without_secret(&lan, &url, &"0123456789abcdef".repeat(3));

    lan.spawn_joining([0], &url);
    lan.wait_for_log(0, LOG_TWO_FOREIGN_REGISTRATIONS);
    lan.spawn_joining([1, 2], &url);

    lan.assert_one_healthy_cluster(Voters(3));
    // Three boards, and the two foreign registrations.
    assert_eq!(lan.registration_count(&url), 5);
}

#[test]
#[ignore = "needs root"]
fn exits_if_foreign_registrations_have_filled_the_token() {
    // The most registrations that the service accepts for a token of size 1.
    const CAPACITY: usize = 17;
    let mut lan = LanFixture::with_boards(1);
    let url = lan.new_discovery_url_of_size(1);
    for number in 0..CAPACITY {
        register_without_secret(&lan, &url, &format!("{number:016x}"));
    }

    lan.spawn_joining([0], &url);

    assert_golden("full", &lan.wait_for_exit_error(0));
}

#[test]
fn three_boards_form_a_cluster_on_loopback() {
    let cluster = loopback::form_cluster(3, EMPTY_CONFIG);

    cluster.cli(0).retry("put lamp on");

    for board in cluster.all() {
        assert_eq!(cluster.cli(board).retry("get lamp --print-value-only"), "on\n");
    }
}

#[test]
fn a_restore_names_the_omitted_tokens_of_a_cluster_from_a_discovery_url() {
    let cluster = loopback::form_cluster(1, EMPTY_CONFIG);
    let cli = cluster.cli(0).current_dir(cluster.dir(0));
    cli.retry("access new zebra");
    cli.ok("snapshot save backup.db");

    let restore = cli.run("snapshot restore backup.db --data-dir restored");

    assert_contains(&(restore.stdout + &restore.stderr), "zebra");
}
