//! Starts, edits and stops automations when their keys change. The next poll updates the result.

use std::mem;

use solder_base::types::Revision;

use super::RuleSet;
use super::alarm::Alarm;
use super::automation::RunningAutomation;
use super::legacy::ModeEdit;
use super::stored::{Definitions, StoredAutomations};
use crate::controller::cluster::DeviceKeys;
use crate::controller::common::{Demand, StoredCause};
use crate::controller::saved::SavedState;
use crate::{Automation, DeviceBugs, DeviceName, Form, KeyPart};

/// How the rules have been edited since the last poll.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Edits {
    /// A client has changed rules or the mode.
    pub(crate) is_edited: bool,
    /// Rules were removed or paused, and nothing else was edited.
    pub(crate) is_withdrawn: bool,
}

impl RuleSet {
    /// Applies what concerns all rules together. `is_requested`: a client has just made this
    /// change. Returns whether the edit ends a plain "on".
    pub(crate) fn begin_edit(
        &mut self,
        stored: &StoredAutomations,
        keys: &DeviceKeys,
        is_requested: bool,
        bugs: DeviceBugs,
    ) -> bool {
        let mode_edit = self.legacy.load(stored, keys, bugs);
        self.note_withdrawal(stored.active(), &mode_edit);
        self.edits.is_edited |= is_requested;
        mode_edit.ends_plain_on
    }

    pub(crate) fn take_edits(&mut self) -> Edits {
        mem::take(&mut self.edits)
    }

    /// Records whether the edits since the last poll have only removed or paused rules.
    fn note_withdrawal(&mut self, definitions: &Definitions, mode_edit: &ModeEdit) {
        let is_running = |(part, definition): (&KeyPart, &Automation)| {
            self.members.get(part).is_some_and(|it| it.has_definition(definition))
        };
        let has_additions = mode_edit.is_new_mode || !definitions.iter().all(is_running);
        let has_removals = definitions.len() < self.members.len() || mode_edit.has_lost_inactive;
        self.edits.is_withdrawn = !has_additions && (self.edits.is_withdrawn || has_removals);
    }

    /// If a key was replaced by another with the same rule, its input was renamed, so the
    /// automation keeps running. Returns the new names.
    pub(crate) fn move_renamed(&mut self, definitions: &Definitions) -> Vec<DeviceName> {
        let mut renamed = Vec::new();

        for (part, definition) in definitions {
            if part.input().is_none() || self.members.contains_key(part) {
                continue;
            }
            let old = self.members.iter().find(|(old_part, member)| {
                !definitions.contains_key(old_part) && *member.form() == definition.form
            });
            let Some(old_part) = old.map(|(old_part, _)| old_part.clone()) else { continue };
            let mut member = self.members.remove(&old_part).expect("it was just found");

            member.move_to(part);
            if member.wire().is_some() {
                renamed.extend(part.input().cloned());
            }
            if self.source == Some(old_part)
                && let Some(result) = &mut self.result
            {
                result.cause = member.cause(part);
                self.source = Some(part.clone());
            }
            self.members.insert(part.clone(), member);
        }
        renamed
    }

    /// The automations that `withdraw_missing` will stop, each with the revision of its key.
    pub(crate) fn missing(&self, definitions: &Definitions) -> Vec<(KeyPart, Revision)> {
        let missing = self.members.iter().filter(|(part, _)| !definitions.contains_key(part));
        missing.map(|(part, member)| (part.clone(), member.revision)).collect()
    }

    /// Stops the automations that were removed or paused. The next poll updates the rules' result.
    /// With `keeps_level`, this returns the level that the last rule leaves behind.
    pub(crate) fn withdraw_missing(
        &mut self,
        definitions: &Definitions,
        keeps_level: bool,
    ) -> Option<Demand> {
        self.members.retain(|part, _| definitions.contains_key(part));
        if !keeps_level || self.source_rule().is_some() {
            return None;
        }

        self.source = None;
        if self.has_rules() { None } else { self.result.take() }
    }

    /// Starts new automations and applies edits. Returns the inputs of the wires among them.
    /// `is_requested`: a client has just made this change. `resumes`: the output resumes its level.
    pub(crate) fn start_automations(
        &mut self,
        definitions: &Definitions,
        keys: &DeviceKeys,
        saved: Option<&SavedState>,
        resumes: bool,
        is_requested: bool,
    ) -> Vec<DeviceName> {
        let mut unread = Vec::new();
        for (part, definition) in definitions {
            let wire_input = part.input().filter(|_| matches!(definition.form, Form::Wire(_)));
            if let Some(member) = self.members.get_mut(part) {
                if !member.has_definition(definition) {
                    member.edit(part, definition, is_requested);
                    unread.extend(wire_input.cloned());
                }
                member.revision = keys.revision(part.clone());
                continue;
            }

            let mut member = Box::new(RunningAutomation::new(part, definition, is_requested));
            member.revision = keys.revision(part.clone());
            if self.are_alarms {
                let alarm = if saved.is_some() { Alarm::UNREAD } else { Alarm::Clear };
                *member.alarm_mut() = Some(alarm);
            }
            if let Some(input) = wire_input {
                member.set_overridden(has_newer_command(keys, input, keys.revision(part.clone())));
                unread.push(input.clone());
            }
            if let Some(saved) = saved {
                member.restore(part, saved, resumes);
            }
            self.members.insert(part.clone(), member);
        }
        unread
    }
}

/// Tells whether a command is newer than the wire from `input`, which must then not undo it.
fn has_newer_command(keys: &DeviceKeys, input: &DeviceName, wire_revision: Revision) -> bool {
    // `set` counts as a command unless the board wrote it only to show the level from its startup
    // or from this wire.
    let only_shows_level = match keys.cause() {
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
