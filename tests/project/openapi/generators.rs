//! The description has none of the mistakes that break generated clients. `tests/clients/openapi`
//! runs a real generator, which takes longer.

use serde_json::Value;
use test_support::http::Connection;
use test_support::{Server, require};

use super::builders::{BINARY, JSON, TEXT};
use super::document::DOCUMENT;
use super::pretty;

/// Returns the method, the ID and the description of each operation.
fn operations() -> impl Iterator<Item = (&'static str, &'static str, &'static Value)> {
    let items = DOCUMENT["paths"].as_object().unwrap().values();
    items.flat_map(|item| item.as_object().unwrap()).filter_map(|(method, operation)| {
        Some((method.as_str(), operation["operationId"].as_str()?, operation))
    })
}

/// Returns the content types of a request body or a response, with their descriptions.
fn contents(body: &'static Value) -> Vec<(&'static String, &'static Value)> {
    let body = match body["$ref"].as_str() {
        Some(reference) => DOCUMENT.pointer(&reference[1..]).expect(reference),
        None => body,
    };
    body["content"].as_object().into_iter().flatten().collect()
}

#[test]
fn every_request_body_has_one_type_that_generators_can_send() {
    for (_, id, operation) in operations() {
        let Some(body) = operation.get("requestBody") else { continue };
        let [(content_type, media)] = contents(body)[..] else { panic!("{id} has several types") };

        assert!([JSON, BINARY].contains(&content_type.as_str()), "{id} has {content_type}");
        assert!(media["schema"].is_object(), "{id} has no schema");
    }
}

#[test]
fn every_response_body_has_a_schema_and_head_has_no_body() {
    for (method, id, operation) in operations() {
        for (status, response) in operation["responses"].as_object().unwrap() {
            for (content_type, media) in contents(response) {
                assert!(method != "head", "{id} has a body for {status}");
                assert!(media["schema"].is_object(), "{id}: {status} {content_type}");
            }
        }
    }
}

#[test]
fn a_field_of_self_is_text_in_the_first_place() {
    let success = &DOCUMENT["paths"]["/self/{field}"]["get"]["responses"]["200"];
    let published = pretty::format(&success["content"]);

    assert!(published.find(TEXT).unwrap() < published.find(JSON).unwrap(), "{published}");
}

#[test]
fn the_server_sends_and_accepts_the_described_bodies() {
    require::solder();
    let server = Server::new().args("--name hall").started();
    let mut connection = Connection::open(server.address()).unwrap();
    let mut send = |method, path, body: &str| {
        let headers = ["Content-Type: application/json"];
        connection.send(method, path, &headers, body.as_bytes()).text().to_string()
    };

    send("PUT", "/kv/a%2Fb", r#""quoted""#);
    assert_eq!(send("GET", "/kv/a/b", ""), r#""quoted""#);
    assert_eq!(send("DELETE", "/kv/a/b", ""), "{\"deleted\":1}\n");

    for (body, reason) in [(r#""at 90 \u00b0C""#, "at 90 °C"), ("new disk", "new disk")] {
        send("PUT", "/drains/hall", body);
        let drains: Value = serde_json::from_str(&send("GET", "/drains", "")).unwrap();
        assert_eq!(drains[0]["reason"], reason);
    }
}

#[test]
fn routes_with_json_errors_also_reject_requests_in_json() {
    require::solder();
    let server = Server::new().started();
    let foreign_origin = "Origin: http://other.example";
    let behind_proxy = "X-Forwarded-For: 192.0.2.1";

    for (header, status, code) in [(foreign_origin, 403, 7), (behind_proxy, 401, 16)] {
        let send = |method, path| {
            let mut connection = Connection::open(server.address()).unwrap();
            let response = connection.send(method, path, &[header], b"");
            assert_eq!(response.status, status, "{path}");
            serde_json::from_slice::<Value>(&response.body).ok()
        };

        assert_eq!(send("POST", "/v3/kv/range").unwrap()["code"], code);
        assert_eq!(send("GET", "/kv/a"), None);
        if cfg!(feature = "gpio") {
            assert_eq!(send("GET", "/devices").unwrap()["code"], code);
        }
    }
}
