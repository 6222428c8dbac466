//! The fourth phase of a run of the device simulator (`World`): the cluster has a quorum, but rejects
//! writes for a long time.
//!
//! Boards cannot publish their inputs then. So a pump whose float switch is on another board must
//! fall back to its wire's `if-unknown` level. If the store is only over its quota, its reserve
//! must still let a client switch a heater off. Afterwards, everything must return to normal.
//!
//! Every board has an input `float`, and some have the outputs `pump` and `heater`. A pump's *wire*
//! makes it follow the float switch of some board. The *reserve* is space beyond the quota, which
//! only device reports and "off" commands may use.

use std::time::Duration;

use solder_device_logic::{Action, IfUnknown, Level, Report, UNKNOWN};

use super::clients::Delivery;
use super::invariants::Invariant;
use super::process::{Exit, LEASE_TTL, SHORT_DOWNTIME};
use super::{BoardId, World};
use crate::time::secs;

impl World {
    pub(crate) fn run_full_store_phase(&mut self) {
        // A board's published states are attached to its lease, so the phase must outlast that
        // lease.
        let end = self.now + 3 * LEASE_TTL;
        self.reject_writes_until(end);

        // A board that restarts now cannot get a lease.
        if self.rng.bool() {
            let board_id = self.random_board();
            self.exit_process(board_id, Exit::Crash, SHORT_DOWNTIME);
        }
        self.run_for(secs(4));

        // Make the published levels wrong, and wait until the other boards must have noticed.
        for board_id in self.board_ids() {
            self.flip_input(board_id, "float");
        }
        self.run_for(LEASE_TTL * 3 / 2);
        for board_id in self.board_ids() {
            self.check_pump_in_full_store(board_id);
        }
        if self.is_over_quota() {
            self.check_no_float_is_published();
            self.check_heaters_can_be_switched_off();
        }

        self.run_until(end);
        // The fault has ended. Tell the controllers that the alarm has changed.
        self.notify_cluster_health();
        // This is long enough for the boards to retry their writes.
        self.run_for(secs(10));
        for board_id in self.board_ids() {
            self.check_recovery_from_full_store(board_id);
        }
    }

    /// Injects one of the faults that make the store reject writes.
    fn reject_writes_until(&mut self, end: Duration) {
        // Each field is the time at which a fault ends. In the last case, the store is over its
        // quota, and has also used up the reserve for device reports.
        match self.rng.u8(..4) {
            0 => self.faults.corrupt_until = end,
            1 => self.faults.full_wal_until = end,
            2 => self.faults.over_quota_until = end,
            _ => {
                self.faults.over_quota_until = end;
                self.faults.no_report_reserve_until = end;
            }
        }
        self.trace(|| "the store stops accepting writes".to_owned());
        self.notify_cluster_health();
    }

    fn check_pump_in_full_store(&mut self, board_id: BoardId) {
        let Some(pump) = self.boards[board_id].outputs.get("pump") else { return };
        let level = pump.level;
        let wire = pump.wire.expect("a pump has a wire");

        // A local wire does not need the store. A remote input is unknown by now, and without
        // `if-unknown` the pump keeps whichever level it had, so there is nothing to check.
        let must_be_on = if wire.input_board == board_id {
            self.wire_wants_on(wire)
        } else {
            let Some(fallback) = wire.config.if_unknown else { return };
            self.record_coverage("fallbacks in a full store");
            fallback == IfUnknown::On
        };
        if level.is_on() != must_be_on {
            self.report_violation(
                Invariant::SafeInFullStore,
                format!("b{board_id}/pump is {level}"),
            );
        }
    }

    /// Other clients may ignore alarms, and trust whatever level a key has.
    fn check_no_float_is_published(&mut self) {
        for board_id in self.board_ids() {
            let published = self.store.text(&format!("devices/b{board_id}/float"));
            if !published.is_empty() && published != UNKNOWN {
                let details = format!("b{board_id}/float is still published as {published}");
                self.report_violation(Invariant::SafeInFullStore, details);
            }
        }
    }

    /// Switches each heater off from another board.
    fn check_heaters_can_be_switched_off(&mut self) {
        let first_command = self.commands.len();
        for board_id in self.board_ids() {
            if self.boards[board_id].outputs.contains_key("heater") {
                let client_board = (board_id + 1) % self.boards.len();
                let off = Action::Level(Level::OFF);
                self.send_command(client_board, board_id, "heater", off, Delivery::AwaitOutcome);
            }
        }
        self.run_for(secs(4));

        for id in first_command..self.commands.len() {
            let command = &self.commands[id];
            let is_off = self.boards[command.output_board].outputs["heater"].level == Level::OFF;
            if !is_off || !command.has_succeeded() {
                let details = format!("command {id} has not switched the heater off");
                self.report_violation(Invariant::SafeInFullStore, details);
            }
            self.record_coverage("safe commands in a full store");
        }
    }

    fn check_recovery_from_full_store(&mut self, board_id: BoardId) {
        if let Some(pump) = self.boards[board_id].outputs.get("pump")
            && pump.level.is_on() != self.wire_wants_on(pump.wire.expect("a pump has a wire"))
        {
            let details = format!("b{board_id}/pump does not follow its float switch");
            self.report_violation(Invariant::RecoversFromFullStore, details);
        }

        // A board has a budget for writing reports. A float switch that no other board reads may
        // have used it up. Its report then says `throttled`, and may show an old level.
        let level = Level::from(self.boards[board_id].inputs["float"].is_on);
        let json = self.store.text(&format!("devices/b{board_id}/float/info"));
        let is_published = Report::parse(json.as_bytes())
            .is_some_and(|report| report.throttled || report.state == level.to_string());
        if !is_published {
            let details = format!("b{board_id}/float is not published as {level}");
            self.report_violation(Invariant::RecoversFromFullStore, details);
        }
    }
}
