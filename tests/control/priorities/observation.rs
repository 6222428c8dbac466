//! Passes the simulator's events and the passing of time to the model of the `priorities` tests.
//!
//! Those tests run the real device controllers of two boards in a fault simulator (`World`). An
//! independent model predicts the level of one output per board, the *boiler*. Each board's
//! `Observer` holds the model and its input, the *view*. Whenever the simulator delivers something
//! to a controller, it records the same thing in that board's view. Other tests use the simulator
//! without a model, and these methods then do nothing.
//!
//! Where the level depends on timing that the model does not reproduce, the model answers `Maybe`,
//! which allows both levels. Much of this file decides when that applies:
//!
//! - The view has a `Reading` for each device that the boiler's rules read. It is `Unread` until
//!   the process first reads the device, `Unknown` if the board knows that it has no value, and
//!   `Ambiguous` if the model cannot tell which value the board has.
//! - Commands can be delayed or lost, so the model may not know which command the controller has
//!   executed last. `overrides.candidates` lists each command that may be the last one. The model
//!   requires a level only if all candidates lead to that level.
//! - Some boilers share an *interlock* with the output `RIVAL`: only one of the two may be on.
//!
//! A board's remaining output, `MODE_OUTPUT`, is switched only by commands, and rules can read it.

use std::time::Duration;

use solder_base::types::LeaseId;
use solder_control::device::controller::SavedState;
use solder_control::device::{KeyRow, Level, Outcome};

use super::compare::ON_DELAY_MAX;
use super::logic::{Maybe, No};
use super::settings::{BOILER, MODE_OUTPUT, RIVAL, SENSOR, Source};
use super::view::Reading;
use crate::sim::board::SENSOR_INTERVAL;
use crate::sim::clients::CommandId;
use crate::sim::cluster::REQUEST_TIMEOUT;
use crate::sim::process::LEASE_TTL;
use crate::sim::{BoardId, World};
use crate::time::secs;

/// After this time without a quorum, the devices of other boards are unknown.
const REMOTES_UNKNOWN_AFTER: Duration = secs(10);
/// A healthy sensor delivers its next value within this time: `SENSOR_INTERVAL` (4 s) plus a
/// simulated read of up to 0.8 s, rounded up.
const READING_GAP_MAX: Duration = secs(5);

/// Something that happens to a board.
pub(crate) enum Observation<'a> {
    /// The process has started, with these keys in its replica of the store.
    Started(&'a [KeyRow]),
    /// The board has gained (`true`) or lost its quorum.
    Quorum(bool),
    /// A NOSPACE or CORRUPT alarm has begun (`true`) or ended. The store rejects ordinary writes
    /// during an alarm, so the published states of the other board may be out of date.
    Alarm(bool),
    /// The controller has requested a snapshot of its keys.
    Syncing,
    Synced(&'a [KeyRow]),
    KeysChanged(&'a [KeyRow]),
    LeaseExpired(LeaseId),
    /// An input, and whether it is now on.
    Input(&'static str, bool),
    /// The sensor's value, or `None` if it has failed.
    Measured(Option<u8>),
    ClockJumped,
    Driven {
        name: &'static str,
        level: Level,
        is_ok: bool,
    },
    CommandSent(CommandId),
    CommandFinished(CommandId, &'a Outcome),
}

impl World {
    pub(crate) fn observe(&mut self, board_id: BoardId, observation: Observation<'_>) {
        if !self.has_model() {
            return;
        }
        self.update_view_time(board_id);
        let is_serving = self.is_serving(board_id);
        let now = self.now;
        let observer = &mut self.observers[board_id];

        match observation {
            Observation::Started(rows) => self.observe_start(board_id, rows),
            Observation::Quorum(has_quorum) => observer.set_quorum(has_quorum),
            Observation::Alarm(has_alarm) => observer.set_alarm(has_alarm),
            Observation::Syncing => {
                observer.syncing_since.get_or_insert(now);
            }
            // `is_serving` is false once the board has been told to stop. The view then keeps its
            // settings, and any doubt about them that a restart has left (`is_limit_in_doubt`).
            Observation::Synced(_) | Observation::KeysChanged(_) if !is_serving => {}
            Observation::Synced(rows) => observer.synced(rows),
            Observation::KeysChanged(rows) => observer.keys_changed(rows),
            Observation::LeaseExpired(lease) => observer.lease_expired(lease),
            Observation::Input(name, is_on) => {
                observer.set_local_reading(name, Reading::Level(is_on))
            }
            Observation::Measured(value) => {
                observer.set_local_reading(SENSOR, Reading::of_sensor(value));
                observer.measured_at = now;
            }
            Observation::ClockJumped => observer.clock_jumped(),
            Observation::Driven { name, level, is_ok } => {
                self.observe_drive(board_id, name, level, is_ok);
            }
            Observation::CommandSent(id) => self.observe_command(board_id, id),
            Observation::CommandFinished(id, outcome) => {
                // "Done" removes the candidates that this command supersedes. A failure removes
                // the command itself. An unknown outcome changes nothing.
                observer.model.overrides.finish(now, id, outcome);
            }
        }
    }

    fn observe_start(&mut self, board_id: BoardId, rows: &[KeyRow]) {
        let board = &self.boards[board_id];
        let observer = &mut self.observers[board_id];
        observer.restart(board, rows);

        let saved_key = format!("devices/b{board_id}/{BOILER}/saved");
        if let Some(row) = rows.iter().find(|row| row.key[..] == *saved_key.as_bytes()) {
            let saved: SavedState = serde_json::from_slice(&row.value).unwrap();
            let is_stale = row.rev < self.store.rows[&row.key].rev;
            // The key `saved` holds the level to restore at a start. The board's replica may still
            // have an "on" that the cluster has replaced. The board cannot know that before its
            // first snapshot, so until then this flag lets the boiler be on against its rules.
            observer.view.has_stale_on = is_stale && saved.level().is_on();
        }

        // `set_local_reading` records a changed input as an *edge*, which the model treats as a
        // possible button press. The levels at a start are not presses, so clear those edges again.
        for (name, input) in &board.inputs {
            observer.set_local_reading(name, Reading::Level(input.is_on));
        }
        observer.view.clear_edges();
    }

    /// Records the result of a driver call. Until `interlocked_until`, the rival may be keeping the
    /// boiler off. `update_view_drivers` explains that deadline.
    fn observe_drive(&mut self, board_id: BoardId, name: &'static str, level: Level, is_ok: bool) {
        let observer = &mut self.observers[board_id];
        if is_ok {
            observer.failing_outputs.remove(name);
        } else {
            observer.failing_outputs.insert(name);
        }

        match name {
            // The view records when the boiler went on or off. `safety` is the boiler's config,
            // from which the view computes whether a pause must follow its maximum on time.
            BOILER => observer.view.drive_finished(&observer.model.safety, level, is_ok),
            MODE_OUTPUT if is_ok => observer.set_local_reading(name, Reading::Level(level.is_on())),
            // A failed driver call may or may not have switched the output.
            MODE_OUTPUT => observer.set_local_reading(name, Reading::Ambiguous),
            RIVAL => observer.interlocked_until = self.now + ON_DELAY_MAX,
            _ => unreachable!("unknown output {name}"),
        }
    }

    fn observe_command(&mut self, board_id: BoardId, id: CommandId) {
        let command = &self.commands[id];
        let observer = &mut self.observers[board_id];
        match command.output {
            BOILER => {
                // A plain `on` or `off` overrides the rules only if they want the other level. So
                // the new candidate needs to know what the rules want now.
                let rules_level = observer.model.rules_level();
                observer.model.overrides.add(self.now, Some(id), command.action, rules_level);
            }
            RIVAL => observer.interlocked_until = self.now + ON_DELAY_MAX,
            _ => {}
        }
    }

    /// Applies the passing of time to a running board's view, and then updates its model.
    pub(crate) fn update_model(&mut self, board_id: BoardId) {
        if !self.has_model() || self.boards[board_id].process.is_none() {
            return;
        }
        self.update_view_time(board_id);
        self.expire_readings(board_id);
        self.update_view_drivers(board_id);
        self.observers[board_id].update_model();
        self.settle_old_commands(board_id);
    }

    fn update_view_time(&mut self, board_id: BoardId) {
        let view = &mut self.observers[board_id].view;
        view.now = self.now;

        // Schedules read `view.clock`, the seconds since noon. The controller gets its start time
        // in whole milliseconds, and adds its uptime. Rounding `self.now` as a whole could give one
        // millisecond more, so the model would see a schedule change before the controller does.
        let Some(process) = &self.boards[board_id].process else { return };
        let now_ms = process.started_at.as_millis() + (self.now - process.started_at).as_millis();
        // The offset is the clock's value at time zero, or `None` if the clock is not trusted.
        view.clock = match self.clock_offset_s {
            Some(offset_s) => Reading::Number(offset_s + now_ms as i64 / 1000),
            None => Reading::Unknown,
        };
    }

    fn expire_readings(&mut self, board_id: BoardId) {
        let now = self.now;
        let no_quorum_since = self.boards[board_id].running_process().no_quorum_since;
        let observer = &mut self.observers[board_id];

        // Remote devices become unknown without a quorum, and also once a sync has taken so long
        // that their board's lease may have expired unnoticed.
        if no_quorum_since.is_some_and(|since| now >= since + REMOTES_UNKNOWN_AFTER)
            || observer.syncing_since.is_some_and(|since| now >= since + LEASE_TTL)
        {
            observer.forget_remote_readings();
        }

        // The controller discards a sensor's value after three intervals without a successful read
        // (`STALE_INTERVALS` in the product). The model does not reproduce the exact moment, so the
        // value is `Ambiguous` from when a read is overdue until it has surely expired. A sensor
        // that has never been read has no value to doubt.
        let reading = observer.view.reading(Source { board: board_id, name: SENSOR });
        if now > observer.measured_at + 3 * SENSOR_INTERVAL {
            observer.set_local_reading(SENSOR, Reading::Unknown);
        } else if now >= observer.measured_at + READING_GAP_MAX && reading != Reading::Unread {
            observer.set_local_reading(SENSOR, Reading::Ambiguous);
        }
    }

    fn update_view_drivers(&mut self, board_id: BoardId) {
        let now = self.now;
        let outputs = &self.boards[board_id].outputs;
        let observer = &mut self.observers[board_id];

        // A threshold rule can keep the boiler at its level for a minimum time after each change.
        // So `rules.rs` answers `Maybe` for such a rule until `MINIMUM_TIME` after `driven_at`.
        // While the driver is running or failing, the change may still be ahead, so `driven_at`
        // keeps moving. `finished_call` is the level of the last call, or `None` while a call is
        // running or before the first call.
        let is_boiler_idle = outputs[BOILER].finished_call().is_some();
        if !is_boiler_idle || observer.failing_outputs.contains(BOILER) {
            observer.view.driven_at = now;
        }

        // The interlock may keep the boiler off until `interlocked_until`. Each update pushes that
        // deadline ahead while either of these holds:
        //
        // - The rival may be on. A failed "off" may leave it on, so its last call must also have
        //   succeeded. A failure of any other output counts too, which only makes the model more
        //   lenient.
        // - The deadline has not passed, and the boiler's driver is busy, for example with the
        //   "off" that made way for the rival. Calls to one driver never overlap, so the next "on"
        //   must wait for that call.
        //
        // Each command for the rival and each result of its driver also restarts the deadline.
        //
        // `ON_DELAY_MAX` (1 s) is the usual allowance for a late "on". It also covers the
        // interlock's pause of 300 ms between one output going off and the other going on.
        let Some(rival) = outputs.get(RIVAL) else { return };
        let is_rival_off =
            rival.finished_call() == Some(Level::OFF) && observer.failing_outputs.is_empty();
        if !is_rival_off || (!is_boiler_idle && now < observer.interlocked_until) {
            observer.interlocked_until = now + ON_DELAY_MAX;
        }
        // Never `Yes`: the model does not predict which of the two outputs wins. The simulator
        // checks separately that they are never on together.
        observer.view.is_interlocked = if now < observer.interlocked_until { Maybe } else { No };
    }

    /// Puts a bound on when the controller can have executed each old command.
    ///
    /// A successful command removes a candidate only if that candidate had *settled* before the
    /// command was sent: it had already been executed, or never would be. A command normally
    /// settles when its client is told "done". After a timeout, or if the client does not wait,
    /// that never happens, and the command would remain a candidate forever. So this settles a
    /// command once it has had enough time without any fault.
    fn settle_old_commands(&mut self, board_id: BoardId) {
        for candidate in &mut self.observers[board_id].model.overrides.candidates {
            // A candidate without an ID is a button press or the initial state. No client has sent
            // it, so it was settled from the start.
            let Some(id) = candidate.id else { continue };
            // `any_until` is the end of the latest fault. Two timeouts leave room for the two
            // requests that a remote command can need. The client writes the command to a key. The
            // board then *claims* it by rewriting that key, so that the client cannot withdraw it.
            let healthy_since = self.commands[id].sent_at.max(self.faults.any_until);
            if self.now > healthy_since + 2 * REQUEST_TIMEOUT {
                candidate.settled_at.get_or_insert(self.now);
            }
        }
    }
}
