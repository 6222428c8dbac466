//! A builder for small histories of a single key, for testing the linearizability checker.
//!
//! ```text
//! Scenario::new()
//!     .call(put("a"), wrote(2))       // A put that created revision 2.
//!     .call(get(), not_found(1))      // Then a get that found nothing at revision 1.
//!     .assert_anomaly(StaleRead);
//! ```
//!
//! Each call begins after the previous one has completed, unless `call_during` says otherwise.
//!
//! A history lists the clients' calls and responses. The optional event log lists every change that
//! the store really made, and lets the checker detect more. An `Anomaly` names the rule that a
//! history breaks.

use std::ops::Range;

use solder_base::types::{Bytes, KeyRev, Revision};

use crate::checker_tests::assert_anomaly;
use test_support::checkers::event_log::{Event, EventLog};
use test_support::checkers::history::{History, KeyValue, Op, ReadAt, Response};
use test_support::checkers::{Anomaly, CheckResult, linearizability};

const KEY: &[u8] = b"k";

/// Each method returns an extended copy, so a test can continue one scenario in several ways.
#[derive(Clone, Default)]
pub(super) struct Scenario {
    history: History,
    log: Option<EventLog>,
    /// A time after all calls so far.
    now: u64,
}

impl Scenario {
    pub(super) fn new() -> Scenario {
        Scenario::default()
    }

    pub(super) fn call(&self, op: Op, response: Response) -> Scenario {
        self.call_during(self.now..self.now + 1, op, response)
    }

    /// Adds a call that is invoked at `times.start`, and completes at `times.end`.
    pub(super) fn call_during(&self, times: Range<u64>, op: Op, response: Response) -> Scenario {
        let mut next = self.clone();
        // The start time also serves as the client's ID, which only appears in messages.
        let id = next.history.invoke(times.start, op, times.start);
        next.history.complete(id, response, times.end);
        next.now = self.now.max(times.end + 1);
        next
    }

    /// Adds a call that gets no response.
    pub(super) fn indeterminate(&self, op: Op) -> Scenario {
        let mut next = self.clone();
        next.history.invoke(self.now, op, self.now);
        next.now += 1;
        next
    }

    /// Gives the checker an event log. By default, it has none.
    pub(super) fn with_log(&self, events: &[Event]) -> Scenario {
        let mut log = EventLog::default();
        log.merge(events).unwrap();
        Scenario { log: Some(log), ..self.clone() }
    }

    #[track_caller]
    pub(super) fn assert_valid(&self) {
        self.check().unwrap();
    }

    #[track_caller]
    pub(super) fn assert_anomaly(&self, expected: Anomaly) {
        assert_anomaly(self.check(), expected);
    }

    fn check(&self) -> CheckResult {
        linearizability::check(&self.history, self.log.as_ref())
    }
}

// Operations.

pub(super) fn put(value: &str) -> Op {
    Op::Put { key: KEY.into(), value: value.into() }
}

pub(super) fn delete() -> Op {
    Op::Delete { key: KEY.into() }
}

pub(super) fn get() -> Op {
    Op::Get { key: KEY.into(), at: ReadAt::Latest, serializable: false }
}

pub(super) fn get_at(revision: i64) -> Op {
    Op::Get { key: KEY.into(), at: ReadAt::Revision(Revision(revision)), serializable: false }
}

pub(super) fn get_serializable() -> Op {
    Op::Get { key: KEY.into(), at: ReadAt::Latest, serializable: true }
}

/// Puts the value if the key's mod revision is `expected`. 0 means that the key does not exist.
pub(super) fn cas(expected: i64, value: &str) -> Op {
    Op::Cas { key: KEY.into(), expected: Revision(expected), value: value.into() }
}

pub(super) fn compact(revision: i64) -> Op {
    Op::Compact { revision: Revision(revision) }
}

// Responses. `revision` is the revision in the response header.

pub(super) fn wrote(revision: i64) -> Response {
    Response::Put { revision: Revision(revision) }
}

pub(super) fn deleted(revision: i64) -> Response {
    Response::Delete { revision: Revision(revision), deleted: true }
}

pub(super) fn deleted_nothing(revision: i64) -> Response {
    Response::Delete { revision: Revision(revision), deleted: false }
}

pub(super) fn found(revision: i64, kv: KeyValue) -> Response {
    Response::Get { revision: Revision(revision), kv: Some(kv) }
}

pub(super) fn not_found(revision: i64) -> Response {
    Response::Get { revision: Revision(revision), kv: None }
}

pub(super) fn cas_succeeded(revision: i64) -> Response {
    Response::CasSucceeded { revision: Revision(revision) }
}

pub(super) fn cas_failed(revision: i64, kv: KeyValue) -> Response {
    Response::CasFailed { revision: Revision(revision), kv: Some(kv) }
}

pub(super) fn compact_succeeded(revision: i64) -> Response {
    Response::Compact { revision: Revision(revision) }
}

// States of the key.

/// The key after the put that created it at `revision`.
pub(super) fn created(value: &str, revision: i64) -> KeyValue {
    let revision = Revision(revision);
    KeyValue { value: value.into(), mod_revision: revision, create_revision: revision, version: 1 }
}

/// The key after a second put at `revision`. The first put was at revision 2.
pub(super) fn updated(value: &str, revision: i64) -> KeyValue {
    KeyValue { create_revision: Revision(2), version: 2, ..created(value, revision) }
}

// Events for the log.

pub(super) fn put_event(revision: i64, value: &str) -> Event {
    Event { value: Some(Bytes::from(value)), ..delete_event(revision) }
}

pub(super) fn delete_event(revision: i64) -> Event {
    Event { at: KeyRev::new(revision, 0), key: KEY.into(), value: None }
}
