//! `solder lock` and `solder elect`.
//!
//! Both use etcd's protocol. Each contender for the name `door` creates the key `door/LEASE_ID`
//! with its own lease, and the contender with the oldest key holds the lock or leads. That key's
//! creation revision is the fencing revision, which grows with each new holder.

mod cron;
mod elect;
mod lock;
mod supervision;
mod terminal;

use serde_json::{Value, json};
use test_support::cli::Output;
use test_support::client::b64;
use test_support::{Client, wait};

/// A lock that the test holds through the API, so that a command has to wait for it.
pub(super) struct HeldLock {
    client: Client,
    key: Value,
}

impl HeldLock {
    pub(super) fn acquire(mut client: Client, name: &str) -> HeldLock {
        let lease = client.call("/v3/lease/grant", &json!({ "TTL": "1000" })).unwrap();
        let request = json!({ "name": b64(name.as_bytes()), "lease": lease["ID"] });
        let response = client.call("/v3/lock/lock", &request).unwrap();
        HeldLock { client, key: response["key"].clone() }
    }

    pub(super) fn release(&mut self) {
        self.client.call("/v3/lock/unlock", &json!({ "key": self.key })).unwrap();
    }
}

/// Waits until a lock or an election has `count` contenders, including its holder.
#[track_caller]
pub(super) fn wait_for_contenders(mut client: Client, name: &str, count: usize) {
    let prefix = format!("{name}/");
    wait::until(&format!("{name} has {count} contenders"), || {
        client.get_prefix(prefix.as_bytes()).is_ok_and(|range| range.kvs.len() == count)
    });
}

/// Asserts that a command has succeeded, and has printed these lines and nothing else.
#[track_caller]
fn assert_clean_exit(output: &Output, lines: &[&str]) {
    assert!(output.is_success(), "{output:?}");
    assert_eq!(Vec::from_iter(output.stdout.lines()), lines, "{output:?}");
    assert_eq!(output.stderr, "", "{output:?}");
}
