//! Clients that put values as fast as they can, and record the result of each put.
//!
//! The crash tests run these clients during a fault, and then compare the recorded puts with the
//! store. A put is acknowledged, rejected by the server, or without a response. In the last case it
//! may or may not have taken effect.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use test_support::client::{CallError, Client};

use super::checker::Put;

/// All keys start with this prefix.
pub(super) const KEY_PREFIX: &[u8] = b"w/";

const KEYS_PER_WRITER: u64 = 20;

/// One value in this many is larger than a database page.
const LARGE_VALUE_INTERVAL: u64 = 64;
const LARGE_VALUE_BYTES: usize = 6000;

const PAUSE_AFTER_REJECTION: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct PutResults {
    /// The puts that took effect, or may have.
    pub(super) puts: Vec<Put>,
    /// The distinct errors with which the server rejected puts. Those puts must have no effect.
    pub(super) rejections: BTreeSet<Rejection>,
    /// Connection errors and timeouts that happened while the server should have been running.
    pub(super) unexpected_errors: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rejection {
    pub(super) http_status: u16,
    pub(super) message: String,
}

impl PutResults {
    pub(super) fn acknowledged_count(&self) -> u64 {
        self.puts.iter().filter(|put| put.acknowledged_revision.is_some()).count() as u64
    }

    #[track_caller]
    pub(super) fn assert_none_rejected(&self) {
        assert!(self.rejections.is_empty(), "{:?}", self.rejections);
    }

    fn merge(&mut self, other: PutResults) {
        self.puts.extend(other.puts);
        self.rejections.extend(other.rejections);
        self.unexpected_errors.extend(other.unexpected_errors);
    }
}

/// No two writers share a key. Every value is unique, so a value identifies its put.
pub(super) struct Writer {
    id: usize,
    value_bytes: usize,
    put_count: AtomicU64,
}

impl Writer {
    pub(super) fn new(id: usize, value_bytes: usize) -> Writer {
        Writer { id, value_bytes, put_count: AtomicU64::new(0) }
    }

    /// Sends one put, and records it in `results`.
    pub(super) fn put(
        &self,
        client: &mut Client,
        results: &mut PutResults,
    ) -> Result<(), CallError> {
        let mut put = self.next_put();
        let response = client.put(&put.key, &put.value);

        if let Err(CallError::Rejected { status, message, .. }) = &response {
            results.rejections.insert(Rejection { http_status: *status, message: message.clone() });
        } else {
            put.acknowledged_revision = response.as_ref().ok().copied();
            results.puts.push(put);
        }
        response.map(|_revision| ())
    }

    fn next_put(&self) -> Put {
        let number = self.put_count.fetch_add(1, Ordering::Relaxed) + 1;
        let key = format!("w/{:02}/{:02}", self.id, number % KEYS_PER_WRITER).into_bytes();

        let is_large = number.is_multiple_of(LARGE_VALUE_INTERVAL);
        let mut value = format!("{}.{number}.", self.id).into_bytes();
        value.resize(if is_large { LARGE_VALUE_BYTES } else { self.value_bytes }, b'-');
        Put { key, value, acknowledged_revision: None }
    }

    /// Sends puts until the connection fails or the test stops the writers.
    fn run(&self, address: SocketAddr, signals: &Signals) -> PutResults {
        let mut client = Client::new(address);
        let mut results = PutResults::default();
        loop {
            match self.put(&mut client, &mut results) {
                Ok(()) => {}
                Err(CallError::Rejected { .. }) => thread::sleep(PAUSE_AFTER_REJECTION),
                Err(CallError::NotSent(error) | CallError::Unknown(error)) => {
                    if !signals.expects_disconnects.load(Ordering::Relaxed) {
                        results.unexpected_errors.push(error);
                    }
                    return results;
                }
            }

            // This check comes last, so that a thread that starts late still sends a put.
            if signals.should_stop.load(Ordering::Relaxed) {
                return results;
            }
        }
    }
}

/// What the test tells the writers' threads.
#[derive(Default)]
struct Signals {
    expects_disconnects: AtomicBool,
    should_stop: AtomicBool,
}

/// One thread for each writer.
pub(super) struct RunningWriters {
    signals: Arc<Signals>,
    threads: Vec<JoinHandle<PutResults>>,
}

impl RunningWriters {
    pub(super) fn start(writers: &[Arc<Writer>], address: SocketAddr) -> RunningWriters {
        let signals = Arc::new(Signals::default());
        let mut threads = Vec::new();
        for writer in writers {
            let writer = Arc::clone(writer);
            let signals = Arc::clone(&signals);
            threads.push(thread::spawn(move || writer.run(address, &signals)));
        }
        RunningWriters { signals, threads }
    }

    /// Call this before ending the server, so that the failing puts do not fail the test.
    pub(super) fn expect_disconnects(&self) {
        self.signals.expects_disconnects.store(true, Ordering::Relaxed);
    }

    pub(super) fn stop(self) -> PutResults {
        self.signals.should_stop.store(true, Ordering::Relaxed);

        let mut results = PutResults::default();
        for thread in self.threads {
            results.merge(thread.join().unwrap());
        }
        results
    }
}
