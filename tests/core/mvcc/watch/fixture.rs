//! Connects a real watch hub, which sends the store's changes to watchers, to a fake store.
//!
//! In the server, the two run on different threads and exchange messages. Here the messages wait in
//! queues, so a test decides when each arrives:
//!
//! ```text
//!   hub --- scans: requests for history, and the watched keys ----> store
//!   hub <-- reports: new events, scan results and compactions ----- store
//! ```

use std::collections::VecDeque;

use solder_mvcc::watch::{Hub, Options, Scan};

use super::event::Event;
use super::fake_store::{FakeStore, Report};

pub(super) struct HubFixture {
    pub(super) hub: Hub<Event>,
    pub(super) store: FakeStore,
    /// Scans that the store has not executed yet.
    pub(super) scans: VecDeque<Scan>,
}

impl HubFixture {
    pub(super) fn new(options: Options) -> HubFixture {
        let store = FakeStore::new();
        let hub = Hub::new(options, store.revision, store.retention.compacted());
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
