//! Generates random histories that are linearizable by construction.
//!
//! Each call gets a random invocation time, linearization point (the time at which it takes effect)
//! and response time. A sequential model of the store then executes the calls in order of their
//! linearization points. Some calls are rejected, and some get no response.
//!
//! The tests of the linearizability checker use these histories. The model also records every
//! change in an event log, which the checker can take as a second input.

use std::collections::BTreeMap;

use fastrand::Rng;
use solder_base::types::{Bytes, KeyRev, Revision};

use test_support::checkers::CheckResult;
use test_support::checkers::event_log::{Event, EventLog, INITIAL_REVISION};
use test_support::checkers::history::{Call, Completion, History, KeyValue, Op, ReadAt, Response};

/// The calls of a generated run, and the store that executed them.
#[derive(Debug)]
pub(super) struct Execution {
    /// In order of invocation.
    pub(super) calls: Vec<Call>,
    pub(super) store: ModelStore,
}

/// A sequential store with etcd's semantics.
#[derive(Debug)]
pub(super) struct ModelStore {
    pub(super) revision: Revision,
    pub(super) events: Vec<Event>,
    /// Reads below this revision fail.
    compacted: Revision,
    /// Every version of every key. `None` is a deletion.
    versions: BTreeMap<Bytes, BTreeMap<Revision, Option<KeyValue>>>,
}

struct Timing {
    invoked_at: u64,
    /// `None` if the call never takes effect.
    linearized_at: Option<u64>,
    /// `None` if the client gets no response.
    completed_at: Option<u64>,
}

impl Execution {
    pub(super) fn generate(rng: &mut Rng, call_count: usize) -> Execution {
        // A higher latency makes more calls overlap.
        let latency_max = rng.u64(1..40);
        // A call begins every three time units on average, so most latencies overlap other calls.
        let duration = 3 * call_count as u64;
        let mut timings: Vec<Timing> =
            (0..call_count).map(|_| Timing::random(rng, duration, latency_max)).collect();
        // The order in which the store executes the calls. Each operation is chosen only at its
        // turn, so that it can refer to the store's revisions at that moment. A call that never
        // takes effect has no linearization point, and its position does not affect the store.
        timings.sort_by_key(|timing| timing.linearized_at.unwrap_or(timing.invoked_at));

        let mut store = ModelStore::new();
        let mut calls = Vec::new();
        // Each call has its own client, whose number also makes the written value unique.
        for (client, timing) in (0..).zip(timings) {
            let op = store.random_op(rng, &format!("v{client}"));
            let response = match timing.linearized_at {
                Some(_) => store.execute(&op, rng),
                // If the request was lost, the next line discards this response.
                None => Response::Rejected,
            };
            let completion = timing.completed_at.map(|time| Completion { time, response });
            calls.push(Call { client, op, invoked_at: timing.invoked_at, completion });
        }

        calls.sort_by_key(|call| call.invoked_at);
        Execution { calls, store }
    }

    pub(super) fn history(&self) -> History {
        let mut history = History::default();
        for call in &self.calls {
            let id = history.invoke(call.client, call.op.clone(), call.invoked_at);
            if let Some(Completion { time, response }) = call.completion.clone() {
                history.complete(id, response, time);
            }
        }
        history
    }

    pub(super) fn event_log(&self) -> CheckResult<EventLog> {
        let mut log = EventLog::default();
        log.merge(&self.store.events)?;
        Ok(log)
    }
}

impl Timing {
    fn random(rng: &mut Rng, duration: u64, latency_max: u64) -> Timing {
        let invoked_at = rng.u64(0..duration);
        let linearized_at = invoked_at + rng.u64(0..latency_max);
        let completed_at = linearized_at + rng.u64(0..latency_max);

        let (linearized_at, completed_at) = match rng.u8(0..20) {
            // The store rejects the request.
            0 => (None, Some(completed_at)),
            // The request is lost.
            1 => (None, None),
            // The response is lost.
            2 | 3 => (Some(linearized_at), None),
            // The client times out, and the request takes effect much later.
            4 => (Some(invoked_at + rng.u64(0..duration)), None),
            _ => (Some(linearized_at), Some(completed_at)),
        };
        Timing { invoked_at, linearized_at, completed_at }
    }
}

/// There are few keys, so that calls often conflict.
pub(super) fn random_key(rng: &mut Rng) -> Bytes {
    Bytes::from(["a", "b", "c"][rng.usize(0..3)])
}

impl ModelStore {
    fn new() -> ModelStore {
        ModelStore {
            revision: INITIAL_REVISION,
            events: Vec::new(),
            compacted: Revision(0),
            versions: BTreeMap::new(),
        }
    }

    pub(super) fn get_at(&self, key: &Bytes, revision: Revision) -> Option<KeyValue> {
        let (_, kv) = self.versions.get(key)?.range(..=revision).next_back()?;
        kv.clone()
    }

    pub(super) fn get(&self, key: &Bytes) -> Option<KeyValue> {
        self.get_at(key, self.revision)
    }

    /// Puts the value, or deletes the key if there is no value. Returns the new revision.
    pub(super) fn write(&mut self, key: &Bytes, value: Option<&Bytes>) -> Revision {
        let previous = self.get(key);
        let revision = self.revision.next();
        let kv = value.map(|value| KeyValue {
            value: value.clone(),
            mod_revision: revision,
            create_revision: previous.as_ref().map_or(revision, |kv| kv.create_revision),
            version: previous.as_ref().map_or(1, |kv| kv.version + 1),
        });

        self.revision = revision;
        self.versions.entry(key.clone()).or_default().insert(revision, kv);
        // Each revision has one event, so its position within the revision is 0.
        let at = KeyRev::new(revision.0, 0);
        self.events.push(Event { at, key: key.clone(), value: value.cloned() });
        revision
    }

    fn mod_revision(&self, key: &Bytes) -> Revision {
        self.get(key).map_or(Revision(0), |kv| kv.mod_revision)
    }

    /// Returns a revision from `oldest` up to the current revision.
    fn random_revision(&self, rng: &mut Rng, oldest: Revision) -> Revision {
        Revision(rng.i64(oldest.0..=self.revision.0))
    }

    fn random_op(&self, rng: &mut Rng, unique_value: &str) -> Op {
        let key = random_key(rng);
        let value = Bytes::from(unique_value);
        match rng.u8(0..16) {
            0..4 => Op::Put { key, value },
            4..6 => Op::Delete { key },
            6..8 => {
                // Two thirds of the swaps expect the right revision. The others usually fail.
                let expected = match rng.u8(0..3) {
                    0 => self.random_revision(rng, Revision(0)),
                    _ => self.mod_revision(&key),
                };
                Op::Cas { key, expected, value }
            }
            8..12 => Op::Get { key, at: ReadAt::Latest, serializable: false },
            12..14 => Op::Get { key, at: ReadAt::Latest, serializable: true },
            14 => {
                let at = ReadAt::Revision(self.random_revision(rng, INITIAL_REVISION));
                Op::Get { key, at, serializable: rng.bool() }
            }
            _ => Op::Compact { revision: self.random_revision(rng, INITIAL_REVISION) },
        }
    }

    fn execute(&mut self, op: &Op, rng: &mut Rng) -> Response {
        let revision = self.revision;
        match op {
            Op::Put { key, value } => Response::Put { revision: self.write(key, Some(value)) },
            Op::Delete { key } if self.get(key).is_some() => {
                Response::Delete { revision: self.write(key, None), deleted: true }
            }
            Op::Delete { .. } => Response::Delete { revision, deleted: false },
            Op::Cas { key, expected, value } if self.mod_revision(key) == *expected => {
                Response::CasSucceeded { revision: self.write(key, Some(value)) }
            }
            Op::Cas { key, .. } => Response::CasFailed { revision, kv: self.get(key) },
            Op::Get { key, at, serializable: false } => self.read(key, *at, revision),
            Op::Get { key, at, serializable: true } => {
                // A lagging member may serve the read, if it has the requested revision.
                let oldest = match at {
                    ReadAt::Latest => INITIAL_REVISION,
                    ReadAt::Revision(at) => *at,
                };
                self.read(key, *at, self.random_revision(rng, oldest))
            }
            Op::Compact { revision: target } if *target <= self.compacted => Response::Rejected,
            Op::Compact { revision: target } => {
                self.compacted = *target;
                Response::Compact { revision }
            }
        }
    }

    /// Returns the response of a member that has applied all changes up to `revision`.
    fn read(&self, key: &Bytes, at: ReadAt, revision: Revision) -> Response {
        match at {
            ReadAt::Latest => Response::Get { revision, kv: self.get_at(key, revision) },
            ReadAt::Revision(at) if at < self.compacted => Response::Compacted,
            ReadAt::Revision(at) => Response::Get { revision, kv: self.get_at(key, at) },
        }
    }
}
