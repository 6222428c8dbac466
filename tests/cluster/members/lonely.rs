//! One of three members, without the others.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;
use test_support::cluster::Cluster;
use test_support::http::{Connection, Request, Stream};
use test_support::program::is_etcd;

use super::commands::run_at;
use super::{ask, get, post, refusal, until};

#[test]
fn what_a_member_without_a_majority_answers() {
    let mut cluster = Cluster::with_voters(3);
    cluster.client(0).put(b"a", b"1").expect("a put");
    post(cluster.address(0), "/v3/lease/grant", r#"{"ID":"77","TTL":"600"}"#);
    let create = br#"{"create_request":{"key":"YQ=="}}"#;
    let headers = &[("Grpc-Metadata-hasleader".to_owned(), "true".to_owned())];
    let [mut patient, mut choosy] = [&[][..], &headers[..]].map(|headers| {
        let connection = Connection::open(cluster.address(0)).expect("it serves");
        let request = Request { headers, ..Request::post("/v3/watch", create) };
        let mut stream = Stream::open(connection, &request).expect("an answer");
        assert!(stream.message().expect("a message").is_some(), "it is created");
        stream
    });
    cluster.kill(1);
    cluster.kill(2);
    let address = cluster.address(0);
    until("the member reports no leader", || {
        post(address, "/v3/maintenance/status", "{}").1["leader"] == Value::Null
    });
    let (_, status) = post(address, "/v3/maintenance/status", "{}");
    assert_eq!(status["errors"][0], "etcdserver: no leader");
    let text = |answer: (u16, Value)| match answer {
        (status, Value::String(text)) => (status, text),
        (status, json) => (status, json.to_string()),
    };
    assert_eq!(
        text(get(address, "/health")),
        (503, r#"{"health":"false","reason":"RAFT NO LEADER"}"#.to_owned())
    );
    assert_eq!(get(address, "/health?serializable=true").0, 200);
    assert_eq!(text(get(address, "/livez")), (200, "ok\n".to_owned()));
    let (status, ready) = text(get(address, "/readyz"));
    assert!(
        status == 503 && ready.contains("[-]linearizable_read failed: etcdserver: "),
        "{status} {ready}"
    );
    if !is_etcd() {
        explains(&cluster, &ready);
    }
    assert!(ready.ends_with("\n\n") && ready.contains("[+]serializable_read ok\n"), "{ready}");
    assert_eq!(get(address, "/version").0, 200);

    let (status, leases) = post(address, "/v3/lease/leases", "{}");
    assert!(status == 200 && leases["leases"][0]["ID"] == "77", "{status} {leases}");
    if !is_etcd() {
        assert!(refused_by_socket(address).contains("etcdserver: no leader"));
    }

    let read = |body| post(address, "/v3/kv/range", body);
    assert_eq!(read(r#"{"key":"YQ==","serializable":true}"#).1["kvs"][0]["value"], "MQ==");
    // etcd says this after seven seconds, as a timeout. An outcome that is certain may be reported
    // at once.
    let late = |(status, code, text): (u16, i64, String)| {
        let known = ["etcdserver: request timed out", "etcdserver: no leader"].contains(&&*text);
        assert!(status == 503 && code == 14 && known, "{status} {code} {text}");
    };
    late(refusal(read(r#"{"key":"YQ=="}"#)));
    late(refusal(post(address, "/v3/cluster/member/list", r#"{"linearizable":true}"#)));
    let put = post(address, "/v3/kv/put", r#"{"key":"YQ=="}"#);
    if !is_etcd() {
        explains(&cluster, put.1["explanation"].as_str().expect("an explanation"));
        commands_explain(&cluster);
    }
    assert_eq!(refusal(put), (504, 4, "context deadline exceeded".to_owned()));
    let (status, list) = post(address, "/v3/cluster/member/list", "{}");
    assert_eq!((status, list["members"].as_array().map(Vec::len)), (200, Some(3)));
    for (path, body, expected) in [
        (
            "/v3/cluster/member/add",
            r#"{"peerURLs":["http://127.0.0.1:9"]}"#,
            "etcdserver: unhealthy cluster",
        ),
        ("/v3/cluster/member/promote", r#"{"ID":"1"}"#, "etcdserver: no leader"),
    ] {
        assert_eq!(refusal(post(address, path, body)), (503, 14, expected.to_owned()), "{path}");
    }
    let transfer = refusal(post(address, "/v3/maintenance/transfer-leadership", "{}"));
    assert_eq!(transfer, (400, 9, "etcdserver: not leader".to_owned()));

    // A watch that requires a leader ends with an error, so that its client can try another member.
    // Other watches wait.
    let last = choosy.message().expect("a message").expect("a last one");
    let last: Value = serde_json::from_slice(&last).expect("JSON");
    assert_eq!(
        (&last["error"]["code"], &last["error"]["message"]),
        (&14.into(), &"etcdserver: no leader".into())
    );
    let again = Connection::open(address).expect("it listens");
    let refused = Stream::open(again, &Request { headers, ..Request::post("/v3/watch", create) });
    assert_eq!(refused.expect("an answer").status(), 503);
    let unary = ask(
        address,
        &Request {
            headers,
            ..Request::post("/v3/kv/range", br#"{"key":"YQ==","serializable":true}"#)
        },
    );
    assert_eq!(refusal(unary), (503, 14, "etcdserver: no leader".to_owned()));

    cluster.spawn(1);
    cluster.leader();
    cluster.client(0).put(b"a", b"2").expect("a put, now that there are two");
    let told = patient.message().expect("a message").expect("the watch goes on");
    assert!(
        String::from_utf8_lossy(&told).contains("\"Mg==\""),
        "the watch that waited tells of it"
    );
}

/// Opens a WebSocket watch that requires a leader, and returns the response. It does not ask for
/// any key.
fn refused_by_socket(address: SocketAddr) -> String {
    let mut socket = TcpStream::connect(address).expect("it serves");
    socket.set_read_timeout(Some(Duration::from_secs(20))).expect("open");
    let head = "GET /v3/watch HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nGrpc-Metadata-hasleader: true\r\n\r\n";
    socket.write_all(head.as_bytes()).expect("it reads");
    let (mut answer, mut piece) = (Vec::new(), [0; 1000]);
    // It ends with a frame that has only a status.
    while !answer.windows(2).any(|frame| frame == [0x88, 2]) {
        let bytes = socket.read(&mut piece).expect("an answer");
        assert!(bytes > 0, "{}", String::from_utf8_lossy(&answer));
        answer.extend_from_slice(&piece[..bytes]);
    }
    String::from_utf8_lossy(&answer).into_owned()
}

/// Checks that `text` names the reachable and the missing members, the size of the quorum, and what
/// still works.
fn explains(cluster: &Cluster, text: &str) {
    let missing = |name: &str, place: usize| {
        let peer = cluster.peer(place).strip_prefix("http://").expect("a URL");
        format!("{name} ({peer}, connection refused, for ")
    };
    assert_eq!(cluster.server(0).conditions("no-quorum").len(), 1);
    let parts = [
        "no leader: 1 of 3 voters reachable (m0)",
        "quorum of 2",
        "`solder get --consistency=s KEY`",
    ];
    for part in parts.map(str::to_owned).into_iter().chain([missing("m1", 1), missing("m2", 2)]) {
        assert!(text.contains(&part), "{part:?} is missing in {text}");
    }
}

/// Commands that need a majority say why they failed. The others answer with this board's data.
fn commands_explain(cluster: &Cluster) {
    let run = |arguments: &[&str]| run_at(cluster, 0..1, arguments);
    for arguments in [
        &["put", "a", "2"][..],
        &["get", "a"],
        &["cluster", "get"],
        &["member", "remove", "1"],
        &["discovery", "new"],
    ] {
        // The timeout also limits the request for the explanation, which a busy machine must answer
        // in time.
        let (status, _, errors) = run(&[&["--command-timeout=2s"], arguments].concat());
        assert_eq!((status, errors.lines().count()), (1, 1), "{arguments:?}: {errors}");
        // These commands first look up the member's name, which fails without waiting.
        let words =
            if arguments[0] == "member" { "etcdserver" } else { "context deadline exceeded" };
        assert!(errors.starts_with(&format!("Error: {words}: no leader: ")), "{errors}");
        explains(cluster, &errors);
    }
    let (status, value, _) = run(&["get", "a", "--consistency=s", "--print-value-only"]);
    assert_eq!((status, &*value), (0, "1\n"));
    // As in etcd: this board's own.
    assert_eq!(run(&["lease", "list"]).0, 0);
    let (status, list, errors) = run(&["member", "list"]);
    assert_eq!((status, list.lines().count()), (0, 3), "{errors}");
    assert!(
        errors.starts_with("Warning: showing this board's local view of the members"),
        "{errors}"
    );
    explains(cluster, &errors);
    let (status, alarms, errors) = run(&["alarm", "list"]);
    assert_eq!((status, &*alarms), (0, ""), "{errors}");
    explains(cluster, &errors);
    let (status, line, errors) = run(&["endpoint", "status"]);
    assert_eq!((status, line.lines().count()), (0, 1), "{errors}");
    explains(cluster, &errors);
    let (status, _, errors) = run(&["endpoint", "health"]);
    assert!(status == 1 && errors.contains("is unhealthy: "), "{errors}");
    explains(cluster, &errors);
}
