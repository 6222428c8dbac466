//! Reads, validates and writes the key that stores one automation.

use solder_base::types::KeyRange;
use solder_client::rpc::{DeleteRangeRequest, TxnRequest};
use solder_control::device::{Automation, DeviceName, KeyPart, Overview, Rule, Trigger};
use solder_edge::devices::parse_device_name;

use super::{lookup, print_notes};
use crate::{CliError, CliResult, Session, store};

/// Resolves a device name. `allow_unknown` also accepts unknown devices, so that their automations
/// can be removed.
pub(super) fn find_device(
    given: &str,
    allow_unknown: bool,
    overview: &Overview,
) -> CliResult<DeviceName> {
    match lookup(given, overview) {
        Err(_) if allow_unknown => parse_device_name(given).map_err(CliError::usage),
        found => found,
    }
}

/// The key that stores one automation, with the value and mod revision that were read.
pub(super) struct AutomationKey {
    pub(super) output: DeviceName,
    part: KeyPart,
    pub(super) value: Option<String>,
    revision: i64,
}

impl AutomationKey {
    pub(super) async fn read(
        output: &str,
        part: KeyPart,
        allow_unknown: bool,
        overview: &Overview,
        session: &Session,
    ) -> CliResult<AutomationKey> {
        print_notes(overview.notes.iter().map(String::as_str));

        let output = find_device(output, allow_unknown, overview)?;
        let found = session.range(KeyRange::single(output.key(&part)), "devices").await?.kvs.pop();
        let value = found.as_ref().map(|found| String::from_utf8_lossy(&found.value).into_owned());
        Ok(AutomationKey {
            output,
            part,
            value,
            revision: found.map_or(0, |found| found.mod_revision),
        })
    }

    fn not_found(&self) -> CliError {
        match self.part.input() {
            Some(input) => CliError::other(format!("{input} is not wired to {}", self.output)),
            None => CliError::other(format!("{} has no schedule", self.output)),
        }
    }

    pub(super) fn automation(&self) -> CliResult<Automation> {
        let Some(value) = &self.value else { return Err(self.not_found()) };
        Automation::parse(&self.part, value).map_err(|error| {
            CliError::other(format!(
                "the stored automation is invalid and must be removed: {error}"
            ))
        })
    }

    /// What switches the output, for messages.
    fn source(&self) -> String {
        self.part.input().map_or("the schedule".to_owned(), DeviceName::to_string)
    }

    /// Deletes the key, and prints the result.
    pub(super) async fn delete(&self, session: &Session) -> CliResult {
        let output = &self.output;
        let key = output.key(&self.part);
        let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        if session.client.delete_range(&request).await?.deleted == 0 {
            return Err(self.not_found());
        }

        outln!("{} no longer switches {output}", self.source());
        if let Ok(Automation { rule: Rule::Wire(wire), .. }) = self.automation()
            && matches!(wire.trigger, Trigger::Follow | Trigger::Toggle)
        {
            errln!(
                "{output} keeps its level. To switch it off, run `solder gpio set {output} off`."
            );
        }
        Ok(())
    }

    /// Validates the automation, writes it unless the key has changed since `read`, and prints the
    /// result.
    pub(super) async fn write(
        &self,
        mut automation: Automation,
        overview: &Overview,
        session: &Session,
    ) -> CliResult {
        if let Some(gate) = &mut automation.gate {
            gate.device = lookup(&gate.device.to_string(), overview)?;
        }
        self.validate(&automation, overview)?;

        let key = self.output.key(&self.part);
        let text = automation.to_string();
        let request = TxnRequest {
            compare: vec![store::mod_revision_is(&key, self.revision)],
            success: vec![store::put(key, &*text, 0)],
            failure: Vec::new(),
        };
        if !session.client.txn(&request).await?.succeeded {
            return Err(CliError::other(
                "another client has just changed this automation. Check it, and try again",
            ));
        }

        outln!("{} switches {}: {text}", self.source(), self.output);
        if !automation.is_paused {
            self.print_caveats(&automation.rule, overview);
        }
        Ok(())
    }

    fn validate(&self, automation: &Automation, overview: &Overview) -> CliResult {
        let output = &self.output;

        // The boards will parse the stored text, so it must pass their checks.
        Automation::parse(&self.part, &automation.to_string()).map_err(CliError::usage)?;
        overview.check_automation(output, &self.part, automation)?;

        if let Rule::Wire(wire) = automation.rule
            && wire.if_unknown.is_some()
            && self.is_momentary(overview)
        {
            return Err(CliError::other(format!(
                "{output} is momentary, so only presses switch it. Leave out --if-unknown"
            )));
        }
        Ok(())
    }

    /// Points out behaviour of a new rule that may surprise the user.
    fn print_caveats(&self, rule: &Rule, overview: &Overview) {
        let output = &self.output;

        if let Rule::Wire(wire) = rule {
            let holds_level = wire.trigger == Trigger::Follow && wire.if_unknown.is_none();
            if holds_level && !self.is_momentary(overview) {
                errln!(
                    "If {} fails or goes offline, {output} will hold its level. Add --if-unknown \
                     off to switch it off instead.",
                    self.source()
                );
            }
        } else if self.mixes_schedule_and_threshold(overview) {
            errln!(
                "{output} has a schedule and a threshold. The threshold takes over an hour after \
                 each change of the schedule."
            );
        }
    }

    /// Whether the output gives a pulse instead of keeping a level.
    fn is_momentary(&self, overview: &Overview) -> bool {
        overview.devices.get(&self.output.to_string()).is_some_and(|state| state.momentary)
    }

    /// Whether this is a schedule for an output that has a threshold, or the reverse.
    fn mixes_schedule_and_threshold(&self, overview: &Overview) -> bool {
        let Some(state) = overview.devices.get(&self.output.to_string()) else { return false };

        let is_schedule = |part: &KeyPart| *part == KeyPart::Schedule;
        let mut others = state.progress.keys().map(|id| KeyPart::from_automation_id(id));
        others.any(|other| is_schedule(&other) != is_schedule(&self.part))
    }
}
