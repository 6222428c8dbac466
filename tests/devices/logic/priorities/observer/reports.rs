//! Tracks what a simulated board knows about the devices of the other board.
//!
//! A board publishes each device's state in a *report*, a key that is attached to its lease. The
//! `Observer` turns the reports that its own board receives into readings in the *view*, from which
//! a model predicts one of the board's outputs. A reading is `Unknown` if the board has no value,
//! `Fetching` if the board may not have read it yet, and `Ambiguous` if the model cannot tell.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::Bytes;
use solder_device_logic::controller::ConfirmedReports;
use solder_device_logic::{KeyRow, Report};

use super::Observer;
use super::numbers::PROBE_MAX_AGE;
use crate::priorities::settings::{
    BOILER, INPUTS, MANUAL_OUTPUT, PROBE, Rule, RuleKind, SENSOR, SET_POINT, Setting, Source,
    other_board,
};
use crate::priorities::view::Reading;
use crate::sim::BoardId;
use crate::time::{GRACE, millis};

/// A reading of a silent board may last a second longer than its `max-age`. Times are rounded too.
const EXPIRY_DELAY_MAX: Duration = millis(1010);

/// What has changed among the keys that a board receives together.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Batch {
    OnlyReports,
    AlsoSettings,
}

/// A device on the other board, with the revision and the press count of its last report.
pub(super) struct RemoteDevice {
    source: Source,
    revision: i64,
    presses: u64,
    /// When its board last confirmed the report that this board had.
    confirmed_at: Option<Duration>,
    /// Until when its board has promised that a reading lasts.
    valid_until: Duration,
    received_at: Duration,
    /// The newest start of its board that has responded to a check.
    start_number: u64,
}

/// What one report tells the board.
struct ReportUpdate {
    source: Source,
    reading: Reading,
    /// The device may have had another state since its previous report.
    has_hidden_change: bool,
    /// The press count shows that it has had another state.
    has_blip: bool,
    /// The reading or its certainty differs from the view, or there is a hidden change.
    is_change: bool,
}

/// Returns the devices of the other board, by the key of their report.
pub(super) fn remote_devices(board_id: BoardId) -> BTreeMap<Bytes, RemoteDevice> {
    let mut remotes = BTreeMap::new();
    for name in INPUTS.into_iter().chain([SENSOR, SET_POINT, PROBE, MANUAL_OUTPUT, BOILER]) {
        let source = Source { board: other_board(board_id), name };
        let key = Bytes::from(format!("devices/{source}/info").as_str());
        remotes.insert(
            key,
            RemoteDevice {
                source,
                revision: 0,
                confirmed_at: None,
                valid_until: Duration::ZERO,
                received_at: Duration::ZERO,
                presses: 0,
                start_number: 0,
            },
        );
    }
    remotes
}

impl Observer {
    pub(crate) fn reports_confirmed(&mut self, sent_at: Duration, reports: &ConfirmedReports) {
        for remote in self.remotes.values_mut() {
            remote.start_number = remote.start_number.max(reports.start);
            if reports.revisions.get(remote.source.name) == Some(&remote.revision) {
                remote.confirmed_at = remote.confirmed_at.max(Some(sent_at));
                if let Some(&time_ms) = reports.expires_in_ms.get(remote.source.name) {
                    remote.valid_until = remote.valid_until.max(sent_at + millis(time_ms));
                }
            }
        }
    }

    /// The model relies on a remote value only while it is surely current. The `stale_data` tests
    /// check what a board does with the others.
    pub(crate) fn find_unconfirmed_readings(&mut self) {
        for remote in self.remotes.values_mut() {
            let Some(reading) = self.view.readings.get(&remote.source) else {
                remote.confirmed_at = None;
                remote.valid_until = Duration::ZERO;
                continue;
            };
            if !matches!(reading, Reading::Level(_) | Reading::Number(_) | Reading::Ambiguous) {
                remote.confirmed_at = None;
            }

            let is_current =
                remote.confirmed_at.is_some_and(|at| self.view.now < at + GRACE.overdue_after);
            let may_have_expired =
                remote.source.name == PROBE && self.view.now >= remote.valid_until;
            self.view.set_confirmed(remote.source, is_current && !may_have_expired);
        }
    }

    /// The other board's probe really expires at `expires_at`. A board that has only just received
    /// its report may not know that yet.
    pub(crate) fn expire_remote_probe(&mut self, expires_at: Duration) {
        self.view.expired.clear();
        for remote in self.remotes.values().filter(|remote| remote.source.name == PROBE) {
            let deadline = expires_at.max(remote.received_at + PROBE_MAX_AGE) + EXPIRY_DELAY_MAX;
            if self.view.now >= deadline {
                self.view.expired.insert(remote.source);
            }
        }
    }

    /// A board that is cut off stops waiting for the first values.
    pub(crate) fn give_up_on_unread_remotes(&mut self) {
        for source in self.needed_remote_sources() {
            if self.view.reading(source) == Reading::Unread {
                self.view.set_reading(source, Reading::Unknown);
            }
        }
    }

    pub(crate) fn mark_remote_readings_unknown(&mut self) {
        for source in self.needed_remote_sources() {
            self.view.set_reading(source, Reading::Unknown);
        }
    }

    /// The board has no value for a needed device whose report is not in the snapshot.
    pub(super) fn mark_missing_reports_unknown(&mut self, snapshot: &[KeyRow]) {
        for (key, remote) in &self.remotes {
            let is_needed = self.view.readings.contains_key(&remote.source);
            if is_needed && !snapshot.iter().any(|row| row.key == *key) {
                self.view.set_reading(remote.source, Reading::Unknown);
            }
        }
    }

    /// A board follows only the remote devices that its settings need. The view has a reading for
    /// exactly those devices.
    pub(super) fn fetch_needed_devices(&mut self, old_rules: &[Rule]) {
        let needed = self.needed_remote_sources();
        self.view
            .readings
            .retain(|source, _| source.board == self.view.board_id || needed.contains(source));
        for source in needed {
            self.view.readings.entry(source).or_insert(Reading::Fetching);
        }

        // A new *wire* (a rule that follows an input) needs the input's press count, so it always
        // waits for a snapshot of the store.
        for setting in &self.view.settings {
            if let Setting::Rule(rule) = setting
                && matches!(rule.kind, RuleKind::Follow | RuleKind::Hold)
                && !old_rules.contains(rule)
                && let Some(source) = rule.trigger.subject()
                && source.board != self.view.board_id
            {
                self.view.readings.insert(source, Reading::Fetching);
            }
        }
    }

    fn needed_remote_sources(&self) -> Vec<Source> {
        let sources = self.view.settings.iter().flat_map(Setting::sources);
        sources.filter(|source| source.board != self.view.board_id).collect()
    }

    /// If the row is the report of a needed remote device, returns that device's current reading.
    pub(super) fn reading_for(&self, row: &KeyRow) -> Option<Reading> {
        let remote = self.remotes.get(&row.key)?;
        self.view.readings.get(&remote.source).copied()
    }

    /// Applies the reports among `rows`.
    pub(super) fn apply_reports(&mut self, rows: &[KeyRow], batch: Batch) {
        let mut updates = Vec::new();
        for row in rows {
            let Some(update) = self.parse_report(row) else { continue };
            // After the first change, a report that matches the view may be a change back.
            if update.is_change || !updates.is_empty() {
                updates.push(update);
            }
        }

        // A board may or may not act on the states in the middle of a batch, or on a press that
        // ended between two reports. So these devices are ambiguous for one update of the model.
        let has_intermediate_states = batch == Batch::AlsoSettings
            || updates.len() > 1
            || updates.iter().any(|update| update.has_hidden_change);
        if has_intermediate_states {
            for update in &updates {
                self.view.set_reading(update.source, Reading::Ambiguous);
            }
            if let [only] = updates.as_slice()
                && only.has_blip
            {
                self.view.blip = Some(only.source);
            }
            self.update_model();
        }
        for update in updates {
            self.view.set_reading(update.source, update.reading);
        }
    }

    /// Records everything in a report except its reading. Returns `None` for any other row.
    fn parse_report(&mut self, row: &KeyRow) -> Option<ReportUpdate> {
        let old_reading = self.reading_for(row)?;
        let report = Report::parse(&row.value).unwrap_or_default();
        let reading = match report.state.as_str() {
            // The store rejects writes, so the other board cannot update its reports.
            _ if self.has_alarm => Reading::Unknown,
            "on" => Reading::Level(true),
            "off" => Reading::Level(false),
            number => number.parse().map_or(Reading::Unknown, Reading::Number),
        };

        let remote = self.remotes.get_mut(&row.key)?;
        // A report counts all presses. If the count has grown by more than the change of level
        // explains, a press has begun and ended between two reports.
        let has_hidden_change = match (old_reading, reading) {
            (Reading::Level(was_on), Reading::Level(is_on)) => {
                let visible_presses = u64::from(is_on && !was_on);
                report.presses != remote.presses + visible_presses
            }
            _ => reading == Reading::Ambiguous,
        };
        let has_blip = has_hidden_change && report.presses > remote.presses;
        remote.revision = row.rev.main.0;
        remote.presses = report.presses;
        remote.received_at = self.view.now;
        self.view.expired.remove(&remote.source);
        // A delayed report from before its board's restart has an unknown age.
        if report.clock.is_some_and(|clock| clock.start < remote.start_number) {
            remote.confirmed_at = None;
        }

        // A report is uncertain if the output's driver has failed.
        let has_certainty_changed = if report.uncertain {
            self.view.uncertain.insert(remote.source)
        } else {
            self.view.uncertain.remove(&remote.source)
        };
        let is_change = reading != old_reading || has_hidden_change || has_certainty_changed;
        Some(ReportUpdate {
            source: remote.source,
            reading,
            has_hidden_change,
            has_blip,
            is_change,
        })
    }
}
