//! Tests the hosts of a discovery URL, some of which may be members; strangers that use a discovery
//! token; and boards that already have data.

use std::net::SocketAddr;

use serde_json::Value;
use test_support::cluster::name;
use test_support::http::{Connection, Request};

use super::judge::{Book, is_one_cluster};
use super::refused::how_it_ended;
use super::site::Site;

/// Makes a member serve clients on all its addresses, so that other boards can reach it.
const EVERYWHERE: &str = "--listen-client-urls=http://0.0.0.0:2379";

/// The URL with its hosts replaced by these.
fn at_hosts(url: &str, hosts: &[String]) -> String {
    let (_, rest) = url.trim_start_matches("http://").split_once('/').expect("a token");
    format!("http://{}/{rest}", hosts.join(","))
}

/// The hosts of the URL may be the service and a member in any order, a service that is gone, or
/// only members.
#[test]
fn any_host_of_a_discovery_url_may_be_a_member() {
    let Some(mut site) = Site::build(6) else { return };
    site.start_service();
    let url = site.new_token(2);
    [0, 1].into_iter().for_each(|place| site.serve(place, &["--discovery", &url, EVERYWHERE]));
    [0, 1].into_iter().for_each(|place| site.wait_until_serving(place));
    let service = site.net().address(site.service_place(), 2379).to_string();
    let member = site.net().address(1, 2379).to_string();
    site.join(2, &at_hosts(&url, &[member.clone(), service.clone()]));
    // The only host of this URL is a member. It does not know the service's token, but it can admit
    // the board.
    site.join(3, &at_hosts(&url, std::slice::from_ref(&member)));
    site.kill_service();
    site.join(4, &at_hosts(&url, &[service.clone(), member.clone()]));
    site.join(5, &at_hosts(&url, &[member, service]));
    is_one_cluster(&site, &site.all(), 5, &Book::new());
}

/// The path of a token at its service.
fn path_of(url: &str) -> String {
    let path = url.splitn(4, '/').nth(3).and_then(|path| path.split('#').next()).expect("a token");
    format!("/{path}")
}

/// Registers a stranger, which has seen the token, at the service.
fn register(site: &Site, url: &str, id: &str) {
    let here = SocketAddr::from(([127, 0, 0, 1], 2379));
    let path = format!("{}/{id}?prevExist=false", path_of(url));
    let headers = [("content-type".to_owned(), "application/x-www-form-urlencoded".to_owned())];
    let request = Request {
        method: "PUT",
        path: &path,
        headers: &headers,
        body: Some(b"value=x%3Dhttps%3A%2F%2F10.77.0.99%3A2380"),
    };
    let call = || Connection::open(here)?.call(&request);
    let answer = site.net().run_inside(site.service_place(), call).expect("it serves");
    assert_eq!(answer.status, 201, "{}", answer.text());
}

/// Before all boards, two strangers register: one with an id like a board's, and one with an id
/// like a real etcd member's.
#[test]
fn strangers_that_register_are_not_counted() {
    let Some(mut site) = Site::build(3) else { return };
    site.start_service();
    let url = site.new_token(3);
    register(&site, &url, "8e9e05c52164694d");
    register(&site, &url, &"0123456789abcdef".repeat(3));
    site.serve(0, &["--discovery", &url]);
    site.wait_for_log(0, "2 other boards have registered");
    [1, 2].into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, &Book::new());
    assert_eq!(site.registered(&url), 5);
}

/// The token has no free places any more. The board's log line says what has taken them.
#[test]
fn a_token_that_strangers_have_filled_up() {
    let Some(mut site) = Site::build(1) else { return };
    site.start_service();
    let url = site.new_token(1);
    (0..17).for_each(|number| register(&site, &url, &format!("{number:016x}")));
    site.serve(0, &["--discovery", &url]);
    let line = how_it_ended(&mut site, 0);
    assert!(
        line.contains("17 other boards have registered") && line.contains("Create a new token"),
        "{line}"
    );
}

/// A board that has data ignores the URL, and says why.
#[test]
fn a_board_with_data_ignores_the_url() {
    let Some(mut site) = Site::build(3) else { return };
    for place in [0, 1] {
        site.serve(place, &[]);
        site.wait_until_serving(place);
    }
    let urls = [site.invite(0, &[]), site.invite(1, &[])];
    site.join(2, &urls[0]);
    site.boards[2].kill();
    site.join(2, &urls[1]);
    site.boards[2].wait_for_condition("discovery-ignored");
    site.boards[2].kill();
    site.wipe(2);
    // The system's unit starts a board like this before there is a URL.
    site.serve(2, &[]);
    site.wait_until_serving(2);
    let said = site.command(2, &["put", "kept", "1"]);
    assert_eq!(said.status, 0, "{said:?}");
    site.boards[2].kill();
    site.join(2, &urls[0]);
    let ignored = site.boards[2].wait_for_condition("discovery-ignored");
    assert!(ignored["details"].to_string().contains("written keys"), "{ignored}");
    let said = site.command(2, &["endpoint", "status"]);
    assert!(said.errors.contains("--discovery is ignored"), "{said:?}");
    assert_eq!(site.command(2, &["get", "kept", "--print-value-only"]).output.trim(), "1");
    site.boards[2].kill();
    site.wipe(2);
    site.serve(2, &[]);
    site.wait_until_serving(2);
    // No client has written to this store, so the board discards it and joins.
    site.boards[2].kill();
    site.join(2, &urls[0]);
    let members: Vec<Value> = site.members_in_time(0);
    assert!(members.iter().any(|member| member["name"] == name(2)), "{members:?}");
}
