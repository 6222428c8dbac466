//! Keeps a board's [`View`] and [`Model`] up to date with what the simulation delivers to the
//! board.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::{Bytes, LeaseId};
use solder_control::device::controller::is_relevant;
use solder_control::device::{KeyRow, OutputRules, Report};

use super::logic::{Maybe, No, Yes};
use super::model::Model;
use super::setup::{BOILER, INPUTS, Kind, MODE, SENSOR, Setting, Source};
use super::view::{Reading, View};

/// The last report of a device on the other board.
struct Remote {
    source: Source,
    key: Bytes,
    lease: LeaseId,
    presses: u64,
}

pub(crate) struct Observer {
    at: usize,
    pub(super) view: View,
    pub(super) model: Model,
    /// The meaning of every key and value that was ever written for this board's boiler.
    pub(super) meanings: BTreeMap<Bytes, BTreeMap<Bytes, Setting>>,
    rows: BTreeMap<Bytes, KeyRow>,
    remotes: Vec<Remote>,
    expired_leases: BTreeSet<LeaseId>,
    pub(super) has_alarm: bool,
    pub(super) unsynced_since: Option<Duration>,
    pub(super) measured_at: Duration,
    pub(super) contested_until: Duration,
    /// The outputs whose last drive has failed.
    pub(super) failing: BTreeSet<&'static str>,
    /// Since when the hardware has differed from the model.
    pub(super) wrong_since: Option<Duration>,
}

impl Observer {
    pub(super) fn new(at: usize, safety: OutputRules) -> Observer {
        let remotes = INPUTS.into_iter().chain([SENSOR, MODE, BOILER]).map(|name| {
            let source = Source { board: 1 - at, name };
            let key = format!("devices/{source}/info").as_str().into();
            Remote { source, key, lease: LeaseId::NONE, presses: 0 }
        });

        Observer {
            at,
            view: View::default(),
            model: Model::new(safety),
            meanings: BTreeMap::new(),
            rows: BTreeMap::new(),
            remotes: remotes.collect(),
            expired_leases: BTreeSet::new(),
            has_alarm: false,
            unsynced_since: None,
            measured_at: Duration::ZERO,
            contested_until: Duration::ZERO,
            failing: BTreeSet::new(),
            wrong_since: None,
        }
    }

    pub(super) fn update(&mut self) {
        self.model.update(&self.view);
        self.view.has_edge = false;
        self.view.has_button_edge = false;
    }

    pub(super) fn read_local(&mut self, name: &'static str, reading: Reading) {
        self.view.read(Source { board: self.at, name }, reading);
    }

    /// `rows` come from the board's own store, and `saved_limit` from its guard file.
    pub(super) fn start(
        &mut self,
        now: Duration,
        rows: &[KeyRow],
        saved_limit: Option<&str>,
        is_first: bool,
    ) {
        let limit_key = Bytes::from(Setting::UnreadableLimit.key(self.at).as_str());
        let seen_limit = self.rows.remove(&limit_key);
        self.rows.clear();
        self.store_settings(rows);

        let is_limit_certain = match (seen_limit, self.rows.get(&limit_key)) {
            (Some(seen), Some(stored)) if stored.rev >= seen.rev => true,
            (Some(seen), _) => {
                let is_saved = saved_limit.map(str::as_bytes) == Some(&seen.value[..]);
                self.rows.insert(limit_key, seen);
                is_saved
            }
            // An older state may still record a limit that was removed.
            (None, _) => !self.meanings.contains_key(&limit_key),
        };

        // An output rests after a start, unless the board has no record of an earlier run.
        let saved_key = format!("devices/b{}/{BOILER}/saved", self.at);
        let has_record = rows.iter().any(|row| row.key[..] == *saved_key.as_bytes());
        let rests = match self.model.safety.rest {
            Some(_) if has_record => Yes,
            Some(_) if !is_first => Maybe,
            _ => No,
        };

        self.view = View {
            now,
            settings: self.settings(),
            is_limit_in_doubt: self.view.is_limit_in_doubt || !is_limit_certain,
            has_clock_jumped: self.view.has_clock_jumped,
            has_had_rules: self.view.has_had_rules,
            quorum_changed_at: now,
            driven_at: now,
            rest: (rests, None),
            ..View::default()
        };
        self.view.has_had_rules |= !self.view.rules().is_empty();
        self.has_alarm = false;
        self.unsynced_since = Some(now);
        self.measured_at = now;
        self.wrong_since = None;
        self.model.restart(&self.view);
    }

    /// Stores the rows that hold settings, and returns their number.
    fn store_settings(&mut self, rows: &[KeyRow]) -> usize {
        let mut count = 0;
        for row in rows.iter().filter(|row| self.meanings.contains_key(&row.key)) {
            count += 1;
            if row.tombstone {
                self.rows.remove(&row.key);
            } else {
                self.rows.insert(row.key.clone(), row.clone());
            }
        }
        count
    }

    fn settings(&self) -> Vec<Setting> {
        self.rows.values().map(|row| self.meanings[&row.key][&row.value].clone()).collect()
    }

    fn load_settings(&mut self) {
        let old_limit = self.view.limit().cloned();
        let old_mode = self.view.mode();
        let old_rules: Vec<_> = self.view.rules().into_iter().cloned().collect();
        self.view.settings = self.settings();

        if std::mem::take(&mut self.view.is_limit_in_doubt)
            || self.view.limit() != old_limit.as_ref()
        {
            self.model.load_limit(&self.view, Maybe);
        }
        if self.view.mode() != old_mode || !self.view.rules().into_iter().eq(&old_rules) {
            self.view.has_had_rules = true;
            self.model.edit_rules(&self.view);
        }

        // A board fetches the report of a device when a setting first needs it.
        let needed: Vec<_> = self.view.settings.iter().flat_map(Setting::sources).collect();
        self.view.readings.retain(|source, _| source.board == self.at || needed.contains(source));
        for source in needed.into_iter().filter(|source| source.board != self.at) {
            self.view.readings.entry(source).or_insert(Reading::Fetching);
        }

        // A new wire needs its input's count of presses, so it always waits for a snapshot.
        for setting in &self.view.settings {
            if let Setting::Rule(rule) = setting
                && matches!(rule.kind, Kind::Follow | Kind::Hold)
                && !old_rules.contains(rule)
                && let Some(source) = rule.trigger.source().filter(|source| source.board != self.at)
            {
                self.view.readings.insert(source, Reading::Fetching);
            }
        }
    }

    pub(super) fn synced(&mut self, rows: &[KeyRow]) {
        self.rows.clear();
        self.store_settings(rows);
        self.load_settings();
        self.view.has_synced = true;
        self.unsynced_since = None;

        for remote in &self.remotes {
            let is_needed = self.view.readings.contains_key(&remote.source);
            if is_needed && !rows.iter().any(|row| row.key == remote.key) {
                self.view.read(remote.source, Reading::Unknown);
            }
        }
        self.read_reports(rows, false);
    }

    /// Tells whether the board needs any of these changes. Skipping the others saves time.
    pub(crate) fn is_concerned(&self, rows: &[KeyRow]) -> bool {
        let board = format!("b{}", self.at);
        let is_read = |row: &KeyRow| {
            self.remotes.iter().any(|remote| {
                remote.key == row.key && self.view.readings.contains_key(&remote.source)
            })
        };
        rows.iter().any(|row| is_read(row) || is_relevant(&board, &row.key))
    }

    pub(super) fn keys_changed(&mut self, rows: &[KeyRow]) {
        let mut is_edited = false;
        for row in rows {
            if self.store_settings(std::slice::from_ref(row)) > 0 {
                self.load_settings();
                is_edited = true;
            }
        }

        // The first report of a newly needed device comes from the next snapshot.
        let is_fetching = |row: &KeyRow| {
            self.remotes.iter().any(|remote| {
                remote.key == row.key && self.view.reading(remote.source) == Reading::Fetching
            })
        };
        let rows: Vec<_> = rows.iter().filter(|row| !is_fetching(row)).cloned().collect();
        self.read_reports(&rows, is_edited);
    }

    /// A board may or may not act on the states in the middle of a batch, or on a press that ended
    /// between two reports. Such devices are ambiguous for one update.
    fn read_reports(&mut self, rows: &[KeyRow], mut is_ambiguous: bool) {
        let mut changes: Vec<(Source, Reading)> = Vec::new();
        for row in rows {
            let Some(remote) = self.remotes.iter_mut().find(|remote| remote.key == row.key) else {
                continue;
            };
            let Some(&old) = self.view.readings.get(&remote.source) else { continue };

            let report = Report::parse(&row.value).unwrap_or_default();
            let reading = match report.state.as_str() {
                _ if self.has_alarm => Reading::Unknown,
                _ if self.expired_leases.contains(&row.lease) => Reading::Ambiguous,
                "on" => Reading::Level(true),
                "off" => Reading::Level(false),
                number => number.parse().map_or(Reading::Unknown, Reading::Number),
            };
            let has_hidden_press = match (old, reading) {
                (Reading::Level(was_on), Reading::Level(is_on)) => {
                    report.presses != remote.presses + u64::from(is_on && !was_on)
                }
                _ => reading == Reading::Ambiguous,
            };
            remote.lease = row.lease;
            remote.presses = report.presses;

            let has_new_certainty = if report.uncertain {
                self.view.uncertain.insert(remote.source)
            } else {
                self.view.uncertain.remove(&remote.source)
            };

            is_ambiguous |= has_hidden_press;
            if has_hidden_press || has_new_certainty || reading != old || !changes.is_empty() {
                changes.push((remote.source, reading));
            }
        }

        if is_ambiguous || changes.len() > 1 {
            for (source, _) in &changes {
                self.view.read(*source, Reading::Ambiguous);
            }
            self.update();
        }
        for (source, reading) in changes {
            self.view.read(source, reading);
        }
    }

    pub(super) fn lease_expired(&mut self, lease: LeaseId) {
        self.expired_leases.insert(lease);
        for remote in self.remotes.iter().filter(|remote| remote.lease == lease) {
            if self.view.readings.contains_key(&remote.source) {
                self.view.read(remote.source, Reading::Unknown);
            }
        }
    }

    pub(super) fn lose_remotes(&mut self) {
        let needed: Vec<_> = self.view.settings.iter().flat_map(Setting::sources).collect();
        for source in needed.into_iter().filter(|source| source.board != self.at) {
            self.view.read(source, Reading::Unknown);
        }
    }
}
