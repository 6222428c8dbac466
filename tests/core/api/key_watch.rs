//! `GET /kv/KEY?watch` across compactions, restarts, restores and the loss of the quorum.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Connection;
use test_support::{Cluster, Server, require};

/// Reads server-sent events as a browser does.
struct EventSource {
    connection: Connection,
    received: String,
    last_id: Option<i64>,
}

impl EventSource {
    fn open(address: SocketAddr, path: &str, last_id: Option<i64>) -> EventSource {
        let header = last_id.map(|id| format!("Last-Event-ID: {id}"));
        let headers: Vec<&str> = header.as_deref().into_iter().collect();

        let mut connection = Connection::open(address).unwrap();
        connection.request("GET", path, &headers, b"");
        assert_eq!(connection.head().0, 200, "{path}");
        EventSource { connection, received: String::new(), last_id }
    }

    /// Returns the fields up to the next empty line. A comment has an empty name.
    fn next_fields(&mut self) -> BTreeMap<String, String> {
        while !self.received.contains("\n\n") {
            let chunk = self.connection.chunk().expect("the stream has ended");
            self.received += str::from_utf8(&chunk).unwrap();
        }

        let end = self.received.find("\n\n").unwrap();
        let block: String = self.received.drain(..end + 2).collect();
        let mut fields = BTreeMap::new();
        for line in block.trim_end().lines() {
            let (name, value) = line.split_once(": ").unwrap();
            fields.insert(name.to_owned(), value.to_owned());
        }

        if let Some(id) = fields.get("id") {
            self.last_id = Some(id.parse().unwrap());
        }
        fields
    }

    /// Returns the next event as text, such as `put a 1`, `delete a` or `compacted`.
    fn next(&mut self) -> String {
        loop {
            let fields = self.next_fields();
            let Some(event) = fields.get("event") else { continue };

            let data: Value = serde_json::from_str(&fields["data"]).unwrap();
            let words = [Some(event.as_str()), data["key"].as_str(), data["value"].as_str()];
            return words.into_iter().flatten().collect::<Vec<_>>().join(" ");
        }
    }

    fn take(&mut self, count: usize) -> Vec<String> {
        (0..count).map(|_| self.next()).collect()
    }
}

fn start_server() -> Server {
    require::solder();
    Server::new().started()
}

fn watch(server: &Server, path: &str) -> EventSource {
    EventSource::open(server.address(), path, None)
}

/// Returns the revision of the put, which is the key's ETag.
fn put(server: &Server, key: &str, value: &str) -> i64 {
    server.client().put(key.as_bytes(), value.as_bytes()).unwrap()
}

fn delete(server: &Server, key: &str) {
    server.client().delete(key.as_bytes()).unwrap();
}

/// Removes the history of all earlier changes.
fn compact(server: &Server) {
    put(server, "other", "1");
    let request = json!({"revision": put(server, "other", "2"), "physical": true});
    server.client().call("/v3/kv/compaction", &request).unwrap();
}

#[test]
fn an_unchanged_key_is_watched_from_its_compacted_etag() {
    let mut server = start_server();
    let etag = put(&server, "a", "old");
    compact(&server);
    server.kill();
    server.start();
    let path = format!("/kv/a?watch&rev={}", etag + 1);

    let mut by_rev = watch(&server, &path);
    let mut by_header = EventSource::open(server.address(), "/kv/a?watch", Some(etag));
    put(&server, "a", "new");
    delete(&server, "a");
    // The key has also changed between this client's read and its watch.
    let mut late = watch(&server, &path);

    for events in [&mut by_rev, &mut by_header, &mut late] {
        assert_eq!(events.take(2), ["put a new", "delete a"]);
    }
}

#[test]
fn a_compacted_change_is_never_hidden() {
    let server = start_server();
    let mut watches = Vec::new();
    for key in ["changed", "deleted", "recreated"] {
        watches.push((format!("/kv/{key}?watch"), put(&server, key, "1")));
    }
    put(&server, "prefix/deleted", "1");
    let seen = put(&server, "prefix/", "1");
    watches.push(("/kv/prefix/?watch&prefix".to_owned(), seen));
    watches.push(("/kv/transient?watch".to_owned(), seen));

    put(&server, "changed", "2");
    put(&server, "transient", "1");
    for key in ["deleted", "recreated", "prefix/deleted", "transient"] {
        delete(&server, key);
    }
    put(&server, "recreated", "1");
    compact(&server);

    for (path, seen) in watches {
        let mut events = watch(&server, &format!("{path}&rev={}", seen + 1));
        assert_eq!(events.next(), "compacted", "{path}");
        assert_eq!(events.connection.chunk(), None, "{path}");
    }
}

#[test]
fn a_change_that_a_restore_has_undone_is_not_hidden() {
    let server = start_server();
    put(&server, "a", "saved");
    let cli = server.cli().current_dir(server.dir());
    cli.ok("snapshot save saved.db");
    let etag = put(&server, "a", "undone");

    let mut restored = Server::new();
    let data_dir = restored.data_dir();
    cli.ok(format!(
        "snapshot restore saved.db --data-dir {} --bump-revision 10 --mark-compacted",
        data_dir.display()
    ));
    restored.start();

    let resume = |path| EventSource::open(restored.address(), path, Some(etag));
    assert_eq!(resume("/kv/a?watch").next(), "compacted");
    assert_eq!(resume("/kv/a?watch&now").next(), "put a saved");
}

#[test]
#[ignore = "slow"]
fn the_id_of_an_idle_watch_outlasts_a_compaction() {
    let server = start_server();
    put(&server, "a", "old");
    let revision = put(&server, "b", "1");
    let mut key = watch(&server, "/kv/a?watch");
    let mut absent = watch(&server, "/kv/absent?watch");
    for events in [&mut key, &mut absent] {
        while events.last_id.is_none() {
            events.next_fields();
        }
    }
    assert_eq!(absent.last_id, Some(revision));

    compact(&server);
    let mut resumed = EventSource::open(server.address(), "/kv/a?watch", key.last_id);
    put(&server, "a", "new");

    assert_eq!(resumed.next(), "put a new");
}

#[test]
fn now_sends_the_value_or_its_absence_and_then_the_changes() {
    let server = start_server();
    put(&server, "a", "old");
    compact(&server);

    let mut present = watch(&server, "/kv/a?watch&now");
    let mut absent = watch(&server, "/kv/b?watch&now");
    assert_eq!(present.next(), "put a old");
    assert_eq!(absent.next(), "delete b");

    delete(&server, "a");
    put(&server, "b", "new");
    assert_eq!(present.next(), "delete a");
    assert_eq!(absent.next(), "put b new");
}

#[test]
fn now_replaces_all_keys_after_a_restart_and_a_compaction() {
    let mut server = start_server();
    let path = "/kv/p/?watch&prefix&now";
    put(&server, "p/changed", "1");
    put(&server, "p/deleted", "1");
    let mut events = watch(&server, path);
    assert_eq!(events.take(4), ["reset", "put p/changed 1", "put p/deleted 1", "synced"]);

    server.kill();
    server.start();
    put(&server, "p/changed", "2");
    delete(&server, "p/deleted");
    compact(&server);

    let mut events = EventSource::open(server.address(), path, events.last_id);
    assert_eq!(events.take(3), ["reset", "put p/changed 2", "synced"]);
    put(&server, "p/new", "3");
    assert_eq!(events.next(), "put p/new 3");
}

/// Stores more than the socket buffers hold, so that the server waits for the client in the middle
/// of the values. Returns a watch of them that has received `reset`.
fn watch_large_prefix(server: &Server) -> EventSource {
    let value = "x".repeat(LARGE_VALUE_BYTES);
    for index in 0..LARGE_KEYS {
        put(server, &format!("p/{index:02}"), &value);
    }
    put(server, "p/last", "old");

    let mut connection = Connection::open_with_small_buffer(server.address()).unwrap();
    connection.request("GET", "/kv/p/?watch&prefix&now", &[], b"");
    assert_eq!(connection.head().0, 200);

    let mut events = EventSource { connection, received: String::new(), last_id: None };
    assert_eq!(events.next(), "reset");
    events
}

const LARGE_KEYS: usize = 24;
const LARGE_VALUE_BYTES: usize = 256 << 10;

#[test]
#[ignore = "slow"]
fn now_misses_no_change_that_is_made_while_it_sends_the_values() {
    let server = start_server();
    let mut events = watch_large_prefix(&server);

    put(&server, "p/last", "new");

    assert!(events.take(LARGE_KEYS).iter().all(|event| event.len() > LARGE_VALUE_BYTES));
    assert_eq!(events.take(3), ["put p/last old", "synced", "put p/last new"]);
}

#[test]
#[ignore = "slow"]
fn now_starts_again_after_a_compaction_while_it_sends_the_values() {
    let server = start_server();
    let mut events = watch_large_prefix(&server);

    let prefix = json!({"key": b64(b"p/"), "range_end": b64(b"p0")});
    server.client().call("/v3/kv/deleterange", &prefix).unwrap();
    let request = json!({"revision": put(&server, "other", "1")});
    server.client().call("/v3/kv/compaction", &request).unwrap();

    events.take(LARGE_KEYS);
    assert_eq!(events.take(4), ["put p/last old", "synced", "reset", "synced"]);
}

#[test]
#[ignore = "slow"]
fn now_starts_from_the_local_copy_without_a_quorum() {
    require::solder();
    let mut cluster = Cluster::with_voters(2);
    cluster.put(0, "a", "old");
    cluster.kill(1);

    let mut events = EventSource::open(cluster.address(0), "/kv/a?watch&now", None);
    assert!(events.next_fields()[""].starts_with("no quorum"));
    assert_eq!(events.next(), "put a old");

    cluster.spawn(1);
    cluster.wait_until_serving(1);
    cluster.put(1, "a", "new");
    assert_eq!(events.next(), "put a new");
}

#[test]
fn a_deletion_next_to_a_large_value_has_no_value() {
    let server = start_server();
    put(&server, "p/a", "1");
    let mut events = watch(&server, "/kv/p/?watch&prefix");

    let txn = json!({"success": [
        {"request_delete_range": {"key": b64(b"p/a")}},
        {"request_put": {"key": b64(b"p/b"), "value": b64(&vec![b'x'; LARGE_VALUE_BYTES])}},
    ]});
    server.client().call("/v3/kv/txn", &txn).unwrap();

    assert_eq!(events.next(), "delete p/a");
}

#[test]
fn rejects_parameters_that_contradict_each_other() {
    let server = start_server();
    let mut connection = Connection::open(server.address()).unwrap();

    for query in ["now", "rev=2", "watch&now&rev=2", "watch&now=soon", "watch&rev=0"] {
        let response = connection.send("GET", &format!("/kv/a?{query}"), &[], b"");
        assert_eq!(response.status, 400, "{query}");
    }
}
