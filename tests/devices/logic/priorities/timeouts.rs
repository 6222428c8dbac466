//! Applies the passing of time to the model that predicts one output of each board, the *boiler*.
//!
//! The simulator (`World`) keeps an `Observer` per board. Its *view* is what the board knows, and
//! is the model's input. Some of that knowledge changes without any event: the clock advances,
//! readings expire, and a delayed command can no longer arrive. Where the model does not reproduce
//! the controller's exact timing, it uses `Maybe` or `Ambiguous`, which allow either outcome.

use std::time::Duration;

use solder_device_logic::Level;

use super::compare::SWITCH_ON_DELAY_MAX;
use super::logic::{Maybe, No};
use super::observer::Observer;
use super::settings::{BOILER, INTERLOCK_PARTNER, SENSOR, Source, other_board};
use super::view::Reading;
use crate::sim::board::SENSOR_INTERVAL;
use crate::sim::cluster::REQUEST_TIMEOUT;
use crate::sim::process::LEASE_TTL;
use crate::sim::{BoardId, World};
use crate::time::secs;

/// After this time without a quorum, the unread devices of other boards are unknown.
const REMOTES_UNKNOWN_AFTER: Duration = secs(10);
/// A healthy sensor delivers its next value within this time: `SENSOR_INTERVAL` (4 s) plus a
/// simulated read of up to 0.8 s, rounded up.
const SENSOR_OVERDUE_AFTER: Duration = secs(5);
/// The controller discards a sensor's value after this many intervals without a successful read.
const SENSOR_STALE_INTERVALS: u32 = 3;
/// A remote command needs two requests: its client writes it, and the output's board claims it.
const REQUESTS_PER_COMMAND: u32 = 2;

impl World {
    /// Brings a running board's view up to the current time, and then updates its model.
    pub(crate) fn update_model(&mut self, board_id: BoardId) {
        if !self.has_model() || self.boards[board_id].process.is_none() {
            return;
        }

        self.update_view_time(board_id);
        self.expire_remote_readings(board_id);
        self.expire_sensor_reading(board_id);
        self.observers[board_id].expire_probe();
        self.update_driver_busy_time(board_id);
        self.update_interlock(board_id);

        self.observers[board_id].update_model();
        self.settle_old_commands(board_id);
    }

    pub(crate) fn update_view_time(&mut self, board_id: BoardId) {
        let view = &mut self.observers[board_id].view;
        view.now = self.now;
        let Some(process) = &self.boards[board_id].process else { return };

        // Round the two parts separately, as the controller does. Otherwise the model could be a
        // millisecond ahead, and see a schedule change first.
        let uptime = self.now - process.started_at;
        let now_ms = process.started_at.as_millis() + uptime.as_millis();
        view.clock = match self.clock_offset_s {
            Some(offset_s) => Reading::Number(offset_s + now_ms as i64 / 1000),
            // The wall clock is not trusted.
            None => Reading::Unknown,
        };
    }

    fn expire_remote_readings(&mut self, board_id: BoardId) {
        let no_quorum_since = self.boards[board_id].running_process().no_quorum_since;
        let uptime = self.now - self.boards[board_id].running_process().started_at;
        let probe_expires_at = self.observers[other_board(board_id)].probe_expires_at();
        let observer = &mut self.observers[board_id];

        let is_cut_off =
            no_quorum_since.is_some_and(|since| self.now >= since + REMOTES_UNKNOWN_AFTER);
        if is_cut_off || uptime >= LEASE_TTL {
            observer.give_up_on_unread_remotes();
        }
        observer.find_unconfirmed_readings();
        observer.expire_remote_probe(probe_expires_at);
    }

    /// A sensor's value is ambiguous from when a read is overdue until it has surely expired.
    fn expire_sensor_reading(&mut self, board_id: BoardId) {
        let observer = &mut self.observers[board_id];
        let overdue_at = observer.sensor_read_at + SENSOR_OVERDUE_AFTER;
        let expires_at = observer.sensor_read_at + SENSOR_STALE_INTERVALS * SENSOR_INTERVAL;
        let reading = observer.view.reading(Source { board: board_id, name: SENSOR });

        if self.now > expires_at {
            observer.set_local_reading(SENSOR, Reading::Unknown);
        } else if self.now >= overdue_at && reading != Reading::Unread {
            observer.set_local_reading(SENSOR, Reading::Ambiguous);
        }
    }

    /// A minimum on or off time counts from the boiler's last switch. While its driver is
    /// busy or failing, that switch may still be ahead.
    fn update_driver_busy_time(&mut self, board_id: BoardId) {
        let is_busy = self.is_boiler_driver_busy(board_id);
        let observer = &mut self.observers[board_id];
        if is_busy || observer.failing_outputs.contains(BOILER) {
            observer.view.driver_busy_at = self.now;
        }
    }

    /// A driver also counts as busy until it has finished the first call of the process.
    fn is_boiler_driver_busy(&self, board_id: BoardId) -> bool {
        self.boards[board_id].outputs[BOILER].level_of_finished_call().is_none()
    }

    /// Some boilers have an *interlock* with a partner output: only one of the two may be on. Unless
    /// a command decides which, the model lets the boiler be off while the partner may be on or
    /// want to be, and for a moment afterwards.
    fn update_interlock(&mut self, board_id: BoardId) {
        let Some(partner) = self.boards[board_id].outputs.get(INTERLOCK_PARTNER) else { return };
        let is_boiler_busy = self.is_boiler_driver_busy(board_id);
        let observer = &mut self.observers[board_id];

        // A failed "off" may leave the partner on. For simplicity, a failure of any output counts.
        let is_partner_surely_off = partner.level_of_finished_call() == Some(Level::OFF)
            && observer.failing_outputs.is_empty();
        // The boiler's next "on" must wait for the "off" that made way for the partner.
        let is_boiler_still_yielding =
            is_boiler_busy && self.now < observer.may_be_interlocked_until;
        let may_want_on = observer.model.partner.may_want_on(&observer.view);
        if !is_partner_surely_off || may_want_on || is_boiler_still_yielding {
            observer.allow_interlock_delay();
        }
        observer.model.partner.is_surely_off = is_partner_surely_off;
        observer.model.partner.has_failure = !observer.failing_outputs.is_empty();

        let may_be_interlocked = self.now < observer.may_be_interlocked_until;
        observer.view.is_interlocked = if may_be_interlocked { Maybe } else { No };
    }

    /// A command is *settled* once it has either been executed or never will be. Its client
    /// normally learns that, but not after a timeout, or if it does not wait. Such a command
    /// settles here, once it has had enough time without any fault.
    fn settle_old_commands(&mut self, board_id: BoardId) {
        for command in &mut self.observers[board_id].model.commands.candidates {
            // Only the commands of clients have an ID. The others are never delayed.
            let Some(id) = command.id else { continue };

            let healthy_since = self.commands[id].sent_at.max(self.faults.last_fault_ends_at);
            if self.now > healthy_since + REQUESTS_PER_COMMAND * REQUEST_TIMEOUT {
                command.settled_at.get_or_insert(self.now);
            }
        }
    }
}

impl Observer {
    /// Lets the interlock keep the boiler off for another second. That covers the interlock's pause
    /// of 300 ms between one output going off and the other going on.
    pub(crate) fn allow_interlock_delay(&mut self) {
        self.may_be_interlocked_until = self.view.now + SWITCH_ON_DELAY_MAX;
    }
}
