//! Suggests the commands that were probably meant, if the conditions of a new rule or limit
//! contradict each other.

use std::collections::BTreeSet;

use solder_device_logic::{
    Automation, Form, IfUnknown, KeyPart, Level, Limit, OutputKey, Overview, RuleCondition,
    RuleOptions, Suspicion,
};

use super::{conditions, output_state};
use crate::suggestions::{command_for, quote};

/// Returns the lines that follow the error. `value` is the rejected value for `key`.
pub(super) fn suggest(
    key: &OutputKey,
    value: &str,
    suspicion: &Suspicion,
    overview: &Overview,
) -> Option<String> {
    let Suspicion::Contradiction(conflicting) = suspicion else { return None };
    if key.part == KeyPart::Limit {
        return for_limit(key, &Limit::parse(value).ok()?, conflicting, suspicion, overview);
    }

    let commands = separate_rules(key, &Automation::parse(&key.part, value).ok()?, overview)?;
    Some(format!("To switch the output on in each case, run:\n  {}", commands.join("\n  ")))
}

fn separate_rules(key: &OutputKey, rule: &Automation, overview: &Overview) -> Option<Vec<String>> {
    let (Form::Named(options), Some(name)) = (&rule.form, key.part.rule_name()) else {
        return None;
    };

    // The first alternative replaces this rule. No other rule may be replaced.
    let others = output_state(&key.output, overview).ok()?.rules.keys().filter(|it| *it != name);
    let mut taken: BTreeSet<String> = others.map(|other| other.to_lowercase()).collect();

    let mut commands = Vec::new();
    for conditions in overview.alternatives(&rule.conditions)? {
        let command = command_for(&key.output, &KeyPart::Rule(claim_name(name, &mut taken)));
        commands.push(format!("{command} {}", rule_flags(&conditions, *options, rule.is_paused)));
    }
    Some(commands)
}

/// Returns `wanted`, with a number if that name is taken. `taken` is in lower case.
fn claim_name(wanted: &str, taken: &mut BTreeSet<String>) -> String {
    let mut name = wanted.to_owned();
    let mut number = 1;
    while !taken.insert(name.to_lowercase()) {
        number += 1;
        name = format!("{wanted}-{number}");
    }
    name
}

fn rule_flags(conditions: &[RuleCondition], options: RuleOptions, is_paused: bool) -> String {
    let mut flags = vec![conditions::to_flags(conditions)];
    if options.level != Level::ON {
        flags.push(format!("--level {}", options.level));
    }
    if options.if_unknown != IfUnknown::Off {
        flags.push(format!("--if-unknown {}", options.if_unknown));
    }
    if is_paused {
        flags.push("--pause".to_owned());
    }
    flags.join(" ")
}

/// A stored condition may be a safety cutoff, so no suggestion changes one without saying so.
fn for_limit(
    key: &OutputKey,
    limit: &Limit,
    conflicting: &[RuleCondition],
    suspicion: &Suspicion,
    overview: &Overview,
) -> Option<String> {
    let command = format!("solder gpio limit {}", quote(&key.output));
    let stored = key.value.as_deref().and_then(|value| Limit::parse(value).ok());
    let mut kept = stored.map(|stored| stored.conditions).unwrap_or_default();
    kept.retain(|condition| conflicting.contains(condition));
    if !kept.is_empty() {
        return Some(format!(
            "--while adds to the stored limit. If it is safe to do without the stored condition, \
             first run:\n  {command} --remove {}",
            conditions::to_flags(&kept)
        ));
    }

    let corrected = Limit { conditions: suspicion.corrected_limit(&limit.conditions)? };
    if overview.suspicion(&KeyPart::Limit, &corrected.to_string()).is_some() {
        return None;
    }
    let when = match conflicting.first()?.windows() {
        Some(_) => "in both windows",
        None => "between the two values",
    };
    let flags = conditions::to_flags(&corrected.conditions);
    Some(format!("To allow the output {when}, run:\n  {command} --replace {flags}"))
}
