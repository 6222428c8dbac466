//! The invariants. Time bounds exclude configured pauses and the run time of programs.
//!
//! 1. A timed output is never on past its deadline while the process runs, and a restart never
//!    extends the deadline.
//! 2. Interlocked outputs are never on together.
//! 3. Once faults stop, every wired output matches its input, unless a later command or a safety
//!    rule overrides it.
//! 4. A command that was reported as failed never takes effect afterwards. One that was reported as
//!    done is not lost.
//! 5. A pulse or toggle is applied at most once, and never at startup.
//! 6. With a quorum, a command or a press takes effect within a second, whatever other devices do.
//! 7. No value is shown as healthy once its board has failed to read it for three intervals.
//! 8. A failsafe holds while its board is cut off, also across a restart.
//! 9. A clean stop leaves guarded outputs safe, and a restart does not move the others.
//! 10. The state key is written once per change, and a meter stays within the report budget.
//! 11. While the store is full, other boards treat inputs as unknown, and can command the safe
//!     level.

use std::time::Duration;

use solder_base::types::{TxnOp, TxnRequest};
use solder_control::device::{
    Action, DeviceName, IfUnknown, KeyPart, Level, Outcome, Trigger, UNKNOWN,
};

use super::board::{Board, End, HOLD, Output, REPORT_BYTES_PER_DAY, SENSOR_INTERVAL};
use super::clients::Command;
use super::world::{World, ms, s};

/// The longest that a healthy program runs in the simulation.
const PROGRAM: Duration = ms(400);

fn has_failed(command: &Command) -> bool {
    matches!(command.answer, Some((_, Outcome::Failed(_) | Outcome::Late)))
}

impl World {
    pub(super) fn command_of(&self, level: Level) -> Option<usize> {
        (level != Level::OFF && level != Level::ON)
            .then(|| level.as_millionths() as usize / 100 - 1)
    }

    fn commands_for(&self, at: usize, name: &str) -> impl Iterator<Item = &Command> + Clone {
        self.commands.iter().filter(move |command| command.board == at && command.output == name)
    }

    pub(super) fn check_always(&mut self) {
        // The model has its own deadlines, which also cover wires that postpone a failsafe.
        if self.has_model() {
            return;
        }

        let outputs = self.boards.iter().enumerate().filter(|(_, board)| board.process.is_some());
        let mut outputs = outputs
            .flat_map(|(at, board)| board.outputs.iter().map(move |output| (at, board, output)));
        let overdue = outputs.find_map(|(at, board, (name, output))| {
            let (rule, _) =
                self.deadlines(at, board, output).find(|(_, deadline)| self.now > *deadline)?;
            Some(format!("b{at}/{name} is on past {rule}"))
        });
        overdue.into_iter().for_each(|text| self.violate(text));
        for at in 0..self.boards.len() {
            self.check_sensors(at);
        }
    }

    /// The times by which the controller must have told the driver to switch this output off.
    fn deadlines(
        &self,
        at: usize,
        board: &Board,
        output: &Output,
    ) -> impl Iterator<Item = (&'static str, Duration)> {
        let (Some((level, false)), Some(process)) =
            (output.last_call.filter(|(level, _)| level.is_on()), &board.process)
        else {
            return Vec::new().into_iter();
        };
        let timed = self.command_of(level).and_then(|id| match self.commands[id].action {
            Action::Timed(_, time) => Some(self.commands[id].confirmed_at? + time),
            _ => None,
        });
        let longest =
            output.rules.longest_on.or(output.rules.pulse).map(|longest| output.on_since + longest);
        let local_hold =
            output.link.filter(|link| link.from == at && link.wire.trigger == Trigger::Hold(HOLD));
        let hold = local_hold
            .map(|link| &board.inputs[link.input])
            .filter(|input| !input.is_on)
            .map(|input| input.changed_at + HOLD);
        let failsafe = output.rules.failsafe.zip(process.cut_off_since);
        let failsafe = failsafe
            .and_then(|(failsafe, since)| Some(since.max(output.commanded_at) + failsafe.after?));
        let all = [
            ("its deadline", timed),
            ("its longest time", longest),
            ("its hold time", hold),
            ("its failsafe", failsafe),
        ];
        all.into_iter()
            .filter_map(|(rule, deadline)| Some((rule, deadline?)))
            .collect::<Vec<_>>()
            .into_iter()
    }

    fn check_sensors(&mut self, at: usize) {
        let (board, now) = (&self.boards[at], self.now);
        let Some(process) = &board.process else { return };
        for (name, read_at) in &board.sensors {
            let age = now - process.started.max(*read_at);
            if *name == "freezer" && age > 2 * SENSOR_INTERVAL && process.restart_after.is_none() {
                return self
                    .violate(format!("b{at}/freezer is not read, because another sensor hangs"));
            }
            if age > 3 * SENSOR_INTERVAL
                && process.controller.reports(now - process.started)[*name].state != UNKNOWN
            {
                return self.violate(format!(
                    "b{at}/{name} is shown as healthy, but was last read {age:?} ago"
                ));
            }
        }
    }

    pub(super) fn check_interlock(&mut self, at: usize) {
        let members =
            self.boards[at].outputs.values().filter(|output| output.rules.interlock.is_some());
        if members.filter(|output| output.level.is_on()).count() > 1 {
            self.violate(format!("the interlocked outputs of b{at} are on together"));
        }
    }

    /// Called before the driver runs.
    pub(super) fn check_drive(&mut self, at: usize, name: &'static str, level: Level) {
        if let Some(id) = self.command_of(level) {
            self.commands[id].drives += 1;
            if has_failed(&self.commands[id]) {
                self.violate(format!("command {id} takes effect after it was reported as failed"));
            }
        }
        let (board, output) = (&self.boards[at], &self.boards[at].outputs[name]);
        let process = board.process.as_ref().expect("the process runs");
        let is_first = output.last_call.is_none();
        let is_local = self
            .commands_for(at, name)
            .any(|command| command.from == at && command.given_at >= process.started);
        let switches = output.switches
            + u64::from(
                output
                    .last_call
                    .is_some_and(|(last, _)| last != level && (level.is_on() || name == "bulb")),
            );
        let presses = output
            .link
            .and_then(|link| self.boards[link.from].inputs.get(link.input))
            .map_or(0, |input| input.presses);
        let violation = match name {
            _ if level.is_on()
                && is_first
                && ["valve", "up", "down", "door", "gate"].contains(&name) =>
            {
                "is switched on at startup"
            }
            _ if output.last_call.is_some_and(|(_, is_running)| is_running) => {
                "is driven twice at once"
            }
            "heater" if level.is_on() && !process.has_had_quorum && !is_local => {
                "leaves its failsafe level after a restart"
            }
            "door"
                if switches
                    > self.commands_for(at, name).filter(|command| !has_failed(command)).count()
                        as u64
                        + self.failed_pulses(at) =>
            {
                "pulses more often than it was commanded"
            }
            "gate" if switches > presses => "pulses more often than its button was pressed",
            // After a power cut, the board may start with an old level and correct it.
            "bulb" if switches > presses + board.run / 2 + output.retirements.len() as u64 => {
                "toggles more often than its button was pressed"
            }
            "lamp"
                if is_first
                    && board.last_end == Some(End::Stop)
                    && level != output.level
                    && self.is_steady(at, name) =>
            {
                "changes its level in a restart"
            }
            _ => "",
        };
        if !violation.is_empty() {
            self.violate(format!("b{at}/{name} {violation}"));
        }
        if level.is_on() && self.boards[at].outputs[name].rules.pulse.is_some() {
            self.count("pulses");
        }
        self.boards[at].outputs.get_mut(name).expect("an output").switches = switches;
    }

    /// Pulse commands that failed because the driver failed. They have used their one call.
    fn failed_pulses(&self, at: usize) -> u64 {
        let is_broken = |command: &&Command| matches!(&command.answer, Some((_, Outcome::Failed(error))) if error.to_string() == "it is broken");
        self.commands_for(at, "door").filter(is_broken).count() as u64
    }

    /// Tells whether every command for this output has succeeded, so that its level is not in
    /// doubt.
    fn is_steady(&self, at: usize, name: &str) -> bool {
        self.boards[at].broken_until.is_zero()
            && self
                .commands_for(at, name)
                .all(|command| matches!(command.answer, Some((_, Outcome::Done))))
    }

    pub(super) fn drive_finished(
        &mut self,
        at: usize,
        name: &'static str,
        level: Level,
        is_ok: bool,
    ) {
        if let Some(id) = self.command_of(level).filter(|_| is_ok) {
            self.commands[id].confirmed_at.get_or_insert(self.now);
        }
        // The time of `longest-on` runs from the end of the first call for "on" until "off" has
        // succeeded.
        let output = self.boards[at].outputs.get_mut(name).expect("an output");
        output.has_worked |= is_ok;
        if level.is_on() {
            output.on_since = output.on_since.min(self.now);
        } else if is_ok {
            output.on_since = Duration::MAX / 2;
        }
    }

    pub(super) fn check_answer(&mut self, id: usize, answer: &Outcome) {
        let command = &self.commands[id];
        if *answer == Outcome::Done
            && self.command_of(command.action.level()).is_some()
            && command.confirmed_at.is_none()
        {
            self.violate(format!(
                "command {id} was reported as done, but the hardware never had its level"
            ));
        }
    }

    pub(super) fn check_stopped(&mut self, at: usize) {
        if self.has_model() {
            return self.check_limit_at_stop(at);
        }

        let is_timed = |level| {
            self.command_of(level)
                .is_some_and(|id| matches!(self.commands[id].action, Action::Timed(..)))
        };
        let left_on = self.boards[at].outputs.iter().find(|(name, output)| {
            let level = output.last_call.map_or(Level::OFF, |(level, _)| level);
            let is_timed =
                is_timed(level) && output.level == level && self.boards[at].broken_until.is_zero();
            level.is_on() && (output.rules.needs_supervision() || **name == "light" || is_timed)
        });
        if let Some((name, _)) = left_on {
            self.violate(format!("b{at}/{name} is still on after a clean stop"));
        }
    }

    /// Called before a transaction is applied.
    pub(super) fn check_write(&mut self, request: &TxnRequest) {
        let revision = |key| {
            self.store
                .rows
                .get(key)
                .map_or(0, |row: &solder_control::device::KeyRow| row.rev.main.0)
        };
        let nested = request
            .success
            .iter()
            .filter_map(|op| if let TxnOp::Txn(txn) = op { Some(txn) } else { None });
        let applied = nested.filter(|txn| {
            txn.compare[0].value
                == solder_base::types::CompareValue::Mod(solder_base::types::Revision(revision(
                    &txn.compare[0].range.key,
                )))
        });
        let repeated = applied.flat_map(|txn| &txn.success).find_map(|op| {
            let TxnOp::Put(put) = op else { return None };
            let (device, _) =
                DeviceName::from_key(&put.key).filter(|(_, part)| *part == KeyPart::State)?;
            self.store
                .rows
                .get(&put.key)
                .is_some_and(|row| row.value == put.value && row.lease == put.lease)
                .then_some(device)
        });
        if let Some(device) = repeated {
            self.violate(format!("the state of {device} is written again without a change"));
        }
    }

    /// Called when the faults have ended long ago.
    pub(super) fn check_at_rest(&mut self) {
        for at in 0..self.boards.len() {
            for name in self.boards[at].outputs.keys().copied().collect::<Vec<_>>() {
                let level = self.boards[at].outputs[name].level;
                if !self.may_rest_at(at, name, level) {
                    self.violate(format!("b{at}/{name} is {level} after all faults have ended"));
                }
                let shown = self.store.text(&format!("devices/b{at}/{name}"));
                if shown != level.to_string() && self.boards[at].broken_until.is_zero() {
                    self.violate(format!("b{at}/{name} is {level}, but its key says {shown:?}"));
                }
            }
            self.check_wear(at);
        }
    }

    fn may_rest_at(&self, at: usize, name: &str, level: Level) -> bool {
        let (output, commands) = (&self.boards[at].outputs[name], self.commands_for(at, name));
        let followed =
            output.link.filter(|link| link.wire.trigger == Trigger::Follow).map(|link| {
                let input = self.boards[link.from].inputs.get(link.input);
                input.map_or(link.wire.if_unknown == Some(IfUnknown::On), |input| {
                    input.is_on != link.wire.inverts
                })
            });
        match name {
            "valve" | "door" | "gate" | "light" => level == Level::OFF,
            "pump" | "chime" if commands.clone().next().is_none() => {
                Some(level.is_on()) == followed
            }
            "up" => level != Level::ON || followed == Some(true),
            // A program that has failed may have left any level.
            "lamp" | "heater" if !output.is_program || self.boards[at].broken_until.is_zero() => {
                let done = commands
                    .clone()
                    .filter(|command| matches!(command.answer, Some((_, Outcome::Done))));
                let last_done = done.map(|command| command.given_at).max();
                let is_superseded = |command: &Command| matches!(command.answer, Some((at, Outcome::Done)) if Some(at) < last_done);
                let mut candidates = commands.filter(|command| !is_superseded(command));
                let was_retired_since = output.retirements.last().copied() > last_done;
                level == Level::OFF && (last_done.is_none() || was_retired_since)
                    || candidates.any(|command| match command.action {
                        // A timed command that fails just before a crash leaves the output off.
                        Action::Timed(..) => level == Level::OFF,
                        action => action.level() == level && !has_failed(command),
                    })
            }
            _ => true,
        }
    }

    fn check_wear(&mut self, at: usize) {
        let is_wired = self.boards.iter().enumerate().any(|(other, board)| {
            other != at
                && board.wires().iter().any(|(_, link)| link.from == at && link.input == "meter")
        });
        let key = format!("devices/b{at}/meter/info");
        let reports = self
            .store
            .history
            .iter()
            .flatten()
            .filter(|row| row.key[..] == *key.as_bytes() && !row.tombstone);
        let (count, is_throttled) = reports.fold((0, false), |(count, is_throttled), row| {
            (count + 1, is_throttled || row.value.windows(9).any(|window| window == b"throttled"))
        });
        // Each process has its own burst, of which one device gets half. Reports that share a block
        // share its cost.
        let allowed = self.boards[at].run.div_ceil(2) * (REPORT_BYTES_PER_DAY / 8 / 4096 * 2 + 10);
        if !is_wired && count > allowed {
            self.violate(format!(
                "b{at}/meter was reported {count} times, but the budget allows {allowed}"
            ));
        }
        if is_throttled {
            self.count("throttled devices");
        }
    }

    /// Commands each output and presses each button once, while all meters are pulsing.
    pub(super) fn probe(&mut self) {
        let boards = self.boards.len();
        for at in (0..boards)
            .filter(|at| self.boards[*at].inputs.contains_key("meter"))
            .collect::<Vec<_>>()
        {
            self.pulse_meter(at, Duration::ZERO, 35);
        }
        self.run_until(self.now + s(2));
        let before: Vec<_> = self
            .boards
            .iter()
            .map(|board| board.outputs.get("bulb").map(|bulb| bulb.level))
            .collect();
        let first = self.commands.len();
        for at in 0..boards {
            self.press(at, "button");
            self.flip(at, "float");
            for name in ["lamp", "heater"]
                .into_iter()
                .filter(|name| self.boards[at].outputs.contains_key(name))
                .collect::<Vec<_>>()
            {
                let from = self.rng.usize(..boards);
                self.command(from, at, name, Action::Level(self.unique_level()), false);
            }
        }
        self.run_until(self.now + s(1) + PROGRAM);
        if let Some(id) = (first..self.commands.len())
            .find(|id| !matches!(self.commands[*id].answer, Some((_, Outcome::Done))))
        {
            self.violate(format!("command {id} has not succeeded within a second"));
        }
        for (at, before) in before.into_iter().enumerate() {
            let outputs = &self.boards[at].outputs;
            let is_pump_late = outputs
                .get("pump")
                .and_then(|pump| Some((pump.level, pump.link?)))
                .is_some_and(|(level, link)| {
                    level
                        != (self.boards[link.from].inputs[link.input].is_on != link.wire.inverts)
                            .into()
                });
            if is_pump_late || outputs.get("bulb").is_some_and(|bulb| Some(bulb.level) == before) {
                self.violate(format!("a wire to b{at} has not acted within a second"));
            }
        }
    }
}
