//! How a user gets a password: as text, as a bcrypt hash, or not at all.
//!
//! `enable_auth` creates alice and root with the password `PASSWORD`.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Response;
use test_support::{assert_contains, golden};

use super::setup::{PASSWORD, basic, enable_auth, fast_auth, log_in, server_with_auth_options};
use crate::api::handlers::client::with_fields;
use crate::api::handlers::fixture::ApiFixture;

/// Hashes from other implementations of bcrypt.
const HASH_OF_ABC: &str = "$2a$06$If6bvum7DFjUnE9p2uDeDu0YHzrHM6tf.iqN8.yx.jNN1ILEf7h0i";
const HASH_OF_EMPTY: &str = "$2a$06$DCq7YPn5Rq63x1Lad4cll.TV4S6ytwfsfvkgY8jIucDrjc8deX1s.";

const ADD: &str = "/v3/auth/user/add";
const CHANGE: &str = "/v3/auth/user/changepw";

fn server_with_users() -> ApiFixture {
    let server = server_with_auth_options(fast_auth());
    enable_auth(&server, &[]);
    server
}

fn hashed(hash: &str) -> Value {
    json!({"hashedPassword": b64(hash.as_bytes())})
}

/// Adds or changes a user as root.
fn try_set(server: &ApiFixture, path: &str, user: &str, fields: Value) -> Response {
    let request = with_fields(json!({"name": user}), fields);
    server.send_as(&basic("root", PASSWORD), "POST", path, &request.to_string())
}

#[track_caller]
fn set(server: &ApiFixture, path: &str, user: &str, fields: Value) {
    let response = try_set(server, path, user, fields);
    assert_eq!(response.status, 200, "{}", response.text());
}

fn authenticate(server: &ApiFixture, user: &str, password: &str) -> Response {
    let request = json!({"name": user, "password": password});
    server.send("POST", "/v3/auth/authenticate", &[], request.to_string())
}

fn list_members(server: &ApiFixture, credential: &str) -> Response {
    server.send_as(credential, "POST", "/v3/cluster/member/list", "{}")
}

#[test]
fn a_hash_sets_the_password_and_ends_old_logins() {
    let server = server_with_users();
    let old_token = log_in(&server, "alice");

    set(&server, ADD, "bob", hashed(HASH_OF_ABC));
    set(&server, CHANGE, "alice", hashed(HASH_OF_ABC));

    for user in ["alice", "bob"] {
        assert_eq!(authenticate(&server, user, "abc").status, 200, "{user}");
        assert_eq!(authenticate(&server, user, "").status, 400, "{user}");
    }
    assert_eq!(authenticate(&server, "alice", PASSWORD).status, 400);
    assert_eq!(list_members(&server, &old_token).status, 401);
}

/// `echo HASH | base64` adds a line break to the hash, and another within its own output.
#[test]
fn a_hash_may_have_line_breaks() {
    let server = server_with_users();
    let mut encoded = b64(format!("{HASH_OF_ABC}\n").as_bytes());
    encoded.insert(76, '\n');

    set(&server, CHANGE, "alice", json!({"hashedPassword": encoded}));

    assert_eq!(authenticate(&server, "alice", "abc").status, 200);
}

#[test]
fn a_password_takes_precedence_over_a_hash() {
    let server = server_with_users();

    set(&server, CHANGE, "alice", with_fields(hashed(HASH_OF_ABC), json!({"password": "new"})));

    assert_eq!(authenticate(&server, "alice", "new").status, 200);
    assert_eq!(authenticate(&server, "alice", "abc").status, 400);
}

#[test]
fn rejects_a_hash_that_is_too_costly_or_not_in_base64() {
    let server = server_with_users();
    let with_cost = |cost: &str| hashed(&HASH_OF_ABC.replacen("06", cost, 1));

    for (path, user) in [(ADD, "bob"), (CHANGE, "alice")] {
        for (label, fields) in [
            ("cost 13", with_cost("13")),
            ("cost 31", with_cost("31")),
            ("no base64", json!({"hashedPassword": HASH_OF_ABC})),
        ] {
            let response = try_set(&server, path, user, fields);
            assert_eq!(response.status, 400, "{path}, {label}");
            golden::assert_message(label, response.json()["message"].as_str().unwrap());
        }
    }

    assert_eq!(authenticate(&server, "alice", PASSWORD).status, 200);
    set(&server, ADD, "bob", with_cost("12"));
}

#[test]
fn a_change_without_a_usable_password_ends_logins_until_the_next_change() {
    let server = server_with_users();
    let not_ascii = "ä".repeat(30);

    for fields in [json!({}), json!({"password": ""}), hashed("no hash"), hashed(&not_ascii)] {
        let old_token = log_in(&server, "alice");

        set(&server, CHANGE, "alice", fields.clone());

        assert_eq!(list_members(&server, &old_token).status, 401, "{fields}");
        for password in ["", PASSWORD] {
            assert_eq!(authenticate(&server, "alice", password).status, 400, "{fields}");
        }

        set(&server, CHANGE, "alice", json!({"password": PASSWORD}));
    }
    log_in(&server, "alice");
}

/// The store can hold a hash of the empty password, from an earlier release or from etcd.
#[test]
fn a_hash_of_the_empty_password_matches_nothing() {
    let server = server_with_users();
    set(&server, ADD, "bob", hashed(HASH_OF_EMPTY));
    set(&server, CHANGE, "alice", hashed(HASH_OF_EMPTY));

    for user in ["alice", "bob"] {
        let web_login = json!({"user": user, "password": ""}).to_string();
        assert_eq!(server.send("POST", "/page/login", &[], web_login).status, 400, "{user}");
        assert_eq!(list_members(&server, &basic(user, "")).status, 401, "{user}");
        assert_eq!(authenticate(&server, user, "").status, 400, "{user}");

        // bcrypt cannot tell these from the empty password.
        for password in ["\0".to_owned(), "\0".repeat(72) + "x"] {
            assert_eq!(authenticate(&server, user, &password).status, 400, "{user}");
        }
    }
}

#[test]
fn a_user_who_was_added_with_the_empty_password_logs_in_until_a_change() {
    let server = server_with_users();
    set(&server, ADD, "guest", json!({}));
    assert_eq!(authenticate(&server, "guest", "").status, 200);
    assert_eq!(authenticate(&server, "guest", "empty password").status, 400);

    // A change cannot store the marker that the user has now.
    for fields in [json!({}), hashed("empty password")] {
        set(&server, CHANGE, "guest", fields);
        assert_eq!(authenticate(&server, "guest", "").status, 400);
    }
}

#[test]
fn a_user_without_a_password_never_gets_one() {
    let server = server_with_users();
    let options = json!({"options": {"no_password": true}});
    set(&server, ADD, "sensor", with_fields(options, hashed(HASH_OF_ABC)));

    for fields in [json!({"password": "abc"}), json!({}), hashed(HASH_OF_ABC)] {
        set(&server, CHANGE, "sensor", fields);

        let response = authenticate(&server, "sensor", "abc");
        assert_contains(response.text(), "password was given for no password user");
    }
}
