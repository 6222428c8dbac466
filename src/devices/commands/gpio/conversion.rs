//! Explains how to replace automations that depend on `all` or `latest` with named rules.
//!
//! Under `all`, the equivalent is one rule with the conditions of all automations. Under `latest`,
//! the order of changes matters, and no rule can express that. It has an equivalent only if that
//! order makes no difference. In both modes, each window of a schedule needs a separate rule.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::input::write_duration;
use solder_device_logic::{
    Automation, Combine, DeviceName, DeviceState, Form, Gate, IfUnknown, KeyPart, Level, Overview,
    Rule, RuleOptions, Test, Trigger, Wire,
};

use super::conditions;
use crate::suggestions::{command_for, quote};

/// The name of a rule that cannot be named after its input.
const DEFAULT_NAME: &str = "main";

/// Returns the lines that follow the error. `reserved` is the name of the rejected rule.
pub(super) fn advice(output: &DeviceName, reserved: &str, overview: &Overview) -> String {
    let Some(conversion) = Conversion::new(output, overview) else {
        return "An automation is invalid, so there are no equivalent rules. See `solder gpio \
                automations`."
            .to_owned();
    };
    let Some(rules) = conversion.equivalent_rules(reserved, overview) else {
        return conversion.describe_originals().join("\n");
    };

    let mut lines = conversion.differences();
    lines.push("Run these commands in this order, and then repeat your command:".to_owned());
    let additions = rules.iter().map(|rule| rule.command(output));
    let commands = conversion.removals().into_iter().chain(additions);
    lines.extend(commands.map(|command| format!("  {command}")));
    lines.join("\n")
}

/// A stored automation other than a button.
struct Original {
    part: KeyPart,
    automation: Automation,
    rule: Rule,
}

impl Original {
    fn wire(&self) -> Option<Wire> {
        if let Form::Wire(wire) = self.automation.form { Some(wire) } else { None }
    }

    fn is_hold_wire(&self) -> bool {
        self.wire().is_some_and(|wire| matches!(wire.trigger, Trigger::Hold(_)))
    }

    fn to_named(&self) -> NamedRule {
        let name = self.part.input().map(|input| input.name.as_str()).or(self.part.rule_name());
        let name = name.filter(|name| Rule::check_name(name).is_ok()).unwrap_or(DEFAULT_NAME);
        NamedRule {
            name: name.to_owned(),
            options: self.rule.options,
            gates: self.rule.gates.clone(),
            is_paused: self.automation.is_paused,
        }
    }
}

pub(super) struct NamedRule {
    pub(super) name: String,
    pub(super) options: RuleOptions,
    pub(super) gates: Vec<Gate>,
    pub(super) is_paused: bool,
}

impl NamedRule {
    /// A rule may have too many conditions, suspect conditions, or a name that has become too long.
    fn is_valid(&self, overview: &Overview) -> bool {
        let form = Form::Named(self.options);
        let text = Automation { form, gates: self.gates.clone(), is_paused: false }.to_string();
        let part = KeyPart::Rule(self.name.clone());
        Rule::check_name(&self.name).is_ok()
            && Automation::parse(&part, &text).is_ok()
            && overview.suspicion(&part, &text).is_none()
    }

    pub(super) fn command(&self, output: &DeviceName) -> String {
        let RuleOptions { level, if_unknown } = self.options;
        let mut words = vec![
            command_for(output, &KeyPart::Rule(self.name.clone())),
            conditions::to_flags(&self.gates),
        ];
        if level != Level::ON {
            words.push(format!("--level {level}"));
        }
        if if_unknown != IfUnknown::Off {
            words.push(format!("--if-unknown {if_unknown}"));
        }
        if self.is_paused {
            words.push("--pause".to_owned());
        }
        words.join(" ")
    }
}

struct Conversion<'a> {
    output: &'a DeviceName,
    state: &'a DeviceState,
    originals: Vec<Original>,
}

impl<'a> Conversion<'a> {
    /// Returns `None` if an automation is invalid.
    fn new(output: &'a DeviceName, overview: &'a Overview) -> Option<Self> {
        let state = overview.devices.get(&output.to_string())?;
        let mut originals = Vec::new();
        for (part, value) in state.automation_keys() {
            let automation = Automation::parse(&part, value).ok()?;
            if let Some(rule) = automation.to_rule(&part) {
                originals.push(Original { part, automation, rule });
            }
        }
        Some(Conversion { output, state, originals })
    }

    fn needs_all(&self) -> bool {
        self.state.mode() == Combine::All
    }

    fn equivalent_rules(&self, reserved: &str, overview: &Overview) -> Option<Vec<NamedRule>> {
        let unsplit = if self.needs_all() {
            vec![self.conjunction()]
        } else if self.is_order_irrelevant() {
            self.originals.iter().map(Original::to_named).collect()
        } else {
            return None;
        };

        let mut taken = BTreeSet::from([reserved.to_lowercase()]);
        let mut rules = Vec::new();
        for rule in unsplit {
            for gates in split_windows(&rule.gates) {
                rules.push(NamedRule { name: claim_name(&rule.name, &mut taken), gates, ..rule });
            }
        }
        rules.iter().all(|rule| rule.is_valid(overview)).then_some(rules)
    }

    /// Hold wires wait for each other, except that each of them triggers a momentary output.
    fn is_order_irrelevant(&self) -> bool {
        let active = || self.originals.iter().filter(|original| !original.automation.is_paused);
        active().count() <= 1 || (active().all(Original::is_hold_wire) && !self.state.momentary)
    }

    fn conjunction(&self) -> NamedRule {
        let mut gates = Vec::new();
        for gate in self.rules().flat_map(|rule| &rule.gates) {
            if !gates.contains(gate) {
                gates.push(gate.clone());
            }
        }

        let level = self.rules().map(|rule| rule.options.level).min().unwrap_or(Level::ON);
        NamedRule {
            name: DEFAULT_NAME.to_owned(),
            options: RuleOptions { level, if_unknown: self.shared_if_unknown() },
            gates,
            is_paused: self.originals.iter().any(|original| original.automation.is_paused),
        }
    }

    /// A rule has one `if-unknown` for all conditions. If the originals differ, only "off" never
    /// switches on what they would leave off.
    fn shared_if_unknown(&self) -> IfUnknown {
        let choices = self.rules().map(|rule| rule.options.if_unknown);
        let shared =
            choices.reduce(|left, right| if left == right { left } else { IfUnknown::Off });
        shared.unwrap_or(IfUnknown::Off)
    }

    fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.originals.iter().map(|original| &original.rule)
    }

    /// Under `all`, one paused automation keeps the output off, so that automation is removed last.
    fn removals(&self) -> Vec<String> {
        let command = |original: &Original, flag: &str| {
            format!("{} {flag}", command_for(self.output, &original.part))
        };

        let mut commands = Vec::new();
        if let [_, .., last] = self.originals.as_slice()
            && self.needs_all()
        {
            commands.push(command(last, "--pause"));
        }
        commands.extend(self.originals.iter().map(|original| command(original, "--remove")));
        commands
    }

    /// Describes what named rules do not take over from the originals.
    fn differences(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let minimum_times = [
            ("min-on", self.rules().map(|rule| rule.min_on).max()),
            ("min-off", self.rules().map(|rule| rule.min_off).max()),
        ];
        for (setting, time) in minimum_times {
            if let Some(time) = time.filter(|time| *time > Duration::ZERO) {
                lines.push(format!(
                    "--{setting} does not carry over. First add {setting} = \"{}\" to the output \
                     in its board's config file, and run `sudo solder reload` there.",
                    write_duration(time)
                ));
            }
        }

        for original in &self.originals {
            let source = original.part.automation_id();
            for lost in self.lost_options(original) {
                lines.push(format!("This does not carry over from {source}: {lost}."));
            }
        }
        lines
    }

    fn lost_options(&self, original: &Original) -> Vec<String> {
        let mut lost = Vec::new();
        let if_unknown = original.rule.options.if_unknown;
        if self.needs_all() && if_unknown != self.shared_if_unknown() {
            lost.push(format!("--if-unknown {if_unknown}. The rule will want off instead"));
        }

        let Some(wire) = original.wire() else { return lost };
        if !wire.debounce.is_zero() {
            lost.push(format!("--debounce {}", write_duration(wire.debounce)));
        }
        if wire.trigger == Trigger::Follow && self.state.may_dim() {
            lost.push("copying a level between off and on".to_owned());
        }
        if original.is_hold_wire() && !original.automation.gates.is_empty() {
            lost.push("ignoring a press that came while a condition was false".to_owned());
        }
        lost
    }

    /// Leaves the choice to the user, because an automation may be meant as a safety cutoff.
    fn describe_originals(&self) -> Vec<String> {
        let output = quote(self.output);
        let mut lines =
            vec!["No rules are equivalent. The automations have these conditions:".to_owned()];
        for Original { part, rule, .. } in &self.originals {
            for gates in split_windows(&rule.gates) {
                lines.push(format!("  {}: {}", part.automation_id(), conditions::to_flags(&gates)));
            }
        }

        lines.extend(self.differences());
        lines.push(format!(
            "Hold the output off with `solder gpio set {output} off --keep`, and remove each \
             automation with --remove. Add a rule for each reason to be on, and a limit for each \
             safety cutoff. Then run `solder gpio set {output} auto`."
        ));
        lines
    }
}

/// Returns a copy of the conditions for each window of the schedule among them.
fn split_windows(gates: &[Gate]) -> Vec<Vec<Gate>> {
    let has_several = |gate: &Gate| gate.windows().is_some_and(|windows| windows.len() > 1);
    let Some(index) = gates.iter().position(has_several) else { return vec![gates.to_vec()] };

    let mut copies = Vec::new();
    for window in gates[index].windows().unwrap_or_default() {
        let mut copy = gates.to_vec();
        copy[index] = Test::Windows(vec![*window]).into();
        copies.push(copy);
    }
    copies
}

/// Returns `wanted`, with a number if that name is taken. `taken` is in lower case.
pub(super) fn claim_name(wanted: &str, taken: &mut BTreeSet<String>) -> String {
    let mut name = wanted.to_owned();
    let mut number = 1;
    while !taken.insert(name.to_lowercase()) {
        number += 1;
        name = format!("{wanted}-{number}");
    }
    name
}
