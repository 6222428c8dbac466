//! The invariant that the device simulator (`World`) checks over all faults, whenever time advances:
//! an output that is on has a reason that holds now. A reason is one of these:
//!
//! | Reason | It ends with |
//! |---|---|
//! | A command for "on" | Its failure, its timer, a later command, a start that does not resume it, or a new SD card |
//! | A wire | Its input, its pause or removal, or an "off" since its input last changed |
//! | A press of a toggle button | A new SD card |
//!
//! The check uses only the true inputs and the commands that clients have sent. As in `deadlines`,
//! an output counts as off once its driver has been called with "off".
//!
//! Two cases are excluded. Nothing is checked while no process runs, because the simulator has no
//! `solder fail-safe`. `SafeAfterStop` covers a clean stop. And a power cut can lose the last writes
//! of both the store and the board's unsynced record. A board that starts like that may resume what
//! had just ended, until it reaches the cluster.

use std::time::Duration;

use solder_device_logic::{Action, DeviceBug, DeviceBugs, IfUnknown, Level, Trigger};

use super::Invariant;
use crate::sim::board::{SimOutput, SimWire};
use crate::sim::clients::Command;
use crate::sim::process::LEASE_TTL;
use crate::sim::{BoardId, World};
use crate::time::secs;

/// By then, a board has either received a change of another board's input, or treats the input as
/// unknown.
const REMOTE_DELAY_MAX: Duration = LEASE_TTL.saturating_add(secs(5));

impl World {
    pub(crate) fn check_reasons(&mut self) {
        // The other runs have other outputs, and separate checks.
        if !self.has_random_boards {
            return;
        }
        // Most deliberate bugs leave an output on, and each must reach its own invariant.
        let is_checked = self.bugs == DeviceBugs::default()
            || self.bugs.has(DeviceBug::TimedSavedAsOn)
            || self.bugs.has(DeviceBug::WithdrawnRuleStaysOn);
        if !is_checked {
            return;
        }

        for board_id in self.board_ids() {
            if self.is_down_or_stopping(board_id) {
                continue;
            }

            let unexplained = self.boards[board_id].outputs.iter().find(|(name, output)| {
                let is_on = output.level_of_finished_call().is_some_and(Level::is_on);
                is_on && !self.has_reason(board_id, name, output)
            });
            if let Some((name, _)) = unexplained {
                self.report_violation(Invariant::OnHasReason, format!("b{board_id}/{name} is on"));
            }
        }
    }

    fn has_reason(&self, board_id: BoardId, name: &str, output: &SimOutput) -> bool {
        let commands = self.commands_for(board_id, name);
        let has_command = commands.iter().any(|command| {
            self.command_holds(output, command) && !self.is_superseded(command, &commands)
        });

        has_command
            || output.wire.is_some_and(|wire| {
                self.wire_holds(board_id, output, wire)
                    && !self.is_wire_overridden(board_id, output, wire, &commands)
            })
    }

    fn command_holds(&self, output: &SimOutput, command: &Command) -> bool {
        let board = &self.boards[command.output_board];
        let started_at = board.running_process().started_at;
        if !command.action.level().is_on() || command.has_failed() {
            return false;
        }
        if Some(command.sent_at) < board.new_card_at {
            return false;
        }

        let has_succeeded_before = |time| command.has_succeeded() && command.finished_at < time;
        match command.action {
            Action::Timed(_, duration) => command
                .first_applied_at
                .is_none_or(|since| since >= started_at && self.now <= since + duration),
            _ if output.rules.waits_for_a_reason() => !has_succeeded_before(Some(started_at)),
            _ if output.rules.failsafe.is_some() => !has_succeeded_before(board.rewound_at),
            // Until it has synced, a board may not know of the wire.
            _ if output.wire.is_some() && output.wire_ends_at.is_none() && !board.is_recovering => {
                !has_succeeded_before(Some(started_at))
            }
            _ => true,
        }
    }

    /// Commands from different boards overlap, so only some are certain to be later than another.
    fn is_superseded(&self, command: &Command, commands: &[&Command]) -> bool {
        let is_later =
            |other: &&Command| other.has_succeeded() && Some(other.sent_at) > command.finished_at;
        command.has_succeeded()
            && commands.iter().any(is_later)
            && !self.boards[command.output_board].may_have_forgotten()
    }

    fn wire_holds(&self, board_id: BoardId, output: &SimOutput, wire: SimWire) -> bool {
        let board = &self.boards[board_id];
        if output.wire_ends_at.is_some_and(|end| self.now > end) {
            return false;
        }

        let is_local = wire.input_board == board_id;
        let may_be_unknown = !is_local && self.now <= self.faults.end() + REMOTE_DELAY_MAX;
        let Some(input) = self.boards[wire.input_board].inputs.get(wire.input) else {
            return false;
        };
        let wanted_at = if self.wire_wants_on(wire) { self.now } else { input.changed_at };

        let delay = if is_local { wire.config.debounce } else { REMOTE_DELAY_MAX };
        let is_recent = |duration| self.now <= wanted_at + delay + duration;
        let is_known_to_card = Some(wanted_at + delay) >= board.new_card_at;
        match (wire.config.trigger, wire.config.if_unknown) {
            (Trigger::Hold(duration), _) => is_recent(duration),
            (Trigger::Follow, Some(IfUnknown::Off)) => is_recent(Duration::ZERO),
            (Trigger::Follow, Some(IfUnknown::On)) => is_recent(Duration::ZERO) || may_be_unknown,
            // A board that has lost the wire with its last writes keeps the wire's level too.
            (Trigger::Follow, _) => {
                let is_held = may_be_unknown || board.is_recovering;
                is_recent(Duration::ZERO) || (is_held && is_known_to_card)
            }
            // The length of a pulse is `LongestOnEnds`.
            _ => input.press_count > 0 && is_known_to_card,
        }
    }

    /// Tells whether a plain "off" is certain to be the last command, and the wire's input has not
    /// changed since. Another board's input may have been unknown in between, and a reload opens the
    /// input again.
    fn is_wire_overridden(
        &self,
        board_id: BoardId,
        output: &SimOutput,
        wire: SimWire,
        commands: &[&Command],
    ) -> bool {
        let board = &self.boards[board_id];
        let Some((last, earlier)) = commands.split_last() else { return false };
        if wire.input_board != board_id || !output.reset_by_reload_at.is_empty() {
            return false;
        }

        let settled_at = board.inputs[wire.input].changed_at + wire.config.debounce;
        last.action == Action::Level(Level::OFF)
            && last.has_succeeded()
            && last.sent_at > settled_at
            && Some(last.sent_at) > board.new_card_at
            && earlier.iter().all(|it| it.has_failed() || self.is_superseded(it, &[last]))
            && !board.may_have_forgotten()
    }
}
