//! A sequential model of a store with etcd's semantics, for generating valid histories of calls.
//!
//! The model chooses random operations that fit its state, and executes them one at a time. It
//! keeps every version of every key, and lists each change in `events`. Each write creates one
//! revision.

use std::collections::BTreeMap;

use fastrand::Rng;
use solder_base::types::{Bytes, KeyRev, Revision};

use test_support::checkers::event_log::{Event, INITIAL_REVISION};
use test_support::checkers::history::{KeyValue, Op, ReadAt, Response};

#[derive(Debug)]
pub(super) struct ModelStore {
    pub(super) revision: Revision,
    pub(super) events: Vec<Event>,
    /// Reads below this revision fail.
    compacted: Revision,
    /// Every version of every key. `None` is a deletion.
    versions: BTreeMap<Bytes, BTreeMap<Revision, Option<KeyValue>>>,
}

/// There are few keys, so that calls often conflict.
pub(super) fn random_key(rng: &mut Rng) -> Bytes {
    Bytes::from(["a", "b", "c"][rng.usize(0..3)])
}

impl ModelStore {
    pub(super) fn new() -> ModelStore {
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

    pub(super) fn put(&mut self, key: &Bytes, value: &Bytes) -> Revision {
        self.write(key, Some(value))
    }

    pub(super) fn delete(&mut self, key: &Bytes) -> Revision {
        self.write(key, None)
    }

    /// Puts the value, or deletes the key if there is no value. Returns the new revision.
    fn write(&mut self, key: &Bytes, value: Option<&Bytes>) -> Revision {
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

    pub(super) fn random_op(&self, rng: &mut Rng, unique_value: &str) -> Op {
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

    pub(super) fn execute(&mut self, op: &Op, rng: &mut Rng) -> Response {
        let revision = self.revision;
        match op {
            Op::Put { key, value } => Response::Put { revision: self.put(key, value) },
            Op::Delete { key } if self.get(key).is_some() => {
                Response::Delete { revision: self.delete(key), deleted: true }
            }
            Op::Delete { .. } => Response::Delete { revision, deleted: false },
            Op::Cas { key, expected, value } if self.mod_revision(key) == *expected => {
                Response::CasSucceeded { revision: self.put(key, value) }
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
