//! Every route with every kind of credential, over https.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use solder_base::tls::Trust;
use solder_client::rpc::{AuthenticateRequest, Call as _, Kind, StreamCall as _, WatchRequest};
use solder_server::api;
use test_support::wait::until;

use super::server::Server;

/// The accesses by their letters in the table: full, read-only, limited to a prefix, and both.
const ACCESSES: [(char, &str); 4] = [
    ('F', r#"{"name":"F"}"#),
    ('R', r#"{"name":"R","readOnly":true}"#),
    ('P', r#"{"name":"P","prefix":"aGFsbC8="}"#),
    ('Q', r#"{"name":"Q","readOnly":true,"prefix":"aGFsbC8="}"#),
];

/// `hall/lamp`, which all may read.
const LAMP: &str = "aGFsbC9sYW1w";

/// Path, body, and the accesses that may do this. `LAMP` and `ATTIC` stand for keys inside and
/// outside of the prefix.
const CALLS: &[(&str, &str, &str)] = &[
    ("/v3/kv/range", r#"{"key":"LAMP"}"#, "FRPQ"),
    ("/v3/kv/range", r#"{"key":"ATTIC"}"#, "FR"),
    ("/v3/kv/range", r#"{"key":"aGFsbC8=","range_end":"aGFsbDA="}"#, "FRPQ"),
    ("/v3/kv/range", r#"{"key":"aGFsbC8=","range_end":"AA=="}"#, "FR"),
    ("/v3/kv/put", r#"{"key":"LAMP","value":"MQ=="}"#, "FP"),
    ("/v3/kv/put", r#"{"key":"ATTIC","value":"MQ=="}"#, "F"),
    ("/v3/kv/put", r#"{"key":"LAMP","value":"MQ==","lease":"7"}"#, "F"),
    ("/v3/kv/deleterange", r#"{"key":"aGFsbC9ubw=="}"#, "FP"),
    ("/v3/kv/deleterange", r#"{"key":"YXR0aWMvbm8="}"#, "F"),
    ("/v3/kv/txn", r#"{"success":[{"request_range":{"key":"LAMP"}}]}"#, "FRPQ"),
    ("/v3/kv/txn", r#"{"compare":[{"key":"ATTIC","target":"VALUE","value":"MQ=="}]}"#, "FR"),
    ("/v3/kv/txn", r#"{"failure":[{"request_put":{"key":"LAMP","value":"MQ=="}}]}"#, "FP"),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_txn":{"failure":[{"request_delete_range":{"key":"ATTIC"}}]}}]}"#,
        "F",
    ),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_put":{"key":"LAMP","value":"MQ==","lease":"7"}}]}"#,
        "F",
    ),
    ("/v3/kv/compaction", r#"{"revision":"1"}"#, "F"),
    ("/v3/watch", r#"{"create_request":{"key":"LAMP"}}"#, "FRPQ"),
    ("/v3/watch", r#"{"create_request":{"key":"ATTIC"}}"#, "FR"),
    ("/v3/watch", r#"{"create_request":{"key":"LAMP","range_end":"AA=="}}"#, "FR"),
    ("/v3/watch", r#"{"create_request":{}}"#, "FR"),
    ("/v3/lease/grant", r#"{"TTL":"60"}"#, "FP"),
    ("/v3/lease/revoke", r#"{"ID":"8"}"#, "FP"),
    ("/v3/kv/lease/revoke", r#"{"ID":"8"}"#, "FP"),
    ("/v3/lease/keepalive", r#"{"ID":"8"}"#, "FP"),
    ("/v3/lease/timetolive", r#"{"ID":"7"}"#, "FRPQ"),
    ("/v3/lease/timetolive", r#"{"ID":"7","keys":true}"#, "FR"),
    ("/v3/kv/lease/timetolive", r#"{"ID":"7","keys":true}"#, "FR"),
    ("/v3/lease/leases", "{}", "FR"),
    ("/v3/kv/lease/leases", "{}", "FR"),
    ("/v3/cluster/member/add", r#"{"peerURLs":["no"]}"#, "F"),
    ("/v3/cluster/member/remove", r#"{"ID":"9"}"#, "F"),
    ("/v3/cluster/member/update", r#"{"ID":"9"}"#, "F"),
    ("/v3/cluster/member/promote", r#"{"ID":"9"}"#, "F"),
    ("/v3/cluster/member/list", "{}", "FRPQ"),
    ("/v3/cluster/member/renew-key", "{}", "F"),
    ("/v3/cluster/member/renew-key-of", r#"{"ID":"9"}"#, "F"),
    ("/v3/cluster/settings", "{}", "FRPQ"),
    ("/v3/cluster/settings/set", "{}", "F"),
    ("/v3/cluster/invite", r#"{"TTL":"-5"}"#, "F"),
    ("/v3/cluster/invite/list", "{}", "F"),
    ("/v3/cluster/invite/revoke", r#"{"id":"no"}"#, "F"),
    ("/v3/cluster/access", r#"{"name":"no name"}"#, "F"),
    ("/v3/cluster/access/list", "{}", "F"),
    ("/v3/cluster/access/revoke", r#"{"name":"no"}"#, "F"),
    ("/v3/cluster/access/own", "{}", "F"),
    ("/v3/cluster/roles", "{}", "FRPQ"),
    ("/v3/maintenance/conditions", "{}", "FRPQ"),
    ("/v3/maintenance/alarm", r#"{"action":"GET"}"#, "FRPQ"),
    ("/v3/maintenance/alarm", r#"{"action":"DEACTIVATE","alarm":"NOSPACE"}"#, "F"),
    ("/v3/maintenance/status", "{}", "FRPQ"),
    ("/v3/maintenance/defragment", "{}", "F"),
    ("/v3/maintenance/hash", "{}", "FR"),
    ("/v3/maintenance/hashkv", "{}", "FR"),
    // It holds the hashes of passwords.
    ("/v3/maintenance/snapshot", "{}", "F"),
    ("/v3/maintenance/transfer-leadership", r#"{"targetID":"9"}"#, "F"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"HEALTH"}"#, "FRPQ"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"STATUS"}"#, "FRPQ"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"METRICS"}"#, "FRPQ"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"HASHKV"}"#, "FR"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"DEFRAGMENT"}"#, "F"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"MOVE_LEADER"}"#, "F"),
    ("/v3/maintenance/downgrade", r#"{"action":"CANCEL"}"#, "F"),
    // There is no lease 8, so none of these waits for another.
    ("/v3/lock/lock", r#"{"name":"aGFsbC9kb29y","lease":"8"}"#, "FP"),
    ("/v3/lock/lock", r#"{"name":"aGFsbC9kb29y","lease":"7"}"#, "F"),
    ("/v3/lock/lock", r#"{"name":"YXR0aWM=","lease":"8"}"#, "F"),
    ("/v3/lock/unlock", r#"{"key":"aGFsbC9ubw=="}"#, "FP"),
    ("/v3/lock/unlock", r#"{"key":"YXR0aWMvbm8="}"#, "F"),
    ("/v3/election/campaign", r#"{"name":"aGFsbC9kb29y","lease":"8"}"#, "FP"),
    ("/v3/election/campaign", r#"{"name":"YXR0aWM=","lease":"8"}"#, "F"),
    ("/v3/election/proclaim", r#"{"leader":{"key":"LAMP","rev":"1"}}"#, "FP"),
    ("/v3/election/proclaim", r#"{"leader":{"key":"LAMP","rev":"1","lease":"7"}}"#, "F"),
    ("/v3/election/proclaim", r#"{"leader":{"key":"ATTIC","rev":"1"}}"#, "F"),
    ("/v3/election/resign", r#"{"leader":{"key":"LAMP","rev":"1"}}"#, "FP"),
    ("/v3/election/resign", r#"{"leader":{"key":"ATTIC","rev":"1"}}"#, "F"),
    // Any key below `hall/` leads there.
    ("/v3/election/leader", r#"{"name":"aGFsbA=="}"#, "FRPQ"),
    ("/v3/election/leader", r#"{"name":"YXR0aWM="}"#, "FR"),
    ("/v3/election/observe", r#"{"name":"aGFsbA=="}"#, "FRPQ"),
    ("/v3/election/observe", r#"{"name":"YXR0aWM="}"#, "FR"),
    ("/v3/auth/status", "{}", "FRPQ"),
    // There is no user root, so it stays disabled.
    ("/v3/auth/enable", "{}", "F"),
    ("/v3/auth/disable", "{}", "F"),
    ("/v3/auth/authenticate", r#"{"name":"a"}"#, "FRPQ"),
    ("/v3/auth/user/add", r#"{"name":"a"}"#, "F"),
    ("/v3/auth/user/get", r#"{"name":"a"}"#, "F"),
    ("/v3/auth/user/list", "{}", "F"),
    ("/v3/auth/user/changepw", r#"{"name":"a"}"#, "F"),
    ("/v3/auth/role/add", r#"{"name":"r"}"#, "F"),
    ("/v3/auth/role/get", r#"{"role":"r"}"#, "F"),
    ("/v3/auth/role/list", "{}", "F"),
    ("/v3/auth/role/grant", r#"{"name":"r","perm":{"key":"LAMP"}}"#, "F"),
    ("/v3/auth/role/revoke", r#"{"role":"r","key":"LAMP"}"#, "F"),
    ("/v3/auth/user/grant", r#"{"user":"a","role":"r"}"#, "F"),
    ("/v3/auth/user/revoke", r#"{"name":"a","role":"r"}"#, "F"),
    ("/v3/auth/role/delete", r#"{"role":"r"}"#, "F"),
    ("/v3/auth/user/delete", r#"{"name":"a"}"#, "F"),
    // The last one with that lease.
    ("/v3/lease/revoke", r#"{"ID":"7"}"#, "F"),
];

/// Calls of etcd that do not exist here: a valid credential gets that answer.
const ABSENT: [&str; 2] = ["/v3/", "/v3/unknown"];

/// Method and path outside of etcd's calls.
const PAGES: &[(&str, &str, &str)] = &[
    ("GET", "/kv/hall/lamp", "FRPQ"),
    ("GET", "/kv/attic/lamp", "FR"),
    ("GET", "/kv/hall/?prefix", "FRPQ"),
    ("GET", "/kv/?prefix", "FR"),
    ("GET", "/kv/hall/?prefix&watch", "FRPQ"),
    ("GET", "/kv/hall?prefix&watch", "FR"),
    ("PUT", "/kv/hall/lamp", "FP"),
    ("PUT", "/kv/attic/lamp", "F"),
    ("DELETE", "/kv/hall/no", "FP"),
    ("DELETE", "/kv/hall?prefix", "F"),
    ("GET", "/services", "FR"),
    ("GET", "/services/web", "FR"),
    ("PUT", "/services/web", "F"),
    ("PUT", "/services/web/pass", "F"),
    ("POST", "/services/web/fail", "F"),
    ("DELETE", "/services/web", "F"),
    ("PUT", "/services/web/drain", "F"),
    ("PUT", "/services/web/undrain", "F"),
    ("GET", "/drains", "FR"),
    ("PUT", "/drains/hall", "F"),
    ("DELETE", "/drains/hall", "F"),
    ("GET", "/singletons", "FR"),
    ("GET", "/prometheus/services", "FR"),
    ("GET", "/prometheus/services/web", "FR"),
    ("GET", "/prometheus/boards", "FRPQ"),
    ("GET", "/self", "FR"),
    ("GET", "/self/settings/interval", "FR"),
    ("GET", "/page/board", "FRPQ"),
    ("GET", "/page/events", "FRPQ"),
    ("GET", "/page/keys", "FRPQ"),
    ("GET", "/page/keys?below=6174746963", "FR"),
    ("GET", "/page/find?text=lamp", "FRPQ"),
    ("GET", "/page/key?key=68616c6c2f6c616d70", "FRPQ"),
    ("GET", "/page/key?key=61747469632f6c616d70", "FR"),
    ("GET", "/page/history?key=68616c6c2f6c616d70&before=9", "FRPQ"),
    ("GET", "/page/history?key=61747469632f6c616d70&before=9", "FR"),
    ("GET", "/version", "FRPQ"),
    ("GET", "/health", "FRPQ"),
    ("GET", "/livez", "FRPQ"),
    ("GET", "/readyz", "FRPQ"),
    ("GET", "/metrics", "FRPQ"),
    ("GET", "/unknown", "FRPQ"),
    ("POST", "/new?size=1", "F"),
    ("GET", "/0123456789abcdef0123456789abcdef", "F"),
];

fn body(text: &str) -> String {
    text.replace("LAMP", LAMP).replace("ATTIC", "YXR0aWMvbGFtcA==")
}

fn ask(
    server: &Server,
    authorization: Option<&str>,
    method: &str,
    path: &str,
    body: &str,
) -> (u16, String) {
    let authorization =
        authorization.map_or(String::new(), |text| format!("Authorization: {text}\r\n"));
    ask_with(server, &authorization, method, path, body)
}

/// The status and the beginning of the answer, up to its end or a first message. `headers`: whole
/// lines.
pub(crate) fn ask_with(
    server: &Server,
    headers: &str,
    method: &str,
    path: &str,
    body: &str,
) -> (u16, String) {
    let config = Arc::new(Trust::Any.config(None).expect("nothing can be wrong"));
    let name = ServerName::try_from("localhost").expect("a name");
    let socket = TcpStream::connect(server.address()).expect("it listens");
    socket.set_read_timeout(Some(Duration::from_secs(20))).expect("open");
    let mut stream = StreamOwned::new(ClientConnection::new(config, name).expect("a name"), socket);
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("it reads");
    let (mut answer, mut piece) = (Vec::new(), [0; 4096]);
    // A watch goes on after its first message.
    while !answer.windows(4).any(|end| end == b"\r\n\r\n") || answer.ends_with(b"\r\n\r\n") {
        match stream.read(&mut piece) {
            Ok(0) => break,
            Ok(bytes) => answer.extend_from_slice(&piece[..bytes]),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
            Err(error) => {
                panic!("{method} {path}: {error}: {:?}", String::from_utf8_lossy(&answer))
            }
        }
    }
    let answer = String::from_utf8_lossy(&answer).into_owned();
    (answer.split(' ').nth(1).and_then(|status| status.parse().ok()).expect(&answer), answer)
}

fn is_denied((status, answer): &(u16, String)) -> bool {
    *status == 403 || answer.contains("permission denied")
}

/// Makes the accesses, and returns the token of each.
fn tokens(server: &Server) -> Vec<(char, String)> {
    let make = |(letter, request): (char, &str)| {
        let (status, made) = server.post("/v3/cluster/access", request);
        assert_eq!(status, 200, "{made}");
        (letter, format!("{letter}.{}", secret(&made)))
    };
    ACCESSES.map(make).into()
}

/// Of an access that was made.
pub(crate) fn secret(made: &Value) -> String {
    let url = made["url"].as_str().expect("a URL");
    let behind = url.split_once('#').expect("a secret").1;
    behind.split_once('.').expect("a fingerprint").0.to_owned()
}

fn prepared() -> (Server, Vec<(char, String)>) {
    let server = Server::secured();
    assert_eq!(server.post("/v3/lease/grant", r#"{"ID":"7","TTL":"1000"}"#).0, 200);
    assert_eq!(
        server.post("/v3/kv/put", r#"{"key":"YXR0aWMvaGVsZA==","value":"MQ==","lease":"7"}"#).0,
        200
    );
    for key in [r#"{"key":"LAMP","value":"MQ=="}"#, r#"{"key":"ATTIC","value":"MQ=="}"#] {
        assert_eq!(server.post("/v3/kv/put", &body(key)).0, 200);
    }
    let tokens = tokens(&server);
    (server, tokens)
}

#[test]
fn every_route_with_every_credential() {
    let (server, tokens) = prepared();
    let calls = CALLS.iter().map(|(path, text, may)| ("POST", *path, body(text), *may));
    let absent = ABSENT.iter().map(|path| ("POST", *path, "{}".to_owned(), "FRPQ"));
    let pages = PAGES.iter().map(|(method, path, may)| (*method, *path, String::new(), *may));
    check_each(&server, &tokens, calls.chain(absent).chain(pages));
}

/// New calls need no row above, if their requests all need the same.
#[test]
fn each_call_needs_what_it_declares() {
    let (server, tokens) = prepared();
    let rows = unary_calls().filter_map(|(path, needs)| {
        let may = match needs.split(';').next()? {
            "nothing more" => "FRPQ",
            "write something" => "FP",
            "read all keys" => "FR",
            "write all keys" | "manage" | "read everything" => "F",
            // It depends on the request.
            _ => return None,
        };
        Some(("POST", path, "{}".to_owned(), may))
    });
    let rows: Vec<_> = rows.collect();
    assert!(rows.len() > 40, "{rows:?}");
    check_each(&server, &tokens, rows.into_iter());
}

/// Programs for etcd that know a user and a password can use an access.
#[test]
fn a_login_by_an_access_gives_its_token() {
    let (server, tokens) = prepared();
    let login = |name: &str, password: &str| {
        let body = json!({"name": name, "password": password}).to_string();
        ask(&server, None, "POST", AuthenticateRequest::TARGET.path, &body)
    };
    for (_, token) in &tokens {
        let (name, secret) = token.split_once('.').unwrap();
        let (status, answer) = login(name, secret);
        assert!(status == 200 && answer.contains(&format!(r#""token":"{token}""#)), "{answer}");
        assert_eq!(login(name, &"0".repeat(32)).0, 400);
    }
}

/// The path of each, and what its declaration says that an empty request needs.
pub(crate) fn unary_calls() -> impl Iterator<Item = (&'static str, String)> {
    let is_unary = |call: &api::CallInfo| matches!(call.target.kind, Kind::Read | Kind::Write);
    assert!(!api::calls().any(|call| call.target == WatchRequest::TARGET && is_unary(&call)));
    let has_path = |call: &api::CallInfo| !call.target.path.is_empty();
    api::calls().filter(is_unary).filter(has_path).map(|call| (call.target.path, call.needs))
}

/// Each row has a method, a path, a body, and the letters of the credentials that may do this.
fn check_each<'a>(
    server: &Server,
    tokens: &[(char, String)],
    rows: impl Iterator<Item = (&'a str, &'a str, String, &'a str)>,
) {
    let has_users = tokens.iter().any(|(letter, token)| !token.starts_with(&format!("{letter}.")));
    for (method, path, body, may) in rows {
        // Those that may not come first: what the others do cannot help them then.
        let (allowed, denied): (Vec<_>, Vec<_>) =
            tokens.iter().partition(|(letter, _)| may.contains(*letter));
        for (letter, token) in denied {
            let answer = ask(server, Some(token), method, path, &body);
            assert!(is_denied(&answer), "{letter} may {method} {path} {body}: {answer:?}");
        }
        // Users are refused in other ways, which their own table has.
        let wrong = [None, Some("F.00000000000000000000000000000000"), Some("Basic Og==")];
        for wrong in wrong.into_iter().filter(|_| !has_users) {
            let (status, answer) = ask(server, wrong, method, path, &body);
            // A login has its credential in the request.
            let refused = if path == AuthenticateRequest::TARGET.path { 400 } else { 401 };
            assert_eq!(status, refused, "{wrong:?} may {method} {path} {body}: {answer}");
        }
        for (letter, token) in allowed {
            let answer = ask(server, Some(token), method, path, &body);
            assert!(
                !is_denied(&answer) && answer.0 != 401,
                "{letter} may not {method} {path} {body}: {answer:?}"
            );
        }
    }
}

/// Limited to a board's devices, the same for reading only, to all devices, and to no device.
const OF_DEVICES: [(char, &str); 5] = [
    ('F', r#"{"name":"F"}"#),
    ('K', r#"{"name":"K","prefix":"ZGV2aWNlcy9raXRjaGVuLw=="}"#),
    ('L', r#"{"name":"L","readOnly":true,"prefix":"ZGV2aWNlcy9raXRjaGVuLw=="}"#),
    ('D', r#"{"name":"D","prefix":"ZGV2aWNlcy8="}"#),
    ('P', r#"{"name":"P","prefix":"aGFsbC8="}"#),
];

/// Keys below `devices/`. `K` also stands for a user whose roles permit the same.
const KEYS_OF_DEVICES: &[(&str, &str, &str)] = &[
    ("PUT", "kitchen/lamp/set", "FKD"),
    ("PUT", "kitchen/button/press", "FKD"),
    ("PUT", "hall/lamp/set", "FD"),
    ("PUT", "kitchen/lamp/label", "FKD"),
    ("PUT", "kitchen/lamp/schedule", "FKD"),
    ("PUT", "hall/lamp/schedule", "FD"),
    // Wires show their input, so that has to be readable.
    ("PUT", "kitchen/lamp/wire/kitchen/button", "FKD"),
    ("PUT", "kitchen/lamp/wire/hall/motion", "FD"),
    ("PUT", "hall/lamp/wire/kitchen/button", "FD"),
    ("PUT", "kitchen/lamp/wire/hall", "F"),
    // What boards say.
    ("PUT", "kitchen", "F"),
    ("PUT", "kitchen/motion", "F"),
    ("PUT", "kitchen/motion/info", "F"),
    ("PUT", "kitchen/lamp/reason", "F"),
    ("PUT", "kitchen/lamp/asked", "F"),
    ("PUT", "kitchen/ghost/colour", "F"),
    ("DELETE", "kitchen/motion/info", "F"),
    ("DELETE", "kitchen/lamp/wire/hall/motion", "FKD"),
    ("DELETE", "kitchen/lamp/wire/?prefix", "FKD"),
    ("DELETE", "kitchen/lamp/?prefix", "F"),
    ("DELETE", "?prefix", "F"),
    ("GET", "kitchen/motion/info", "FKLD"),
    ("GET", "hall/motion/info", "FD"),
];

/// The same in etcd's calls. `INFO` stands for what a sensor of the kitchen says, `HALL` for a wire
/// from the hall to the kitchen.
const CALLS_OF_DEVICES: &[(&str, &str, &str)] = &[
    // With the lease its keys would go.
    ("/v3/lease/keepalive", r#"{"ID":"9"}"#, "F"),
    ("/v3/lease/revoke", r#"{"ID":"9"}"#, "F"),
    ("/v3/kv/put", r#"{"key":"INFO","value":"MQ=="}"#, "F"),
    ("/v3/kv/put", r#"{"key":"HALL"}"#, "FD"),
    ("/v3/kv/deleterange", r#"{"key":"INFO"}"#, "F"),
    ("/v3/kv/txn", r#"{"failure":[{"request_put":{"key":"INFO","value":"MQ=="}}]}"#, "F"),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_txn":{"success":[{"request_put":{"key":"HALL"}}]}}]}"#,
        "FD",
    ),
    // Its key would be the wire from the device `8` of the hall.
    ("/v3/lock/lock", r#"{"name":"WIRES","lease":"8"}"#, "F"),
    ("/v3/election/campaign", r#"{"name":"WIRES","lease":"8"}"#, "F"),
];

fn rows_of_devices() -> Vec<(&'static str, String, String, &'static str)> {
    let keys = KEYS_OF_DEVICES.iter();
    let keys =
        keys.map(|(method, key, may)| (*method, format!("/kv/devices/{key}"), String::new(), *may));
    let of_device = |key: &str| STANDARD.encode(format!("devices/kitchen/{key}"));
    let names =
        [("INFO", "motion/info"), ("HALL", "lamp/wire/hall/motion"), ("WIRES", "lamp/wire/hall")];
    let body = |text: &str| {
        names.iter().fold(text.to_owned(), |text, (name, key)| text.replace(name, &of_device(key)))
    };
    let calls = CALLS_OF_DEVICES.iter();
    let calls = calls.map(|(path, text, may)| ("POST", (*path).to_owned(), body(text), *may));
    // The output also shows what the device of `while` does, so that has to be readable.
    let gated = [("schedule", "1 to 2"), ("wire/kitchen/temp", "below 1 until 2")]
        .into_iter()
        .flat_map(|(key, rule)| {
            [("kitchen/door", "FKD"), ("hall/door", "FD")].into_iter().flat_map(
                move |(gate, may)| {
                    let (key, value) =
                        (format!("devices/kitchen/lamp/{key}"), format!("{rule} while {gate} on"));
                    let put =
                        json!({"key": STANDARD.encode(&key), "value": STANDARD.encode(&value)});
                    let txn = json!({"success": [{"request_put": put}]}).to_string();
                    [
                        ("PUT", format!("/kv/{key}"), value, may),
                        ("POST", "/v3/kv/txn".to_owned(), txn, may),
                    ]
                },
            )
        });
    calls.chain(gated).chain(keys).collect()
}

/// A server where a sensor of the kitchen has said something, with a lease as boards have them.
fn with_devices() -> Server {
    let server = Server::secured();
    assert_eq!(server.post("/v3/lease/grant", r#"{"ID":"9","TTL":"1000"}"#).0, 200);
    let info = STANDARD.encode("devices/kitchen/motion/info");
    assert_eq!(server.post("/v3/kv/put", &json!({"key": info, "lease": "9"}).to_string()).0, 200);
    server
}

#[test]
fn only_boards_write_what_boards_say() {
    let server = with_devices();
    let tokens = OF_DEVICES.map(|(letter, request)| {
        let (status, made) = server.post("/v3/cluster/access", request);
        assert_eq!(status, 200, "{made}");
        (letter, format!("{letter}.{}", secret(&made)))
    });
    let rows = rows_of_devices();
    check_each(
        &server,
        &tokens,
        rows.iter().map(|(method, path, body, may)| (*method, path.as_str(), body.clone(), *may)),
    );
    let (_, why) = ask(&server, Some(&tokens[1].1), "PUT", "/kv/devices/kitchen/motion/info", "");
    assert!(why.contains("devices/kitchen/motion/info") && why.contains("`set`"), "{why}");
    // Users with the same permissions, and root.
    let server = with_devices();
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"r"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("user/add", r#"{"name":"kate","password":"k"}"#),
        ("role/add", r#"{"name":"kitchen"}"#),
        (
            "role/grant",
            r#"{"name":"kitchen","perm":{"permType":"READWRITE","key":"ZGV2aWNlcy9raXRjaGVuLw==","range_end":"ZGV2aWNlcy9raXRjaGVuMA=="}}"#,
        ),
        ("user/grant", r#"{"user":"kate","role":"kitchen"}"#),
        ("enable", "{}"),
    ] {
        let (status, answer) = server.post(&format!("/v3/auth/{path}"), body);
        assert_eq!(status, 200, "{path} {body}: {answer}");
    }
    let token = |user: &str, password: &str| {
        let request = json!({"name": user, "password": password});
        let (_, answer) = server.post("/v3/auth/authenticate", &request.to_string());
        answer["token"].as_str().expect("a token").to_owned()
    };
    let users = [('F', token("root", "r")), ('K', token("kate", "k"))];
    let rows =
        rows.iter().map(|(method, path, body, may)| (*method, path.as_str(), body.clone(), *may));
    check_each(&server, &users, rows);
    let server = with_devices();
    // Without devices, a user or access for all keys may delete all, as in etcd.
    let (_, made) = server.post("/v3/cluster/access", r#"{"name":"E","prefix":"ZA=="}"#);
    let wide = format!("E.{}", secret(&made));
    let delete = || ask(&server, Some(&wide), "DELETE", "/kv/d?prefix", "").0;
    assert_eq!(server.send("PUT", "/kv/devices/kitchen", &[], b"x").status, 200);
    assert_eq!(delete(), 403);
    assert_eq!(server.send("DELETE", "/kv/devices/?prefix", &[], b"").status, 200);
    assert_eq!(delete(), 200);
}

/// The wires that a guest has made would go on opening the door.
#[test]
fn the_end_of_an_access_names_its_wires() {
    let server = with_devices();
    for wire in [
        "kitchen/lock/wire/hall/motion",
        "kitchen/lamp/wire/kitchen/button",
        "hall/lamp/wire/a/b",
        "kitchen/lock/schedule",
    ] {
        assert_eq!(server.send("PUT", &format!("/kv/devices/{wire}"), &[], b"follow").status, 200);
    }
    let end = |request: Value, prefix: &str| {
        let new = json!({"name": "guest", "prefix": STANDARD.encode(prefix)});
        assert_eq!(server.post("/v3/cluster/access", &new.to_string()).0, 200);
        server.post("/v3/cluster/access/revoke", &request.to_string())
    };
    let ends = json!([
        {"input": "kitchen/button", "output": "kitchen/lamp"},
        {"input": "schedule", "output": "kitchen/lock"},
        {"input": "hall/motion", "output": "kitchen/lock"},
    ]);
    let (status, told) = end(json!({"name": "guest"}), "devices/kitchen/");
    assert_eq!((status, &told["wires"]), (200, &ends));
    let wires =
        || server.send("GET", "/kv/devices/?prefix", &[], b"").text().matches("follow").count();
    assert_eq!(wires(), 4);
    assert_eq!(end(json!({"name": "guest"}), "hall/").1.get("wires"), None);
    assert_eq!(end(json!({"name": "guest", "wires": true}), "devices/kitchen/").1["wires"], ends);
    assert_eq!(wires(), 1);
    // Any wire may be that of an access without limits.
    let (status, why) = end(json!({"name": "guest", "wires": true}), "");
    assert!(
        status == 400 && why["message"].as_str().is_some_and(|why| why.contains("not revoked")),
        "{why}"
    );
    assert_eq!(server.post("/v3/cluster/access/revoke", r#"{"name":"guest"}"#).0, 200);
}

#[test]
fn forms_of_a_credential() {
    let (server, tokens) = prepared();
    let token = &tokens[0].1;
    let basic = format!("Basic {}", STANDARD.encode(token.replacen('.', ":", 1)));
    for good in [token.clone(), format!("Bearer {token}"), basic.clone()] {
        assert_eq!(ask(&server, Some(&good), "GET", "/kv/hall/lamp", "").0, 200, "{good}");
    }
    let (_, asked) = ask(&server, None, "GET", "/kv/hall/lamp", "");
    assert!(
        asked.contains("WWW-Authenticate: Basic") && asked.contains("solder access new"),
        "{asked}"
    );
    // Plain HTTP needs none, but a wrong password for a raw value is told.
    let plain = |authorization: &str| {
        let header = format!("Authorization: {authorization}");
        server.send("GET", "/kv/hall/lamp", &[&header], b"").status
    };
    assert_eq!((plain(&basic), plain("Basic YTpi"), plain("Bearer x")), (200, 401, 200));
}

/// Its client has asked for events that may never come.
#[test]
fn a_watch_ends_with_the_right_to_it() {
    let (server, tokens) = prepared();
    let watching = std::thread::scope(|scope| {
        let watching = scope.spawn(|| {
            let config = Arc::new(Trust::Any.config(None).expect("nothing can be wrong"));
            let name = ServerName::try_from("localhost").expect("a name");
            let socket = TcpStream::connect(server.address()).expect("it listens");
            socket.set_read_timeout(Some(Duration::from_secs(20))).expect("open");
            let mut stream =
                StreamOwned::new(ClientConnection::new(config, name).expect("a name"), socket);
            let body = body(r#"{"create_request":{"key":"LAMP"}}"#);
            let head = format!(
                "Host: localhost\r\nAuthorization: {}\r\nContent-Length: {}",
                tokens[0].1,
                body.len()
            );
            stream
                .write_all(format!("POST /v3/watch HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())
                .expect("it reads");
            let mut first = [0; 64];
            assert!(stream.read(&mut first).expect("a head") > 0);
            server.post("/v3/cluster/access/revoke", r#"{"name":"F"}"#);
            let revoked = Instant::now();
            // It ends without the end of a complete answer.
            let mut rest = Vec::new();
            let ended = stream.read_to_end(&mut rest);
            assert!(!rest.ends_with(b"0\r\n\r\n"), "{ended:?}: {}", String::from_utf8_lossy(&rest));
            revoked.elapsed()
        });
        watching.join().expect("no panic")
    });
    assert!(watching < Duration::from_secs(10), "{watching:?}");
    assert_eq!(ask(&server, Some(&tokens[0].1), "GET", "/kv/hall/lamp", "").0, 401);
    assert_eq!(
        ask(&server, Some(&tokens[1].1), "GET", "/kv/hall/lamp", "").0,
        200,
        "the others stay"
    );
}

/// Clients see the leases of private keys only when those keys are gone.
#[test]
fn a_refused_access_leaves_no_lease() {
    let server = Server::secured();
    let new = || server.post("/v3/cluster/access", r#"{"name":"phone","TTL":"1000"}"#);
    let leases = || server.post("/v3/lease/leases", "{}").1["leases"].as_array().map(Vec::len);
    assert_eq!((new().0, leases()), (200, None));
    let (status, refused) = new();
    assert!(status == 400 && refused.to_string().contains("already exists"), "{status} {refused}");
    assert_eq!(leases(), None);
}

#[test]
fn an_access_ends_with_its_time() {
    let (server, _) = prepared();
    let begun = Instant::now();
    let (status, made) =
        server.post("/v3/cluster/access", &json!({"name": "guest", "TTL": "2"}).to_string());
    assert_eq!(status, 200, "{made}");
    let token = format!("guest.{}", secret(&made));
    let may = || ask(&server, Some(&token), "GET", "/kv/hall/lamp", "").0;
    let first = may();
    assert!(first == 200 || begun.elapsed() >= Duration::from_secs(2), "{first}");
    until("the token expires", || may() == 401);
}
