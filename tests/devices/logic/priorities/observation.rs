//! Tells a model about each event that the simulator delivers to a board.
//!
//! The simulator (`World`) runs the real device controller of each board. In the `priorities`
//! tests, each board also has an `Observer`, whose model predicts the level of one output, the
//! *boiler*. The model must know as much as the controller, so this file copies each event into the
//! observer's *view* of the board. Nothing is checked here.

use std::time::Duration;

use solder_device_logic::controller::{ConfirmedReports, SavedState};
use solder_device_logic::{KeyRow, Level, Outcome};

use super::observer::Observer;
use super::settings::{BOILER, INTERLOCK_PARTNER, MANUAL_OUTPUT, SENSOR, Source};
use super::view::Reading;
use crate::sim::clients::{Command, CommandId};
use crate::sim::{BoardId, World};

/// Something that happens to a board.
pub(crate) enum Observation<'a> {
    /// The process has started, with these keys in its local store.
    Started(&'a [KeyRow]),
    QuorumChanged {
        has_quorum: bool,
    },
    /// A NOSPACE or CORRUPT alarm has begun or ended.
    AlarmChanged {
        has_alarm: bool,
    },
    SnapshotReceived(&'a [KeyRow]),
    KeysChanged(&'a [KeyRow]),
    /// The other board has responded to a check.
    ReportsConfirmed {
        sent_at: Duration,
        reports: &'a ConfirmedReports,
    },
    InputChanged {
        name: &'static str,
        is_on: bool,
    },
    /// The input has changed and changed back between two reads.
    InputBlipped(&'static str),
    /// The sensor's value, or `None` if the read has failed.
    SensorRead(Option<u8>),
    ClockJumped,
    /// An attempt to switch the output `name` to `level` has ended.
    DriverFinished {
        name: &'static str,
        level: Level,
        is_ok: bool,
    },
    CommandSent(CommandId),
    CommandFinished(CommandId, &'a Outcome),
}

impl World {
    /// Does nothing in tests that use the simulator without a model.
    pub(crate) fn notify_model(&mut self, board_id: BoardId, observation: Observation<'_>) {
        if !self.has_model() {
            return;
        }
        self.update_view_time(board_id);
        let ignores_keys = self.is_down_or_stopping(board_id);
        let observer = &mut self.observers[board_id];

        match observation {
            Observation::Started(rows) => self.record_start(board_id, rows),
            Observation::QuorumChanged { has_quorum } => observer.set_quorum(has_quorum),
            Observation::AlarmChanged { has_alarm } => observer.set_alarm(has_alarm),
            Observation::ClockJumped => observer.clock_jumped(),

            // A board keeps its settings once it has been told to stop.
            Observation::SnapshotReceived(_) | Observation::KeysChanged(_) if ignores_keys => {}
            Observation::SnapshotReceived(rows) => observer.snapshot_received(rows),
            Observation::KeysChanged(rows) => observer.keys_changed(rows),
            Observation::ReportsConfirmed { sent_at, reports } => {
                observer.reports_confirmed(sent_at, reports)
            }

            Observation::InputChanged { name, is_on } => {
                observer.set_local_reading(name, Reading::Level(is_on));
            }
            Observation::InputBlipped(name) => observer.input_blipped(name),
            Observation::SensorRead(value) => {
                observer.set_local_reading(SENSOR, Reading::of_sensor(value));
                observer.sensor_read_at = self.now;
            }
            Observation::DriverFinished { name, level, is_ok } => {
                observer.driver_finished(name, level, is_ok);
            }

            Observation::CommandSent(id) => observer.command_sent(id, &self.commands[id]),
            Observation::CommandFinished(id, outcome) => {
                observer.model.commands.finish(self.now, id, outcome);
                observer.model.partner.command_finished(self.now, id, outcome);
            }
        }
    }

    fn record_start(&mut self, board_id: BoardId, local_rows: &[KeyRow]) {
        let outdated = self.outdated_saved_state(board_id, local_rows);
        let has_saved_off = self.has_saved_plain_off(board_id, local_rows);
        let board = &self.boards[board_id];
        let observer = &mut self.observers[board_id];
        observer.restart(board, local_rows);
        observer.model.may_have_restored_off |= has_saved_off;
        observer.view.has_restored_outdated_on = outdated.is_some_and(|it| it.level().is_on());

        for (name, input) in &board.inputs {
            observer.set_local_reading(name, Reading::Level(input.is_on));
        }
        // The inputs' initial levels must not count as button presses.
        observer.view.clear_input_changes();
    }

    /// Returns whether a copy of the boiler's saved state has a plain "off" against its rules.
    fn has_saved_plain_off(&self, board_id: BoardId, local_rows: &[KeyRow]) -> bool {
        let key = format!("devices/b{board_id}/{BOILER}/saved");
        let rows = local_rows.iter().chain(self.store.rows.values());
        let in_keys = rows.filter(|row| row.key[..] == *key.as_bytes());
        let in_keys = in_keys.map(|row| serde_json::from_slice(&row.value).unwrap());

        let board = &self.boards[board_id];
        let files = [&board.volatile_file, &board.durable_file];
        let in_files = files.into_iter().filter_map(|file| file.get(BOILER).cloned());

        in_keys.chain(in_files).any(|saved: SavedState| {
            !saved.level().is_on() && saved.rules.is_some_and(|rules| rules.overridden)
        })
    }

    /// A board restores the boiler's key `saved` when it starts. Returns that key from its local
    /// store, if the cluster has a newer version of the key.
    fn outdated_saved_state(&self, board_id: BoardId, local_rows: &[KeyRow]) -> Option<SavedState> {
        let key = format!("devices/b{board_id}/{BOILER}/saved");
        let row = local_rows.iter().find(|row| row.key[..] == *key.as_bytes())?;

        let is_outdated = row.rev < self.store.rows[&row.key].rev;
        is_outdated.then(|| serde_json::from_slice(&row.value).unwrap())
    }
}

impl Observer {
    /// Only `for` and `within` must notice a blip, so the input is ambiguous for one update.
    fn input_blipped(&mut self, name: &'static str) {
        let source = Source { board: self.view.board_id, name };
        let reading = self.view.reading(source);

        self.view.blip = Some(source);
        self.view.set_reading(source, Reading::Ambiguous);
        self.update_model();
        self.view.set_reading(source, reading);
    }

    fn driver_finished(&mut self, output: &'static str, level: Level, is_ok: bool) {
        if is_ok {
            self.failing_outputs.remove(output);
        } else {
            self.failing_outputs.insert(output);
        }

        match output {
            BOILER => self.view.drive_finished(&self.model.safety, level, is_ok),
            // The boiler's rules can read this output, like an input. A failed call may or may not
            // have switched it, so the model cannot tell its level then.
            MANUAL_OUTPUT => {
                let reading =
                    if is_ok { Reading::Level(level.is_on()) } else { Reading::Ambiguous };
                self.set_local_reading(output, reading);
            }
            // The boiler and its partner may never be on together.
            INTERLOCK_PARTNER => self.allow_interlock_delay(),
            _ => unreachable!("unknown output {output}"),
        }
    }

    fn command_sent(&mut self, id: CommandId, command: &Command) {
        match command.output {
            BOILER => {
                // The effect of a command depends on whether it contradicts the boiler's rules.
                let rules_level = self.model.rules_level();
                self.model.commands.add_pending(self.view.now, id, command.action, rules_level);
                // The command may give the boiler a new `longest-on`.
                self.view.earlier_on_time.min = Duration::ZERO;
            }
            INTERLOCK_PARTNER => {
                self.model.partner.command_sent(self.view.now, id, command.action);
                self.allow_interlock_delay();
            }
            _ => {}
        }
    }
}
