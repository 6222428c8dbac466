//! What the page asks of its board, without a browser.

use serde_json::{Value, json};
use test_support::http::{Connection, Request, Response, Stream};
use test_support::server::Server;

use super::{board, call, path, put};

/// As a browser sends it: with the cookie that it has, and the token of its page.
struct Page<'a> {
    server: &'a Server,
    headers: Vec<(String, String)>,
}

impl Page<'_> {
    fn open<'a>(server: &'a Server, cookie: &str) -> Page<'a> {
        let headers = match cookie {
            "" => Vec::new(),
            cookie => vec![("Cookie".to_owned(), cookie.to_owned())],
        };
        let connection = Connection::open(server.address()).expect("it listens");
        let request = Request { headers: &headers, ..Request::get("/page/events") };
        let mut events = Stream::open(connection, &request).expect("a stream");
        let hello = loop {
            let line = events.message().expect("an open stream").expect("an open stream");
            if let Some(data) = line.strip_prefix(b"data: ") {
                break data.to_vec();
            }
        };
        let hello: Value = serde_json::from_slice(&hello).expect("JSON");
        let token = hello["token"].as_str().expect("a token").to_owned();
        let mut headers = headers;
        headers.push(("Solder-Token".to_owned(), token));
        Page { server, headers }
    }

    fn ask(&self, method: &str, path: &str, body: &Value) -> Response {
        let body = body.to_string();
        let body = (method == "POST").then_some(body.as_bytes());
        let request = Request { method, path, headers: &self.headers, body };
        Connection::open(self.server.address())
            .and_then(|mut connection| connection.call(&request))
            .expect("an answer")
    }

    fn get(&self, path: &str) -> Value {
        json_of(&self.ask("GET", path, &Value::Null))
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        json_of(&self.ask("POST", path, body))
    }
}

fn json_of(answer: &Response) -> Value {
    assert_eq!(answer.status, 200, "{}", answer.text());
    serde_json::from_slice(&answer.body).expect("JSON")
}

fn hex(text: &str) -> String {
    text.bytes().map(|byte| format!("{byte:02x}")).collect()
}

/// The states of the lamp, the oldest first, each with its cause.
fn changes(page: &Page<'_>) -> Vec<String> {
    let told = page.get("/page/past?device=kitchen/GPIO17");
    let changes = told["changes"].as_array().expect("a list");
    let text =
        |change: &Value| format!("{} {}", change[1].as_str().unwrap(), change[2].as_str().unwrap());
    changes.iter().map(text).collect()
}

#[test]
fn a_device_keeps_its_history_across_a_restart() {
    let mut server = board(&["--name=kitchen"]);
    for level in ["on", "off"] {
        let answer = call(&server, "PUT", "/devices/kitchen/GPIO17", level);
        assert_eq!(answer.status, 200, "{}", answer.text());
        // Changes of the same moment are one for people.
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
        while !changes(&Page::open(&server, "")).last().is_some_and(|last| last.starts_with(level))
        {
            assert!(
                std::time::Instant::now() < deadline,
                "{:?}",
                changes(&Page::open(&server, ""))
            );
        }
    }
    let before = changes(&Page::open(&server, ""));
    assert!(
        before.ends_with(&["on a client on kitchen".into(), "off a client on kitchen".into()]),
        "{before:?}"
    );
    assert!(server.terminate().success());
    server.start();
    assert_eq!(changes(&Page::open(&server, "")), before, "the start has changed nothing");
    let page = Page::open(&server, "");
    assert_eq!(page.ask("GET", "/page/past?device=attic/lamp", &Value::Null).status, 503);
    assert_eq!(page.ask("GET", "/page/past?device=lamp", &Value::Null).status, 400);
}

#[test]
fn people_name_a_device() {
    let server = board(&["--name=kitchen"]);
    let page = Page::open(&server, "");
    let label = |value: &str| {
        let key = hex("devices/kitchen/GPIO17/label");
        let revision = page.get(&format!("/page/key?key={key}"))["revision"].as_i64().unwrap_or(0);
        page.post("/page/change", &json!({"key": key, "revision": revision, "value": value}));
        let state = call(&server, "GET", "/devices/kitchen/GPIO17", "").text().to_owned();
        serde_json::from_str::<Value>(&state).expect("JSON")["label"].clone()
    };
    let whole =
        json!({"name": "Ceiling light", "room": "Kitchen", "picture": "lamp", "favourite": true});
    assert_eq!(label(&whole.to_string()), whole);
    assert_eq!(label("Ceiling light"), json!({"name": "Ceiling light"}), "as people type it");
    assert_eq!(label("{}"), Value::Null);
}

#[test]
fn deleted_keys_are_found_and_brought_back() {
    let server = Server::new().started();
    for (key, value) in [("a/kept", "1"), ("a/gone", "2"), ("a/again", "3"), ("b/gone", "4")] {
        put(&server, key, value);
    }
    for key in ["a/gone", "a/again", "b/gone"] {
        assert_eq!(call(&server, "DELETE", &path(key), "").status, 200);
    }
    put(&server, "a/again", "5");
    let page = Page::open(&server, "");
    let gone = page.get(&format!("/page/gone?below={}", hex("a/")));
    let entries = gone["entries"].as_array().expect("a list");
    assert_eq!((entries.len(), &entries[0]["text"]), (1, &json!("gone")), "{gone}");
    let deleted = &entries[0]["deleted"];
    let past = page.get(&format!("/page/history?key={}&before={deleted}", hex("a/gone")));
    assert_eq!(past["versions"][0]["value"], "2", "{past}");
    // What was compacted is gone for good.
    let revision = deleted.as_i64().expect("a revision") + 1;
    assert_eq!(
        call(&server, "POST", "/v3/kv/compaction", &format!(r#"{{"revision":"{revision}"}}"#))
            .status,
        200
    );
    assert_eq!(page.get(&format!("/page/gone?below={}", hex("a/")))["entries"], json!([]));
}

/// The page can make each call of the API, with the rights of its browser, and no other page can.
#[test]
fn calls_need_the_token_of_the_page() {
    let server = Server::new().started();
    let page = Page::open(&server, "");
    let made = page.post("/page/v3/kv/put", &json!({"key": "YQ==", "value": "MQ=="}));
    assert_eq!(made["header"]["revision"], "2", "{made}");
    let stranger = Page { server: &server, headers: Vec::new() };
    assert_eq!(stranger.ask("POST", "/page/v3/kv/put", &json!({"key": "YQ=="})).status, 403);
    assert_eq!(page.ask("POST", "/page/v3/kv/nothing", &json!({})).status, 404);
}

/// Enables authentication, with the user `root` and the password `r`.
fn enable_users(server: &Server) {
    for (path, body) in [
        ("/v3/auth/user/add", r#"{"name":"root","password":"r"}"#),
        ("/v3/auth/role/add", r#"{"name":"root"}"#),
        ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("/v3/auth/enable", "{}"),
    ] {
        let answer = call(server, "POST", path, body);
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    }
}

/// Logs in, and returns the `Set-Cookie` header and a client that sends the cookie.
fn log_in<'a>(server: &'a Server, credentials: &Value) -> (String, Page<'a>) {
    let response = Page { server, headers: Vec::new() }.ask("POST", "/page/login", credentials);
    let set_cookie = response.header("set-cookie").unwrap_or_else(|| panic!("{}", response.text()));
    (set_cookie.to_owned(), Page::open(server, set_cookie.split(';').next().expect("a pair")))
}

/// Returns the `Set-Cookie` header of a response, without waiting for its body.
fn set_cookie_of(page: &Page<'_>, path: &str) -> Option<String> {
    let mut connection = Connection::open(page.server.address()).expect("a connection");
    connection
        .write_request(&Request { headers: &page.headers, ..Request::get(path) })
        .expect("a request");
    let (_, headers) = connection.read_head().expect("a response");
    headers
        .into_iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("set-cookie"))
        .map(|(_, value)| value)
}

#[test]
fn the_cookie_of_a_user_is_renewed_while_it_is_in_use() {
    let server = Server::new().args(["--bcrypt-cost=4"]).started();
    assert_eq!(set_cookie_of(&Page::open(&server, ""), "/page/events"), None);
    enable_users(&server);
    let (original, page) = log_in(&server, &json!({"user": "root", "password": "r"}));
    assert!(original.contains(&format!("Max-Age={};", 400 * 86_400)), "{original}");
    for path in ["/page/events", "/page/onward"] {
        assert_eq!(set_cookie_of(&page, path).as_ref(), Some(&original), "{path}");
    }
}

#[test]
fn renewing_a_cookie_does_not_extend_its_access_token() {
    let server = Server::new().args(["--bcrypt-cost=4"]).started();
    // With users enabled, the web UI checks cookies over plain HTTP too.
    enable_users(&server);
    let (_, root) = log_in(&server, &json!({"user": "root", "password": "r"}));
    let token = root.post("/page/v3/cluster/access", &json!({"name": "guest", "TTL": 3600}));
    let (_, code) =
        token["page"].as_str().and_then(|url| url.split_once('#')).expect("a login code");
    let (original, guest) = log_in(&server, &json!({"code": code}));
    let remaining_s = || -> u64 {
        let tokens = root.post("/page/v3/cluster/access/list", &json!({}));
        tokens["accesses"][0]["TTL"].as_str().and_then(|ttl| ttl.parse().ok()).expect("a TTL")
    };
    std::thread::sleep(std::time::Duration::from_secs(2));
    let before_s = remaining_s();
    for path in ["/page/events", "/page/onward"] {
        assert_eq!(set_cookie_of(&guest, path).as_ref(), Some(&original), "{path}");
    }
    assert!(before_s < 3600 && remaining_s() <= before_s, "{before_s} s");
    root.post("/page/v3/cluster/access/revoke", &json!({"name": "guest"}));
    assert_eq!(set_cookie_of(&guest, "/page/events"), None);
}

#[test]
fn a_user_signs_in_by_name_and_password() {
    let server = Server::new().args(["--bcrypt-cost=4"]).started();
    enable_users(&server);
    let stranger = Page { server: &server, headers: Vec::new() };
    assert_eq!(stranger.ask("GET", "/page/keys", &Value::Null).status, 401);
    let wrong = stranger.ask("POST", "/page/login", &json!({"user": "root", "password": "x"}));
    assert!(wrong.status != 200 && wrong.header("set-cookie").is_none(), "{wrong:?}");
    let right = stranger.ask("POST", "/page/login", &json!({"user": "root", "password": "r"}));
    let cookie = right.header("set-cookie").expect("a cookie").to_owned();
    assert!(
        cookie.contains("HttpOnly; SameSite=Strict") && cookie.contains("Path=/page/"),
        "{cookie}"
    );
    let cookie = cookie.split(';').next().expect("a pair").to_owned();
    let page = Page::open(&server, &cookie);
    assert_eq!(page.get("/page/keys")["entries"], json!([]));
    // The cookie is for the page alone.
    let headers = vec![("Cookie".to_owned(), cookie)];
    assert_eq!(Page { server: &server, headers }.ask("GET", "/kv/a", &Value::Null).status, 401);
}

#[test]
fn a_backup_is_a_snapshot() {
    let server = Server::new().started();
    put(&server, "greeting", "hello");
    let answer = Page::open(&server, "").ask("GET", "/page/backup", &Value::Null);
    assert_eq!(answer.status, 200);
    let disposition = answer.header("content-disposition").expect("a name");
    assert!(
        disposition.starts_with("attachment; filename=\"solder-") && disposition.ends_with(".db\"")
    );
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("backup.db");
    std::fs::write(&file, &answer.body).expect("free space");
    let status = std::process::Command::new(test_support::program::server_binary())
        .args(["snapshot", "status"])
        .arg(&file)
        .output()
        .expect("it runs");
    assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
}

#[test]
fn a_code_has_rows_of_modules() {
    let server = Server::new().started();
    let page = Page::open(&server, "");
    let code = page.post("/page/qr", &json!({"text": "http://10.0.0.7:2379/"}));
    let rows = code["rows"].as_array().expect("rows");
    let is_row = |row: &Value| row.as_str().is_some_and(|row| row.len() == rows.len());
    assert!(rows.len() >= 21 && rows.iter().all(is_row), "{code}");
    assert!(
        rows[0].as_str().unwrap().starts_with("11111110"),
        "a corner that cameras look for: {code}"
    );
}

#[test]
fn a_key_has_a_time_unless_it_is_older_than_the_process() {
    let mut server = board(&["--name=kitchen"]);
    let age = |server: &Server| {
        Page::open(server, "").get(&format!("/page/key?key={}", hex("heating")))["age"].clone()
    };
    // The first look notes where the store is, as the first tick does.
    put(&server, "heating", "20");
    age(&server);
    put(&server, "heating", "21");
    assert!(age(&server).is_u64());
    assert!(server.terminate().success());
    server.start();
    assert_eq!(age(&server), Value::Null);
}
