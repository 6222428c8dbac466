//! The page at `/`, without a browser: which requests get it, and what protects it.

use std::collections::BTreeSet;
use std::io::Read as _;

use flate2::read::GzDecoder;
use serde_json::{Value, json};

use super::permissions::ask_with;
use super::server::Server;

const HTML: &str = "Accept: text/html,application/xhtml+xml,*/*;q=0.8";

fn digits(key: &str) -> String {
    key.bytes().map(|byte| format!("{byte:02x}")).collect()
}

/// A page that is open: its token, and its answers.
struct Page<'s> {
    server: &'s Server,
    token: String,
}

impl Page<'_> {
    fn open(server: &Server) -> Page<'_> {
        let mut events = server.connect();
        events.request("GET", "/page/events", &[], b"");
        assert_eq!(events.head().0, 200);
        let hello = String::from_utf8(events.chunk().expect("a greeting")).expect("text");
        let hello = hello.strip_prefix("event: hello\ndata: ").expect("a greeting");
        let hello: Value = serde_json::from_str(hello.trim()).expect("JSON");
        Page { server, token: hello["token"].as_str().expect("a token").to_owned() }
    }

    fn get(&self, path: &str) -> Value {
        let answer = self.server.send("GET", path, &[], b"");
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
        serde_json::from_str(answer.text()).expect("JSON")
    }

    fn post(&self, path: &str, body: &Value) -> (u16, String) {
        let token = format!("Solder-Token: {}", self.token);
        let answer = self.server.send("POST", path, &[&token], body.to_string().as_bytes());
        (answer.status, answer.text().to_owned())
    }

    fn put(&self, key: &str, value: &str) {
        let (status, text) =
            self.post("/page/change", &json!({"key": digits(key), "revision": 0, "value": value}));
        assert_eq!(status, 200, "{text}");
    }
}

#[test]
fn browsers_get_the_page_and_others_the_same_as_before() {
    let server = Server::start();
    for accept in ["Accept: */*", "Accept: application/json", "X-None: 1"] {
        let answer = server.send("GET", "/", &[accept], b"");
        assert_eq!((answer.status, answer.text()), (404, "404 page not found\n"), "{accept}");
    }
    let page = server.send("GET", "/", &[HTML], b"");
    assert_eq!((page.status, page.header("content-type")), (200, Some("text/html; charset=utf-8")));
    let policy = page.header("content-security-policy").expect("a policy");
    for rule in
        ["default-src 'none'", "script-src 'self'", "frame-ancestors 'none'", "base-uri 'none'"]
    {
        assert!(policy.contains(rule) && !policy.contains("unsafe"), "{policy}");
    }
    // All that it names is there.
    assert_eq!(page.header("content-encoding"), Some("gzip"));
    let mut text = String::new();
    GzDecoder::new(&*page.body).read_to_string(&mut text).expect("text");
    let files: Vec<&str> = text.split('"').filter(|word| word.starts_with("/page/")).collect();
    assert!(files.len() > 3, "{text}");
    for file in files {
        let answer = server.send("GET", file, &[], b"");
        assert_eq!(
            (answer.status, answer.header("x-content-type-options")),
            (200, Some("nosniff")),
            "{file}"
        );
        let tag = format!("If-None-Match: {}", answer.header("etag").expect("a tag"));
        assert_eq!(server.send("GET", file, &[&tag], b"").status, 304);
    }
    assert_eq!(server.send("GET", "/page/nothing", &[], b"").status, 404);
}

#[test]
fn serves_every_module_that_a_script_imports() {
    let server = Server::start();
    let mut pending = vec!["main.js".to_owned()];
    let mut loaded = BTreeSet::new();

    while let Some(name) = pending.pop() {
        if !loaded.insert(name.clone()) {
            continue;
        }

        let response = server.send("GET", &format!("/page/{name}"), &[], b"");
        assert_eq!(response.status, 200, "{name}");
        assert_eq!(response.header("content-type"), Some("text/javascript; charset=utf-8"));

        let mut script = String::new();
        GzDecoder::new(&*response.body).read_to_string(&mut script).expect("compressed text");
        let imports = script.split('"').filter_map(|literal| literal.strip_prefix("./"));
        pending.extend(imports.map(str::to_owned));
    }

    assert!(loaded.contains("plot.js"), "an indirect import is missing from {loaded:?}");
}

#[test]
fn raw_values_are_never_run() {
    let server = Server::start();
    server.send("PUT", "/kv/a", &[], b"<script>alert(1)</script>");
    for path in ["/kv/a", "/kv/?prefix"] {
        let answer = server.send("GET", path, &[HTML], b"");
        assert_eq!(answer.header("content-security-policy"), Some("sandbox"), "{path}");
        assert_eq!(answer.header("x-content-type-options"), Some("nosniff"), "{path}");
        assert_ne!(answer.header("content-type"), Some("text/html"), "{path}");
    }
}

#[test]
fn changes_need_the_token_and_the_own_origin() {
    let server = Server::start();
    let page = Page::open(&server);
    let body = json!({"key": digits("a"), "revision": 0, "value": "1"}).to_string();
    let token = format!("Solder-Token: {}", page.token);
    let send =
        |headers: &[&str]| server.send("POST", "/page/change", headers, body.as_bytes()).status;
    assert_eq!(send(&[]), 403);
    assert_eq!(send(&["Solder-Token: 00000000000000000000000000000000"]), 403);
    assert_eq!(send(&[&token, "Origin: http://evil.example"]), 403);
    assert_eq!(send(&[&token, "Sec-Fetch-Site: same-site"]), 403);
    assert_eq!(server.send("GET", "/kv/a", &[], b"").status, 404, "nothing was stored");
    for site in ["cross-site", "same-site"] {
        let header = format!("Sec-Fetch-Site: {site}");
        assert_eq!(server.send("GET", "/page/events", &[&header], b"").status, 403);
    }
    assert_eq!(send(&[&token, "Origin: http://localhost", "Sec-Fetch-Site: same-origin"]), 200);
}

#[test]
fn nothing_is_overwritten_unseen() {
    let server = Server::start();
    let page = Page::open(&server);
    page.put("lamp", "on");
    let path = format!("/page/key?key={}", digits("lamp"));
    let seen = page.get(&path);
    assert_eq!(
        (&seen["value"], &seen["canEdit"], &seen["version"]),
        (&json!("on"), &json!(true), &json!(1))
    );
    let change = |revision: &Value, value: &str| {
        page.post(
            "/page/change",
            &json!({"key": digits("lamp"), "revision": revision, "value": value}),
        )
    };
    assert!(change(&json!(0), "new").1.contains("already exists"));
    server.send("PUT", "/kv/lamp", &[], b"dim");
    let (status, text) = change(&seen["revision"], "off");
    assert!(status == 400 && text.contains("changed by another client"), "{status} {text}");
    assert_eq!(change(&page.get(&path)["revision"], "off").0, 200);
    // What it was before.
    let now = page.get(&path)["revision"].clone();
    let history = page.get(&format!("/page/history?key={}&before={now}", digits("lamp")));
    let values: Vec<&Value> =
        history["versions"].as_array().expect("a list").iter().map(|one| &one["value"]).collect();
    assert_eq!(values, ["dim", "on"]);
    assert!(history["end"].as_str().is_some_and(|end| end.contains("did not exist")), "{history}");
    let gone = json!({"key": digits("lamp"), "revision": now});
    assert_eq!(
        (page.post("/page/delete", &gone).0, page.post("/page/delete", &gone).0),
        (200, 400)
    );
    assert_eq!(page.get(&path)["isGone"], true);
}

/// A changed value keeps its lease, and so its end.
#[test]
fn an_edited_value_keeps_its_lease() {
    let server = Server::start();
    let page = Page::open(&server);
    assert_eq!(server.send("PUT", "/kv/a?ttl=10min", &[], b"1").status, 200);
    let path = format!("/page/key?key={}", digits("a"));
    let lease = |key: &Value| key["lease"].as_str().map(|lease| lease[..22].to_owned());
    let before = page.get(&path);
    assert!(
        before["lease"]
            .as_str()
            .is_some_and(|lease| lease.contains("in 9 min") || lease.contains("in 10 min")),
        "{before}"
    );
    let body = json!({"key": digits("a"), "revision": before["revision"], "value": "2"});
    assert_eq!(page.post("/page/change", &body).0, 200);
    assert_eq!(lease(&page.get(&path)), lease(&before));
}

#[test]
fn the_tree_comes_in_screenfuls() {
    let server = Server::start();
    let page = Page::open(&server);
    // 120 folders with 60 keys each, of which each read sees only the beginning; and keys beside
    // and behind them.
    for folder in 0..120 {
        let puts: Vec<Value> = (0..60)
            .map(|key| {
                let key = format!("f{folder:03}/{key}");
                json!({"request_put": {"key": base64(&key), "value": "MQ=="}})
            })
            .collect();
        assert_eq!(server.post("/v3/kv/txn", &json!({"success": puts}).to_string()).0, 200);
    }
    page.put("f050", "beside");
    page.put("z/a/b", "deep");
    page.put("z/a", "<b>both</b>");
    let list = |query: &str| page.get(&format!("/page/keys?{query}"));
    let texts = |answer: &Value| -> Vec<String> {
        let entries = answer["entries"].as_array().expect("a list").iter();
        entries.map(|entry| entry["text"].as_str().expect("text").to_owned()).collect()
    };
    let first = list("");
    let second = list(&format!("from={}", first["next"].as_str().expect("there is more")));
    let all = [texts(&first), texts(&second)].concat();
    assert_eq!((texts(&first).len(), all.len(), &second["next"]), (100, 122, &Value::Null));
    assert_eq!(all[49..53], ["f049/", "f050", "f050/", "f051/"]);
    let below = list(&format!("below={}", digits("z/")));
    assert_eq!(texts(&below), ["a", "a/"]);
    assert_eq!(below["entries"][0]["value"], "<b>both</b>");
    assert_eq!(texts(&list(&format!("below={}", digits("f007/")))).len(), 60);
    let found = page.get("/page/find?text=F007/1");
    assert_eq!(
        (found["entries"].as_array().map(Vec::len), &found["searched"]),
        (Some(11), &json!(7203))
    );
}

fn base64(text: &str) -> String {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    STANDARD.encode(text)
}

#[test]
fn a_page_hears_of_changes_in_view_once_a_second_at_most() {
    let server = Server::start();
    let mut events = server.connect();
    events.request("GET", &format!("/page/events?keys={}", digits("hall/")), &[], b"");
    events.head();
    let mut next = || loop {
        let event = String::from_utf8(events.chunk().expect("it goes on")).expect("text");
        if !event.starts_with("event: alive") {
            return event;
        }
    };
    assert!(next().starts_with("event: hello"));
    let begun = std::time::Instant::now();
    for value in 0..50 {
        server.send("PUT", "/kv/hall/lamp", &[], value.to_string().as_bytes());
    }
    server.send("PUT", "/kv/attic/lamp", &[], b"1");
    assert_eq!(next(), "event: keys\ndata: {}\n\n");
    server.send("PUT", "/kv/hall/lamp", &[], b"last");
    assert_eq!(next(), "event: keys\ndata: {}\n\n");
    assert!(begun.elapsed() >= std::time::Duration::from_secs(1));
}

#[test]
fn a_phone_exchanges_its_code_once() {
    let server = Server::secured();
    let (status, made) = server.post("/v3/cluster/access", r#"{"name":"phone","readOnly":true}"#);
    assert_eq!(status, 200, "{made}");
    let (url, code) =
        made["page"].as_str().and_then(|url| url.split_once("/#")).expect("an address with a code");
    assert!(url.starts_with("https://") && code.starts_with("phone."), "{made}");
    let ask = |headers: &str, method: &str, path: &str, body: &str| {
        ask_with(&server, headers, method, path, body)
    };
    // The page itself is for all; what it shows is not.
    assert_eq!(ask(&format!("{HTML}\r\n"), "GET", "/", "").0, 200);
    let (status, refused) = ask("", "GET", "/page/board", "");
    assert!(status == 401 && !refused.contains("WWW-Authenticate"), "{refused}");
    let revision =
        || server.post("/v3/kv/range", r#"{"key":"YQ=="}"#).1["header"]["revision"].clone();
    let before = revision();
    for wrong in
        ["", "phone", "phone.00000000000000000000000000000000", &code.replace("phone", "other")]
    {
        let (status, text) = ask("", "POST", "/page/login", &json!({"code": wrong}).to_string());
        assert!(matches!(status, 400 | 401) && !text.contains("Set-Cookie"), "{wrong}: {text}");
    }
    assert_eq!(revision(), before, "strangers write nothing");
    let login = json!({"code": code}).to_string();
    assert_eq!(ask("Origin: https://evil.example\r\n", "POST", "/page/login", &login).0, 403);
    let (status, answer) = ask("", "POST", "/page/login", &login);
    let cookie = answer.lines().find_map(|line| line.strip_prefix("Set-Cookie: ")).expect(&answer);
    assert_eq!(status, 200);
    for attribute in ["HttpOnly", "SameSite=Strict", "Secure", "Path=/page/"] {
        assert!(cookie.contains(attribute), "{cookie}");
    }
    let (status, again) = ask("", "POST", "/page/login", &login);
    assert!(status == 401 && again.contains("already used"), "{again}");
    let cookie = format!("Cookie: {}\r\n", cookie.split(';').next().expect("a pair"));
    assert_eq!(ask(&cookie, "GET", "/page/board", "").0, 200);
    // It is for the page alone, and has the limits of its access.
    assert_eq!(ask(&cookie, "GET", "/kv/a", "").0, 401);
    let (_, hello) = ask(&cookie, "GET", "/page/events", "");
    let token =
        hello.split("\"token\":\"").nth(1).and_then(|rest| rest.split('"').next()).expect(&hello);
    let change = json!({"key": digits("a"), "revision": 0, "value": "1"}).to_string();
    let (status, denied) =
        ask(&format!("{cookie}Solder-Token: {token}\r\n"), "POST", "/page/change", &change);
    assert!(status == 403 && denied.contains("phone can only read"), "{denied}");
    // The lease of the code does not stay behind.
    assert_eq!(server.post("/v3/lease/leases", "{}").1["leases"], Value::Null);
    assert_eq!(server.post("/v3/cluster/access/revoke", r#"{"name":"phone"}"#).0, 200);
    assert_eq!(ask(&cookie, "GET", "/page/board", "").0, 401);
    // Another phone of the same name does not let the old one in again.
    assert_eq!(server.post("/v3/cluster/access", r#"{"name":"phone"}"#).0, 200);
    assert_eq!(ask(&cookie, "GET", "/page/board", "").0, 401);
}
