//! The behaviour of checks from Consul's API that `tests/clients/consul` cannot compare with a real
//! Consul: newer options, and Solder's own limits.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};

use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::Srv;
use serde_json::{Value, json};
use test_support::server::free_address;
use test_support::wait::{self, TIMEOUT};
use test_support::{Server, assert_contains};

use super::consul::{REGISTER, get, put};

/// A web server that responds only when the test tells it to.
struct WebServer(TcpListener);

impl WebServer {
    fn bind(address: &str) -> WebServer {
        let listener = TcpListener::bind((address, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        WebServer(listener)
    }

    /// Registers a new web server as the service `web`, with these options for its check.
    fn register(server: &Server, mut check: Value) -> WebServer {
        let web = WebServer::bind("127.0.0.1");
        check["HTTP"] = web.url().into();
        check["Interval"] = "1s".into();
        check["Timeout"] = "1h".into();
        put(server, REGISTER, &json!({"Name": "web", "Check": check}).to_string());
        web
    }

    fn url(&self) -> String {
        format!("http://{}/", self.0.local_addr().unwrap())
    }

    fn accept(&self) -> TcpStream {
        wait::until_ok(TIMEOUT, || self.0.accept().map_err(|error| error.to_string())).0
    }
}

/// Returns the head of the request.
fn respond(mut stream: TcpStream, status: u16, location: &str) -> String {
    let lines = BufReader::new(&stream).lines().map(Result::unwrap);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let response = format!("HTTP/1.1 {status} Test\r\nLocation: {location}\r\n\r\n");
    stream.write_all(response.as_bytes()).unwrap();
    head.join("\n")
}

fn check_field(server: &Server, field: &str) -> String {
    get(server, "/v1/agent/checks")["service:web"][field].as_str().unwrap().to_owned()
}

fn wait_for_output(server: &Server, expected: &str) {
    wait::until(expected, || check_field(server, "Output").contains(expected));
}

#[test]
fn a_redirect_to_another_host_carries_no_credentials() {
    let server = Server::new().args("--no-mdns").started();
    let headers = json!({"Authorization": ["tulip"], "X-Api-Key": ["tulip"]});
    let web = WebServer::register(&server, json!({"Header": headers}));
    let other = WebServer::bind("127.0.0.2");

    respond(web.accept(), 302, "/next");
    assert_contains(&respond(web.accept(), 302, &other.url()), "X-Api-Key: tulip");
    let request = respond(other.accept(), 200, "");

    assert!(!request.contains("tulip"), "{request}");
    wait::until("the check passes", || check_field(&server, "Status") == "passing");
}

#[test]
fn a_redirect_to_solders_own_api_needs_a_credential() {
    let server = Server::new().args("--no-mdns").started();
    server.cli().ok("put lamp on");
    let web = WebServer::register(&server, json!({"Method": "DELETE"}));

    respond(web.accept(), 307, &format!("http://{}/kv/lamp", server.address()));

    wait_for_output(&server, "status 401");
    assert_contains(&server.cli().ok("get lamp"), "on");
}

#[test]
fn a_disabled_redirect_fails_the_check() {
    let server = Server::new().args("--no-mdns").started();
    let web = WebServer::register(&server, json!({"DisableRedirects": true}));

    respond(web.accept(), 302, "/next");

    wait_for_output(&server, "status 302");
}

#[test]
#[ignore = "slow"]
fn thresholds_apply_after_the_first_result() {
    let server = Server::new().args("--no-mdns").started();
    let thresholds =
        json!({"SuccessBeforePassing": 2, "FailuresBeforeWarning": 1, "FailuresBeforeCritical": 2});
    let web = WebServer::register(&server, thresholds);

    let mut run = web.accept();
    for (code, status) in
        [(200, "passing"), (500, "warning"), (500, "critical"), (200, "critical"), (200, "passing")]
    {
        respond(run, code, "");
        // The next run starts after this result has been recorded.
        run = web.accept();
        assert_eq!(check_field(&server, "Status"), status);
    }
}

#[test]
fn an_instance_with_a_warning_stays_in_dns_with_its_warning_weight() {
    let dns = free_address();
    let server = Server::new().args(format!("--no-mdns --dns={dns}")).started();
    let weights = json!({"Passing": 9, "Warning": 4});
    let service = json!({"Name": "web", "Port": 80, "Weights": weights, "Check": {"TTL": "1h"}});
    put(&server, REGISTER, &service.to_string());

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut query = MessageBuilder::new_vec().question();
    query.push((Name::vec_from_str("_web._tcp.solder.internal").unwrap(), Rtype::SRV)).unwrap();

    for (report, weight) in [("pass", 9), ("warn", 4)] {
        put(&server, &format!("/v1/agent/check/{report}/service:web"), "");
        wait::until("DNS has the weight", || {
            let mut buffer = [0; 512];
            socket.send_to(query.as_slice(), dns).unwrap();
            let length = socket.recv(&mut buffer).unwrap();
            let response = Message::from_octets(&buffer[..length]).unwrap();
            let mut records = response.answer().unwrap().limit_to::<Srv<_>>();
            records.any(|record| record.unwrap().data().weight() == weight)
        });
    }
}

#[test]
fn the_agent_returns_a_registration_as_it_was_sent() {
    let mut server = Server::new().args("--no-mdns").started();
    let service = json!({
        "Name": "web",
        "Address": "",
        "Weights": {"Passing": 9, "Warning": 0},
        "EnableTagOverride": true,
        "TaggedAddresses": {"wan": {"Address": "shop.test", "Port": 443}},
        "Check": {"TTL": "1h", "Notes": "Ask Ann"},
    });
    put(&server, REGISTER, &service.to_string());

    server.kill();
    server.start();

    let returned = get(&server, "/v1/agent/services");
    for field in ["Address", "Weights", "EnableTagOverride", "TaggedAddresses"] {
        assert_eq!(returned["web"][field], service[field], "{field}");
    }
    assert_eq!(check_field(&server, "Notes"), "Ask Ann");
}
