//! Long lists of services, with many concurrent clients and with clients that never read.

use serde_json::json;
use test_support::http::{Connection, Response};
use test_support::require;
use test_support::server::Server;
use test_support::wait::TIMEOUT;

/// With the tags of `put_instance`, a list has about 0.6 MB, which no socket buffers completely.
const INSTANCES: usize = 200;

fn request(server: &Server, path: &str) -> Connection {
    let connection = Connection::open_with_timeout(server.address(), TIMEOUT).unwrap();
    let mut connection = connection.without_openapi_check();
    connection.request("GET", path, &[], b"");
    connection
}

fn get(server: &Server, path: &str) -> Response {
    let response = request(server, path).receive();
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response
}

fn put_instance(server: &Server, machine: &str) {
    let tags = vec!["t".repeat(200); 15];
    let checks = ["a", "b", "c", "d"].map(|id| json!({ "id": id }));
    let instance =
        json!({ "addresses": ["127.0.0.1"], "port": 80, "tags": tags, "checks": checks });
    let key = format!("services/web/{machine}");
    server.client().put(key.as_bytes(), instance.to_string().as_bytes()).unwrap();
}

fn full_server() -> Server {
    require::solder();
    let mut server = Server::new().args(["--no-mdns"]);
    server.use_real_time();
    server.start();
    for number in 0..INSTANCES {
        put_instance(&server, &format!("nas{number}"));
    }
    server
}

#[test]
fn waiting_readers_share_a_list_that_has_their_own_writes() {
    let server = full_server();
    let anonymous_bytes = || server.usage().anonymous_bytes().unwrap();
    let paths = ["/services", "/prometheus/services", "/page/overview", "/v1/catalog/service/web"];

    for (number, path) in paths.into_iter().enumerate() {
        get(&server, path);
        let idle_bytes = anonymous_bytes();
        let readers: Vec<_> = (0..40).map(|_| request(&server, path)).collect();

        let machine = format!("new{number}");
        put_instance(&server, &machine);
        assert!(get(&server, path).text().contains(&machine), "{path}");

        assert!(anonymous_bytes() < idle_bytes + 8_000_000, "{path}");
        for mut reader in readers {
            assert!(reader.receive().text().contains("nas99"), "{path}");
        }
    }
}

#[test]
fn a_list_that_is_too_large_to_hold_is_streamed() {
    // Consul repeats the tags in each check.
    let response = get(&full_server(), "/v1/health/service/web");

    assert_eq!(response.ok_json().as_array().map(Vec::len), Some(INSTANCES));
    assert!(response.chunks.len() > 1);
}

#[test]
#[ignore = "slow"]
fn clients_that_never_read_do_not_accumulate_lists() {
    let server = full_server();
    let anonymous_bytes = || server.usage().anonymous_bytes().unwrap();
    get(&server, "/services");
    let idle_bytes = anonymous_bytes();

    // Each client holds a different version of the list.
    let mut stalled = Vec::new();
    for number in 0..20 {
        put_instance(&server, &format!("new{number}"));
        stalled.push(request(&server, "/services"));

        get(&server, "/services");
        assert!(anonymous_bytes() < idle_bytes + 6_000_000);
    }
}
