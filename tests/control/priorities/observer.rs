//! Maintains one board's [`View`] from the keys that the simulator delivers to the board.
//!
//! Two kinds of keys matter. *Settings* configure the board's boiler, which is the output that the
//! model predicts. *Reports* carry the state of the other board's devices. A board gets keys from
//! its own replica at a start, from a snapshot (a *sync*), and from its watch afterwards.
//!
//! This is part of the `priorities` tests. They run the real device controllers of two boards in a
//! fault simulator (`World`), and compare one output per board, the *boiler*, with an independent
//! model. The `View` is the model's input. The settings are rules (such as a *wire*, which links
//! the boiler to an input), how they combine, and a *limit*, which keeps the boiler off unless its
//! conditions are true. A reading is `Unknown` if the board has no value, `Fetching` if the board
//! may not have read it yet, and `Ambiguous` if the model cannot tell. An *alarm* means that the
//! store rejects writes.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use solder_base::types::{Bytes, LeaseId};
use solder_control::device::controller::is_relevant;
use solder_control::device::{KeyRow, OutputRules, Report};

use super::logic::{Fact, Maybe, No, Yes};
use super::model::{Model, Verdict};
use super::settings::{
    BOILER, INPUTS, MODE_OUTPUT, Rule, RuleKind, SENSOR, Setting, Source, other_board,
};
use super::view::{Reading, Rest, View};
use crate::sim::BoardId;
use crate::sim::board::SimBoard;

pub(crate) struct Observer {
    board_id: BoardId,
    pub(crate) view: View,
    pub(crate) model: Model,

    /// Each setting that was ever written, by key and value, so that the model needs no parser.
    known_settings: BTreeMap<Bytes, BTreeMap<Bytes, Setting>>,
    /// The keys with settings that the board currently has.
    setting_rows: BTreeMap<Bytes, KeyRow>,
    /// The other board's devices, by the key of their report.
    remotes: BTreeMap<Bytes, RemoteDevice>,
    /// A board attaches its reports to its lease, so an expired lease means that they are out of
    /// date. These are the leases that this board has found expired. Later reports with such a
    /// lease are ambiguous.
    expired_leases: BTreeSet<LeaseId>,
    has_alarm: bool,

    /// Since when the board has been waiting for a snapshot. If that lasts as long as a lease,
    /// `expire_readings` makes the other board's devices unknown.
    pub(crate) syncing_since: Option<Duration>,
    /// When the board's own sensor last returned. `expire_readings` uses it to model a hung sensor.
    pub(crate) measured_at: Duration,
    /// Until when the boiler may be kept off by its *interlock*, a pair of outputs of which only
    /// one may be on. The model does not require "on" before this time.
    pub(crate) interlocked_until: Duration,
    /// The outputs whose last driver call has failed. Their hardware may have either level, so the
    /// comparison checks only that the controller has asked for "off" when required.
    pub(crate) failing_outputs: BTreeSet<&'static str>,
    /// Since when the hardware has differed from the model. `compare_level` uses this to let "on"
    /// be up to a second late.
    pub(crate) mismatch_since: Option<Duration>,
}

/// A device on the other board, with the lease and the press count of its last report.
struct RemoteDevice {
    source: Source,
    lease: LeaseId,
    presses: u64,
}

/// What one report tells the board.
struct ReportUpdate {
    source: Source,
    reading: Reading,
    /// The device may have had another state since its previous report.
    has_hidden_change: bool,
    /// The reading or its certainty differs from the view, or there is a hidden change.
    is_change: bool,
}

impl Observer {
    pub(crate) fn new(board_id: BoardId, safety: OutputRules) -> Observer {
        let mut remotes = BTreeMap::new();
        for name in INPUTS.into_iter().chain([SENSOR, MODE_OUTPUT, BOILER]) {
            let source = Source { board: other_board(board_id), name };
            let key = Bytes::from(format!("devices/{source}/info").as_str());
            remotes.insert(key, RemoteDevice { source, lease: LeaseId::NONE, presses: 0 });
        }

        Observer {
            board_id,
            view: View::default(),
            model: Model::new(safety),
            known_settings: BTreeMap::new(),
            setting_rows: BTreeMap::new(),
            remotes,
            expired_leases: BTreeSet::new(),
            has_alarm: false,
            syncing_since: None,
            measured_at: Duration::ZERO,
            interlocked_until: Duration::ZERO,
            failing_outputs: BTreeSet::new(),
            mismatch_since: None,
        }
    }

    /// Records what a key and a value mean, before they are written to the store.
    pub(crate) fn register_setting(&mut self, key: &str, value: &str, setting: Setting) {
        self.known_settings.entry(key.into()).or_default().insert(value.into(), setting);
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.model.verdict(&self.view)
    }

    /// Lets the model react to the view. An *edge*, a change of a wire's input, counts for only one
    /// update.
    pub(crate) fn update_model(&mut self) {
        self.model.update(&self.view);
        self.view.clear_edges();
    }

    pub(crate) fn set_local_reading(&mut self, name: &'static str, reading: Reading) {
        self.view.set_reading(Source { board: self.board_id, name }, reading);
    }

    pub(crate) fn set_quorum(&mut self, has_quorum: bool) {
        self.view.has_quorum = has_quorum;
        self.view.quorum_changed_at = self.view.now;
    }

    /// During an alarm, the other board cannot update its reports, so they are not trusted.
    pub(crate) fn set_alarm(&mut self, has_alarm: bool) {
        self.has_alarm = has_alarm;
        if has_alarm && self.view.has_synced {
            self.forget_remote_readings();
        }
    }

    /// Makes the clock ambiguous for one update, so that the model allows any schedule to have
    /// acted during the jump. The next update gets the new time from the simulator.
    pub(crate) fn clock_jumped(&mut self) {
        self.view.has_clock_jumped = true;
        self.view.clock = Reading::Ambiguous;
        self.update_model();
    }

    /// Resets the view for a new process. `rows` are the keys in the board's replica.
    pub(crate) fn restart(&mut self, board: &SimBoard, rows: &[KeyRow]) {
        let now = self.view.now;
        let is_limit_certain = self.restore_setting_rows(board, rows);

        // A new process has no readings, no quorum and no snapshot. Only the three flags about
        // earlier events carry over, because those events affect what the board may have saved.
        // While `is_limit_in_doubt`, the model does not predict whether the limit keeps the boiler
        // off.
        self.view = View {
            now,
            settings: self.current_settings(),
            is_limit_in_doubt: self.view.is_limit_in_doubt || !is_limit_certain,
            has_clock_jumped: self.view.has_clock_jumped,
            has_had_rules: self.view.has_had_rules,
            quorum_changed_at: now,
            driven_at: now,
            rest: Rest { is_due: self.rests_after_start(board, rows), ends_at: None },
            ..View::default()
        };
        self.view.has_had_rules |= !self.view.rules().is_empty();

        self.has_alarm = false;
        self.syncing_since = Some(now);
        self.measured_at = now;
        self.mismatch_since = None;
        self.model.restart(&self.view);
    }

    /// Replaces the settings with those in the replica, which may have lost the last edits. Returns
    /// whether it is certain which limit the board has.
    ///
    /// A board also saves its limit in the *guard file*, so that a restart cannot bring back an
    /// older limit. The model therefore keeps the last limit that the board has seen. That limit is
    /// certain if the replica has it or a newer one, or if it reached the file before the exit.
    fn restore_setting_rows(&mut self, board: &SimBoard, rows: &[KeyRow]) -> bool {
        // All limits have the same key, so any variant can supply it.
        let limit_key = Bytes::from(Setting::InvalidLimit.key(self.board_id).as_str());
        let last_seen_limit = self.setting_rows.remove(&limit_key);
        self.replace_setting_rows(rows);

        // The board had no limit. If one was ever written (`known_settings`), the replica or the
        // file may still have it.
        let Some(seen) = last_seen_limit else {
            return !self.known_settings.contains_key(&limit_key);
        };
        if self.setting_rows.get(&limit_key).is_some_and(|stored| stored.rev >= seen.rev) {
            return true;
        }

        let saved_limit = board.guard_file.get(BOILER).and_then(|guard| guard.limit.as_deref());
        let is_saved = saved_limit.map(str::as_bytes) == Some(&seen.value[..]);
        self.setting_rows.insert(limit_key, seen);
        is_saved
    }

    /// A *rest* is a pause that an output must take after its `longest-on` time has expired.
    /// An output with a rest time rests after a start, unless nothing shows that it has run before.
    fn rests_after_start(&self, board: &SimBoard, rows: &[KeyRow]) -> Fact {
        let saved_key = format!("devices/b{}/{BOILER}/saved", self.board_id);
        let has_saved_state = rows.iter().any(|row| row.key[..] == *saved_key.as_bytes());
        match self.model.safety.rest {
            Some(_) if has_saved_state => Yes,
            Some(_) if board.last_exit.is_some() => Maybe,
            _ => No,
        }
    }

    /// Applies a snapshot of the board's keys.
    pub(crate) fn synced(&mut self, rows: &[KeyRow]) {
        self.replace_setting_rows(rows);
        self.apply_settings();
        self.view.has_synced = true;
        self.syncing_since = None;

        for (key, remote) in &self.remotes {
            // The view has a reading for exactly those remote devices that the settings mention. If
            // the snapshot lacks the report of such a device, the board has no value for it.
            let is_needed = self.view.readings.contains_key(&remote.source);
            if is_needed && !rows.iter().any(|row| row.key == *key) {
                self.view.set_reading(remote.source, Reading::Unknown);
            }
        }
        // `has_edit` is `false`: the settings of a snapshot do not count as an edit within the
        // batch.
        self.apply_reports(rows, false);
    }

    /// Returns whether the board needs any of these changes. Skipping the others saves time.
    pub(crate) fn needs_any(&self, rows: &[KeyRow]) -> bool {
        let board_name = format!("b{}", self.board_id);
        rows.iter().any(|row| self.reading_for(row).is_some() || is_relevant(&board_name, &row.key))
    }

    /// Applies a batch of watch events.
    pub(crate) fn keys_changed(&mut self, rows: &[KeyRow]) {
        let mut has_edit = false;
        for row in rows {
            if self.store_if_setting(row) {
                self.apply_settings();
                has_edit = true;
            }
        }

        // The first report of a newly needed device comes from the next snapshot.
        let mut rows = rows.to_vec();
        rows.retain(|row| self.reading_for(row) != Some(Reading::Fetching));
        self.apply_reports(&rows, has_edit);
    }

    pub(crate) fn lease_expired(&mut self, lease: LeaseId) {
        self.expired_leases.insert(lease);
        for remote in self.remotes.values() {
            if remote.lease == lease && self.view.readings.contains_key(&remote.source) {
                self.view.set_reading(remote.source, Reading::Unknown);
            }
        }
    }

    pub(crate) fn forget_remote_readings(&mut self) {
        for source in self.needed_remote_sources() {
            self.view.set_reading(source, Reading::Unknown);
        }
    }

    fn replace_setting_rows(&mut self, rows: &[KeyRow]) {
        self.setting_rows.clear();
        for row in rows {
            self.store_if_setting(row);
        }
    }

    /// Returns whether the row is a setting.
    fn store_if_setting(&mut self, row: &KeyRow) -> bool {
        if !self.known_settings.contains_key(&row.key) {
            return false;
        }

        if row.tombstone {
            self.setting_rows.remove(&row.key);
        } else {
            self.setting_rows.insert(row.key.clone(), row.clone());
        }
        true
    }

    fn current_settings(&self) -> Vec<Setting> {
        let rows = self.setting_rows.values();
        rows.map(|row| self.known_settings[&row.key][&row.value].clone()).collect()
    }

    /// Copies the current settings to the view, and tells the model what has changed.
    fn apply_settings(&mut self) {
        let old_limit = self.view.limit().cloned();
        let old_mode = self.view.combine_mode();
        let old_rules: Vec<Rule> = self.view.rules().into_iter().cloned().collect();
        self.view.settings = self.current_settings();

        let was_limit_in_doubt = mem::take(&mut self.view.is_limit_in_doubt);
        if was_limit_in_doubt || self.view.limit() != old_limit.as_ref() {
            // A condition such as `below 28 until 30` keeps its earlier result while the value is
            // between the two bounds. `Maybe` says that the model does not know that result.
            self.model.load_limit(&self.view, Maybe);
        }
        if self.view.combine_mode() != old_mode || !self.view.rules().into_iter().eq(&old_rules) {
            self.view.has_had_rules = true;
            self.model.edit_rules(&self.view);
        }
        self.fetch_needed_devices(&old_rules);
    }

    /// A board follows only the remote devices that its settings need.
    fn fetch_needed_devices(&mut self, old_rules: &[Rule]) {
        let needed = self.needed_remote_sources();
        self.view
            .readings
            .retain(|source, _| source.board == self.board_id || needed.contains(source));
        for source in needed {
            self.view.readings.entry(source).or_insert(Reading::Fetching);
        }

        // A new wire needs its input's press count, so it always waits for a snapshot.
        for setting in &self.view.settings {
            if let Setting::Rule(rule) = setting
                && matches!(rule.kind, RuleKind::Follow | RuleKind::Hold)
                && !old_rules.contains(rule)
                && let Some(source) = rule.trigger.source()
                && source.board != self.board_id
            {
                self.view.readings.insert(source, Reading::Fetching);
            }
        }
    }

    fn needed_remote_sources(&self) -> Vec<Source> {
        let sources = self.view.settings.iter().flat_map(Setting::sources);
        sources.filter(|source| source.board != self.board_id).collect()
    }

    /// If the row is the report of a needed remote device, returns that device's current reading.
    fn reading_for(&self, row: &KeyRow) -> Option<Reading> {
        let remote = self.remotes.get(&row.key)?;
        self.view.readings.get(&remote.source).copied()
    }

    /// Applies the reports among `rows`. `has_edit` says that the batch has also changed a setting.
    fn apply_reports(&mut self, rows: &[KeyRow], has_edit: bool) {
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
        if has_edit || updates.len() > 1 || updates.iter().any(|update| update.has_hidden_change) {
            for update in &updates {
                self.view.set_reading(update.source, Reading::Ambiguous);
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
            _ if self.has_alarm => Reading::Unknown,
            _ if self.expired_leases.contains(&row.lease) => Reading::Ambiguous,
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
        remote.lease = row.lease;
        remote.presses = report.presses;

        // A report is uncertain if the output's driver has failed. Such a level does not satisfy a
        // limit.
        let has_certainty_changed = if report.uncertain {
            self.view.uncertain.insert(remote.source)
        } else {
            self.view.uncertain.remove(&remote.source)
        };
        let is_change = reading != old_reading || has_hidden_change || has_certainty_changed;
        Some(ReportUpdate { source: remote.source, reading, has_hidden_change, is_change })
    }
}
