//! `/kv/`, as used with curl.

use super::server::Server;

#[test]
fn a_value_is_returned_unchanged() {
    let server = Server::start();
    let mut client = server.connect();
    let put = client.send("PUT", "/kv//boards/a%20b", &[], b"\0\xffon\n");
    assert_eq!((put.status, put.header("etag"), &*put.body), (200, Some("\"2\""), &b""[..]));
    assert_eq!(put.header("access-control-expose-headers"), Some("ETag"));
    let get = client.send("GET", "/kv//boards/a%20b", &[], b"");
    assert_eq!(
        (get.status, get.header("etag"), &*get.body),
        (200, Some("\"2\""), &b"\0\xffon\n"[..])
    );
    assert_eq!(get.header("content-type"), Some("application/octet-stream"));
    assert_eq!(
        client.send("HEAD", "/kv//boards/a%20b", &[], b"").header("content-length"),
        Some("5")
    );
    // The key is not normalized.
    assert_eq!(client.send("GET", "/kv/boards/a%20b", &[], b"").status, 404);
    let (_, range) = server.post("/v3/kv/range", r#"{"key":"L2JvYXJkcy9hIGI="}"#);
    assert_eq!(range["kvs"][0]["value"], "AP9vbgo=");
    let gone = client.send("DELETE", "/kv//boards/a%20b", &[], b"");
    assert_eq!(gone.status, 200);
    let again = client.send("DELETE", "/kv//boards/a%20b", &[], b"");
    assert_eq!((again.status, again.text()), (404, "key not found\n"));
}

/// `curl -d VALUE URL` and `curl -u NAME:PASSWORD URL` do not do what their users expect.
#[test]
fn common_mistakes_are_answered_with_the_right_command() {
    let server = Server::start();
    let mut client = server.connect();
    let posted = client.send("POST", "/kv/a", &[], b"1");
    assert_eq!((posted.status, posted.header("allow")), (405, Some("GET, HEAD, PUT, DELETE")));
    assert!(posted.text().contains("curl -X PUT -d VALUE URL"), "{}", posted.text());
    for method in ["PUT", "GET"] {
        let refused =
            client.send(method, "/kv/a", &["Authorization: Basic cGk6cmFzcGJlcnJ5"], b"1");
        assert_eq!(refused.status, 401);
        assert!(refused.text().contains("solder access new"), "{}", refused.text());
    }
    assert_eq!(client.send("GET", "/kv/a", &[], b"").status, 404, "nothing was stored");
}

#[test]
fn conditional_requests() {
    let server = Server::start();
    let mut client = server.connect();
    let mut put = |header: &str, value: &[u8]| client.send("PUT", "/kv/a", &[header], value).status;
    assert_eq!(put("If-Match: *", b"0"), 412);
    assert_eq!(put("If-None-Match: *", b"1"), 200);
    assert_eq!(put("If-None-Match: *", b"2"), 412);
    assert_eq!(put("If-Match: \"2\"", b"3"), 200);
    assert_eq!(put("If-Match: \"2\"", b"4"), 412);
    assert_eq!(put("If-Match: *", b"5"), 200);
    assert_eq!(put("If-Match: x", b"6"), 400);
    assert_eq!(client.send("GET", "/kv/a", &[], b"").body, b"5");
    let fresh = client.send("GET", "/kv/a", &["If-None-Match: \"4\""], b"");
    assert_eq!((fresh.status, fresh.header("etag")), (304, Some("\"4\"")));
    assert_eq!(client.send("GET", "/kv/a", &["If-None-Match: \"3\""], b"").status, 200);
    assert_eq!(client.send("DELETE", "/kv/a", &["If-Match: \"3\""], b"").status, 412);
    let several = "If-Match: \"3\", \"4\"";
    assert_eq!(client.send("PUT", "/kv/a", &[several], b"6").status, 200);
    assert_eq!(client.send("PUT", "/kv/a", &[several], b"7").status, 412);
    assert_eq!(
        client.send("PUT", "/kv/a", &["If-Match: W/\"5\""], b"8").status,
        412,
        "a weak tag never matches"
    );
    assert_eq!(client.send("DELETE", "/kv/a", &["If-Match: \"1\", \"5\""], b"").status, 200);
}

#[test]
fn a_prefix_is_a_list_of_lines() {
    let server = Server::start();
    let mut client = server.connect();
    client.send("PUT", "/kv/p/b", &[], b"2");
    client.send("PUT", "/kv/p/a", &[], b"1");
    client.send("PUT", "/kv/p/%FF", &[], b"\x80");
    client.send("PUT", "/kv/q", &[], b"3");
    let list = client.send("GET", "/kv/p/?prefix", &[], b"");
    let wanted = concat!(
        "{\"key\":\"p/a\",\"value\":\"1\",\"rev\":3}\n",
        "{\"key\":\"p/b\",\"value\":\"2\",\"rev\":2}\n",
        "{\"key_b64\":\"cC//\",\"value_b64\":\"gA==\",\"rev\":4}\n",
    );
    assert_eq!(list.text(), wanted);
    assert_eq!(client.send("GET", "/kv/?prefix", &[], b"").text().lines().count(), 4);
    assert_eq!(client.send("GET", "/kv/none?prefix", &[], b"").text(), "");
    assert_eq!(client.send("DELETE", "/kv/p/?prefix", &[], b"").text(), "{\"deleted\":3}\n");
    assert_eq!(client.send("GET", "/kv/?prefix", &[], b"").text().lines().count(), 1);
}

#[test]
fn refusals_are_one_line_of_text() {
    let server = Server::start();
    let mut client = server.connect();
    let cases = [
        ("GET", "/kv/", 400, "etcdserver: key is not provided\n"),
        ("PUT", "/kv/", 400, "etcdserver: key is not provided\n"),
        ("GET", "/kv/%zz", 400, "the path contains a % that is not followed by two hex digits\n"),
        ("PUT", "/kv/a?tll=1s", 400, "unknown parameter \"tll\". Allowed parameters: ttl\n"),
        (
            "PUT",
            "/kv/a?ttl=soon",
            400,
            "ttl: \"soon\" is not a duration: write for example 500ms, 10s, 1h30m or 2 days\n",
        ),
        ("GET", "/kv/a", 404, "key not found\n"),
        (
            "POST",
            "/kv/a",
            405,
            "POST does not store a key. Use PUT, for example: curl -X PUT -d VALUE URL\n",
        ),
    ];
    for (method, path, status, text) in cases {
        let answer = client.send(method, path, &[], b"");
        assert_eq!((answer.status, answer.text()), (status, text), "{method} {path}");
        assert_eq!(answer.header("content-type"), Some("text/plain; charset=utf-8"));
    }
    let large = server.send("PUT", "/kv/a", &[], &vec![0; 1_600_000]);
    assert_eq!((large.status, large.text()), (400, "etcdserver: request is too large\n"));
}

#[test]
fn a_value_with_a_ttl() {
    let server = Server::start();
    let put = server.send("PUT", "/kv/a?ttl=1h", &[], b"1");
    assert_eq!(put.status, 200);
    let (_, range) = server.post("/v3/kv/range", r#"{"key":"YQ=="}"#);
    let lease = range["kvs"][0]["lease"].as_str().unwrap();
    let (_, ttl) = server.post("/v3/lease/timetolive", &format!(r#"{{"ID":"{lease}"}}"#));
    assert_eq!(ttl["grantedTTL"], "3600");
    // A refused put leaves no lease behind.
    let refused = server.send("PUT", "/kv/a?ttl=1h", &["If-None-Match: *"], b"2");
    assert_eq!(refused.status, 412);
    assert_eq!(server.post("/v3/lease/leases", "{}").1["leases"].as_array().unwrap().len(), 1);
}
