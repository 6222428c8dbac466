//! Starts and stops the automations of an output when their keys change.
//!
//! Each [`Automation`] is stored in one key of its output, and a `runner` holds its state while it
//! runs. The output's key `set` holds its latest command. The board also writes that key to show
//! the level.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::{Bug, Revision};

use super::Controller;
use super::cause::StoredCause;
use super::device::{Device, Dimming, Urgency};
use super::keys::DeviceKeys;
use super::link::SyncState;
use super::output::Output;
use super::rule::RunningAutomation;
use super::saved::SavedState;
use super::status::{IgnoreReason, IgnoredAutomation};
use crate::{Automation, Combine, DeviceName, Form, KeyPart, Level, RuleOptions, Trigger, Wire};

type Definitions = BTreeMap<KeyPart, Automation>;

/// The automations in the keys of one device.
#[derive(Default)]
struct Parsed {
    active: Definitions,
    paused: Vec<Automation>,
    ignored: Vec<IgnoredAutomation>,
}

impl Parsed {
    fn new(keys: &DeviceKeys, device: &Device) -> Parsed {
        let mut parsed = Parsed::default();
        for (part, row) in keys.rows.iter().filter(|(part, _)| part.is_automation()) {
            let mut ignore =
                |reason| parsed.ignored.push(IgnoredAutomation { part: part.clone(), reason });
            match Automation::parse(part, &String::from_utf8_lossy(&row.value)) {
                Err(error) => ignore(IgnoreReason::Invalid(error)),
                Ok(_) if device.output.is_none() => ignore(IgnoreReason::NotAnOutput),
                Ok(automation) if automation.is_paused => parsed.paused.push(automation),
                Ok(automation)
                    if dims(&automation) && device.spec.dimming == Dimming::Unsupported =>
                {
                    ignore(IgnoreReason::NotDimmable);
                }
                Ok(automation) => {
                    parsed.active.insert(part.clone(), automation);
                }
            }
        }
        parsed
    }

    fn has_inactive_rule(&self) -> bool {
        !self.ignored.is_empty() || self.paused.iter().any(|paused| !paused.is_button())
    }

    fn longest_min_off(&self) -> Duration {
        let min_off = |automation: &Automation| match automation.form {
            Form::Threshold(threshold) => threshold.min_off,
            _ => Duration::ZERO,
        };
        self.active.values().chain(&self.paused).map(min_off).max().unwrap_or_default()
    }
}

fn dims(automation: &Automation) -> bool {
    match automation.form {
        Form::Named(RuleOptions { level, .. })
        | Form::Wire(Wire { trigger: Trigger::Set(level), .. }) => {
            level.is_on() && level != Level::ON
        }
        _ => false,
    }
}

impl Controller {
    /// Loads a device's limit, its automations and how they combine from its keys. An invalid
    /// automation becomes a note in the device's report.
    pub(super) fn load_automations(&mut self, now: Duration, name: &str) {
        if self.is_stopping {
            return;
        }

        self.keys.has_known_cycles = false;

        self.load_limit(name);
        let mut unread: BTreeSet<DeviceName> = self.load_rules(name).into_iter().collect();
        let new_inputs = self.update_readers(name);
        unread.extend(new_inputs.into_iter().filter(|input| input.board != self.config.board));

        for input in &unread {
            self.read_new_input(now, name, input);
        }
    }

    /// Records what a device reads now. Returns the inputs that nothing has read before.
    pub(super) fn update_readers(&mut self, name: &str) -> Vec<DeviceName> {
        let inputs = self.output(name).into_iter().flat_map(Output::inputs).cloned().collect();
        self.readers.update(name, inputs)
    }

    /// Returns the inputs of the wires that are new or edited.
    fn load_rules(&mut self, name: &str) -> Vec<DeviceName> {
        let Some(device) = self.devices.get_mut(name) else { return Vec::new() };
        let keys = self.keys.device(name);
        let parsed = Parsed::new(keys, device);
        let has_inactive = parsed.has_inactive_rule();
        let min_off = parsed.longest_min_off();
        let Parsed { active: definitions, ignored, .. } = parsed;
        if device.status.ignored != ignored {
            device.status.ignored = ignored;
            device.mark_changed(Urgency::Control);
        }
        let Some(output) = &mut device.output else { return Vec::new() };

        let has_named_rules = keys.rows.keys().any(|part| part.rule_name().is_some());
        let combine =
            match Combine::of_output(keys.text(KeyPart::Combine).as_deref(), has_named_rules) {
                Combine::Any if self.config.bugs.has(Bug::AnyActsAsLatest) => Combine::Latest,
                combine => combine,
            };
        output.note_withdrawal(&definitions, has_inactive, combine);
        output.set_combine(combine);
        output.automations.has_inactive = has_inactive;
        output.automations.min_off = min_off;

        // Just after a start, this board's own store may have lacked an automation. So one that
        // seems new may have a saved state.
        let saved = if self.link.has_synced { None } else { Some(&device.saved) };
        let is_requested = self.link.sync == SyncState::Done;
        output.automations.is_edited |= is_requested;

        let mut unread = output.move_renamed(&definitions);
        output.withdraw_missing(&definitions);
        unread.extend(output.start_automations(definitions, keys, saved, is_requested));
        unread
    }

    /// Arranges for the current state of a device to be passed to this output.
    fn read_new_input(&mut self, now: Duration, output: &str, input: &DeviceName) {
        if input.board != self.config.board {
            // The report of the input has to be read first.
            if self.link.sync == SyncState::Done {
                self.link.sync = SyncState::Needed;
            }
            return;
        }

        // An input that is about to be opened passes on its state then.
        let is_opening =
            self.devices.get(&input.name).is_some_and(|device| device.input.open_at == Some(now));
        if !is_opening {
            self.catch_up_with_local_input(now, output, input);
        }
    }
}

impl Output {
    /// Records whether the edits since the last poll have only removed or paused rules.
    fn note_withdrawal(&mut self, definitions: &Definitions, has_inactive: bool, combine: Combine) {
        let rules = &mut self.automations;
        let is_running = |(part, definition): (&KeyPart, &Automation)| {
            rules.members.get(part).is_some_and(|it| it.definition == *definition)
        };
        let has_additions = combine != rules.combine || !definitions.iter().all(is_running);
        let has_removals =
            definitions.len() < rules.members.len() || (rules.has_inactive && !has_inactive);
        rules.is_withdrawn = !has_additions && (rules.is_withdrawn || has_removals);
    }

    /// Leaving `latest` ends a plain "on" override. Under `latest`, that may only be the level that
    /// a removed wire has left behind, which must not beat the rules in the other modes.
    fn set_combine(&mut self, combine: Combine) {
        if self.automations.is_latest() && combine != Combine::Latest {
            self.end_plain_on();
        }
        self.automations.combine = combine;
    }

    /// If a key was replaced by another with the same rule, its input was renamed, so the
    /// automation keeps running. Returns the new names.
    fn move_renamed(&mut self, definitions: &Definitions) -> Vec<DeviceName> {
        let rules = &mut self.automations;
        let mut renamed = Vec::new();

        for (part, definition) in definitions {
            if part.input().is_none() || rules.members.contains_key(part) {
                continue;
            }
            let old = rules.members.iter().find(|(old_part, member)| {
                !definitions.contains_key(old_part) && member.definition.form == definition.form
            });
            let Some(old_part) = old.map(|(old_part, _)| old_part.clone()) else { continue };
            let mut member = rules.members.remove(&old_part).expect("it was just found");

            member.move_to(part);
            if member.wire().is_some() {
                renamed.extend(part.input().cloned());
            }
            if rules.source == Some(old_part)
                && let Some(result) = &mut rules.result
            {
                result.cause = member.cause(part);
                rules.source = Some(part.clone());
            }
            rules.members.insert(part.clone(), member);
        }
        renamed
    }

    /// Tells whether the level stays if the rule that has set it is withdrawn. That suits only a
    /// wall switch on an ordinary lamp.
    pub(super) fn level_outlasts_source(&self) -> bool {
        let wire = self.automations.source_rule().and_then(RunningAutomation::plain_follow_wire);
        wire.is_some_and(|runner| runner.wire.if_unknown.is_none())
            && self.automations.is_latest()
            && !self.rules.has_safety_settings()
            && !self.limit.exists()
            && self.safety.block.is_none()
    }

    /// Stops the automations that were removed or paused. The next poll updates the rules' result.
    fn withdraw_missing(&mut self, definitions: &Definitions) {
        let keeps_level = self.level_outlasts_source();
        let rules = &mut self.automations;
        rules.members.retain(|part, _| definitions.contains_key(part));
        if !keeps_level || rules.source_rule().is_some() {
            return;
        }

        rules.source = None;
        if !rules.has_rules()
            && let Some(result) = rules.result.take()
            && self.manual.current.is_none()
        {
            self.manual.base = result;
        }
    }

    /// Starts new automations and applies edits. Returns the inputs of the wires among them.
    /// `is_requested`: a client has just made this change.
    fn start_automations(
        &mut self,
        definitions: Definitions,
        keys: &DeviceKeys,
        saved: Option<&SavedState>,
        is_requested: bool,
    ) -> Vec<DeviceName> {
        let mut unread = Vec::new();
        for (part, definition) in definitions {
            let wire_input = part.input().filter(|_| matches!(definition.form, Form::Wire(_)));
            if let Some(member) = self.automations.members.get_mut(&part) {
                if member.definition != definition {
                    member.edit(&part, definition, is_requested);
                    unread.extend(wire_input.cloned());
                }
                continue;
            }

            let mut member = RunningAutomation::new(&part, definition, is_requested);
            if let Some(input) = wire_input {
                member.set_overridden(has_newer_command(keys, input, keys.revision(part.clone())));
                unread.push(input.clone());
            }
            if let Some(saved) = saved {
                member.restore(&part, saved, self.rules.resumes_level());
            }
            self.automations.members.insert(part, member);
        }
        unread
    }
}

/// Tells whether a command is newer than the wire from `input`, which must then not undo it.
fn has_newer_command(keys: &DeviceKeys, input: &DeviceName, wire_revision: Revision) -> bool {
    // `set` counts as a command unless the board wrote it only to show the level from its startup
    // or from this wire.
    let only_shows_level = match &keys.cause {
        Some(StoredCause::Startup) => true,
        Some(StoredCause::Wire(id)) => *id == input.to_string(),
        Some(StoredCause::Other) | None => false,
    };

    // A pending command on a lease may still fail, so only the command before it counts.
    if keys.has_new_command() && keys.is_leased() {
        return !only_shows_level && wire_revision < keys.revision(KeyPart::Reason);
    }

    let is_command = keys.has_new_command() || !only_shows_level;
    is_command && wire_revision < keys.revision(KeyPart::Set)
}
