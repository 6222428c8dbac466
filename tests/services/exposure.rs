//! A service gives away no more than its author may and wants to: its health check has no rights in
//! Solder's API, and DNS omits its metadata.

use std::net::UdpSocket;

use domain::base::{MessageBuilder, Name, Rtype};
use serde_json::json;
use test_support::http::Connection;
use test_support::server::free_address;
use test_support::wait::{self, TIMEOUT};
use test_support::{Server, assert_contains};

const ROOT_LOGIN: &str = "Authorization: Basic cm9vdDpwdw==";

/// Registers a check of the server's own API. Returns `passing`, or the reason for its failure.
fn check_own_api(server: &Server, headers: &[&str], method: &str, path: &str) -> String {
    let name = format!("web-{}", fastrand::u32(..));
    let url = format!("http://{}{path}", server.address());
    let service = json!({"Name": name, "Check": {"HTTP": url, "Method": method, "Interval": "1s"}});
    let mut connection = Connection::open_with_timeout(server.address(), TIMEOUT).unwrap();
    let body = service.to_string();
    let response = connection.send("PUT", "/v1/agent/service/register", headers, body.as_bytes());
    assert_eq!(response.status, 200, "{}", response.text());

    wait::until_ok(TIMEOUT, || {
        let path = format!("/v1/health/checks/{name}");
        let checks = connection.send("GET", &path, headers, b"").ok_json();
        match checks[0]["Output"].as_str() {
            _ if checks[0]["Status"] == "passing" => Ok("passing".to_owned()),
            Some(output) if output.contains("returned status") => Ok(output.to_owned()),
            _ => Err(checks.to_string()),
        }
    })
}

#[test]
fn a_health_check_can_request_only_the_monitoring_endpoints() {
    let server = Server::new().args("--no-mdns").started();
    server.cli().ok("put lamp on");

    for (method, path) in
        [("GET", "/new?size=3"), ("GET", "/kv/lamp"), ("HEAD", "/kv/lamp"), ("POST", "/kv/lamp")]
    {
        assert_contains(&check_own_api(&server, &[], method, path), "status 401");
    }

    assert_eq!(check_own_api(&server, &[], "GET", "/health"), "passing");
    assert_eq!(server.cli().ok("get --prefix /_etcd/"), "");
}

#[test]
fn a_health_check_cannot_use_public_discovery_while_users_are_enabled() {
    let server = Server::new().args("--no-mdns --discovery-public").started();
    for command in ["user add root:pw", "user grant-role root root", "auth enable"] {
        server.cli().ok(command);
    }

    assert_contains(&check_own_api(&server, &[ROOT_LOGIN], "GET", "/new?size=3"), "status 401");
    assert_eq!(check_own_api(&server, &[ROOT_LOGIN], "GET", "/health"), "passing");
}

#[test]
fn dns_has_only_the_chosen_metadata() {
    let dns = free_address();
    let server = Server::new().args(format!("--no-mdns --dns={dns}")).started();
    let add = "service add shop --address 192.0.2.1 --port 80 --check off";
    server.cli().ok(format!("{add} --id private --meta password=tulip"));
    server.cli().ok(format!("{add} --meta password=tulip,path=/shop,dns-txt=path"));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();

    for rtype in [Rtype::TXT, Rtype::ANY] {
        let mut query = MessageBuilder::new_vec().question();
        query.push((Name::vec_from_str("shop.solder.internal").unwrap(), rtype)).unwrap();

        wait::until("DNS has the path", || {
            let mut buffer = [0; 512];
            socket.send_to(query.as_slice(), dns).unwrap();
            let length = socket.recv(&mut buffer).unwrap();
            let response = String::from_utf8_lossy(&buffer[..length]);
            assert!(!response.contains("tulip"), "{response:?}");
            response.contains("path=/shop")
        });
    }
}

#[test]
fn a_typo_in_dns_txt_gets_a_warning() {
    let server = Server::new().args("--no-mdns").started();
    let cli = server.cli().current_dir(server.dir());

    for (choice, warning) in [
        ("dns-txt=pth", Some("dns-txt lists \"pth\"")),
        ("DNS_TXT=path", Some("Rename it to dns-txt")),
        ("dns-txt=Path", None),
    ] {
        let meta = format!("path=/shop,{choice}");
        std::fs::write(server.path("shop.toml"), format!("[service.shop]\nmeta = '{meta}'"))
            .unwrap();

        let added = cli.run(format!("service add shop --meta {meta}")).stderr;
        let checked = cli.run("check-config --config-file shop.toml").stdout;
        match warning {
            Some(warning) => {
                assert_contains(&added, warning);
                assert_contains(&checked, warning);
            }
            None => assert_eq!(added, ""),
        }
    }
}
