//! `solder mirror` copies the keys below a prefix from a *source* cluster to a *target* cluster.
//!
//! The mirror first *compares* both sides and writes the differences. Then it follows the source's
//! changes, unless it was started with `--once`. It stores a *checkpoint* at the target, from which
//! the next run resumes. Keys that other clients write at the target are left alone.
//!
//! Most tests mirror the prefix `s/`.

mod copying;
mod faults;
mod gateway;
mod leases;
mod sources;

use serde_json::{Value, json};
use test_support::client::{CallError, b64};
use test_support::{Client, Process, Server};

use crate::cli::inspect::current_revision;

fn client_url(server: &Server) -> String {
    format!("http://{}", server.address())
}

/// Returns a command for the target that copies from `source` once.
fn mirror_once_from(source: &Server) -> String {
    mirror_once_with_flags(source, "")
}

fn mirror_once_with_flags(source: &Server, flags: &str) -> String {
    format!("mirror {} --once {flags}", client_url(source))
}

/// Starts a mirror of `s/` that keeps running. It prints its events as JSON.
fn spawn_mirror(source: &Server, target: &Server) -> Process {
    target.cli().spawn(["mirror", &client_url(source), "--prefix=s/", "-w", "json"])
}

/// Waits until the mirror has printed an event of this kind, and returns the event.
#[track_caller]
fn wait_for_event(mirror: &Process, kind: &str) -> Value {
    let find = |stdout: &str| {
        let mut events = stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events.find(|event| event["event"] == kind)
    };
    let stdout = mirror.wait_for_stdout(|stdout| find(stdout).is_some());
    find(&stdout).unwrap()
}

/// Returns the keys below `s/` with their values, as in `s/a=1 s/b=2`.
fn mirrored_keys(server: &Server) -> String {
    let mut entries = Vec::new();
    for kv in server.client().get_prefix(b"s/").unwrap().kvs {
        let key = String::from_utf8_lossy(&kv.key);
        let value = String::from_utf8_lossy(&kv.value);
        entries.push(format!("{key}={value}"));
    }
    entries.join(" ")
}

/// The lease ID of a key without a lease.
const NO_LEASE: i64 = 0;

/// One transaction that writes the keys `DIR/0`, `DIR/1` and so on.
struct Batch<'a> {
    dir: &'a str,
    key_count: usize,
    value: &'a str,
    lease: i64,
}

impl Batch<'_> {
    fn put(&self, client: &mut Client) -> Result<Value, CallError> {
        let value = b64(self.value.as_bytes());
        let mut puts = Vec::new();
        for index in 0..self.key_count {
            let key = b64(format!("{}/{index}", self.dir).as_bytes());
            puts.push(json!({"request_put": {"key": key, "value": value, "lease": self.lease}}));
        }
        client.call("/v3/kv/txn", &json!({"success": puts}))
    }
}

/// Deletes the server's whole history, so that a mirror cannot resume and must compare again.
fn compact_history(server: &Server) {
    // The extra write moves the compaction past the last change below `s/`.
    let cli = server.cli();
    cli.ok("put elsewhere ''");
    cli.ok(format!("compaction {}", current_revision(&cli)));
}
