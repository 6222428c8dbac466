//! Finds the rules and limits that cannot work, and the outputs that need a person. `solder status`
//! and alerts report them.

use super::DeviceRegistry;
use super::device::DeviceEntry;
use crate::cycles::{Cycles, DeviceGraph};
use crate::wiring::{Inventory, WiringCheck, format_path};
use crate::{
    Automation, AutomationError, Blocked, Combine, Control, DeviceKind, DeviceName, DeviceState,
    Form, KeyPart, Level, Limit, NumberRange, Orphan, Priority, Suspicion, WiringError,
};

/// A problem with the control of an output. In the messages, "it" is the output.
#[derive(Clone, Debug, PartialEq, derive_more::Display)]
pub enum ControlProblem {
    #[display("its limit {}", _0.predicate())]
    LimitBroken(BrokenAutomation),
    /// The rules want the output on, but this condition of its limit is unknown.
    #[display("its limit keeps it off, because the condition '{_0}' is unknown")]
    LimitUnknown(String),
    Broken(BrokenAutomation),
    /// Like `Broken`, for the rule with this name.
    #[display("the rule {} {}", _0.escape_debug(), _1.predicate())]
    RuleBroken(String, BrokenAutomation),
    /// The limit or the automation in this key works, but hardly as it was meant.
    #[display("in {}, {_1}", describe_key(_0))]
    Suspect(KeyPart, Box<Suspicion>),
    #[display("it stays {}, because {_0}", _0.level())]
    Blocked(Blocked),
    #[display("it has a threshold and another rule, and the latest change wins")]
    Uncombined,
}

impl ControlProblem {
    fn broken(rule_name: Option<&str>, broken: BrokenAutomation) -> ControlProblem {
        match rule_name {
            Some(name) => ControlProblem::RuleBroken(name.to_owned(), broken),
            None => ControlProblem::Broken(broken),
        }
    }
}

fn describe_key(part: &KeyPart) -> String {
    match part {
        KeyPart::Rule(name) => format!("the rule {}", name.escape_debug()),
        KeyPart::Wire(input) => format!("the wire from {input}"),
        KeyPart::Limit => "its limit".to_owned(),
        _ => "its schedule".to_owned(),
    }
}

/// Why a stored rule or limit cannot work.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("an automation {}", self.predicate())]
pub enum BrokenAutomation {
    Invalid(AutomationError),
    InvalidCombine(AutomationError),
    /// The limit's key has a lease, so the limit could expire unnoticed.
    Leased,
    MissingOutput,
    /// The output's board is not in the cluster, as after a restore.
    MissingOutputBoard(String),
    MissingInput(DeviceName),
    /// The board of this input is not in the cluster.
    MissingBoard(DeviceName),
    /// The devices exist, but their kinds, wires or boards do not fit.
    Miswired(WiringError),
}

impl BrokenAutomation {
    /// Completes a sentence that starts with "an automation" or "its limit".
    fn predicate(&self) -> String {
        match self {
            Self::Invalid(error) => format!("is invalid: {error}"),
            Self::InvalidCombine(error) => format!("mode is invalid, so `all` applies: {error}"),
            Self::Leased => "has a lease, so it counts as tripped".to_owned(),
            Self::MissingOutput => "is stored for this output, which does not exist".to_owned(),
            Self::MissingOutputBoard(board) => {
                format!("is waiting for the board {board}, which is not in the cluster")
            }
            Self::MissingInput(input) => format!("needs {input}, which does not exist"),
            Self::MissingBoard(input) => {
                format!("needs {input}, but the board {} does not exist", input.board)
            }
            Self::Miswired(WiringError::Cycle(path)) => {
                format!("forms a cycle (loop): {}", format_path(path))
            }
            Self::Miswired(error) => format!("cannot work: {error}"),
        }
    }
}

impl DeviceRegistry {
    /// Returns the problems of all outputs, including removed outputs that still have rules.
    pub fn control_problems(&self) -> Vec<(DeviceName, ControlProblem)> {
        let mut problems = Vec::new();
        for (name, _) in self.entries() {
            for problem in self.control_problems_of(&name) {
                problems.push((name.clone(), problem));
            }
        }
        problems
    }

    /// Returns the problems of one output: at most one of each kind, with the most severe first.
    pub fn control_problems_of(&self, output: &DeviceName) -> Vec<ControlProblem> {
        let Some(entry) = self.entry(output) else { return Vec::new() };
        if self.is_orphaned(output, entry) {
            let rule_name = entry.rules.keys().next().map(String::as_str);
            let broken = if self.is_in_cluster(&output.board) {
                BrokenAutomation::MissingOutput
            } else {
                BrokenAutomation::MissingOutputBoard(output.board.clone())
            };
            return vec![ControlProblem::broken(rule_name, broken)];
        }
        let Some(state) = self.state(output) else { return Vec::new() };

        let mut problems = Vec::from_iter(self.limit_problem(output, entry, &state));
        let has_limit_problem = !problems.is_empty();

        problems.extend(self.automation_problem(output, &state));

        match state.control.as_ref().and_then(|control| control.blocked) {
            Some(Blocked::UnreadableLimit) if has_limit_problem => {}
            Some(blocked) => problems.push(ControlProblem::Blocked(blocked)),
            None => {}
        }

        problems.extend(self.suspect_key(&state));
        if state.needs_combine() {
            problems.push(ControlProblem::Uncombined);
        }
        problems
    }

    /// Returns the rules and limits whose output does not exist.
    pub(crate) fn orphans(&self) -> Vec<Orphan> {
        let mut orphans = Vec::new();
        for (output, entry) in self.entries() {
            if !self.is_orphaned(&output, entry) {
                continue;
            }

            for (source, value) in entry.rules_and_limit() {
                orphans.push(Orphan { output: output.to_string(), source, value: value.clone() });
            }
        }
        orphans
    }

    fn is_orphaned(&self, output: &DeviceName, entry: &DeviceEntry) -> bool {
        entry.rules_and_limit().next().is_some() && self.is_missing(output)
    }

    fn limit_problem(
        &self,
        output: &DeviceName,
        entry: &DeviceEntry,
        state: &DeviceState,
    ) -> Option<ControlProblem> {
        if let Some(value) = &entry.limit {
            if entry.is_limit_leased {
                return Some(ControlProblem::LimitBroken(BrokenAutomation::Leased));
            }
            if let Err(broken) = self.check_stored_limit(output, value) {
                return Some(ControlProblem::LimitBroken(broken));
            }
        }

        unknown_condition(state.control.as_ref()?, state.momentary)
            .map(ControlProblem::LimitUnknown)
    }

    fn check_stored_limit(&self, output: &DeviceName, value: &str) -> Result<(), BrokenAutomation> {
        let limit = Limit::parse(value).map_err(BrokenAutomation::Invalid)?;
        let check = WiringCheck { inventory: self, output };
        check.limit(&limit).or_else(|error| self.diagnose(error))
    }

    fn automation_problem(
        &self,
        output: &DeviceName,
        state: &DeviceState,
    ) -> Option<ControlProblem> {
        for (part, value) in state.automation_keys() {
            if let Err(broken) = self.check_stored_automation(output, state, &part, value) {
                return Some(ControlProblem::broken(part.rule_name(), broken));
            }
        }
        self.check_stored_mode(output, state).err().map(ControlProblem::Broken)
    }

    /// Returns the first suspect key. A paused automation does no harm.
    fn suspect_key(&self, state: &DeviceState) -> Option<ControlProblem> {
        let limit = state.limit.iter().map(|value| (KeyPart::Limit, value));
        limit.chain(state.automation_keys()).find_map(|(part, value)| {
            let suspicion = Suspicion::of_value(&part, value, self)?;
            let is_paused = Automation::parse(&part, value).is_ok_and(|it| it.is_paused);
            (!is_paused).then(|| ControlProblem::Suspect(part, Box::new(suspicion)))
        })
    }

    fn check_stored_automation(
        &self,
        output: &DeviceName,
        state: &DeviceState,
        part: &KeyPart,
        value: &str,
    ) -> Result<(), BrokenAutomation> {
        let automation = Automation::parse(part, value).map_err(BrokenAutomation::Invalid)?;
        if automation.is_paused {
            return Ok(());
        }

        let check = WiringCheck { inventory: self, output };
        check
            .automation(part, &automation, self.wire_cycles())
            .or_else(|error| self.diagnose(error))?;
        match automation.form {
            Form::Named(options) => {
                check.level(state, options.level).map_err(BrokenAutomation::Miswired)
            }
            _ => Ok(()),
        }
    }

    fn wire_cycles(&self) -> &Cycles {
        self.wire_cycles.get_or_init(|| {
            let mut graph = DeviceGraph::default();
            for (output, input) in self.wires() {
                graph.add(&input, &output);
            }
            graph.cycles()
        })
    }

    fn check_stored_mode(
        &self,
        output: &DeviceName,
        state: &DeviceState,
    ) -> Result<(), BrokenAutomation> {
        let check = WiringCheck { inventory: self, output };
        match state.combine.as_deref().map(Combine::parse) {
            None | Some(Ok(Combine::Latest)) => Ok(()),
            Some(Ok(_)) => check.output_kind().map_err(BrokenAutomation::Miswired),
            Some(Err(error)) => Err(BrokenAutomation::InvalidCombine(error)),
        }
    }

    /// Decides what a failed check means for a stored key. An unknown input is a problem only if it
    /// is certain to be missing.
    fn diagnose(&self, error: WiringError) -> Result<(), BrokenAutomation> {
        let input = match error {
            WiringError::InputIsFreeLine(input) | WiringError::ConditionWithoutDevice(input) => {
                input
            }
            error => return Err(BrokenAutomation::Miswired(error)),
        };
        if !self.is_missing(&input) {
            return Ok(());
        }

        if self.is_in_cluster(&input.board) {
            Err(BrokenAutomation::MissingInput(input))
        } else {
            Err(BrokenAutomation::MissingBoard(input))
        }
    }

    fn is_in_cluster(&self, name: &str) -> bool {
        self.boards().any(|(board, _)| board == name)
            || self.members.values().any(|member| member == name)
    }

    /// Tells whether a device is known not to exist.
    fn is_missing(&self, device: &DeviceName) -> bool {
        if self.kind_of(device).is_some() {
            return false;
        }
        let Some(board) = self.member_board(&device.board) else { return true };

        // A device of this server's board has no state until its first report.
        let list = board.list.as_ref();
        list.is_none_or(|list| !list.is_inferred && !list.devices.contains_key(&device.name))
    }
}

/// Returns an unknown condition of the limit, if the rules want the output on. The rules of a
/// momentary output may want a pulse at any time.
fn unknown_condition(control: &Control, is_momentary: bool) -> Option<String> {
    let rules = control.row(Priority::Rules)?;
    let is_needed = is_momentary || Level::parse(&rules.level).is_some_and(Level::is_on);

    let unknown = control.limits.iter().find(|status| status.holds.is_none())?;
    is_needed.then(|| unknown.condition.clone())
}

impl Inventory for DeviceRegistry {
    fn kind(&self, device: &DeviceName) -> Option<DeviceKind> {
        self.kind_of(device)
    }

    fn range(&self, device: &DeviceName) -> Option<NumberRange> {
        // Unlike an output, a sensor has no rules that make its state costly to copy.
        self.kind_of(device).filter(|kind| *kind == DeviceKind::Sensor)?;
        self.state(device)?.number
    }

    fn unit(&self, device: &DeviceName) -> Option<String> {
        Some(self.state(device)?.unit)
    }

    fn outliving_sender(&self, device: &DeviceName) -> Option<DeviceState> {
        self.state(device).filter(|state| state.outlives_sender)
    }

    /// Leaves out paused wires, because pausing a wire breaks its cycle.
    fn wire_inputs(&self, output: &DeviceName) -> Vec<DeviceName> {
        let Some(state) = self.state(output) else { return Vec::new() };
        state.active_automations().filter_map(|(part, _)| part.input().cloned()).collect()
    }

    /// A board that has not published its list yet may have a location.
    fn has_location(&self, board: &str) -> bool {
        self.list(board).is_none_or(|list| list.located)
    }
}
