//! The `--while` conditions of rules and limits.

use clap::Args;
use solder_cli::Session;
use solder_cli_base::{CliError, CliResult};
use solder_device_logic::{
    Comparison, DeviceName, DeviceState, Health, Overview, Phrase, PhraseError, RuleCondition,
    UnitId,
};

use super::{lookup, lookup_stored, rounded_with_unit, short_names};
use crate::suggestions::quote;

#[derive(Args)]
#[group(id = "conditions", multiple = false, conflicts_with_all = ["pause", "resume"])]
pub(super) struct ConditionArgs {
    /// Apply the wire only while a condition is true, for example 'attic/window off', 'bath/floor
    /// below 28 until 30' or 'sunset to 23:00'. Repeat the flag for more conditions. Without it, an
    /// existing wire keeps its conditions.
    #[arg(long = "while", value_name = "CONDITION")]
    phrases: Vec<String>,
    /// Remove all conditions from the wire.
    #[arg(long)]
    no_while: bool,
}

impl ConditionArgs {
    pub(super) fn is_given(&self) -> bool {
        self.no_while || !self.phrases.is_empty()
    }

    /// Returns a wire's conditions after an edit. Without a flag, the wire keeps those in `stored`.
    pub(super) async fn apply(
        &self,
        stored: Vec<RuleCondition>,
        overview: &Overview,
        session: &Session,
    ) -> CliResult<Vec<RuleCondition>> {
        if !self.is_given() {
            return Ok(stored);
        }
        parse_new(&self.phrases, Owner::LimitOrWire, overview, session).await
    }
}

/// What the conditions belong to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    Rule,
    LimitOrWire,
}

pub(super) async fn parse_new(
    typed: &[String],
    owner: Owner,
    overview: &Overview,
    session: &Session,
) -> CliResult<Vec<RuleCondition>> {
    let phrases = parse(typed, owner, &|name| is_device(name, overview))?;
    if let Some(window) = phrases.iter().find_map(Phrase::ambiguity) {
        return Err(CliError::usage(PhraseError::from(window.clone())));
    }
    resolve(&phrases, lookup, overview, session).await
}

/// Parses conditions that refer to those in `stored`, which may be ambiguous or read a removed
/// device.
pub(super) async fn parse_stored(
    typed: &[String],
    stored: &[RuleCondition],
    overview: &Overview,
    session: &Session,
) -> CliResult<Vec<RuleCondition>> {
    let is_stored = |name: &str| {
        stored.iter().flat_map(RuleCondition::devices).any(|it| it.to_string() == name)
    };
    let phrases =
        parse(typed, Owner::LimitOrWire, &|name| is_stored(name) || is_device(name, overview))?;
    resolve(&phrases, lookup_stored, overview, session).await
}

fn parse(
    typed: &[String],
    owner: Owner,
    is_device: &dyn Fn(&str) -> bool,
) -> CliResult<Vec<Phrase>> {
    let parse = |text: &String| {
        Phrase::parse(text, is_device)
            .map_err(|error| if owner == Owner::Rule { error } else { error.outside_rule() })
            .map_err(|error| CliError::usage(format!("--while {}: {error}", quote(text))))
    };
    typed.iter().map(parse).collect()
}

fn is_device(name: &str, overview: &Overview) -> bool {
    if name.contains('/') {
        lookup(name, overview).is_ok()
    } else {
        !short_names::devices_named(name, overview).is_empty()
    }
}

/// Replaces the device names as they were typed with the real names, and drops duplicates.
async fn resolve(
    phrases: &[Phrase],
    lookup: fn(&str, &Overview) -> CliResult<DeviceName>,
    overview: &Overview,
    session: &Session,
) -> CliResult<Vec<RuleCondition>> {
    let has_short_name = phrases.iter().flat_map(Phrase::names).any(|name| !name.contains('/'));
    let own_board =
        if has_short_name { short_names::read_own_board(session).await?.0 } else { String::new() };
    let find_device = |name: &str| {
        let full_name = short_names::full_name(name, &own_board, overview)?;
        lookup(full_name.as_deref().unwrap_or(name), overview)
    };

    let mut conditions = Vec::new();
    for phrase in phrases {
        for condition in phrase.resolve(overview, find_device, CliError::usage)? {
            if !conditions.contains(&condition) {
                conditions.push(condition);
            }
        }
    }
    Ok(conditions)
}

/// Formats conditions for a suggested command.
pub(super) fn to_flags(conditions: &[RuleCondition]) -> String {
    Vec::from_iter(conditions.iter().map(|condition| format!("--while {}", quote(condition))))
        .join(" ")
}

/// Lists the current state of each device in the conditions, as in `hall/temp: 19 °C`.
pub(super) fn readings(conditions: &[RuleCondition], overview: &Overview) -> String {
    let mut readings = Vec::new();
    for device in conditions.iter().flat_map(RuleCondition::devices) {
        let Some(state) = state_of(device, overview) else { continue };
        let reading = match state.health {
            Health::Healthy => format!("{device}: {}", rounded_with_unit(state)),
            Health::Offline if state.is_usable_set_point() => {
                format!("{device}: {}, offline", rounded_with_unit(state))
            }
            Health::Failed | Health::Offline => format!("{device}: unknown"),
        };
        if !readings.contains(&reading) {
            readings.push(reading);
        }
    }
    readings.join(", ")
}

/// Warns about the conditions that an edit has dropped, and about doubtful new comparisons.
pub(super) fn warn_about_changes(
    old: &[RuleCondition],
    new: &[RuleCondition],
    overview: &Overview,
) {
    for dropped in old.iter().filter(|condition| !new.contains(condition)) {
        errln!("Warning: the condition '{dropped}' no longer applies.");
    }

    for added in new.iter().filter(|condition| !old.contains(condition)) {
        let Some(comparison) = added.comparison() else { continue };
        // `for` and `within` also keep the output from following every reading.
        if added.timer.is_none() && !has_hysteresis(comparison, overview) {
            errln!(
                "Note: '{added}' can switch the output with every reading near {}. Add 'until' \
                 and a second value to avoid that.",
                comparison.start
            );
        }
        if let Some((unit, other)) = differing_units(added, overview) {
            errln!("Warning: '{added}' compares {unit} with {other}, and does not convert them.");
        }
    }
}

fn has_hysteresis(comparison: &Comparison, overview: &Overview) -> bool {
    let number = comparison.gap_devices().find_map(|device| state_of(device, overview)?.number);
    comparison.start != comparison.end || number.is_some_and(|range| range.gap.0 > 0.0)
}

fn differing_units<'a>(
    condition: &RuleCondition,
    overview: &'a Overview,
) -> Option<(&'a str, &'a str)> {
    let states = condition.devices().filter_map(|device| state_of(device, overview));
    let mut units = states.map(|state| state.unit.as_str()).filter(|unit| !unit.is_empty());
    let first = units.next()?;
    Some((first, units.find(|unit| UnitId::of(unit) != UnitId::of(first))?))
}

fn state_of<'a>(device: &DeviceName, overview: &'a Overview) -> Option<&'a DeviceState> {
    overview.devices.get(&device.to_string())
}
