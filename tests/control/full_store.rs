//! The faults that stop a cluster from accepting writes although it has a quorum, and the last
//! phase of each run, which checks the devices during one long fault of this kind.

use std::time::Duration;

use solder_base::types::{Error, ReservePurpose};
use solder_control::device::{Action, IfUnknown, Level, Outcome, Report, UNKNOWN};

use super::board::{End, LEASE_TTL};
use super::world::{World, s};

/// When each fault ends.
#[derive(Default)]
pub(super) struct StoreFaults {
    /// A NOSPACE alarm: only writes from the reserve succeed.
    pub(super) quota_until: Duration,
    /// The reserve for ordinary reports is used up.
    reserve_until: Duration,
    /// A CORRUPT alarm: nothing is written, and expired leases keep their keys.
    pub(super) corrupt_until: Duration,
    /// The leader's WAL is full. That has the same effect, but raises no alarm.
    pub(super) wal_until: Duration,
}

impl World {
    pub(super) fn is_over_quota(&self) -> bool {
        self.now < self.faults.quota_until
    }

    pub(super) fn has_alarm(&self) -> bool {
        self.is_over_quota() || self.now < self.faults.corrupt_until
    }

    pub(super) fn rejects_all_writes(&self) -> bool {
        self.now < self.faults.corrupt_until.max(self.faults.wal_until)
    }

    /// Checks whether the store accepts a put or a new lease.
    pub(super) fn check_space(&self, reserve: Option<ReservePurpose>) -> Result<(), Error> {
        if self.now < self.faults.corrupt_until {
            return Err(Error::Corrupt);
        }

        let has_reserve = match reserve {
            None => false,
            Some(ReservePurpose::Report) => self.now >= self.faults.reserve_until,
            Some(_) => true,
        };
        if self.rejects_all_writes() || self.is_over_quota() && !has_reserve {
            return Err(Error::NoSpace);
        }
        Ok(())
    }

    pub(super) fn probe_full_store(&mut self) {
        let end = self.now + 3 * LEASE_TTL;
        match self.rng.u8(..4) {
            0 => self.faults.corrupt_until = end,
            1 => self.faults.wal_until = end,
            2 => self.faults.quota_until = end,
            _ => {
                self.faults.quota_until = end;
                self.faults.reserve_until = end;
            }
        }
        self.trace(|| "the store stops accepting writes".to_owned());
        self.update_quorums();

        // A board that restarts now cannot get a lease.
        if self.rng.bool() {
            let at = self.rng.usize(..self.boards.len());
            self.end_process(at, End::Crash, s(1));
        }
        self.run_until(self.now + s(4));
        for at in 0..self.boards.len() {
            self.flip(at, "float");
        }

        self.run_until(self.now + LEASE_TTL * 3 / 2);
        self.check_pumps(true);
        if self.is_over_quota() {
            self.check_no_stale_keys();
            self.probe_safe_commands();
        }

        self.run_until(end);
        self.update_quorums();
        self.run_until(end + s(10));
        self.check_pumps(false);
        for at in 0..self.boards.len() {
            let report =
                Report::parse(self.store.text(&format!("devices/b{at}/float/info")).as_bytes());
            // A float that no other board reads may have used up its report budget.
            let is_current = |report: Report| {
                report.throttled || report.state == self.float_level(at).to_string()
            };
            if !report.is_some_and(is_current) {
                self.violate(format!(
                    "b{at}/float is not published, although there is space again"
                ));
            }
        }
    }

    fn float_level(&self, at: usize) -> Level {
        self.boards[at].inputs["float"].is_on.into()
    }

    /// While the store is full, a pump follows a float on its own board, and otherwise falls back.
    fn check_pumps(&mut self, is_full: bool) {
        for at in 0..self.boards.len() {
            let Some(pump) = self.boards[at].outputs.get("pump") else { continue };
            let link = pump.link.expect("a pump has a wire");
            let expected = match link.wire.if_unknown {
                _ if !is_full || link.from == at => {
                    self.float_level(link.from).is_on() != link.wire.inverts
                }
                Some(IfUnknown::On) => true,
                Some(IfUnknown::Off) => false,
                _ => continue,
            };

            let level = pump.level;
            if level.is_on() != expected {
                let when =
                    if is_full { "while the store is full" } else { "after the store was full" };
                self.violate(format!("b{at}/pump is {level} {when}"));
            }
            if is_full && link.from != at {
                self.count("fallbacks in a full store");
            }
        }
    }

    /// Boards of older versions ignore alarms, and trust whatever the keys say.
    fn check_no_stale_keys(&mut self) {
        for at in 0..self.boards.len() {
            let shown = self.store.text(&format!("devices/b{at}/float"));
            if !shown.is_empty() && shown != UNKNOWN {
                self.violate(format!("b{at}/float is shown as {shown} while the store is full"));
            }
        }
    }

    /// Switches each heater off from another board.
    fn probe_safe_commands(&mut self) {
        let first = self.commands.len();
        for at in 0..self.boards.len() {
            if self.boards[at].outputs.contains_key("heater") {
                let from = (at + 1) % self.boards.len();
                self.command(from, at, "heater", Action::Level(Level::OFF), false);
            }
        }

        self.run_until(self.now + s(4));
        for id in first..self.commands.len() {
            let command = &self.commands[id];
            let is_off = self.boards[command.board].outputs["heater"].level == Level::OFF;
            if !is_off || !matches!(command.answer, Some((_, Outcome::Done))) {
                self.violate(format!("command {id} has not succeeded while the store is full"));
            }
            self.count("safe commands in a full store");
        }
    }
}
