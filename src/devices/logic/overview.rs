//! A summary of all boards and devices in one response, for the CLI and other programs. Clients
//! check a new rule or limit against it before they send that.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::rule::RULES_MAX;
use super::wiring::{Inventory, WiringCheck};
use super::{
    Automation, BoardList, Combine, Comparison, DeviceKind, DeviceName, DeviceRegistry,
    DeviceState, FeedbackIndex, Form, KeyPart, Level, Limit, ListedLine, NumberRange, PendingLevel,
    UnitId, WiringError,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Overview {
    /// By `board/name`.
    pub devices: BTreeMap<String, DeviceState>,
    pub boards: BTreeMap<String, BoardOverview>,
    /// One message for each dangling reference, such as a wire to a removed device.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub orphans: Vec<Orphan>,
    /// All commands that wait for their board, by `board/name`. The name need not be in `devices`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub waiting: BTreeMap<String, PendingLevel>,
}

/// A rule or limit whose output does not exist. It applies to the next output that gets the name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Orphan {
    pub output: String,
    /// A [`KeyPart::automation_id`], or `limit`.
    pub source: String,
    pub value: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct BoardOverview {
    /// The board's hostname, which users may give instead of the board's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    pub lines: Vec<ListedLine>,
    /// See [`BoardList::protocol`].
    pub protocol: u64,
    /// The board has the setting `location`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub located: bool,
    /// The sensors that the board's kernel provides.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sensors: Vec<String>,
}

impl DeviceRegistry {
    pub fn overview(&self) -> Overview {
        let devices = self.devices().map(|(name, state)| (name.to_string(), state)).collect();

        let mut boards = BTreeMap::new();
        for (name, list) in self.boards() {
            let BoardList { host, lines, located, sensors, protocol, .. } =
                list.cloned().unwrap_or_default();
            let board = BoardOverview { host, lines, protocol, located, sensors };
            boards.insert(name.to_owned(), board);
        }

        Overview {
            devices,
            boards,
            notes: Vec::new(),
            orphans: self.orphans(),
            waiting: self
                .waiting_commands()
                .map(|(name, command)| (name.to_string(), command))
                .collect(),
        }
    }
}

impl Overview {
    /// Checks that the devices of an automation exist and fit it. A stored automation can be paused
    /// even if it is broken.
    pub(super) fn check_automation(
        &self,
        output: &DeviceName,
        part: &KeyPart,
        automation: &Automation,
    ) -> Result<(), WiringError> {
        let value = automation.to_string();
        let feedback = FeedbackIndex::with_edit(&self.devices, Some((output, part, &value)));
        self.check_automation_with(&feedback, output, part, automation)
    }

    /// Like `check_automation`, for one of the many edits that `feedback` includes.
    pub fn check_automation_with(
        &self,
        feedback: &FeedbackIndex,
        output: &DeviceName,
        part: &KeyPart,
        automation: &Automation,
    ) -> Result<(), WiringError> {
        let stored = self.stored_automation(output, part);
        let only_pauses =
            stored.is_some_and(|stored| Automation { is_paused: true, ..stored } == *automation);

        if only_pauses {
            return Ok(());
        }

        WiringCheck { inventory: self, output }.automation(
            part,
            automation,
            &feedback.wire_cycles,
        )?;
        self.check_feedback(feedback, output, part, &automation.to_string())?;

        let is_momentary = self.devices.get(&output.to_string()).is_some_and(|it| it.momentary);
        match automation.form {
            Form::Named(options) => self.check_named_rule(output, part, options.level),
            Form::Wire(wire) if is_momentary && wire.if_unknown.is_some() => {
                Err(WiringError::MomentaryWithIfUnknown(output.clone()))
            }
            _ if self.adds_wire(output, part, automation) => self.check_combines_as_rules(output),
            _ => Ok(()),
        }
    }

    /// Tells whether the output gains a wire that wants a level, which a button does not.
    pub(super) fn adds_wire(
        &self,
        output: &DeviceName,
        part: &KeyPart,
        automation: &Automation,
    ) -> bool {
        let stored = self.devices.get(&output.to_string()).and_then(|state| state.key(part));
        let is_button = |value| Automation::parse(part, value).is_ok_and(|it| it.is_button());
        part.input().is_some()
            && !automation.is_button()
            && stored.map(String::as_str).is_none_or(is_button)
    }

    /// This is the last of all checks, so its error means that nothing else is wrong.
    fn check_combines_as_rules(&self, output: &DeviceName) -> Result<(), WiringError> {
        match self.devices.get(&output.to_string()).and_then(DeviceState::conflicting_mode) {
            Some(mode) => Err(WiringError::DependsOnMode { output: output.clone(), mode }),
            None => Ok(()),
        }
    }

    fn check_named_rule(
        &self,
        output: &DeviceName,
        part: &KeyPart,
        level: Level,
    ) -> Result<(), WiringError> {
        let Some(state) = self.devices.get(&output.to_string()) else { return Ok(()) };
        WiringCheck { inventory: self, output }.level(state, level)?;

        let output = output.clone();
        if let Some(name) = part.rule_name()
            && let Some(stored) = self.stored_rule_name(&output, name)
            && stored != name
        {
            return Err(WiringError::SimilarRuleName { output, stored });
        }

        if state.key(part).is_none() && state.automation_count() >= RULES_MAX {
            return Err(WiringError::TooManyRules(output));
        }
        self.check_combines_as_rules(&output)
    }

    /// Counts the rules, wires and schedules of a board, whether their outputs exist or not.
    pub fn automation_count(&self, board: &str) -> usize {
        let prefix = format!("{board}/");
        let devices = self.devices.iter().filter(|(name, _)| name.starts_with(&prefix));
        let of_devices: usize = devices.map(|(_, state)| state.automation_count()).sum();

        let orphans = self.orphans.iter().filter(|orphan| orphan.output.starts_with(&prefix));
        of_devices + orphans.filter(|orphan| orphan.source != "limit").count()
    }

    /// Finds a rule by its exact name, or else in any letter case. Its output need not exist.
    pub fn stored_rule_name(&self, output: &DeviceName, name: &str) -> Option<String> {
        let output = output.to_string();
        if let Some(state) = self.devices.get(&output) {
            return closest_name(state.rules.keys().map(String::as_str), name);
        }

        let orphans = self.orphans.iter().filter(|orphan| orphan.output == output);
        let parts: Vec<KeyPart> =
            orphans.map(|orphan| KeyPart::from_automation_id(&orphan.source)).collect();
        closest_name(parts.iter().filter_map(KeyPart::rule_name), name)
    }

    /// Tells whether the transaction that stores this automation must also set the output's key
    /// `combine` to `any`. Without that key, wires have `any` only while there is a named rule.
    pub(super) fn must_store_any(
        &self,
        output: &DeviceName,
        part: &KeyPart,
        automation: &Automation,
    ) -> bool {
        let Some(state) = self.devices.get(&output.to_string()) else { return false };
        if state.conflicting_mode().is_some() || automation.is_button() {
            return false;
        }

        let is_named = part.rule_name().is_some();
        let needs_any = is_named || self.adds_wire(output, part, automation);
        if state.combine.is_some() {
            return needs_any && state.mode() != Combine::Any;
        }
        (needs_any && state.unnamed_rule_count() > 0) || (!is_named && !state.rules.is_empty())
    }

    /// Checks that the device is an output, and that an imported mode fits its rules.
    pub fn check_mode(&self, output: &DeviceName, mode: Combine) -> Result<(), WiringError> {
        WiringCheck { inventory: self, output }.output_kind()?;

        let state = self.devices.get(&output.to_string());
        if mode != Combine::Any && state.is_some_and(|state| !state.rules.is_empty()) {
            return Err(WiringError::ModeWithNamedRules(output.clone()));
        }
        Ok(())
    }

    /// Checks that the devices of a limit exist and fit it.
    pub(super) fn check_limit(
        &self,
        output: &DeviceName,
        limit: &Limit,
    ) -> Result<(), WiringError> {
        let value = limit.to_string();
        let feedback =
            FeedbackIndex::with_edit(&self.devices, Some((output, &KeyPart::Limit, &value)));
        self.check_limit_with(&feedback, output, limit)
    }

    /// Like `check_limit`, for one of the many edits that `feedback` includes.
    pub fn check_limit_with(
        &self,
        feedback: &FeedbackIndex,
        output: &DeviceName,
        limit: &Limit,
    ) -> Result<(), WiringError> {
        WiringCheck { inventory: self, output }.limit(limit)?;
        self.check_feedback(feedback, output, &KeyPart::Limit, &limit.to_string())
    }

    fn check_feedback(
        &self,
        feedback: &FeedbackIndex,
        output: &DeviceName,
        part: &KeyPart,
        value: &str,
    ) -> Result<(), WiringError> {
        let Some(state) = self.devices.get(&output.to_string()) else { return Ok(()) };
        feedback.check(state, (output, part, value))
    }

    /// Explains the conditions of an output that are unknown, although their devices may be known.
    pub fn wiring_errors(&self, output: &DeviceName) -> Vec<WiringError> {
        let Some(state) = self.devices.get(&output.to_string()) else { return Vec::new() };
        let limit = state.limit.as_ref().and_then(|limit| Limit::parse(limit).ok());
        let check = WiringCheck { inventory: self, output };

        let mut errors = Vec::from_iter(limit.as_ref().and_then(|it| check.senders(it).err()));
        let of_rules = state.active_rules().flat_map(|(_, rule)| rule.conditions);
        for condition in limit.into_iter().flat_map(|limit| limit.conditions).chain(of_rules) {
            if let Some(Err(error)) = condition.comparison().map(|it| check.unit(it))
                && !errors.contains(&error)
            {
                errors.push(error);
            }
        }
        errors
    }

    /// Returns the unit of a comparison's devices, if they all have the same.
    pub fn common_unit(&self, comparison: &Comparison) -> Option<String> {
        let unit = self.unit(&comparison.device).filter(|unit| !unit.trim().is_empty())?;
        let has_unit =
            |device| self.unit(device).is_some_and(|it| UnitId::of(&it) == UnitId::of(&unit));
        comparison.references().all(has_unit).then_some(unit)
    }

    fn stored_automation(&self, output: &DeviceName, part: &KeyPart) -> Option<Automation> {
        let output = output.to_string();
        let value = if let Some(state) = self.devices.get(&output) {
            state.key(part)?
        } else {
            let source = part.automation_id();
            let mut orphans = self.orphans.iter();
            &orphans.find(|orphan| orphan.output == output && orphan.source == source)?.value
        };
        Automation::parse(part, value).ok()
    }
}

fn closest_name<'a>(names: impl Iterator<Item = &'a str>, wanted: &str) -> Option<String> {
    let lowercase = wanted.to_lowercase();
    let similar = names.filter(|name| name.to_lowercase() == lowercase);
    similar.min_by_key(|name| *name != wanted).map(str::to_owned)
}

impl Inventory for Overview {
    fn kind(&self, device: &DeviceName) -> Option<DeviceKind> {
        self.devices.get(&device.to_string()).map(|state| state.kind)
    }

    fn range(&self, device: &DeviceName) -> Option<NumberRange> {
        self.devices.get(&device.to_string())?.number
    }

    fn unit(&self, device: &DeviceName) -> Option<String> {
        Some(self.devices.get(&device.to_string())?.unit.clone())
    }

    fn outliving_sender(&self, device: &DeviceName) -> Option<DeviceState> {
        self.devices.get(&device.to_string()).filter(|state| state.outlives_sender).cloned()
    }

    /// Includes paused wires, so that they can be resumed without forming a cycle.
    fn wire_inputs(&self, output: &DeviceName) -> Vec<DeviceName> {
        let Some(state) = self.devices.get(&output.to_string()) else { return Vec::new() };
        state.wires.keys().filter_map(|input| DeviceName::parse(input)).collect()
    }

    fn has_location(&self, board: &str) -> bool {
        self.boards.get(board).is_some_and(|board| board.located)
    }
}
