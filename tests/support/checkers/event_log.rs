//! The log of every change that the cluster committed, which is the ground truth for the
//! linearizability and watch checkers.
//!
//! The simulator fills the log from the members' stores, and tests with real servers fill it from
//! watches. The first report of a revision defines it. Every later report must be identical, which
//! checks that the members agree.

use solder_base::types::{Bytes, KeyRev, Revision};

use super::CheckResult;
use super::violation::bail;

/// The revision of an empty store. The first write creates revision 2.
pub const INITIAL_REVISION: Revision = Revision(1);

/// A put or delete of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The revision (`main`), and the event's position within it (`sub`).
    pub at: KeyRev,
    pub key: Bytes,
    /// `None` if the key was deleted.
    pub value: Option<Bytes>,
}

/// All events so far, in order and without gaps.
#[derive(Clone, Debug, Default)]
pub struct EventLog {
    events: Vec<Event>,
}

impl EventLog {
    /// Compares known revisions with the log, and appends new ones. `events` must consist of whole
    /// revisions, in order.
    pub fn merge(&mut self, events: &[Event]) -> CheckResult {
        for revision_events in events.chunk_by(|a, b| a.at.main == b.at.main) {
            self.merge_revision(revision_events)?;
        }
        Ok(())
    }

    fn merge_revision(&mut self, events: &[Event]) -> CheckResult {
        let revision = events[0].at.main;
        let last = self.last_revision();

        if revision <= last {
            let known = self.between(revision, revision);
            if known != events {
                bail!(DivergentRevision, "revision {revision} is both {known:?} and {events:?}");
            }
            return Ok(());
        }

        if revision != last.next() {
            bail!(RevisionGap, "revision {last} is followed by revision {revision}");
        }
        for (position, event) in (0..).zip(events) {
            if event.at.sub != position {
                bail!(SubRevisionGap, "events are not numbered consecutively from 0: {events:?}");
            }
        }
        self.events.extend_from_slice(events);
        Ok(())
    }

    pub fn last_revision(&self) -> Revision {
        self.events.last().map_or(INITIAL_REVISION, |event| event.at.main)
    }

    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Returns the events of the revisions `first..=last`.
    pub fn between(&self, first: Revision, last: Revision) -> &[Event] {
        let start = self.events.partition_point(|event| event.at.main < first);
        let end = self.events.partition_point(|event| event.at.main <= last);
        &self.events[start..end.max(start)]
    }
}
