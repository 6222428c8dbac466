//! What the controller is given, and the work that it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::{LeaseId, ReservePurpose, TxnRequest};

use super::cluster::{ClusterLink, GracePeriods, KeyCache, ReportCheck};
use super::common::Changes;
use super::device::DeviceSpec;
use super::driver::LeftOnOutputs;
use super::output::{RestartCounts, Restarts};
use super::saved::{Guards, KnownOutputs, SavedOutputs, SavedState};
use crate::{
    BoardList, Control, DeviceBugs, DeviceName, InvalidCommand, Level, LineMode, ListedLine,
    Outcome,
};

#[derive(Clone, Debug)]
pub struct Config {
    pub board: String,
    /// Grows with each start of the board.
    pub start_number: u64,
    /// All state from this data directory has a stamp, so state without one is inherited.
    pub has_always_stamped: bool,
    /// How often the store in this data directory has been rewound. See `rewind`.
    pub rewinds: u64,
    /// The last result of `Controller::take_known_outputs` before this start.
    pub known: KnownOutputs,
    /// The parts of `devices/<board>` that the controller does not derive from its devices.
    pub list: BoardList,
    pub devices: BTreeMap<String, DeviceSpec>,
    /// A command may turn any unused line into a device.
    pub allows_free_lines: bool,
    pub report_bytes_per_day: u64,
    pub lease_ttl: Duration,
    pub grace: GracePeriods,
    /// The content of the guard file. `None`: the file is damaged.
    pub guards: Option<Guards>,
    /// The outputs whose programs had not confirmed "off" when the previous process ended.
    pub left_on: BTreeSet<String>,
    /// The state file that survives a power cut is damaged. It may have had commands that the
    /// cluster lacks.
    pub is_durable_file_lost: bool,
    pub restarts: Restarts,
    pub bugs: DeviceBugs,
}

impl Config {
    /// Checks that commands may use this line, and that no other device uses it under any of its
    /// names. `running` has the names of all devices, including those made of free lines.
    ///
    /// A limit belongs to a device's name, so a line becomes a device only under its listed name.
    /// That name can change, and one that `was_output` before stays valid.
    pub(super) fn check_free_line<'a>(
        &'a self,
        name: &str,
        was_output: bool,
        running: impl Iterator<Item = &'a String>,
    ) -> Result<(), InvalidCommand> {
        if !self.allows_free_lines {
            return Err(InvalidCommand::FreeLinesDisabled);
        }
        let has_name =
            |line: &&ListedLine| line.name == name || (was_output && line.is_named(name));
        let Some(line) = self.list.lines.iter().find(has_name) else {
            return Err(InvalidCommand::NoSuchDevice);
        };

        let configured = self.devices.iter().map(|(device, spec)| (device, &spec.line));
        let free = running.filter(|other| *other != name && !self.devices.contains_key(*other));
        for (device, device_line) in configured.chain(free.map(|other| (other, other))) {
            if line.is_named(device_line) {
                let owner = DeviceName::new(&self.board, device);
                return Err(InvalidCommand::LineInUse { owner });
            }
        }
        Ok(())
    }
}

/// Work for the caller. Each variant names the method of `Controller` that takes its result.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Set an output, after opening its line if necessary: `driven`.
    Drive(String, Level),
    /// Open the line of an input: `opened`.
    OpenInput(String),
    /// Read a sensor: `measured`.
    Measure(String),
    /// Press or release a simulated input: `press_simulated`.
    SimulatePress(String, Level),
    /// A free line is now an input or an output.
    Configure(String, LineMode),
    /// Read the relevant keys linearizably, and watch them from that revision on: `synced`, then
    /// `keys_changed`.
    Sync,
    /// Renew this lease, or grant one: `leased`.
    Lease(Option<LeaseId>),
    /// Let another board's controller run `confirm_reports`: `reports_checked`.
    CheckReports(ReportCheck),
    /// Propose a transaction that reports these devices: `written`. If the store is full, it may
    /// use the given reserve.
    Write { request: TxnRequest, devices: Vec<String>, reserve: Option<ReservePurpose> },
    /// Apply `changes` to the state that survives a crash, without a sync: `saved`. Queue the
    /// *markers*, which tell after a power cut whether an output had a deadline or was left on.
    Save { changes: Changes<SavedState>, left_on: LeftOnOutputs },
    /// Write the queued markers, and then these states, if given, so that they survive a power cut:
    /// `durable_saved`.
    SaveDurable(Option<SavedOutputs>),
    /// Replace the guard file, so that it survives a power cut: `guards_saved`.
    SaveGuards(Guards),
    /// Replace the counts of restarts, so that they survive a power cut: `restarts_saved`.
    SaveRestarts(RestartCounts),
    /// Respond to the local command with this ID.
    Reply {
        id: u64,
        outcome: Outcome,
        state: String,
        control: Option<Control>,
        is_replicated: bool,
    },
}

/// What storage and publishing read of the rest of the controller.
#[derive(Clone, Copy)]
pub(super) struct BoardView<'a> {
    pub(super) config: &'a Config,
    pub(super) keys: &'a KeyCache,
    pub(super) link: &'a ClusterLink,
    pub(super) is_stopping: bool,
}
