//! A client that sends random requests to real servers, and records them in a history for the
//! linearizability checker.
//!
//! A request that times out or loses its connection is *indeterminate*: it may still take effect.
//! The history then has its invocation, but no response. A request that certainly had no effect is
//! recorded as `Response::Rejected`.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use serde_json::json;
use solder_base::types::{Bytes, Revision};
use test_support::checkers::history::{CallId, History, KeyValue, Op, ReadAt, Response};
use test_support::client::{self, CallError, CompareAndPut, b64};

use super::failover::FailoverClient;

pub(crate) const KEY_PREFIX: &[u8] = b"h/";

/// There are few keys, so that calls often conflict.
pub(crate) const KEYS: [&[u8]; 5] = [b"h/a", b"h/b", b"h/c", b"h/d", b"h/e"];

/// Compactions keep this many revisions. Reads go back up to twice as far, so some of them fail.
const RETAINED_REVISIONS: i64 = 200;

/// The mod revision of a key that does not exist.
const KEY_ABSENT: i64 = 0;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF: Duration = Duration::from_millis(5);

/// Part of etcd's error message for a compacted revision. Its code is shared with other errors.
const ERR_COMPACTED: &str = "compacted";

/// Collects the calls of all clients.
#[derive(Default)]
pub(crate) struct Recorder(Mutex<Recording>);

#[derive(Default)]
struct Recording {
    history: History,
    /// A logical clock, which advances with each invocation and response.
    now: u64,
}

impl Recorder {
    pub(crate) fn into_history(self) -> History {
        self.0.into_inner().unwrap().history
    }

    fn invoke(&self, client: u64, op: Op) -> CallId {
        let Recording { history, now } = &mut *self.0.lock().unwrap();
        *now += 1;
        history.invoke(client, op, *now)
    }

    fn complete(&self, id: CallId, response: Response) {
        let Recording { history, now } = &mut *self.0.lock().unwrap();
        *now += 1;
        history.complete(id, response, *now);
    }
}

pub(crate) struct HistoryClient<'a> {
    id: u64,
    servers: FailoverClient,
    recorder: &'a Recorder,
    allowed_errors: &'static [&'static str],
    rng: fastrand::Rng,
    values_written: u64,
    /// The revision in the last response header.
    last_revision: i64,
    /// The mod revision of the last key that the client saw. The next compare-and-swap expects it,
    /// even if it picks another key, so both successes and failures are recorded.
    last_mod_revision: i64,
}

impl<'a> HistoryClient<'a> {
    /// `id` must be unique among the clients that share the recorder.
    pub(crate) fn new(id: u64, servers: &[SocketAddr], seed: u64, recorder: &'a Recorder) -> Self {
        HistoryClient {
            id,
            servers: FailoverClient::new(servers, DEFAULT_TIMEOUT),
            recorder,
            allowed_errors: &[],
            // Clients share a seed, so mix in the id to give each its own sequence of calls.
            rng: fastrand::Rng::with_seed(seed ^ ((id + 1) << 32)),
            values_written: 0,
            last_revision: 1,
            last_mod_revision: KEY_ABSENT,
        }
    }

    /// Accepts rejections whose message contains one of these strings. Others fail the test.
    pub(crate) fn allow_errors(self, allowed_errors: &'static [&'static str]) -> Self {
        HistoryClient { allowed_errors, ..self }
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        HistoryClient { servers: FailoverClient::new(&self.servers.addresses(), timeout), ..self }
    }

    /// Makes at most one call. `watched_revision` is the last revision that the test's watches have
    /// received. A compaction never goes beyond it, because that would cancel the watches.
    pub(crate) fn make_random_call(&mut self, watched_revision: i64) {
        if let Some(op) = self.random_op(watched_revision) {
            self.call(op);
        }
    }

    /// Reads every key, so that the checker also sees the final state.
    pub(crate) fn read_all_keys(&mut self) {
        for key in KEYS {
            self.call(Op::Get { key: key.into(), at: ReadAt::Latest, serializable: false });
        }
    }

    /// Returns `None` if it chose a compaction, but there is nothing to compact yet.
    fn random_op(&mut self, watched_revision: i64) -> Option<Op> {
        let key = Bytes::from(KEYS[self.rng.usize(..KEYS.len())]);
        let op = match self.rng.u8(..100) {
            0..35 => Op::Put { key, value: self.unique_value() },
            35..45 => Op::Delete { key },
            45..60 => {
                // Compare-and-swap: a put that succeeds only if the key has this mod revision.
                let expected = if self.one_in(4) { KEY_ABSENT } else { self.last_mod_revision };
                Op::Cas { key, expected: Revision(expected), value: self.unique_value() }
            }
            60..90 => Op::Get { key, at: ReadAt::Latest, serializable: self.one_in(4) },
            90..99 => {
                let age = self.rng.i64(0..RETAINED_REVISIONS * 2);
                let at = ReadAt::Revision(Revision((self.last_revision - age).max(1)));
                Op::Get { key, at, serializable: self.rng.bool() }
            }
            _ => {
                let revision = (self.last_revision - RETAINED_REVISIONS).min(watched_revision);
                // Revision 1 is the empty store.
                if revision < 2 {
                    return None;
                }
                Op::Compact { revision: Revision(revision) }
            }
        };
        Some(op)
    }

    fn one_in(&mut self, chances: u8) -> bool {
        self.rng.u8(..chances) == 0
    }

    fn unique_value(&mut self) -> Bytes {
        self.values_written += 1;
        format!("{}.{}", self.id, self.values_written).as_bytes().into()
    }

    fn call(&mut self, op: Op) {
        let id = self.recorder.invoke(self.id, op.clone());
        let response = match self.send(&op) {
            Ok(response) => Some(response),
            Err(error) => self.handle_error(&op, error),
        };

        if let Some(response) = response {
            self.remember_revisions(&response);
            self.recorder.complete(id, response);
        }
    }

    /// Returns the response to record, or `None` if the call is indeterminate.
    fn handle_error(&mut self, op: &Op, error: CallError) -> Option<Response> {
        let response = match error {
            CallError::Rejected { message, .. } if message.contains(ERR_COMPACTED) => {
                // The server is healthy, so there is no need to fail over.
                let is_read = matches!(op, Op::Get { .. });
                return Some(if is_read { Response::Compacted } else { Response::Rejected });
            }
            CallError::Rejected { message, .. } => {
                let is_allowed = self.allowed_errors.iter().any(|error| message.contains(error));
                assert!(is_allowed, "{op:?}: {message}");
                Some(Response::Rejected)
            }
            // The request never left the client, so it certainly had no effect.
            CallError::NotSent(_) => Some(Response::Rejected),
            CallError::Unknown(_) => None,
        };
        self.servers.fail_over(BACKOFF);
        response
    }

    fn remember_revisions(&mut self, response: &Response) {
        if let Some(revision) = response.header_revision() {
            self.last_revision = revision.0;
        }
        match response {
            Response::CasSucceeded { revision } => self.last_mod_revision = revision.0,
            Response::Get { kv, .. } | Response::CasFailed { kv, .. } => {
                self.last_mod_revision = kv.as_ref().map_or(KEY_ABSENT, |kv| kv.mod_revision.0);
            }
            _ => {}
        }
    }

    fn send(&mut self, op: &Op) -> Result<Response, CallError> {
        let server = self.servers.current();
        let response = match op {
            Op::Put { key, value } => Response::Put { revision: Revision(server.put(key, value)?) },
            Op::Delete { key } => {
                let (revision, count) = server.delete(key)?;
                Response::Delete { revision: Revision(revision), deleted: count > 0 }
            }
            Op::Get { key, at, serializable } => {
                let revision = match at {
                    ReadAt::Latest => "0".to_owned(),
                    ReadAt::Revision(revision) => revision.0.to_string(),
                };
                let request =
                    json!({"key": b64(key), "revision": revision, "serializable": serializable});
                let range = server.range(&request)?;
                let kv = range.kvs.into_iter().next().map(convert_kv);
                Response::Get { revision: Revision(range.revision), kv }
            }
            Op::Cas { key, expected, value } => {
                convert_cas(server.compare_and_put(key, expected.0, value)?)
            }
            Op::Compact { revision } => {
                let request = json!({"revision": revision.0.to_string()});
                let response = server.call("/v3/kv/compaction", &request)?;
                Response::Compact { revision: Revision(client::revision(&response)?) }
            }
        };
        Ok(response)
    }
}

fn convert_cas(result: CompareAndPut) -> Response {
    match result {
        CompareAndPut::Succeeded { revision } => {
            Response::CasSucceeded { revision: Revision(revision) }
        }
        CompareAndPut::Failed { revision, current } => {
            Response::CasFailed { revision: Revision(revision), kv: current.map(convert_kv) }
        }
    }
}

fn convert_kv(kv: client::KeyValue) -> KeyValue {
    KeyValue {
        value: kv.value.as_slice().into(),
        mod_revision: Revision(kv.mod_revision),
        create_revision: Revision(kv.create_revision),
        version: kv.version,
    }
}
