//! Keys of the cluster itself, below `/_solder/`: no call of a client can find them.

use std::cmp::Reverse;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use solder_server::api;

use super::permissions::unary_calls;
use super::server::{INVITATION_LEASE, Server};

/// `/_solder/` has nine bytes, so its base64 is the beginning of that of every key below it.
const PRIVATE: &str = "L19zb2xkZXIv";

/// Keys around the private ones, in the order in which they are put.
const KEYS: [&str; 6] = ["/_solder0", "a", "/_solder", "/_solder.", "/A", "b"];

fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

/// A server with an invitation, which is older than `KEYS`.
fn start() -> Server {
    let server = Server::with_invitation();
    for (number, key) in KEYS.iter().enumerate() {
        // All keys have different values, versions and revisions.
        for _ in 0..=number {
            assert_eq!(put(&server, key, &format!("{}", 9 - number)).0, 200);
        }
    }
    server
}

fn put(server: &Server, key: &str, value: &str) -> (u16, Value) {
    server.post("/v3/kv/put", &json!({"key": base64(key), "value": base64(value)}).to_string())
}

/// Tells whether the invitation still exists unchanged.
fn has_private(server: &Server) -> bool {
    let (_, list) = server.post("/v3/cluster/invite/list", "{}");
    list["invites"].as_array().is_some_and(|list| list.len() == 1 && list[0].get("used").is_none())
}

fn ranges() -> Vec<(String, String)> {
    let ends = ["\0", "/", "/_solder", "/_solder/", "/_solder/z", "/_solder0", "/_soldes", "b"];
    let all = ends
        .iter()
        .flat_map(|from| ends.iter().map(move |end| (from.to_string(), end.to_string())));
    all.collect()
}

fn is_in(key: &str, (from, end): &(String, String)) -> bool {
    key >= &**from && (end == "\0" || key < &**end)
}

/// Tells whether a range can only hold private keys.
fn is_private((from, end): &(String, String)) -> bool {
    from < end && end != "\0" && &**from >= "/_solder/" && &**end <= "/_solder0"
}

#[test]
fn ranges_leave_out_private_keys() {
    let server = start();
    let (_, all) = server.post("/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#);
    let rows = all["kvs"].as_array().unwrap();
    assert_eq!((rows.len(), &all["count"]), (KEYS.len(), &json!("6")), "{all}");
    let key = |row: &Value| {
        String::from_utf8(STANDARD.decode(row["key"].as_str().unwrap()).unwrap()).unwrap()
    };
    let number = |row: &Value, name: &str| row[name].as_str().unwrap().parse::<i64>().unwrap();
    for range in ranges() {
        for target in ["KEY", "VERSION", "CREATE", "MOD", "VALUE"] {
            for (order, limit) in
                [("ASCEND", 0), ("DESCEND", 0), ("ASCEND", 2), ("DESCEND", 2), ("DESCEND", 100)]
            {
                let mut wanted: Vec<&Value> =
                    rows.iter().filter(|row| is_in(&key(row), &range)).collect();
                match target {
                    "KEY" => {}
                    "VERSION" => wanted.sort_by_key(|row| number(row, "version")),
                    "CREATE" => wanted.sort_by_key(|row| number(row, "create_revision")),
                    "MOD" => wanted.sort_by_key(|row| number(row, "mod_revision")),
                    _ => wanted.sort_by_key(|row| row["value"].as_str().unwrap().to_owned()),
                }
                if order == "DESCEND" {
                    // Rows that are equal stay in the order of their keys. Only versions can be
                    // equal.
                    match target {
                        "VERSION" => {
                            wanted.sort_by_key(|row| (Reverse(number(row, "version")), key(row)))
                        }
                        _ => wanted.reverse(),
                    }
                }
                let count = wanted.len();
                if limit > 0 {
                    wanted.truncate(limit);
                }
                let request = json!({"key": base64(&range.0), "range_end": base64(&range.1), "limit": limit,
                    "sort_order": order, "sort_target": target});
                let (status, found) = server.post("/v3/kv/range", &request.to_string());
                if is_private(&range) {
                    assert_eq!((status, &found["code"]), (403, &json!(7)), "{range:?}: {found}");
                    continue;
                }
                let kvs = found["kvs"].as_array().cloned().unwrap_or_default();
                let what = format!("{range:?} by {target} {order}, {limit} at most: {found}");
                assert_eq!(kvs.iter().collect::<Vec<_>>(), wanted, "{what}");
                let told =
                    found.get("count").map_or(0, |count| count.as_str().unwrap().parse().unwrap());
                assert_eq!(
                    (told, found.get("more").is_some()),
                    (count, count > wanted.len()),
                    "{what}"
                );
            }
        }
    }
}

/// The bodies sent to a route, with the expected status. No answer may contain a private key.
type Calls = Vec<(String, u16)>;

/// Of calls that accept or return keys.
fn calls(path: &str) -> Calls {
    let (all, private) = (
        r#""key":"AA==","range_end":"AA==""#,
        r#""key":"L19zb2xkZXIv","range_end":"L19zb2xkZXIw""#,
    );
    let one = r#""key":"L19zb2xkZXIvam9pbi9h""#;
    let txn = |op: &str| format!(r#"{{"success":[{{"request_txn":{{"success":[{op}]}}}}]}}"#);
    match path {
        "/v3/kv/range" => vec![
            (format!("{{{all}}}"), 200),
            (format!(r#"{{{all},"keys_only":true}}"#), 200),
            (format!(r#"{{{all},"serializable":true}}"#), 200),
            (format!("{{{private}}}"), 403),
            (format!(r#"{{{private},"count_only":true}}"#), 403),
            (format!(r#"{{{one},"serializable":true,"revision":"2"}}"#), 403),
        ],
        "/v3/kv/put" => vec![
            (format!("{{{one}}}"), 403),
            (format!(r#"{{{one},"prev_kv":true,"ignore_value":true}}"#), 403),
        ],
        "/v3/kv/deleterange" => vec![
            (format!(r#"{{{one},"prev_kv":true}}"#), 403),
            (format!(r#"{{{private},"prev_kv":true}}"#), 403),
            (format!(r#"{{{all},"prev_kv":true}}"#), 200),
        ],
        "/v3/kv/txn" => vec![
            (format!(r#"{{"compare":[{{{one},"target":"VALUE","value":""}}]}}"#), 403),
            (format!(r#"{{"compare":[{{{private},"target":"VERSION"}}]}}"#), 403),
            (txn(&format!(r#"{{"request_range":{{{private}}}}}"#)), 403),
            (txn(&format!(r#"{{"request_put":{{{one}}}}}"#)), 403),
            (txn(&format!(r#"{{"request_delete_range":{{{one}}}}}"#)), 403),
            (txn(&format!(r#"{{"request_range":{{{all}}}}}"#)), 200),
            (txn(&format!(r#"{{"request_delete_range":{{{all},"prev_kv":true}}}}"#)), 200),
        ],
        "/v3/lease/leases" | "/v3/kv/lease/leases" => vec![("{}".into(), 200)],
        "/v3/lock/lock"
        | "/v3/election/campaign"
        | "/v3/election/leader"
        | "/v3/election/observe" => {
            vec![
                (r#"{"name":"L19zb2xkZXI="}"#.into(), 500),
                (r#"{"name":"L19zb2xkZXIvam9pbi9h","lease":"77"}"#.into(), 500),
            ]
        }
        "/v3/lock/unlock" => vec![(format!("{{{one}}}"), 500)],
        "/v3/election/proclaim" | "/v3/election/resign" => {
            vec![(format!(r#"{{"leader":{{{one},"rev":"2"}},"value":"YQ=="}}"#), 500)]
        }
        _ => vec![],
    }
}

#[test]
fn no_route_returns_or_changes_private_keys() {
    for path in api::paths() {
        let calls = calls(path);
        if calls.is_empty() {
            continue;
        }
        let server = start();
        for (body, status) in calls {
            let answer = server.send("POST", path, &[], body.as_bytes());
            assert_eq!(answer.status, status, "{path} {body}: {}", answer.text());
            assert!(!answer.text().contains(PRIVATE), "{path} {body}: {}", answer.text());
        }
        assert!(has_private(&server), "{path}");
    }
    // The others, new ones too. Streams have tests of their own.
    let server = start();
    for (path, _) in unary_calls().filter(|(path, _)| calls(path).is_empty()) {
        let answer = server.send("POST", path, &[], b"{}");
        assert!(!answer.text().contains(PRIVATE), "{path}: {}", answer.text());
    }
    assert!(has_private(&server));
}

#[test]
fn raw_values_leave_out_private_keys() {
    let server = start();
    let mut client = server.connect();
    for (method, path) in [
        ("GET", "/kv//_solder/join/0123456789abcdef"),
        ("GET", "/kv//_solder/?prefix"),
        ("GET", "/kv/%2F_solder%2F?prefix"),
        ("GET", "/kv//_solder/?watch&prefix"),
        ("GET", "/kv//_solder/join/0123456789abcdef?watch"),
        ("PUT", "/kv//_solder/join/0123456789abcdef"),
        ("PUT", "/kv//_solder/join/0123456789abcdef?ttl=10s"),
        ("DELETE", "/kv//_solder/join/0123456789abcdef"),
        ("DELETE", "/kv//_solder/?prefix"),
    ] {
        let answer = client.send(method, path, &[], b"x");
        assert_eq!(answer.status, 403, "{method} {path}: {}", answer.text());
        assert!(answer.text().contains("solder invite"), "{}", answer.text());
    }
    let list = client.send("GET", "/kv//_solder?prefix", &[], b"");
    let keys: Vec<String> = list
        .text()
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["key"].to_string())
        .collect();
    assert_eq!(keys, ["\"/_solder\"", "\"/_solder.\"", "\"/_solder0\""]);
    let deleted = client.send("DELETE", "/kv/?prefix", &["If-Match: *"], b"");
    assert_eq!((deleted.status, deleted.text()), (200, "{\"deleted\":6}\n"));
    assert!(has_private(&server));
    let again = client.send("DELETE", "/kv/?prefix", &["If-Match: *"], b"");
    assert_eq!(again.status, 412, "there are no keys that a client sees");
}

/// Compares of ranges behave as if the private keys did not exist, including the rules for missing
/// keys.
#[test]
fn compares_ignore_private_keys() {
    let server = start();
    let holds = |range: &str, compare: &str| {
        let (status, answer) =
            server.post("/v3/kv/txn", &format!(r#"{{"compare":[{{{range},{compare}}}]}}"#));
        assert_eq!(status, 200, "{answer}");
        answer.get("succeeded").is_some()
    };
    let all = r#""key":"AA==","range_end":"AA==""#;
    // From /_solder to /_solder/~, with only private keys after the first; and from /_solder/ to
    // the end.
    let beside = r#""key":"L19zb2xkZXI=","range_end":"L19zb2xkZXIvfg==""#;
    let behind = r#""key":"L19zb2xkZXIv","range_end":"AA==""#;
    for range in [all, beside, behind] {
        assert!(holds(range, r#""target":"VERSION","result":"GREATER","version":"0""#), "{range}");
        assert!(
            holds(range, r#""target":"CREATE","result":"GREATER","create_revision":"2""#),
            "{range}"
        );
        assert!(!holds(range, r#""target":"VERSION","result":"EQUAL","version":"0""#), "{range}");
    }
    // The private key has a lease, and its value comes after all others.
    assert!(holds(beside, r#""target":"LEASE","result":"EQUAL","lease":"0""#));
    assert!(holds(all, r#""target":"VALUE","result":"LESS","value":"QQ==""#));
    assert_eq!(server.post("/v3/kv/deleterange", &format!("{{{all}}}")).1["deleted"], "6");
    for range in [all, beside, behind] {
        assert!(holds(range, r#""target":"VERSION","result":"EQUAL","version":"0""#), "{range}");
        assert!(!holds(range, r#""target":"VERSION","result":"GREATER","version":"0""#), "{range}");
        assert!(!holds(range, r#""target":"VALUE","result":"GREATER","value":"""#), "{range}");
    }
    // One part of the range has keys, and the other has none.
    for key in ["/A", "z"] {
        assert_eq!(put(&server, key, "1").0, 200);
        assert!(holds(all, r#""target":"VERSION","result":"GREATER","version":"0""#), "{key}");
        assert!(holds(all, r#""target":"VALUE","result":"EQUAL","value":"MQ==""#), "{key}");
        assert!(!holds(all, r#""target":"VALUE","result":"EQUAL","value":"Mg==""#), "{key}");
        server.post("/v3/kv/deleterange", &format!("{{{all}}}"));
    }
}

/// A delete around the private keys has a single answer, also in a transaction.
#[test]
fn deletes_spare_private_keys() {
    let all = r#""key":"AA==","range_end":"AA==","prev_kv":true"#;
    let nested = r#"{"success":[{"request_put":{"key":"enp6"}},{"request_txn":{"success":[{"request_delete_range":{"key":"AA==","range_end":"eg==","prev_kv":true}}]}}]}"#;
    for (path, body) in
        [("/v3/kv/deleterange", format!("{{{all}}}")), ("/v3/kv/txn", nested.into())]
    {
        let server = start();
        let before = server.post("/v3/kv/range", r#"{"key":"AA==","range_end":"eg=="}"#).1;
        let (status, answer) = server.post(path, &body);
        assert_eq!(status, 200, "{answer}");
        let deleted = match answer.get("responses") {
            None => &answer,
            Some(parts) => &parts[1]["response_txn"]["responses"][0]["response_delete_range"],
        };
        assert_eq!(
            (&deleted["deleted"], &deleted["prev_kvs"]),
            (&json!("6"), &before["kvs"]),
            "{answer}"
        );
        let revision =
            |answer: &Value| answer["header"]["revision"].as_str().unwrap().parse::<i64>().unwrap();
        assert_eq!(revision(&answer), revision(&before) + 1, "one revision");
        assert!(has_private(&server));
    }
}

#[test]
fn watches_and_history_leave_out_private_keys() {
    let server = start();
    let mut client = server.connect();
    let requests = r#"{"create_request":{"key":"L19zb2xkZXIv","range_end":"L19zb2xkZXIw"}}
        {"create_request":{"key":"AA==","range_end":"AA==","start_revision":"1","prev_kv":true}}"#;
    client.request("POST", "/v3/watch", &[], requests.as_bytes());
    client.head();
    let refused = &client.message()["result"];
    assert_eq!(
        (&refused["canceled"], &refused["watch_id"]),
        (&json!(true), &json!("-1")),
        "{refused}"
    );
    assert!(refused["cancel_reason"].as_str().unwrap().contains("permission denied"), "{refused}");
    assert_eq!(client.message()["result"]["created"], true);
    let puts: usize = (1..=KEYS.len()).sum();
    let mut events = 0;
    while events < puts {
        let message = client.message();
        assert!(!message.to_string().contains(PRIVATE), "{message}");
        events += message["result"]["events"].as_array().map_or(0, Vec::len);
    }
    assert_eq!(events, puts);
    // Watches get no event when the invitation is deleted either.
    let id = r#"{"id":"0123456789abcdef"}"#;
    assert_eq!(server.post("/v3/cluster/invite/revoke", id).0, 200);
    assert!(!has_private(&server));
    put(&server, "c", "last");
    let last = client.message();
    assert_eq!(last["result"]["events"][0]["kv"]["key"], base64("c"), "{last}");
}

#[test]
fn leases_of_private_keys_are_hidden() {
    let server = start();
    let lease = INVITATION_LEASE.0.to_string();
    let (_, own) = server.post("/v3/lease/grant", r#"{"TTL":"100"}"#);
    assert_eq!(server.post("/v3/lease/leases", "{}").1["leases"], json!([{"ID": own["ID"]}]));
    let (_, left) =
        server.post("/v3/lease/timetolive", &json!({"ID": lease, "keys": true}).to_string());
    assert_eq!((&left["TTL"], left.get("keys")), (&json!("-1"), None), "{left}");
    let (_, kept) = server.post("/v3/lease/keepalive", &json!({"ID": lease}).to_string());
    assert_eq!(kept["result"].get("TTL"), None, "as of a lease that is not there: {kept}");
    assert_eq!(server.post("/v3/lease/revoke", &json!({"ID": lease}).to_string()).0, 404);
    let put = json!({"key": base64("c"), "lease": lease});
    let (status, refused) = server.post("/v3/kv/put", &put.to_string());
    assert_eq!(
        (status, &refused["message"]),
        (404, &json!("etcdserver: requested lease not found"))
    );
    let txn = json!({"failure": [], "success": [{"request_put": put}]});
    assert_eq!(server.post("/v3/kv/txn", &txn.to_string()).0, 404);
    assert!(has_private(&server));
    // The leases of clients work as usual.
    let put = json!({"key": base64("c"), "lease": own["ID"]});
    assert_eq!(server.post("/v3/kv/put", &put.to_string()).0, 200);
    let (_, left) =
        server.post("/v3/lease/timetolive", &json!({"ID": own["ID"], "keys": true}).to_string());
    assert_eq!(left["keys"], json!([base64("c")]));
}

#[test]
fn snapshots_leave_out_private_keys() {
    let server = start();
    let answer = server.send("POST", "/v3/maintenance/snapshot", &[], b"{}");
    let mut snapshot = Vec::new();
    for line in answer.text().lines() {
        let piece: Value = serde_json::from_str(line).unwrap();
        snapshot.extend(STANDARD.decode(piece["result"]["blob"].as_str().unwrap()).unwrap());
    }
    let has = |text: &str| snapshot.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(has("/_solder0") && !has("/_solder/"));
    // A caller that cannot prove that it has the CA key gets no more either.
    let refused = server.send("POST", "/v3/maintenance/snapshot", &[], br#"{"authority":"AAAA"}"#);
    assert_ne!(refused.status, 200, "{}", refused.text());
}
