//! Checks that a watch delivers every event exactly once, in order, and in whole revisions.
//!
//! The checker tracks the next revision that one client should receive, and compares each delivery
//! with the [`EventLog`]. The same checker stays in use when the client resumes its watch at
//! another member.
//!
//! The event log is the record of all committed changes. A delivery is one message of the watch.

use solder_base::types::{KeyRange, Revision};

use super::CheckResult;
use super::event_log::{Event, EventLog};
use super::violation::bail;

#[derive(Clone, Debug)]
pub struct WatchChecker {
    /// Identifies the client in violations.
    name: String,
    range: KeyRange,
    /// All earlier events have been delivered, or were compacted before they could be.
    next: Revision,
}

impl WatchChecker {
    /// `start` is the first revision to deliver. It must be an actual revision, not 0 for "now".
    pub fn new(name: impl Into<String>, range: KeyRange, start: Revision) -> WatchChecker {
        WatchChecker { name: name.into(), range, next: start }
    }

    /// Returns the revision from which the client should resume.
    pub fn next_revision(&self) -> Revision {
        self.next
    }

    /// Checks a delivery, which must consist of one or more whole revisions.
    pub fn on_events(&mut self, log: &EventLog, events: &[Event]) -> CheckResult {
        let WatchChecker { name, next, .. } = &*self;
        let Some(last_event) = events.last() else {
            bail!(EmptyDelivery, "{name} received no events");
        };
        let last = last_event.at.main;
        if last < *next {
            bail!(RepeatedEvent, "{name} received revision {last}, but {next} is next");
        }

        let expected = self.undelivered(log, last);
        if !expected.iter().copied().eq(events) {
            bail!(WrongEvents, "{name} at revision {next} received {events:?}, not {expected:?}");
        }
        self.next = last.next();
        Ok(())
    }

    /// Checks a progress notification, which claims that all events up to `revision` are delivered.
    pub fn on_progress(&mut self, log: &EventLog, revision: Revision) -> CheckResult {
        let name = &self.name;
        let latest = log.last_revision();
        if revision > latest {
            bail!(FutureProgress, "{name} progressed to {revision}, but the latest is {latest}");
        }
        if let Some(missed) = self.undelivered(log, revision).first() {
            bail!(MissedEvent, "{name} progressed to {revision} without receiving {missed:?}");
        }

        self.next = self.next.max(revision.next());
        Ok(())
    }

    /// Checks a cancellation because of a compaction, and skips to the `compacted` revision.
    /// `requested` is the highest revision that any client has tried to compact.
    pub fn on_compacted(&mut self, compacted: Revision, requested: Revision) -> CheckResult {
        let WatchChecker { name, next, .. } = &*self;
        if compacted > requested {
            bail!(UnrequestedCompaction, "{name}: {compacted} is compacted, {requested} requested");
        }
        // A compaction discards only the revisions below `compacted`.
        if *next >= compacted {
            bail!(NeedlessCancel, "{name} needs revision {next}; only {compacted} is compacted");
        }

        self.next = compacted;
        Ok(())
    }

    /// Checks that all events have been delivered. Call it once the client has had enough time.
    pub fn check_caught_up(&self, log: &EventLog) -> CheckResult {
        if let Some(missed) = self.undelivered(log, log.last_revision()).first() {
            bail!(MissedEvent, "{} never received {missed:?}", self.name);
        }
        Ok(())
    }

    /// Returns the events in the watched range, up to revision `last`, that are not delivered yet.
    fn undelivered<'a>(&self, log: &'a EventLog, last: Revision) -> Vec<&'a Event> {
        let events = log.between(self.next, last);
        events.iter().filter(|event| self.range.contains(&event.key)).collect()
    }
}
