//! Checks that three views of a run agree: the clients' puts, a watch's events, and the store.
//!
//! - The watch has exactly one event for each revision.
//! - Each acknowledged put is the event at its revision. A put without a response may have an event.
//! - Each event comes from a different put. Values are unique, so a value identifies its put.
//! - The store has the latest value of each key, and no other keys.
//!
//! The crash tests call the checker after each fault. Their clients only put, and one watch covers
//! all of their keys, so each revision is exactly one put. The tests at the end check the checker
//! itself.

use std::collections::BTreeMap;

use test_support::client::RangeResult;
use test_support::watch::Change;

/// A put that took effect, or may have.
pub(super) struct Put {
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
    /// `None` if the client got no response.
    pub(super) acknowledged_revision: Option<i64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Violation {
    /// The watch skipped or repeated a revision.
    WrongEventRevision { expected: i64, actual: i64 },
    /// The store's revision is not that of the last event.
    WrongStoreRevision { expected: i64, actual: i64 },
    /// The event at an acknowledged revision is missing, or is not that put.
    LostPut { revision: i64 },
    /// No put explains this event, or its put already had another event.
    UnexplainedEvent { revision: i64 },
    /// The store does not have the latest value and revision of this key.
    WrongValue { key: String },
    /// The store has a key that no event created.
    UnexplainedKey { key: String },
}

pub(super) struct HistoryChecker {
    /// Everything up to this revision has been checked.
    revision: i64,
    /// The latest event of each key.
    latest_events: BTreeMap<Vec<u8>, Change>,
}

impl HistoryChecker {
    /// Starts with a store that is at this revision and has none of the test's keys.
    pub(super) fn new(revision: i64) -> HistoryChecker {
        HistoryChecker { revision, latest_events: BTreeMap::new() }
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// Checks the puts and events since the previous call, and the current content of the store.
    pub(super) fn check(
        &mut self,
        puts: &[Put],
        events: &[Change],
        store: &RangeResult,
    ) -> Result<(), Violation> {
        for event in events {
            let expected = self.revision + 1;
            if event.revision != expected {
                return Err(Violation::WrongEventRevision { expected, actual: event.revision });
            }
            self.revision = event.revision;
            self.latest_events.insert(event.key.clone(), event.clone());
        }

        check_acknowledged_puts_have_events(puts, events)?;
        check_events_have_puts(puts, events)?;
        self.check_store(store)
    }

    fn check_store(&self, store: &RangeResult) -> Result<(), Violation> {
        if store.revision != self.revision {
            let expected = self.revision;
            return Err(Violation::WrongStoreRevision { expected, actual: store.revision });
        }

        let mut stored: BTreeMap<_, _> = store.kvs.iter().map(|kv| (&kv.key, kv)).collect();
        for (key, event) in &self.latest_events {
            let is_current = stored.remove(key).is_some_and(|kv| {
                event.value.as_ref() == Some(&kv.value) && event.revision == kv.mod_revision
            });
            if !is_current {
                return Err(Violation::WrongValue { key: String::from_utf8_lossy(key).into() });
            }
        }

        match stored.keys().next() {
            Some(key) => {
                Err(Violation::UnexplainedKey { key: String::from_utf8_lossy(key).into() })
            }
            None => Ok(()),
        }
    }
}

fn check_acknowledged_puts_have_events(puts: &[Put], events: &[Change]) -> Result<(), Violation> {
    let events_by_revision: BTreeMap<_, _> =
        events.iter().map(|event| (event.revision, event)).collect();

    for put in puts {
        let Some(revision) = put.acknowledged_revision else { continue };
        let has_event = events_by_revision
            .get(&revision)
            .is_some_and(|event| event.key == put.key && event.value.as_ref() == Some(&put.value));
        if !has_event {
            return Err(Violation::LostPut { revision });
        }
    }
    Ok(())
}

fn check_events_have_puts(puts: &[Put], events: &[Change]) -> Result<(), Violation> {
    let mut unused_puts: BTreeMap<_, _> = puts.iter().map(|put| (&put.value, put)).collect();

    for event in events {
        let revision = event.revision;
        // A delete has no value, and the clients never delete.
        let Some(put) = event.value.as_ref().and_then(|value| unused_puts.remove(value)) else {
            return Err(Violation::UnexplainedEvent { revision });
        };
        if put.key != event.key || put.acknowledged_revision.is_some_and(|other| other != revision)
        {
            return Err(Violation::UnexplainedEvent { revision });
        }
    }
    Ok(())
}

mod tests {
    use test_support::client::KeyValue;

    use super::*;

    /// The input of one check, for a store that started at revision 1.
    struct Run {
        puts: Vec<Put>,
        events: Vec<Change>,
        store: RangeResult,
    }

    impl Run {
        /// Returns a correct run in which a client sets the key "a" twice.
        fn valid() -> Run {
            Run {
                puts: vec![put("a", "1", Some(2)), put("a", "2", Some(3))],
                events: vec![event(2, "a", "1"), event(3, "a", "2")],
                store: store_at(3, vec![kv(3, "a", "2")]),
            }
        }

        fn check(&self) -> Result<(), Violation> {
            HistoryChecker::new(1).check(&self.puts, &self.events, &self.store)
        }
    }

    fn put(key: &str, value: &str, acknowledged_revision: Option<i64>) -> Put {
        Put { key: key.into(), value: value.into(), acknowledged_revision }
    }

    fn event(revision: i64, key: &str, value: &str) -> Change {
        Change { revision, key: key.into(), value: Some(value.into()) }
    }

    fn kv(mod_revision: i64, key: &str, value: &str) -> KeyValue {
        KeyValue {
            key: key.into(),
            value: value.into(),
            create_revision: 2,
            mod_revision,
            version: 1,
        }
    }

    fn store_at(revision: i64, kvs: Vec<KeyValue>) -> RangeResult {
        RangeResult { revision, kvs, more: false, count: 0 }
    }

    #[test]
    fn accepts_an_empty_run() {
        let run = Run { puts: vec![], events: vec![], store: store_at(1, vec![]) };
        assert_eq!(run.check(), Ok(()));
    }

    #[test]
    fn accepts_unacknowledged_puts_with_or_without_an_effect() {
        let run = Run {
            puts: vec![
                put("a", "1", Some(2)),
                put("b", "2", Some(3)),
                put("b", "lost", None),
                put("a", "applied", None),
            ],
            events: vec![event(2, "a", "1"), event(3, "b", "2"), event(4, "a", "applied")],
            store: store_at(4, vec![kv(4, "a", "applied"), kv(3, "b", "2")]),
        };
        assert_eq!(run.check(), Ok(()));
    }

    #[test]
    fn detects_a_skipped_event() {
        let run = Run { events: vec![event(3, "a", "2")], ..Run::valid() };
        assert_eq!(run.check(), Err(Violation::WrongEventRevision { expected: 2, actual: 3 }));
    }

    #[test]
    fn detects_a_repeated_event() {
        let run = Run { events: vec![event(2, "a", "1"), event(2, "a", "1")], ..Run::valid() };
        assert_eq!(run.check(), Err(Violation::WrongEventRevision { expected: 3, actual: 2 }));
    }

    #[test]
    fn detects_a_lost_put() {
        let store = store_at(2, vec![kv(2, "a", "1")]);
        let run = Run { events: vec![event(2, "a", "1")], store, ..Run::valid() };
        assert_eq!(run.check(), Err(Violation::LostPut { revision: 3 }));
    }

    #[test]
    fn detects_an_event_without_a_put() {
        let run = Run { puts: vec![put("a", "1", Some(2))], ..Run::valid() };
        assert_eq!(run.check(), Err(Violation::UnexplainedEvent { revision: 3 }));
    }

    #[test]
    fn detects_a_put_that_was_applied_twice() {
        let events = vec![event(2, "a", "2"), event(3, "a", "2")];
        let run = Run { puts: vec![put("a", "2", None)], events, ..Run::valid() };
        assert_eq!(run.check(), Err(Violation::UnexplainedEvent { revision: 3 }));
    }

    #[test]
    fn detects_a_wrong_store_revision() {
        let run = Run { store: store_at(2, vec![kv(3, "a", "2")]), ..Run::valid() };
        assert_eq!(run.check(), Err(Violation::WrongStoreRevision { expected: 3, actual: 2 }));
    }

    #[test]
    fn detects_a_stale_value() {
        let run = Run { store: store_at(3, vec![kv(2, "a", "1")]), ..Run::valid() };
        assert_eq!(run.check(), Err(Violation::WrongValue { key: "a".into() }));
    }

    #[test]
    fn detects_a_key_without_a_put() {
        let store = store_at(3, vec![kv(3, "a", "2"), kv(3, "b", "2")]);
        let run = Run { store, ..Run::valid() };
        assert_eq!(run.check(), Err(Violation::UnexplainedKey { key: "b".into() }));
    }
}
