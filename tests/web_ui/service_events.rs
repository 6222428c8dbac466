//! Tests what the web UI's event stream says about services.

use std::net::Shutdown;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::Server;
use test_support::http::{Connection, Stream};

use super::client::{guest_headers, next_event, open_events};
use super::fixtures::{delete, put};

const ADDRESS: &str = "127.0.0.2:81";

/// Summarizes the next `services` event, as in `web/nas healthy` or `web/nas removed`.
fn next_instances(events: &mut Stream) -> Vec<String> {
    let summarize = |item: &Value| {
        let field = |name: &str| item[name].as_str().unwrap_or("removed");
        format!("{}/{} {}", field("service"), field("board"), field("state"))
    };
    next_event(events, "services")["items"].as_array().unwrap().iter().map(summarize).collect()
}

/// Writes a failing instance, a healthy instance of the same service, and a healthy service.
fn start_server() -> Server {
    let server = Server::new().started();
    let failing = json!({ "addresses": ["127.0.0.3"], "healthy": false, "error": "refused" });
    put(&server, "services/db/attic", ADDRESS);
    put(&server, "services/db/nas", &failing.to_string());
    put(&server, "services/web/nas", ADDRESS);
    server
}

/// Returns the header of a token that may read only the service `web`.
fn web_token(server: &Server) -> [(String, String); 1] {
    guest_headers(server, "--read-only --prefix services/web/")
}

#[test]
fn a_token_gets_only_the_changes_of_its_services() {
    let server = start_server();
    let mut guest = open_events(&server, "services", &web_token(&server));
    assert_eq!(next_instances(&mut guest), ["web/nas healthy"]);

    delete(&server, "services/db/nas");
    put(&server, "services/mail/nas", ADDRESS);
    put(&server, "services/web/attic", ADDRESS);
    assert_eq!(next_instances(&mut guest), ["web/attic healthy"]);

    delete(&server, "services/mail/nas");
    delete(&server, "services/web/nas");
    assert_eq!(next_instances(&mut guest), ["web/nas removed"]);
}

#[test]
fn the_summary_has_the_conditions_of_the_services_that_the_client_may_read() {
    let server = start_server();
    let down_instances = |headers| {
        let summary = next_event(&mut open_events(&server, "boards", headers), "boards");
        let groups = summary["status"]["problems"].as_array().unwrap();
        let conditions = groups.iter().flat_map(|group| group["conditions"].as_array().unwrap());
        Vec::from_iter(conditions.filter(|it| it["code"] == "service-down").map(Value::to_string))
    };

    let [down] = &down_instances(&[])[..] else { panic!("one instance is down") };
    assert!(down.contains("refused. 1 healthy instance is left"), "{down}");
    assert!(down_instances(&web_token(&server)).is_empty());
}

#[test]
fn builds_no_list_for_a_client_that_has_given_up() {
    let server = start_server();
    let mut connection = Connection::open(server.address()).unwrap();

    server.pause();
    connection.request("GET", "/page/events?show=services", &[], b"");
    connection.socket().shutdown(Shutdown::Write).unwrap();
    // A request counts as abandoned after one second.
    thread::sleep(Duration::from_millis(1200));
    server.resume();

    let response = connection.read_to_end();
    assert!(response.contains("event: hello"), "{response}");
    assert!(!response.contains("event: services"), "{response}");
}
