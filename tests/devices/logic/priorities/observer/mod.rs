//! Follows one board of the fault simulator, in order to predict the level of its output `boiler`.
//!
//! The `Observer` records what the board receives in a [`View`], from which a [`Model`] makes the
//! prediction. A board gets keys from its local store at a start, from a snapshot once
//! it reaches the cluster, and from a watch afterwards. Two kinds of keys matter: the boiler's
//! settings ([`setting_keys`]), and the [`reports`] that carry the state of the other board's
//! devices.

mod numbers;
mod reports;
mod setting_keys;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::Bytes;
use solder_device_logic::controller::is_relevant;
use solder_device_logic::{KeyRow, OutputRules};

pub(crate) use self::numbers::{FIRST_NUMBER_COMMAND_ID, number_specs};
use self::numbers::{Numbers, StoredSetPoint};
use self::reports::{Batch, RemoteDevice, remote_devices};
use super::logic::{Fact, Maybe, No, Yes};
use super::model::{Model, Prediction};
use super::settings::{BOILER, Setting, Source};
use super::view::{Reading, Rest, View};
use crate::sim::BoardId;
use crate::sim::board::SimBoard;
use crate::sim::process::Exit;

pub(crate) struct Observer {
    pub(crate) view: View,
    pub(crate) model: Model,

    /// Each setting that was ever written, by key and value, so that the model needs no parser.
    written_settings: BTreeMap<Bytes, BTreeMap<Bytes, Setting>>,
    /// The keys with settings that the board currently has.
    setting_rows: BTreeMap<Bytes, KeyRow>,
    /// The other board's devices, by the key of their report.
    remotes: BTreeMap<Bytes, RemoteDevice>,
    /// The store has a NOSPACE or CORRUPT alarm, and rejects writes.
    has_alarm: bool,
    numbers: Numbers,
    stored_set_point: StoredSetPoint,

    pub(crate) sensor_read_at: Duration,
    /// Until when the boiler may be kept off by an output with which it may never be on together.
    pub(crate) may_be_interlocked_until: Duration,
    /// The outputs whose last driver call has failed.
    pub(crate) failing_outputs: BTreeSet<&'static str>,
    /// Since when the boiler's level has differed from the prediction.
    pub(crate) mismatch_since: Option<Duration>,
}

impl Observer {
    pub(crate) fn new(board_id: BoardId, safety: OutputRules) -> Observer {
        Observer {
            view: View { board_id, ..View::default() },
            model: Model::new(safety),
            written_settings: BTreeMap::new(),
            setting_rows: BTreeMap::new(),
            remotes: remote_devices(board_id),
            has_alarm: false,
            numbers: Numbers::default(),
            stored_set_point: StoredSetPoint::new(board_id),
            sensor_read_at: Duration::ZERO,
            may_be_interlocked_until: Duration::ZERO,
            failing_outputs: BTreeSet::new(),
            mismatch_since: None,
        }
    }

    pub(crate) fn predict(&self) -> Prediction {
        self.model.predict(&self.view)
    }

    /// Lets the model react to the view. A change of an input counts for only one update.
    pub(crate) fn update_model(&mut self) {
        self.model.update(&self.view);
        self.view.clear_input_changes();
    }

    pub(crate) fn set_local_reading(&mut self, name: &'static str, reading: Reading) {
        self.view.set_reading(Source { board: self.view.board_id, name }, reading);
    }

    pub(crate) fn set_quorum(&mut self, has_quorum: bool) {
        self.view.has_quorum = has_quorum;
        self.view.quorum_changed_at = self.view.now;
    }

    /// During an alarm, the other board cannot update its reports, so they are not trusted.
    pub(crate) fn set_alarm(&mut self, has_alarm: bool) {
        self.has_alarm = has_alarm;
        self.doubt_stored_set_point();
        if has_alarm && self.view.has_snapshot {
            self.mark_remote_readings_unknown();
        }
    }

    /// Makes the clock ambiguous for one update, so that the model allows any schedule to have
    /// acted during the jump. The next update gets the new time from the simulator.
    pub(crate) fn clock_jumped(&mut self) {
        self.view.has_clock_jumped = true;
        self.view.clock = Reading::Ambiguous;
        self.update_model();
    }

    /// Resets the view for a new process. `rows` are the keys in the board's local store.
    pub(crate) fn restart(&mut self, board: &SimBoard, rows: &[KeyRow]) {
        let now = self.view.now;
        // A *limit* is a setting that keeps the boiler off. The local store may have lost its last
        // edit.
        let is_limit_certain = self.restore_setting_rows(board, rows);

        // A new process has no readings, no quorum and no snapshot. Only the three flags about
        // earlier events carry over, because those events affect what the board may have saved.
        self.view = View {
            board_id: self.view.board_id,
            now,
            started_at: now,
            settings: self.current_settings(),
            is_alert: board.outputs[BOILER].is_alert,
            has_kept_files: board.last_exit != Some(Exit::PowerCut)
                && board.faults.slow_disk_until.is_zero(),
            is_limit_in_doubt: self.view.is_limit_in_doubt || !is_limit_certain,
            has_clock_jumped: self.view.has_clock_jumped,
            has_had_rules: self.view.has_had_rules,
            quorum_changed_at: now,
            driver_busy_at: now,
            off_since: Some(now),
            is_on: Maybe,
            rest: Rest { is_due: self.rests_after_start(board, rows), ends_at: None },
            ..View::default()
        };
        self.view.has_had_rules |= !self.view.rules().is_empty();

        self.has_alarm = false;
        self.remotes = remote_devices(self.view.board_id);
        self.sensor_read_at = now;
        self.mismatch_since = None;
        self.restart_numbers(board);
        self.model.restart(&self.view);
    }

    /// A *rest* is a pause that an output must take after its `longest-on` time has expired.
    /// An output with a rest time rests after a start, unless nothing shows that it has run before.
    fn rests_after_start(&self, board: &SimBoard, rows: &[KeyRow]) -> Fact {
        let saved_key = format!("devices/b{}/{BOILER}/saved", self.view.board_id);
        let has_saved_state = rows.iter().any(|row| row.key[..] == *saved_key.as_bytes());
        match self.model.safety.rest {
            Some(_) if has_saved_state => Yes,
            Some(_) if board.last_exit.is_some() => Maybe,
            _ => No,
        }
    }

    pub(crate) fn snapshot_received(&mut self, rows: &[KeyRow]) {
        self.replace_setting_rows(rows);
        self.apply_settings(1);
        self.view.has_snapshot = true;
        self.restore_set_point();

        self.load_stored_set_point(rows);
        self.mark_missing_reports_unknown(rows);
        self.apply_reports(rows, Batch::OnlyReports);
    }

    /// Returns whether the board needs any of these changes. Skipping the others saves time.
    pub(crate) fn needs_any(&self, rows: &[KeyRow]) -> bool {
        let board_name = format!("b{}", self.view.board_id);
        rows.iter().any(|row| {
            self.reading_for(row).is_some()
                || self.stored_set_point.needs(row)
                || is_relevant(&board_name, &row.key)
        })
    }

    fn button_report_keys(&self) -> Vec<String> {
        let inputs = self.view.settings.iter().filter_map(|setting| match setting {
            Setting::Rule(rule) if rule.is_button() => rule.trigger.subject(),
            _ => None,
        });
        inputs.map(|input| format!("devices/b{}/{}/info", input.board, input.name)).collect()
    }

    /// Applies a batch of watch events.
    pub(crate) fn keys_changed(&mut self, rows: &[KeyRow]) {
        let edit_count =
            rows.iter().filter(|row| self.written_settings.contains_key(&row.key)).count();
        let batch = if edit_count == 0 { Batch::OnlyReports } else { Batch::AlsoSettings };
        // A report in the same batch may switch the boiler on just before a withdrawal.
        let report_count = rows.iter().filter(|row| self.reading_for(row).is_some()).count();
        let buttons = self.button_report_keys();
        for row in rows {
            if self.store_if_setting(row) {
                self.apply_settings(edit_count + report_count);
            }
        }

        // The board executes a press that precedes the withdrawal of its button in the batch.
        let remaining = self.button_report_keys();
        self.view.has_button_changed |= buttons.iter().any(|key| {
            !remaining.contains(key) && rows.iter().any(|row| row.key[..] == *key.as_bytes())
        });

        self.update_stored_set_point(rows);

        // The first report of a newly needed device comes from the next snapshot.
        let mut rows = rows.to_vec();
        rows.retain(|row| self.reading_for(row) != Some(Reading::Fetching));
        self.apply_reports(&rows, batch);
    }
}
