//! The routes below `/kv/`, which read and write values without JSON or base64, for use with curl.
//! The ETag of a key is the revision of its last change.
//!
//! Each test starts a new server in this process. An empty store is at revision 1, so the first
//! write has the ETag `"2"`. The expected error messages are in `raw_values.golden`.

use serde_json::json;
use test_support::client::b64;
use test_support::{assert_contains, golden};

use super::fixture::ApiFixture;

#[test]
fn stores_and_returns_binary_values_unchanged() {
    let server = ApiFixture::start();
    let mut client = server.connect();
    let path = "/kv//boards/a%20b";
    let value = b"\0\xffon\n";

    let put = client.send("PUT", path, &[], value);
    assert_eq!(put.status, 200);
    assert_eq!(put.body, b"");
    assert_eq!(put.header("etag"), Some(r#""2""#));
    assert_eq!(put.header("access-control-expose-headers"), Some("ETag"));

    let get = client.send("GET", path, &[], b"");
    assert_eq!(get.status, 200);
    assert_eq!(get.body, value);
    assert_eq!(get.header("etag"), Some(r#""2""#));
    assert_eq!(get.header("content-type"), Some("application/octet-stream"));
    assert_eq!(client.send("HEAD", path, &[], b"").header("content-length"), Some("5"));

    // The key is percent-decoded, and keeps its leading slash.
    assert_eq!(client.send("GET", "/kv/boards/a%20b", &[], b"").status, 404);
    let range = server.call("/v3/kv/range", json!({"key": b64(b"/boards/a b")}));
    assert_eq!(range["kvs"][0]["value"], b64(value));

    assert_eq!(client.send("DELETE", path, &[], b"").status, 200);
    let repeated = client.send("DELETE", path, &[], b"");
    assert_eq!(repeated.status, 404);
    golden::assert_message("second delete", repeated.text());
}

/// `curl -d VALUE URL` sends a POST, and `curl -u NAME:PASSWORD URL` sends a board's Unix login.
#[test]
fn suggests_the_right_command_for_common_curl_mistakes() {
    let server = ApiFixture::start();

    let post = server.send("POST", "/kv/a", &[], "1");
    assert_eq!(post.status, 405);
    assert_eq!(post.header("allow"), Some("GET, HEAD, PUT, DELETE"));
    assert_contains(post.text(), "curl -X PUT -d VALUE URL");

    let unix_login = format!("Authorization: Basic {}", b64(b"pi:raspberry"));
    for method in ["PUT", "GET"] {
        let response = server.send(method, "/kv/a", &[&unix_login], "1");
        assert_eq!(response.status, 401);
        assert_contains(response.text(), "solder access new");
    }

    assert_eq!(server.get("/kv/a").status, 404);
}

#[test]
fn writes_follow_if_match_and_if_none_match() {
    let server = ApiFixture::start();
    let put = |condition, value| server.send("PUT", "/kv/a", &[condition], value).status;
    let delete = |condition| server.send("DELETE", "/kv/a", &[condition], "").status;

    // The first successful write creates revision 2, and each later one adds a revision.
    assert_eq!(put("If-Match: *", "rejected"), 412);
    assert_eq!(put("If-None-Match: *", "revision 2"), 200);
    assert_eq!(put("If-None-Match: *", "rejected"), 412);
    assert_eq!(put(r#"If-Match: "2""#, "revision 3"), 200);
    assert_eq!(put(r#"If-Match: "2""#, "rejected"), 412);
    assert_eq!(put("If-Match: *", "revision 4"), 200);
    assert_eq!(put("If-Match: x", "rejected"), 400);
    assert_eq!(delete(r#"If-Match: "3""#), 412);
    assert_eq!(server.get("/kv/a").text(), "revision 4");

    // Any tag in a list may match, but a weak tag never does.
    assert_eq!(put(r#"If-Match: "3", "4""#, "revision 5"), 200);
    assert_eq!(put(r#"If-Match: "3", "4""#, "rejected"), 412);
    assert_eq!(put(r#"If-Match: W/"5""#, "rejected"), 412);
    assert_eq!(delete(r#"If-Match: "1", "5""#), 200);
}

#[test]
fn get_returns_not_modified_for_the_current_etag() {
    let server = ApiFixture::start();
    let mut client = server.connect();
    server.put("a", "revision 2");
    server.put("a", "revision 3");

    let current = client.send("GET", "/kv/a", &[r#"If-None-Match: "3""#], b"");
    assert_eq!(current.status, 304);
    assert_eq!(current.header("etag"), Some(r#""3""#));

    assert_eq!(client.send("GET", "/kv/a", &[r#"If-None-Match: "2""#], b"").status, 200);
}

#[test]
fn lists_and_deletes_keys_by_prefix() {
    let server = ApiFixture::start();
    server.send_ok("PUT", "/kv/p/b", "2");
    server.send_ok("PUT", "/kv/p/a", "1");
    server.send_ok("PUT", "/kv/p/%FF", b"\x80");
    server.send_ok("PUT", "/kv/q", "3");

    // Bytes that are not UTF-8 are sent in base64.
    let expected = concat!(
        "{\"key\":\"p/a\",\"value\":\"1\",\"rev\":3}\n",
        "{\"key\":\"p/b\",\"value\":\"2\",\"rev\":2}\n",
        "{\"key_b64\":\"cC//\",\"value_b64\":\"gA==\",\"rev\":4}\n",
    );
    assert_eq!(server.get("/kv/p/?prefix").text(), expected);
    assert_eq!(server.get("/kv/?prefix").text().lines().count(), 4);
    assert_eq!(server.get("/kv/none?prefix").text(), "");

    assert_eq!(server.send_ok("DELETE", "/kv/p/?prefix", ""), "{\"deleted\":3}\n");
    assert_eq!(server.get("/kv/?prefix").text().lines().count(), 1);
}

#[test]
fn errors_are_one_line_of_plain_text() {
    let server = ApiFixture::start();
    // One connection serves all these requests.
    let mut client = server.connect();

    for (method, path, status) in [
        ("GET", "/kv/", 400),
        ("PUT", "/kv/", 400),
        ("GET", "/kv/%zz", 400),
        ("PUT", "/kv/a?tll=1s", 400),
        ("PUT", "/kv/a?ttl=soon", 400),
        ("GET", "/kv/a", 404),
        ("POST", "/kv/a", 405),
    ] {
        let response = client.send(method, path, &[], b"");
        assert_eq!(response.status, status, "{method} {path}");
        assert_eq!(response.header("content-type"), Some("text/plain; charset=utf-8"));
        assert_eq!(response.text().find('\n'), Some(response.text().len() - 1));
        golden::assert_message(&format!("{method} {path}"), response.text());
    }

    // As in etcd, a request may have at most 1.5 MiB.
    let too_large = server.send("PUT", "/kv/a", &[], vec![0; 1_600_000]);
    assert_eq!(too_large.status, 400);
    assert_eq!(too_large.text(), "etcdserver: request is too large\n");
}

#[test]
fn a_ttl_attaches_the_key_to_a_new_lease() {
    let server = ApiFixture::start();

    server.send_ok("PUT", "/kv/a?ttl=1h", "1");
    let range = server.call("/v3/kv/range", json!({"key": b64(b"a")}));
    let lease = server.call("/v3/lease/timetolive", json!({"ID": range["kvs"][0]["lease"]}));
    assert_eq!(lease["grantedTTL"], "3600");

    // A rejected put does not leak its lease.
    assert_eq!(server.send("PUT", "/kv/a?ttl=1h", &["If-None-Match: *"], "2").status, 412);
    assert_eq!(server.lease_ids().len(), 1);
}
