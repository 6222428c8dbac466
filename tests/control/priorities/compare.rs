//! Passes the events of the simulation to the model, and compares the model with the hardware.

use std::time::Duration;

use solder_base::types::LeaseId;
use solder_control::device::controller::SavedState;
use solder_control::device::{KeyRow, Level, Outcome};

use super::logic::{Fact, Maybe, No, Yes};
use super::setup::{BOILER, MODE, RIVAL, SENSOR, Source};
use super::view::Reading;
use crate::board::{LEASE_TTL, SENSOR_INTERVAL};
use crate::world::{REQUEST_TIMEOUT, World, s};

/// The rate limit may delay "on" for this long. Nothing may delay "off".
const ON_DELAY_MAX: Duration = s(1);
/// After this time without a quorum, the devices of other boards are unknown.
const CUT_OFF_AFTER: Duration = s(10);
/// A healthy sensor delivers its next value within this time.
const READING_GAP_MAX: Duration = s(5);

/// Something that happens to a board.
pub(crate) enum Observation<'a> {
    Started(&'a [KeyRow]),
    Quorum(bool),
    Alarm(bool),
    Syncing,
    Synced(&'a [KeyRow]),
    KeysChanged(&'a [KeyRow]),
    LeaseExpired(LeaseId),
    Input(&'static str, bool),
    Measured(Option<u8>),
    ClockJumped,
    Driven { name: &'static str, level: Level, is_ok: bool },
    Commanded(usize),
    Answered(usize, &'a Outcome),
}

/// The seconds since noon, rounded as by a process that has run since `started`.
fn read_clock(offset_s: Option<i64>, started: Duration, now: Duration) -> Reading {
    let elapsed_ms = started.as_millis() + (now - started).as_millis();
    match offset_s {
        Some(offset_s) => Reading::Number(offset_s + elapsed_ms as i64 / 1000),
        None => Reading::Unknown,
    }
}

impl World {
    pub(crate) fn observe(&mut self, at: usize, observation: Observation<'_>) {
        let is_running = self.is_running(at);
        let now = self.now;
        let board = &self.boards[at];
        let Some(observer) = self.observers.get_mut(at) else { return };
        observer.view.now = now;
        if let Some(process) = &board.process {
            observer.view.clock = read_clock(self.clock_offset_s, process.started, now);
        }

        match observation {
            Observation::Started(rows) => {
                let saved_limit =
                    board.guard_file.get(BOILER).and_then(|guard| guard.limit.as_deref());
                observer.start(now, rows, saved_limit, board.last_end.is_none());

                let saved_key = format!("devices/b{at}/{BOILER}/saved");
                if let Some(row) = rows.iter().find(|row| row.key[..] == *saved_key.as_bytes()) {
                    let saved: SavedState = serde_json::from_slice(&row.value).expect("a state");
                    observer.view.has_outdated_on =
                        saved.level().is_on() && row.rev < self.store.rows[&row.key].rev;
                }

                for (name, input) in &board.inputs {
                    observer.read_local(name, Reading::Level(input.is_on));
                }
                observer.view.has_edge = false;
                observer.view.has_button_edge = false;
            }
            Observation::Quorum(has_quorum) => {
                observer.view.has_quorum = has_quorum;
                observer.view.quorum_changed_at = now;
            }
            Observation::Alarm(has_alarm) => {
                observer.has_alarm = has_alarm;
                if has_alarm && observer.view.has_synced {
                    observer.lose_remotes();
                }
            }
            Observation::Syncing => _ = observer.unsynced_since.get_or_insert(now),
            // A stopping board neither applies nor confirms new settings.
            Observation::Synced(_) | Observation::KeysChanged(_) if !is_running => {}
            Observation::Synced(rows) => observer.synced(rows),
            Observation::KeysChanged(rows) => observer.keys_changed(rows),
            Observation::LeaseExpired(lease) => observer.lease_expired(lease),
            Observation::Input(name, is_on) => observer.read_local(name, Reading::Level(is_on)),
            Observation::Measured(value) => {
                observer.read_local(
                    SENSOR,
                    value.map_or(Reading::Unknown, |value| Reading::Number(value.into())),
                );
                observer.measured_at = now;
            }
            Observation::ClockJumped => {
                observer.view.has_clock_jumped = true;
                observer.view.clock = Reading::Ambiguous;
                observer.update();
            }
            Observation::Driven { name, level, is_ok } => {
                if is_ok {
                    observer.failing.remove(name);
                } else {
                    observer.failing.insert(name);
                }
                match name {
                    BOILER => {
                        observer.view.drive_finished(&observer.model.safety, level.is_on(), is_ok)
                    }
                    MODE if is_ok => observer.read_local(MODE, Reading::Level(level.is_on())),
                    MODE => observer.read_local(MODE, Reading::Ambiguous),
                    _ => observer.contested_until = now + ON_DELAY_MAX,
                }
            }
            Observation::Commanded(id) => match self.commands[id].output {
                BOILER => {
                    let rules = observer.model.rules_level();
                    observer.model.overrides.add(now, Some(id), self.commands[id].action, rules);
                }
                RIVAL => observer.contested_until = now + ON_DELAY_MAX,
                _ => {}
            },
            Observation::Answered(id, outcome) => observer.model.overrides.answer(now, id, outcome),
        }
    }

    /// Applies the passing of time, and updates the model.
    pub(crate) fn update_model(&mut self, at: usize) {
        let now = self.now;
        let board = &self.boards[at];
        let Some(observer) = self.observers.get_mut(at) else { return };
        let Some(process) = &board.process else { return };

        observer.view.now = now;
        observer.view.clock = read_clock(self.clock_offset_s, process.started, now);

        if process.cut_off_since.is_some_and(|since| now >= since + CUT_OFF_AFTER)
            || observer.unsynced_since.is_some_and(|since| now >= since + LEASE_TTL)
        {
            observer.lose_remotes();
        }

        let is_unread =
            observer.view.reading(Source { board: at, name: SENSOR }) == Reading::Unread;
        if now > observer.measured_at + 3 * SENSOR_INTERVAL {
            observer.read_local(SENSOR, Reading::Unknown);
        } else if now >= observer.measured_at + READING_GAP_MAX && !is_unread {
            observer.read_local(SENSOR, Reading::Ambiguous);
        }

        let is_idle = matches!(board.outputs[BOILER].last_call, Some((_, false)));
        if !is_idle || observer.failing.contains(BOILER) {
            observer.view.driven_at = now;
        }
        if let Some(rival) = board.outputs.get(RIVAL) {
            let is_off =
                rival.last_call == Some((Level::OFF, false)) && observer.failing.is_empty();
            if !is_off || !is_idle && now < observer.contested_until {
                observer.contested_until = now + ON_DELAY_MAX;
            }
            observer.view.is_contested = if now < observer.contested_until { Maybe } else { No };
        }

        observer.update();

        // A command without a definite answer cannot start once the cluster has long been healthy.
        for candidate in &mut observer.model.overrides.candidates {
            let Some(command) = candidate.id.map(|id| &self.commands[id]) else { continue };
            if now > command.given_at.max(self.disturbed_until) + 2 * REQUEST_TIMEOUT {
                candidate.settled_at.get_or_insert(now);
            }
        }
    }

    /// Checks that the boiler is not switched on, even briefly, while the model wants it off.
    pub(crate) fn compare_drive(&mut self, at: usize, name: &str, level: Level) {
        let is_running = self.is_running(at);
        let Some(observer) = self.observers.get_mut(at).filter(|_| name == BOILER) else { return };
        if !level.is_on() {
            observer.view.is_switching_off |=
                observer.view.is_overdue(&observer.model.safety) == No;
            return;
        }

        let (expected, reason) = observer.model.level(&observer.view);
        observer.view.off_since = None;
        if expected == No && is_running {
            self.disagree(at, format!("is on against {reason}"));
        }
    }

    /// Compares the boiler with the model. Returns the level that was required, and the reason.
    pub(crate) fn compare_level(&mut self, at: usize) -> Option<(bool, &'static str)> {
        let is_running = self.is_running(at);
        let observer = self.observers.get_mut(at).filter(|_| is_running)?;
        let wrong_since = observer.wrong_since.take().unwrap_or(self.now);
        let (expected, reason) = observer.model.level(&observer.view);

        // A failing driver must have been told to switch off. If it stays off, its error says why.
        let output = &self.boards[at].outputs[BOILER];
        let is_failing = observer.failing.contains(BOILER);
        let is_on = match output.last_call {
            _ if expected == Maybe || expected == Yes && is_failing => return None,
            Some((_, true)) => return None,
            Some((level, false)) if is_failing => level.is_on(),
            _ => output.level.is_on(),
        };
        if Fact::from(is_on) == expected {
            return Some((is_on, reason));
        }

        observer.wrong_since = Some(wrong_since);
        if is_on && self.now > wrong_since {
            self.disagree(at, format!("is on against {reason}"));
        } else if self.now > wrong_since + ON_DELAY_MAX {
            self.check_explained(at, reason);
        }
        None
    }

    /// The boiler is off although the model wants it on, so its report must raise a condition.
    fn check_explained(&mut self, at: usize, reason: &str) {
        if !self.observers[at].model.may_block() {
            return self.disagree(at, format!("is off against {reason}"));
        }

        let process = self.boards[at].process.as_ref().expect("the process runs");
        let reports = process.controller.reports(self.now - process.started);
        if reports[BOILER].control.as_ref().is_some_and(|control| control.blocked.is_some()) {
            self.observers[at].wrong_since = None;
            self.count("explained blocks");
        } else {
            self.disagree(at, "stays off, and no condition says why".to_owned());
        }
    }

    pub(super) fn is_running(&self, at: usize) -> bool {
        self.boards[at].process.as_ref().is_some_and(|process| process.restart_after.is_none())
    }

    /// An output with a limit goes off at a stop, whatever its failsafe level.
    pub(crate) fn check_limit_at_stop(&mut self, at: usize) {
        let view = &self.observers[at].view;
        let is_on =
            self.boards[at].outputs[BOILER].last_call.is_some_and(|(level, _)| level.is_on());
        if is_on && view.limit().is_some() && !view.is_limit_in_doubt {
            self.disagree(at, "has a limit, but is on after a clean stop".to_owned());
        }
    }

    /// The model trusts what the board has received, so in the end that must be the truth.
    pub(super) fn check_view(&mut self, at: usize) {
        for (source, reading) in self.observers[at].view.readings.clone() {
            let board = &self.boards[source.board];
            let truth = match source.name {
                SENSOR => board
                    .temperature
                    .map_or(Reading::Unknown, |value| Reading::Number(value.into())),
                BOILER | MODE => continue,
                input => Reading::Level(board.inputs[input].is_on),
            };
            if reading != truth && reading != Reading::Ambiguous {
                self.disagree(at, format!("reads {source} as {reading:?}, but it is {truth:?}"));
            }
        }

        let limit = self.observers[at].view.limit().map(ToString::to_string);
        if self.boards[at].guard_file.get(BOILER).and_then(|guard| guard.limit.clone()) != limit {
            self.disagree(at, "has not saved its limit".to_owned());
        }
    }

    fn disagree(&mut self, at: usize, problem: String) {
        let observer = &self.observers[at];
        self.trace(|| format!("{:?}\n{:?}", observer.view, observer.model));
        self.violate(format!("b{at}/{BOILER} {problem}"));
    }
}
