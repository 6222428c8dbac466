//! A fake store for the tests of the watch hub, which sends the store's changes to watchers.
//!
//! The store is a list of changes. It answers each write, compaction and read of history with a
//! `Report` for the hub. The reports wait in a queue, so a test decides when each arrives.

use std::collections::VecDeque;
use std::rc::Rc;

use solder_base::types::{Bytes, KeyRev, Revision};
use solder_mvcc::watch::{KeyInterest, Scan, ScanSlice};

use super::event::{Change, Event, previous, revision_start};
use super::retention::Retention;

/// A message from the store to the hub.
pub(super) enum Report {
    /// The store has reached `revision`. `events` has the watched changes up to `complete_through`.
    /// If that is an earlier revision, the hub must read the rest from history.
    Applied {
        events: Vec<Event>,
        complete_through: Revision,
        revision: Revision,
    },
    /// The history that the hub requested, or the compacted revision if it is no longer readable.
    Scanned(Result<ScanSlice<Event>, Revision>),
    Compacted(Revision),
}

pub(super) struct FakeStore {
    /// All changes, even compacted ones, so that tests can compute the expected events. Each has a
    /// position: its revision (`main`), and its number within that revision (`sub`).
    pub(super) history: Vec<(KeyRev, Rc<Change>)>,
    /// The newest revision. An empty store is at revision 1.
    pub(super) revision: Revision,
    /// The part of `history` that the hub may still read.
    pub(super) retention: Retention,
    /// `apply` reports only changes to these keys.
    watched_keys: KeyInterest,
    /// The most events in a `Report::Scanned`.
    pub(super) scan_limit: usize,
    /// The most events in a `Report::Applied`.
    pub(super) publish_limit: usize,
    /// Reports that the hub has not received yet.
    pub(super) reports: VecDeque<Report>,
}

impl FakeStore {
    pub(super) fn new() -> FakeStore {
        FakeStore {
            history: Vec::new(),
            revision: Revision(1),
            retention: Retention::new(),
            watched_keys: KeyInterest::default(),
            scan_limit: 100,
            publish_limit: 100,
            reports: VecDeque::new(),
        }
    }

    /// Applies each transaction as one revision, and reports them all together.
    pub(super) fn apply(&mut self, transactions: Vec<Vec<Change>>) {
        let first_revision = self.revision.next();
        for changes in transactions {
            self.revision = self.revision.next();
            for (sub, change) in (0..).zip(changes) {
                self.history.push((KeyRev { main: self.revision, sub }, Rc::new(change)));
            }
        }
        self.report_changes_from(first_revision);
    }

    /// Reports as many whole revisions as fit into `publish_limit`.
    fn report_changes_from(&mut self, first: Revision) {
        let ScanSlice { mut events, next: first_unread } =
            self.read(revision_start(first), &self.watched_keys, None, self.publish_limit);

        let complete_through = previous(first_unread.main);
        events.retain(|event| event.rev.main <= complete_through);
        self.reports.push_back(Report::Applied {
            events,
            complete_through,
            revision: self.revision,
        });
    }

    pub(super) fn compact(&mut self, revision: Revision) {
        self.retention.compact(revision);
        self.reports.push_back(Report::Compacted(revision));
    }

    /// Executes a request of the hub. A scan says three things: which keys are watched from now on,
    /// which compacted history is still needed, and which history to return now (possibly none).
    pub(super) fn execute(&mut self, scan: &Scan) {
        self.watched_keys = scan.interest.clone();
        self.retention.release_unneeded(scan);

        let result = if self.retention.allows(scan) {
            Ok(self.read(scan.from, &scan.read, scan.keys.as_deref(), self.scan_limit))
        } else {
            Err(self.retention.compacted())
        };
        self.reports.push_back(Report::Scanned(result));
    }

    /// Returns the value that a key had just before a revision.
    pub(super) fn value_before(&self, key: &Bytes, revision: Revision) -> Option<String> {
        let mut history = self.history.iter();
        let (_, change) =
            history.rfind(|(rev, change)| rev.main < revision && change.key == *key)?;
        change.value.clone()
    }

    /// Returns up to `limit` events for these keys, and the position to continue from.
    fn read(
        &self,
        from: KeyRev,
        keys: &KeyInterest,
        listed: Option<&[Bytes]>,
        limit: usize,
    ) -> ScanSlice<Event> {
        let mut events = Vec::new();
        for (position, change) in &self.history {
            let is_wanted = keys.events.as_ref().is_some_and(|range| range.contains(&change.key));
            let is_listed = listed.is_none_or(|listed| listed.contains(&change.key));
            if *position < from || !is_wanted || !is_listed {
                continue;
            }
            if events.len() >= limit {
                return ScanSlice { events, next: *position };
            }

            let mut prev_value = None;
            if keys.wants_prev(&change.key) && self.retention.has_values_before(position.main) {
                prev_value = self.value_before(&change.key, position.main);
            }
            events.push(Event { rev: *position, change: change.clone(), prev_value });
        }
        ScanSlice { events, next: revision_start(self.revision.next()) }
    }
}
