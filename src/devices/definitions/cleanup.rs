//! Suggests the commands that take a removed device out of all rules and limits.
//!
//! A shell comment precedes each command after which an output can be on more often.

use solder_device_logic::{Automation, DeviceName, KeyPart, Limit, Rule, RuleCondition};

use super::stored_keys::{StoredKey, StoredKeys};
use crate::suggestions::quote;

/// Returns indented lines for a shell, or `None` if nothing refers to `removed`.
pub(crate) fn script(removed: &DeviceName, stored: &StoredKeys) -> Option<String> {
    // Limits and modes restrain the rules, so they are removed last.
    let mut keys: Vec<&StoredKey> = stored.naming(removed).collect();
    keys.sort_by_key(|key| !key.part.is_automation());

    let mut lines = Vec::new();
    for key in keys {
        lines.extend(match &key.part {
            _ if key.output == *removed => vec![removal(key)],
            KeyPart::Limit => shorten_limit(removed, key),
            // The conditions of a named rule are equals, so the others do not stand on their own.
            KeyPart::Rule(_) => remove_rule(key, stored),
            KeyPart::Wire(input) if input == removed => remove_rule(key, stored),
            _ => shorten_automation(removed, key),
        });
    }
    if lines.is_empty() { None } else { Some(format!("  {}", lines.join("\n  "))) }
}

/// Returns the command that deletes a key.
fn removal(key: &StoredKey) -> String {
    let output = quote(&key.output);
    match &key.part {
        KeyPart::Limit => format!("solder gpio limit {output} --remove"),
        KeyPart::Rule(name) if Rule::check_name(name).is_ok() => {
            format!("solder gpio rule {output} {} --remove", quote(name))
        }
        KeyPart::Wire(_) | KeyPart::Schedule => {
            format!("solder gpio automations remove {} {output}", quote(key.part.automation_id()))
        }
        _ => format!("solder del {}", quote(key.key())),
    }
}

fn remove_rule(key: &StoredKey, stored: &StoredKeys) -> Vec<String> {
    let is_button = Automation::parse(&key.part, &key.value).is_ok_and(|rule| rule.is_button());
    if is_button || !stored.needs_all_rules(&key.output) {
        return vec![removal(key)];
    }

    let warning = format!("{} combines all rules, and can then be on without this one", key.output);
    vec![comment(&warning), removal(key)]
}

/// Drops the conditions on `removed` from a wire, a threshold or a schedule.
fn shorten_automation(removed: &DeviceName, key: &StoredKey) -> Vec<String> {
    let Ok(mut automation) = Automation::parse(&key.part, &key.value) else { return Vec::new() };
    let dropped = automation.conditions.extract_if(.., |condition| condition.reads(removed));
    let mut lines: Vec<String> =
        dropped.map(|condition| widening_comment(key, &condition)).collect();

    // `gpio wire` would reset the rule's other options, and resume a paused rule.
    lines.push(format!("solder put {} {}", quote(key.key()), quote(&automation)));
    lines
}

/// The limit's other conditions must continue to protect the output.
fn shorten_limit(removed: &DeviceName, key: &StoredKey) -> Vec<String> {
    let Ok(limit) = Limit::parse(&key.value) else { return Vec::new() };

    let mut lines = Vec::new();
    for condition in limit.conditions.iter().filter(|condition| condition.reads(removed)) {
        lines.push(widening_comment(key, condition));
        lines.push(format!("{} --while {}", removal(key), quote(condition)));
    }
    lines
}

fn widening_comment(key: &StoredKey, dropped: &RuleCondition) -> String {
    comment(&format!("{} can then be on without the condition {dropped}", key.output))
}

/// A line break in a stored name would turn the rest of the comment into a command.
fn comment(text: &str) -> String {
    format!("# {}:", text.replace(char::is_control, " "))
}
