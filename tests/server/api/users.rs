//! Every route with every kind of user, over plain HTTP, and what ends when users and roles change.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use solder_base::secret::Secret;
use solder_base::tls::Trust;
use solder_node::auth::{JwtKeys, Options};
use solder_server::api;
use test_support::http::Response;

use super::permissions::unary_calls;
use super::server::{PATIENCE, Server};

/// Path, body, and the clients that may do this: `N` without a credential, `A` alice, who reads and
/// writes below hall/, and `R` root. Keys: aGFsbC9sYW1w is hall/lamp, YXR0aWM= is attic. Lease 7
/// holds attic.
const CALLS: &[(&str, &str, &str)] = &[
    ("/v3/kv/range", r#"{"key":"aGFsbC9sYW1w"}"#, "AR"),
    ("/v3/kv/range", r#"{"key":"YXR0aWM="}"#, "R"),
    ("/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#, "R"),
    ("/v3/kv/put", r#"{"key":"aGFsbC9sYW1w"}"#, "AR"),
    ("/v3/kv/put", r#"{"key":"YXR0aWM=","lease":"7"}"#, "R"),
    ("/v3/kv/put", r#"{"key":"aGFsbC9sYW1w","lease":"7"}"#, "R"),
    ("/v3/kv/deleterange", r#"{"key":"aGFsbC9ubw=="}"#, "AR"),
    ("/v3/kv/deleterange", r#"{"key":"YXR0aWMvbm8="}"#, "R"),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_txn":{"failure":[{"request_put":{"key":"YXR0aWM="}}]}}]}"#,
        "R",
    ),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_txn":{"success":[{"request_put":{"key":"aGFsbC9sYW1w","lease":"7"}}]}}]}"#,
        "R",
    ),
    ("/v3/kv/txn", r#"{"compare":[{"key":"YXR0aWM="}]}"#, "R"),
    ("/v3/kv/compaction", r#"{"revision":"1"}"#, "R"),
    ("/v3/lease/grant", r#"{"TTL":"60"}"#, "AR"),
    ("/v3/lease/revoke", r#"{"ID":"7"}"#, "R"),
    ("/v3/kv/lease/revoke", r#"{"ID":"99"}"#, "AR"),
    ("/v3/lease/keepalive", r#"{"ID":"99"}"#, "AR"),
    ("/v3/lease/timetolive", r#"{"ID":"99","keys":true}"#, "AR"),
    ("/v3/kv/lease/timetolive", r#"{"ID":"99"}"#, "AR"),
    ("/v3/lease/leases", "{}", "AR"),
    ("/v3/kv/lease/leases", "{}", "AR"),
    ("/v3/cluster/member/add", r#"{"peerURLs":["no"]}"#, "R"),
    ("/v3/cluster/member/remove", r#"{"ID":"9"}"#, "R"),
    ("/v3/cluster/member/update", r#"{"ID":"9"}"#, "R"),
    ("/v3/cluster/member/promote", r#"{"ID":"9"}"#, "R"),
    ("/v3/cluster/member/list", "{}", "AR"),
    ("/v3/cluster/member/renew-key", "{}", "R"),
    ("/v3/cluster/member/renew-key-of", r#"{"ID":"9"}"#, "R"),
    ("/v3/cluster/settings", "{}", "AR"),
    ("/v3/cluster/settings/set", "{}", "R"),
    ("/v3/cluster/invite", r#"{"TTL":"-5"}"#, "R"),
    ("/v3/cluster/invite/list", "{}", "R"),
    ("/v3/cluster/invite/revoke", r#"{"id":"no"}"#, "R"),
    ("/v3/cluster/access", r#"{"name":"no name"}"#, "R"),
    ("/v3/cluster/access/list", "{}", "R"),
    ("/v3/cluster/access/revoke", r#"{"name":"no"}"#, "R"),
    ("/v3/cluster/access/own", "{}", "R"),
    ("/v3/cluster/roles", "{}", "AR"),
    ("/v3/maintenance/conditions", "{}", "AR"),
    ("/v3/maintenance/alarm", "{}", "AR"),
    ("/v3/maintenance/alarm", r#"{"action":"DEACTIVATE","alarm":"NOSPACE"}"#, "R"),
    ("/v3/maintenance/status", "{}", "AR"),
    ("/v3/maintenance/defragment", "{}", "R"),
    ("/v3/maintenance/hash", "{}", "R"),
    ("/v3/maintenance/hashkv", "{}", "R"),
    ("/v3/maintenance/snapshot", "{}", "R"),
    ("/v3/maintenance/transfer-leadership", r#"{"targetID":"9"}"#, "R"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"HEALTH"}"#, "AR"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"HASHKV"}"#, "R"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"DEFRAGMENT"}"#, "R"),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"MOVE_LEADER"}"#, "R"),
    ("/v3/maintenance/downgrade", r#"{"action":"CANCEL"}"#, "R"),
    ("/v3/auth/status", "{}", "R"),
    ("/v3/auth/enable", "{}", "R"),
    ("/v3/auth/authenticate", r#"{"name":"alice","password":"a"}"#, "NAR"),
    ("/v3/auth/user/add", r#"{"name":"b","password":"b"}"#, "R"),
    ("/v3/auth/user/get", r#"{"name":"alice"}"#, "AR"),
    ("/v3/auth/user/get", r#"{"name":"b"}"#, "R"),
    ("/v3/auth/user/list", "{}", "R"),
    ("/v3/auth/user/changepw", r#"{"name":"b","password":"c"}"#, "R"),
    ("/v3/auth/role/add", r#"{"name":"r"}"#, "R"),
    ("/v3/auth/role/get", r#"{"role":"hall"}"#, "AR"),
    ("/v3/auth/role/get", r#"{"role":"r"}"#, "R"),
    ("/v3/auth/role/list", "{}", "R"),
    ("/v3/auth/role/grant", r#"{"name":"r","perm":{"key":"YQ=="}}"#, "R"),
    ("/v3/auth/role/revoke", r#"{"role":"r","key":"YQ=="}"#, "R"),
    ("/v3/auth/user/grant", r#"{"user":"b","role":"r"}"#, "R"),
    ("/v3/auth/user/revoke", r#"{"name":"b","role":"r"}"#, "R"),
    ("/v3/auth/role/delete", r#"{"role":"r"}"#, "R"),
    ("/v3/auth/user/delete", r#"{"name":"b"}"#, "R"),
];

/// Method and path outside of etcd's calls.
const PAGES: &[(&str, &str, &str)] = &[
    ("GET", "/kv/hall/lamp", "AR"),
    ("GET", "/kv/attic", "R"),
    ("GET", "/kv/hall/?prefix", "AR"),
    ("GET", "/kv/?prefix", "R"),
    ("PUT", "/kv/hall/lamp", "AR"),
    ("PUT", "/kv/attic", "R"),
    ("DELETE", "/kv/attic/no", "R"),
    ("GET", "/services", "R"),
    ("PUT", "/services/web", "R"),
    ("PUT", "/drains/hall", "R"),
    ("GET", "/singletons", "R"),
    ("GET", "/prometheus/services", "R"),
    ("GET", "/self", "R"),
    ("GET", "/version", "NAR"),
    ("GET", "/health", "NAR"),
    ("GET", "/readyz", "NAR"),
    ("GET", "/metrics", "NAR"),
    ("POST", "/new?size=1", "R"),
];

fn must(server: &Server, path: &str, body: &str) -> Value {
    let (status, answer) = server.post(path, body);
    assert_eq!(status, 200, "{path} {body}: {answer}");
    answer
}

/// A server with users, and authentication enabled.
fn with_users(options: Options) -> Server {
    let server = Server::with(api::Options { auth: options, ..api::Options::default() });
    add_users(&server);
    server
}

fn add_users(server: &Server) {
    for (path, body) in [
        ("/v3/lease/grant", r#"{"ID":"7","TTL":"1000"}"#),
        ("/v3/kv/put", r#"{"key":"YXR0aWM=","lease":"7"}"#),
        ("/v3/auth/user/add", r#"{"name":"root","password":"r"}"#),
        ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("/v3/auth/user/add", r#"{"name":"alice","password":"a"}"#),
        ("/v3/auth/role/add", r#"{"name":"hall"}"#),
        (
            "/v3/auth/role/grant",
            r#"{"name":"hall","perm":{"permType":"READWRITE","key":"aGFsbC8=","range_end":"aGFsbDA="}}"#,
        ),
        ("/v3/auth/user/grant", r#"{"user":"alice","role":"hall"}"#),
        ("/v3/auth/enable", "{}"),
    ] {
        must(server, path, body);
    }
}

fn fast() -> Options {
    Options { bcrypt_cost: 4, ..Options::default() }
}

fn token(server: &Server, user: &str, password: &str) -> String {
    let request = format!(r#"{{"name":"{user}","password":"{password}"}}"#);
    let answer = must(server, "/v3/auth/authenticate", &request);
    answer["token"].as_str().expect("a token").to_owned()
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

fn ask(
    server: &Server,
    credential: Option<&str>,
    method: &str,
    path: &str,
    body: &str,
) -> Response {
    let header = credential.map(|credential| format!("Authorization: {credential}"));
    server.send(
        method,
        path,
        &header.iter().map(String::as_str).collect::<Vec<_>>(),
        body.as_bytes(),
    )
}

fn is_refused(answer: &Response) -> bool {
    let text = String::from_utf8_lossy(&answer.body);
    ["user name is empty", "invalid auth token", "permission denied"]
        .iter()
        .any(|refusal| text.contains(refusal))
}

#[test]
fn every_route_with_every_user() {
    let server = with_users(fast());
    let users = [('A', token(&server, "alice", "a")), ('R', token(&server, "root", "r"))];
    let calls = CALLS.iter().map(|(path, body, may)| ("POST", *path, *body, *may));
    let pages = PAGES.iter().map(|(method, path, may)| (*method, *path, "", *may));
    check_each(&server, &users, calls.chain(pages));
}

/// New calls need no row above, if their requests all need the same.
#[test]
fn each_call_needs_of_users_what_it_declares() {
    let server = with_users(fast());
    let users = [('A', token(&server, "alice", "a")), ('R', token(&server, "root", "r"))];
    let rows = unary_calls().filter_map(|(path, needs)| {
        let may = match needs.split_once("; users: ") {
            // It would end the test.
            _ if path == "/v3/auth/disable" => return None,
            None if ["nothing more", "write something"].contains(&&*needs) => "AR",
            Some((_, "no login")) => "NAR",
            Some((_, "a login")) => "AR",
            Some((_, "the role root")) => "R",
            // It depends on the request, or on the leases that there are.
            _ => return None,
        };
        // Without a name, some refuse with the text that clients without a credential get.
        Some(("POST", path, r#"{"name":"new"}"#, may))
    });
    let rows: Vec<_> = rows.collect();
    assert!(rows.len() > 40, "{rows:?}");
    check_each(&server, &users, rows.into_iter());
}

/// Each row has a method, a path, a body, and the letters of the clients that may do this.
fn check_each<'a>(
    server: &Server,
    users: &[(char, String)],
    rows: impl Iterator<Item = (&'a str, &'a str, &'a str, &'a str)>,
) {
    for (method, path, body, may) in rows {
        // Those that may not come first: what the others do cannot help them then.
        for is_allowed in [false, true] {
            let clients = [('N', None)]
                .into_iter()
                .chain(users.iter().map(|(letter, token)| (*letter, Some(&**token))));
            for (letter, credential) in
                clients.filter(|(letter, _)| may.contains(*letter) == is_allowed)
            {
                // What alice may do with leases depends on lease 7, which root has revoked then.
                let answer = ask(server, credential, method, path, body);
                assert_eq!(
                    !is_refused(&answer),
                    is_allowed,
                    "{letter} {method} {path} {body}: {answer:?}"
                );
            }
        }
    }
}

/// It would tell that something changes.
#[test]
fn a_watch_without_a_credential_tells_no_revision() {
    let server = with_users(fast());
    let mut watching = server.connect();
    watching.request("POST", "/v3/watch", &[], br#"{"create_request":{"key":"YQ=="}}"#);
    assert_eq!(watching.head().0, 200);
    let told = &watching.message()["result"];
    assert_eq!(
        (&told["canceled"], &told["header"]["revision"]),
        (&json!(true), &json!("1")),
        "{told}"
    );
}

#[test]
fn enabling_ends_invitations() {
    let server = Server::with_invitation();
    let invites = |credential: Option<&str>| {
        let answer = ask(&server, credential, "POST", "/v3/cluster/invite/list", "{}");
        let body: Value = serde_json::from_slice(&answer.body).expect("JSON");
        (answer.status, body["invites"].as_array().map_or(0, Vec::len))
    };
    assert_eq!(server.post("/v3/auth/enable", "{}").0, 400);
    assert_eq!(invites(None), (200, 1), "there is no user root, so nothing has changed");
    add_users(&server);
    assert_eq!(invites(Some(&basic("root", "r"))), (200, 0));
}

#[test]
fn forms_of_a_login() {
    let server = with_users(fast());
    let token = token(&server, "alice", "a");
    let get = |credential: &str, path: &str| ask(&server, Some(credential), "GET", path, "").status;
    ask(&server, Some(&token), "PUT", "/kv/hall/lamp", "on");
    for good in [token.clone(), format!("Bearer {token}"), basic("alice", "a")] {
        assert_eq!(get(&good, "/kv/hall/lamp"), 200, "{good}");
        assert_eq!(
            ask(&server, Some(&good), "POST", "/v3/cluster/member/list", "{}").status,
            200,
            "{good}"
        );
    }
    for wrong in ["x", "Bearer x.1", &basic("alice", "b"), &basic("bob", "a")] {
        let answer = ask(&server, Some(wrong), "GET", "/kv/hall/lamp", "");
        assert_eq!(
            (answer.status, answer.header("www-authenticate").is_some()),
            (401, true),
            "{wrong}: {answer:?}"
        );
    }
    // A new password ends what the old one has opened.
    let root = basic("root", "r");
    let change = r#"{"name":"alice","password":"new"}"#;
    assert_eq!(ask(&server, Some(&root), "POST", "/v3/auth/user/changepw", change).status, 200);
    for old in [&token, &basic("alice", "a")] {
        assert_eq!(get(old, "/kv/hall/lamp"), 401, "{old}");
    }
    assert_eq!(get(&basic("alice", "new"), "/kv/hall/lamp"), 200);
}

#[test]
fn a_watch_ends_when_its_user_may_no_longer_read() {
    let server = with_users(fast());
    let (alice, root) = (token(&server, "alice", "a"), token(&server, "root", "r"));
    let header = format!("Authorization: {alice}");
    let mut watching = server.connect();
    watching.request(
        "POST",
        "/v3/watch",
        &[&header],
        br#"{"create_request":{"key":"aGFsbC9sYW1w"}}"#,
    );
    assert_eq!(watching.head().0, 200);
    assert_eq!(watching.message()["result"]["created"], true);
    let put = |value: &str| {
        let body = format!(r#"{{"key":"aGFsbC9sYW1w","value":"{value}"}}"#);
        assert_eq!(ask(&server, Some(&root), "POST", "/v3/kv/put", &body).status, 200);
    };
    put("MQ==");
    assert_eq!(watching.message()["result"]["events"][0]["kv"]["value"], "MQ==");
    // Another role makes no difference.
    assert_eq!(
        ask(&server, Some(&root), "POST", "/v3/auth/role/add", r#"{"name":"other"}"#).status,
        200
    );
    put("Mg==");
    assert_eq!(watching.message()["result"]["events"][0]["kv"]["value"], "Mg==");
    let revoke = r#"{"name":"alice","role":"hall"}"#;
    assert_eq!(ask(&server, Some(&root), "POST", "/v3/auth/user/revoke", revoke).status, 200);
    put("Mw==");
    assert!(
        watching.is_closed(),
        "no event after the role was revoked, and no end that looks complete"
    );
}

#[test]
fn wrong_passwords_are_limited() {
    let server = with_users(fast());
    let alice = basic("alice", "a");
    let root = token(&server, "root", "r");
    assert_eq!(ask(&server, Some(&alice), "GET", "/kv/hall/lamp", "").status, 404);
    let login = |password: &str| {
        let body = format!(r#"{{"name":"alice","password":"{password}"}}"#);
        ask(&server, None, "POST", "/v3/auth/authenticate", &body)
    };
    let statuses: Vec<u16> = (0..50).map(|number| login(&number.to_string()).status).collect();
    assert_eq!(statuses[..5], [400; 5]);
    assert!(statuses[6..].iter().filter(|status| **status == 429).count() >= 40, "{statuses:?}");
    let refused = login("never tried");
    assert!(refused.text().contains("too many wrong passwords from 127.0.0.1"), "{refused:?}");
    let by_curl = ask(&server, Some(&basic("alice", "wrong")), "GET", "/kv/hall/lamp", "");
    assert_eq!(by_curl.status, 429, "{by_curl:?}");
    for refused in [refused, by_curl] {
        let wait: u64 =
            refused.header("retry-after").and_then(|seconds| seconds.parse().ok()).expect("a time");
        assert!(
            (1..=600).contains(&wait) && refused.text().contains(&format!("try again in {wait} s")),
            "{refused:?}"
        );
    }
    // What is remembered goes on, and so do others.
    assert_eq!(ask(&server, Some(&alice), "GET", "/kv/hall/lamp", "").status, 404);
    assert_eq!(ask(&server, Some(&root), "POST", "/v3/auth/user/list", "{}").status, 200);
    token(&server, "root", "r");
}

#[test]
fn a_token_ends_if_it_is_not_used() {
    let server = with_users(Options { token_ttl: Duration::from_secs(2), ..fast() });
    let token = token(&server, "alice", "a");
    let begun = Instant::now();
    let get = || ask(&server, Some(&token), "GET", "/kv/hall/lamp", "").status;
    while begun.elapsed() < Duration::from_secs(3) {
        let used = Instant::now();
        assert!(get() == 404 || used.elapsed() > Duration::from_secs(1), "it is used all the time");
        thread::sleep(Duration::from_millis(100));
    }
    thread::sleep(Duration::from_millis(2500));
    assert_eq!(get(), 401);
}

/// The status that a client of https gets for its certificate alone.
fn by_certificate(server: &Server, name: &str, ca: &Issuer<'_, KeyPair>, path: &str) -> u16 {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let certificate = params.signed_by(&key, ca).expect("signed").der().clone();
    let own = (vec![certificate], PrivatePkcs8KeyDer::from(key.serialize_der()).into());
    let config = Arc::new(Trust::Any.config(Some(own)).expect("they fit"));
    let connection =
        ClientConnection::new(config, "localhost".try_into().expect("a name")).expect("a name");
    let socket = TcpStream::connect(server.address()).expect("it listens");
    socket.set_read_timeout(Some(PATIENCE)).expect("open");
    let mut stream = StreamOwned::new(connection, socket);
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it reads");
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("an answer");
    line.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status")
}

#[test]
fn a_certificate_names_a_user_unless_it_is_a_members() {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let authority = params.self_signed(&key).expect("a certificate").der().clone();
    let ca = Issuer::new(params, key);
    let options = api::Options { auth: fast(), ..api::Options::default() };
    let server = Server::secured_for(options, vec![authority]);
    // This is the member's name, too.
    must(&server, "/v3/auth/user/add", r#"{"name":"default","options":{"no_password":true}}"#);
    must(&server, "/v3/auth/user/grant", r#"{"user":"default","role":"root"}"#);
    assert_eq!(by_certificate(&server, "whoever", &ca, "/kv/attic"), 404, "there are no users yet");
    add_users(&server);
    assert_eq!(by_certificate(&server, "alice", &ca, "/kv/hall/lamp"), 404);
    assert_eq!(by_certificate(&server, "alice", &ca, "/kv/attic"), 403);
    assert_eq!(by_certificate(&server, "root", &ca, "/kv/attic"), 200);
    for name in ["whoever", "default"] {
        assert_eq!(by_certificate(&server, name, &ca, "/kv/attic"), 401, "{name}");
    }
}

#[test]
fn web_tokens_have_two_forms() {
    let jwt = JwtKeys {
        method: "HS256".into(),
        private: Some(Secret::new(b"secret".into())),
        public: None,
        ttl: Duration::from_secs(60),
    };
    let server = with_users(Options { jwt: Some(jwt), ..fast() });
    let token = token(&server, "alice", "a");
    assert_eq!(token.split('.').count(), 3, "{token}");
    for good in [token.clone(), format!("Bearer {token}")] {
        let answer = ask(&server, Some(&good), "POST", "/v3/kv/range", r#"{"key":"aGFsbC9sYW1w"}"#);
        assert_eq!(answer.status, 200, "{good}: {answer:?}");
    }
    assert_eq!(
        ask(&server, Some(&token[1..]), "POST", "/v3/kv/range", r#"{"key":"aGFsbC9sYW1w"}"#).status,
        401
    );
}
