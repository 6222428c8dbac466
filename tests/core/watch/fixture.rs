//! A real watch hub, connected to a fake store. The *hub* sends the store's changes to all watches
//! of one server.
//!
//! In the server, the hub and the store run on different threads. The hub sends *scans*, which
//! request history and say which keys are watched. The store sends *reports*: new events, scan
//! results and compactions. Here both wait in queues, so a test decides when each arrives. A
//! *position* (`KeyRev`) identifies one change: its revision (`main`), and its number within that
//! revision (`sub`).
//!
//! After a compaction at revision C, the changes from C on are still readable. Their previous
//! values are readable only from C + 1 on, because a change at revision R takes its previous value
//! from the state at R - 1.
//!
//! A compaction must not cancel a watcher that was up to date and has only been slow. So the store
//! *pins* the compacted history, which keeps it readable. For example:
//!
//! - The store compacts at 10. It does not know yet what the watchers need, so it pins everything
//!   that was readable before.
//! - The hub learns of the compaction, and has a watcher that has yet to send revision 7. Its next
//!   scan has `compacted` 10 and `pinned_from` 7. The store sets `pinned_after` to 6: it keeps the
//!   state at 6 for the previous values, and the changes from 7 on.
//! - The watcher catches up. The next scan has no `pinned_from`, and the store drops the pin.

use std::collections::VecDeque;
use std::rc::Rc;

use solder_base::types::{Bytes, KeyRev, Revision};
use solder_core::watch::{Hub, HubEvent, KeyInterest, Options, Scan, ScanSlice};

/// An event counts as this many bytes, plus the length of its value.
const EVENT_OVERHEAD_BYTES: u64 = 10;

pub(super) struct HubFixture {
    pub(super) hub: Hub<Event>,
    pub(super) store: FakeStore,
    /// Scans that the store has not executed yet.
    pub(super) scans: VecDeque<Scan>,
}

impl HubFixture {
    pub(super) fn new(options: Options) -> HubFixture {
        let store = FakeStore::new();
        let hub = Hub::new(options, store.revision, store.compacted);
        HubFixture { hub, store, scans: VecDeque::new() }
    }

    /// Passes the store's oldest report to the hub, if there is one.
    pub(super) fn deliver_report(&mut self) {
        match self.store.reports.pop_front() {
            Some(Report::Applied { events, complete_through, revision }) => {
                self.hub.publish(events, complete_through, revision);
            }
            Some(Report::Scanned(result)) => self.hub.on_scan_result(result),
            Some(Report::Compacted(revision)) => self.hub.compact(revision),
            None => {}
        }
    }

    pub(super) fn deliver_all_reports(&mut self) {
        while !self.store.reports.is_empty() {
            self.deliver_report();
        }
    }
}

/// A put, or a delete if `value` is `None`.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) key: Bytes,
    pub(super) value: Option<String>,
}

/// A change as the hub sees it.
#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) rev: KeyRev,
    pub(super) change: Rc<Change>,
    /// The previous value, if a watcher wants it and it is not compacted.
    pub(super) prev_value: Option<String>,
}

impl HubEvent for Event {
    fn rev(&self) -> KeyRev {
        self.rev
    }

    fn key(&self) -> &Bytes {
        &self.change.key
    }

    fn is_delete(&self) -> bool {
        self.change.value.is_none()
    }

    fn weight_bytes(&self) -> u64 {
        EVENT_OVERHEAD_BYTES + self.change.value.as_ref().map_or(0, |value| value.len() as u64)
    }
}

pub(super) enum Report {
    /// The store has reached `revision`. The hub must scan for any events after `complete_through`.
    Applied {
        events: Vec<Event>,
        complete_through: Revision,
        revision: Revision,
    },
    /// A slice of history, or the compacted revision if that history is no longer readable.
    Scanned(Result<ScanSlice<Event>, Revision>),
    Compacted(Revision),
}

pub(super) struct FakeStore {
    /// All changes, even compacted ones, so that tests can compute the expected events.
    pub(super) history: Vec<(KeyRev, Rc<Change>)>,
    /// The newest revision. An empty store is at revision 1.
    pub(super) revision: Revision,
    /// The revision of the last compaction, or -1 if there was none, as in the real store.
    pub(super) compacted: Revision,
    /// The state at this revision and all changes after it stay readable, even if compacted.
    pub(super) pinned_after: Option<Revision>,
    /// The keys that the hub named in its last scan. `apply` reports only changes to these keys.
    watched: KeyInterest,
    /// The most events that one scan returns.
    pub(super) scan_limit: usize,
    /// The most events that the store reports when it applies changes.
    pub(super) publish_limit: usize,
    /// Reports that the hub has not received yet.
    pub(super) reports: VecDeque<Report>,
}

impl FakeStore {
    fn new() -> FakeStore {
        FakeStore {
            history: Vec::new(),
            revision: Revision(1),
            compacted: Revision(-1),
            pinned_after: None,
            watched: KeyInterest::default(),
            scan_limit: 100,
            publish_limit: 100,
            reports: VecDeque::new(),
        }
    }

    /// Applies each transaction as one revision, and reports them all together.
    pub(super) fn apply(&mut self, transactions: Vec<Vec<Change>>) {
        let first = revision_start(self.revision.next());
        for changes in transactions {
            self.revision = self.revision.next();
            for (sub, change) in (0..).zip(changes) {
                self.history.push((KeyRev { main: self.revision, sub }, Rc::new(change)));
            }
        }

        // A report contains only whole revisions. `next` is the first change that was not read, so
        // its revision is incomplete or does not exist yet, and the one before it is complete.
        let ScanSlice { mut events, next } = self.read(first, &self.watched, self.publish_limit);
        events.retain(|event| event.rev.main < next.main);
        let complete_through = previous(next.main);
        self.reports.push_back(Report::Applied {
            events,
            complete_through,
            revision: self.revision,
        });
    }

    /// Compacts the history. It stays pinned until the hub has said how much of it is still needed.
    pub(super) fn compact(&mut self, revision: Revision) {
        self.pinned_after = Some(self.oldest_readable());
        self.compacted = revision;
        self.reports.push_back(Report::Compacted(revision));
    }

    /// Executes a scan: updates the watched keys, releases the pinned history that the hub no
    /// longer needs, and queues a report with the requested history.
    pub(super) fn execute(&mut self, scan: &Scan) {
        // A scan has two key sets. `interest` covers all watches, and selects the future changes to
        // report. `read` covers only the watchers that are behind, and selects the history to
        // return now. If none is behind, `read` is empty, and the report only confirms the scan.
        self.watched = scan.interest.clone();

        // A scan that the hub sent before it learned of the last compaction must not release
        // history, because the hub may need more than that scan says.
        let knows_last_compaction = scan.compacted >= self.compacted;
        if knows_last_compaction {
            self.pinned_after = match (self.pinned_after, scan.pinned_from) {
                // `needed` is the first revision to send, and its previous values are in the state
                // one revision earlier. The pin only moves forward (`max`), because released
                // history is deleted.
                (Some(pinned), Some(needed)) => Some(pinned.max(previous(needed))),
                // The hub needs no compacted history, or the pin has already been dropped.
                _ => None,
            };
        }

        // `reads_pinned` means that the scan starts at or after its own `pinned_from`. A scan that
        // starts earlier is for a watcher without a pin, such as a new watch of an old revision.
        // Such a scan may read only from the compacted revision on.
        let from = scan.from.main;
        let is_pinned = scan.reads_pinned() && self.pinned_after.is_some_and(|after| from > after);
        let result = if from >= self.compacted || is_pinned {
            Ok(self.read(scan.from, &scan.read, self.scan_limit))
        } else {
            Err(self.compacted)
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

    /// Returns the oldest revision whose state is still readable.
    fn oldest_readable(&self) -> Revision {
        self.pinned_after.map_or(self.compacted, |pinned| pinned.min(self.compacted))
    }

    /// Returns up to `limit` events for the keys in `interest`, and the position to continue from.
    fn read(&self, from: KeyRev, interest: &KeyInterest, limit: usize) -> ScanSlice<Event> {
        let mut events = Vec::new();
        for &(rev, ref change) in &self.history {
            let key = &change.key;
            // `interest.events` is the key range for which events are wanted.
            if rev < from || !interest.events.as_ref().is_some_and(|range| range.contains(key)) {
                continue;
            }
            if events.len() >= limit {
                return ScanSlice { events, next: rev };
            }

            // The previous value is in the state at `rev.main - 1`, which must be readable.
            let has_prev = interest.wants_prev(key) && rev.main > self.oldest_readable();
            let prev_value = if has_prev { self.value_before(key, rev.main) } else { None };
            events.push(Event { rev, change: change.clone(), prev_value });
        }
        ScanSlice { events, next: revision_start(self.revision.next()) }
    }
}

/// Returns the position of a revision's first change.
pub(super) fn revision_start(revision: Revision) -> KeyRev {
    KeyRev { main: revision, sub: 0 }
}

fn previous(revision: Revision) -> Revision {
    Revision(revision.0 - 1)
}
