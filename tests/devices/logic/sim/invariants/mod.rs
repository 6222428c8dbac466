//! The invariants that every simulated run must satisfy.
//!
//! The checks look at the calls to the drivers and at the level of the hardware, not at what the
//! controller claims. Time bounds exclude configured pauses and the run time of programs.
//!
//! | Module | When its checks run |
//! |---|---|
//! | [`deadlines`], [`reasons`] | Whenever time advances |
//! | [`events`] | At a driver call, a command's outcome, a write, or a clean stop |
//! | [`final_state`] | Long after the last fault |
//!
//! A *wire* makes an output react to an input: `follow` copies it, and `hold` stays on for a time
//! after its release. A *failsafe* forces a level while the board has no quorum. A *limit* keeps an
//! output off unless its condition is known to be true. A *program* is an external command that
//! acts as a driver.

mod deadlines;
mod events;
mod final_state;
mod reasons;

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use solder_device_logic::IfUnknown;

use super::board::SimWire;
use super::clients::Command;
use super::{BoardId, World};
use crate::priorities::Row;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Invariant {
    NoPanic,
    /// After each step, visiting all devices gives the same result as visiting the affected ones.
    VisitsSuffice,

    // Deadlines. They apply while the process runs.
    /// An output that is on has a reason that holds now.
    OnHasReason,
    /// `on for 5s` ends on time, and a restart does not extend it.
    TimedCommandEnds,
    /// No output exceeds its `longest-on` time or its pulse length.
    LongestOnEnds,
    /// A `hold` wire switches off when its hold time is over.
    HoldEnds,
    /// An output goes to its failsafe level when its board has had no quorum for long enough.
    FailsafeActs,
    /// A sensor's value is unknown once the sensor has not been read for three intervals.
    StaleSensorIsUnknown,
    /// A sensor that hangs does not delay the others.
    SensorsAreIndependent,

    // Driver calls.
    /// Interlocked outputs are never on together.
    Interlock,
    /// An output's driver is never called while it is still running.
    OneDriverCallAtATime,
    /// An output with a time limit or an interlock is never switched on at startup.
    OffAtStartup,
    /// A restart without a quorum does not end a failsafe.
    FailsafeSurvivesRestart,
    /// A clean restart does not change the level of a plain output.
    LevelSurvivesRestart,
    /// A clean stop switches off each output that only a running process can keep safe.
    SafeAfterStop,
    /// A command causes at most one pulse, even across restarts.
    OnePulsePerCommand,
    /// A button press causes at most one pulse or toggle.
    OneSwitchPerPress,

    // Commands.
    /// A command that was reported as failed never takes effect afterwards.
    FailedCommandHasNoEffect,
    /// A command is reported as done only after the hardware has had its level.
    DoneCommandHadEffect,
    /// A delayed command does not undo a later one.
    CommandsKeepOrder,
    /// In a healthy cluster, a local command is also written to the store.
    CommandIsReplicated,
    /// With a quorum, a command or a press takes effect within a second.
    Latency,

    // The final state, and writes to the store.
    /// After all faults, each output matches its wire, its last command or its safety settings.
    FinalLevel,
    /// After all faults, each output's key shows the level of the hardware.
    FinalLevelIsPublished,
    /// A device's state is written once per change.
    OneWritePerChange,
    /// A noisy input stays within its budget for reports.
    ReportBudget,
    /// While the store is full, remote inputs are unknown, and outputs can be switched off.
    SafeInFullStore,
    /// Once the store accepts writes again, inputs are published and wires follow them.
    RecoversFromFullStore,

    // The priority table (`Row` in `priorities/model/table.rs`) ranks everything that can decide an
    // output's level, such as an interlock, a limit, a command and the rules.
    // Only the `priorities` tests check these.
    /// The output is off when this row of the model's priority table requires that.
    ModelRequiresOff(Row),
    /// The output is on when this row of the model's priority table requires that.
    ModelRequiresOn(Row),
    /// An output that stays off although its rules want it on reports why.
    BlockIsReported,
    /// In the end, a board has received the true state of each device that it reads.
    ReadingsConverge,
    /// In the end, a board has saved its output's current limit to the disk.
    LimitIsSaved,

    // Only the `reloads` tests check these.
    /// No step of a reload drives, opens or reads an unchanged device.
    ReloadSparesOtherDevices,
    /// No definition is dropped while its output may be on.
    OffBeforeRedefinition,
    /// A command that a reload has ended does not resume.
    ReloadEndsCommand,
    /// A counter loses no pulse.
    ReloadKeepsCount,
    /// An output keeps its limit and its wire when it is redefined, renamed or added again.
    ReloadKeepsRules,
    /// A device that no longer exists has no report.
    RemovedDeviceHasNoReport,

    // Only the `stale_data` tests check these.
    /// No output comes on because of a value that has not been true for eight seconds.
    StaleValueSwitchesNothingOn,
    /// A limit trips at the latest when its condition has been false for 14 seconds.
    StaleLimitTrips,
    /// Each pulse follows a real press that is at most ten seconds old.
    PulseFollowsRecentPress,
    /// A reading lasts for its `max-age`, and at most a second longer, on every board.
    ReadingExpiresOnTime,
    /// Rules go on using the set point of a dead board.
    SetPointOutlastsItsBoard,
    /// A raised alarm is never shown as off while its cause lasts.
    NoFalseAllClear,
    /// An alarm that was off waits for its `for`.
    NoEarlyAlarm,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Violation {
    pub(crate) invariant: Invariant,
    pub(crate) time: Duration,
    pub(crate) details: String,
}

impl Display for Violation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let seconds = self.time.as_secs_f64();
        write!(f, "at {seconds:.3} s: {:?} is violated: {}", self.invariant, self.details)
    }
}

impl World {
    /// Returns every command that has been sent to an output.
    fn commands_for(&self, board_id: BoardId, name: &str) -> Vec<&Command> {
        let is_match =
            |command: &&Command| command.output_board == board_id && command.output == name;
        self.commands.iter().filter(is_match).collect()
    }

    /// Returns whether a `follow` wire wants its output on, given the true level of its input.
    pub(crate) fn wire_wants_on(&self, wire: SimWire) -> bool {
        match self.boards[wire.input_board].inputs.get(wire.input) {
            Some(input) => input.is_on != wire.config.inverts,
            // Not every board has a meter, so a wire can refer to an input that does not exist.
            // A meter is a noisy input that pulses ten times a second.
            None => wire.config.if_unknown == Some(IfUnknown::On),
        }
    }
}
