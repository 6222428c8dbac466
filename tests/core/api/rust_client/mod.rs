//! The crate `solder-client`, used as a program uses it. `tests/clients/tokio` runs it under Tokio.

mod connecting;
pub(crate) mod examples;
mod faults;
mod following;
mod keys;
mod locks;
mod shared_stream;

use std::time::Duration;

use solder_client::{Change, Client, Error, Follow};
use test_support::{runtime, wait};

/// A TTL that no test outlasts, so a key that disappears has not expired.
const LONG_TTL: Duration = Duration::from_secs(600);

#[track_caller]
fn finish<T>(work: impl Future<Output = T>) -> T {
    async_io::block_on(runtime::within(wait::TIMEOUT, "the client's call", work))
}

#[track_caller]
fn ok<T>(work: impl Future<Output = Result<T, Error>>) -> T {
    finish(work).unwrap()
}

#[track_caller]
fn connect(address: impl ToString) -> Client {
    ok(Client::connect(address.to_string()))
}

#[track_caller]
fn value(client: &Client, key: &str) -> Option<String> {
    ok(client.kv().get(key)).map(|entry| entry.value_str().unwrap().to_owned())
}

fn describe(change: &Change) -> String {
    match change {
        Change::Put(entry) => {
            format!("{}={}", entry.key_str().unwrap(), entry.value_str().unwrap())
        }
        Change::Delete(entry) => format!("{} deleted", entry.key_str().unwrap()),
        Change::Synced => "synced".to_owned(),
    }
}

#[track_caller]
fn assert_changes(follow: &mut Follow, expected: &[&str]) {
    for expected in expected {
        assert_eq!(describe(&ok(follow.next())), *expected);
    }
}
