//! `gpio wire`: lets one device switch an output.
//!
//! The rule is a [`Wire`], or a [`Threshold`] if the input is a sensor. There is at most one wire
//! between two devices, so running the command again replaces it.
//!
//! The command returns once the cluster has stored the wire. The output's board loads it a moment
//! later, so a press on another board during that moment does not toggle the output.

use std::time::Duration;

use clap::Args;
use solder_base::input;
use solder_cli::{Session, values};
use solder_device_logic::{
    Automation, DeviceName, Form, Gesture, IfUnknown, KeyPart, Level, OutputKey, Overview,
    PhraseError, Quantity, RuleCondition, Threshold, Trigger, Wire, describe_stored, parse_level,
};
use solder_process::{CliError, CliResult};

use super::automations::SCHEDULE_SOURCE;
use super::conditions::ConditionArgs;
use super::rule_edit::{self, ChangeArgs};
use super::{output_key, requests};

const THRESHOLD: &str = "Thresholds";

#[derive(Args)]
pub(crate) struct WireArgs {
    /// The input, sensor or other output, as BOARD/NAME.
    pub(super) input: String,
    /// The output, as BOARD/NAME.
    pub(super) output: String,
    /// Toggle the output with each press. By default, the output is on while the input is on.
    #[arg(long, group = "press_action", conflicts_with = "hold")]
    toggle: bool,
    /// Set the output to this level with each press: off, on, or a percentage such as 40%.
    #[arg(long, value_name = "LEVEL", group = "press_action", conflicts_with = "hold", value_parser = parse_level)]
    set: Option<Level>,
    /// The event that toggles or sets the output: press, short-press, long-press, double-press, or
    /// change (for a rocker switch).
    #[arg(long, value_name = "EVENT", requires = "press_action", conflicts_with = "invert", value_parser = Gesture::parse)]
    on: Option<Gesture>,
    /// Switch the output on with a press, and off this long after the input is released.
    #[arg(long, value_name = "DURATION", value_parser = values::nonzero_duration)]
    hold: Option<Duration>,
    /// Treat the input as pressed while it is off.
    #[arg(long)]
    invert: bool,
    /// Ignore the input for this time after each change.
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    debounce: Option<Duration>,
    /// What to do with the output while the input has failed or its board is offline: switch it
    /// off (the default), switch it on, or hold its level. With on and hold, a wire from an input
    /// also keeps the level while Solder is stopped.
    #[arg(long, value_name = "off|on|hold", conflicts_with_all = ["toggle", "set"], value_parser = IfUnknown::parse)]
    if_unknown: Option<IfUnknown>,
    #[command(flatten)]
    pub(super) conditions: ConditionArgs,
    #[command(flatten)]
    change: ChangeArgs,
    /// Switch the output on when the sensor falls below this value.
    #[arg(long, value_name = "NUMBER", group = "threshold", help_heading = THRESHOLD, allow_hyphen_values = true, value_parser = Quantity::parse)]
    #[arg(conflicts_with_all = ["toggle", "set", "hold", "invert", "debounce"])]
    below: Option<Quantity>,
    /// Switch the output on when the sensor rises above this value.
    #[arg(long, value_name = "NUMBER", group = "threshold", help_heading = THRESHOLD, allow_hyphen_values = true, value_parser = Quantity::parse)]
    #[arg(conflicts_with_all = ["toggle", "set", "hold", "invert", "debounce"])]
    above: Option<Quantity>,
    /// Switch the output off again when the sensor reaches this value.
    #[arg(long, value_name = "NUMBER", requires = "threshold", help_heading = THRESHOLD, allow_hyphen_values = true, value_parser = Quantity::parse)]
    until: Option<Quantity>,
    /// Keep the output on for at least this time.
    #[arg(long, value_name = "DURATION", requires = "threshold", help_heading = THRESHOLD, value_parser = values::duration)]
    min_on: Option<Duration>,
    /// Keep the output off for at least this time.
    #[arg(long, value_name = "DURATION", requires = "threshold", help_heading = THRESHOLD, value_parser = values::duration)]
    min_off: Option<Duration>,
}

impl WireArgs {
    /// Builds a threshold if `--below` or `--above` is given, and otherwise a plain wire.
    fn rule(&self) -> CliResult<Form> {
        match self.below.as_ref().or(self.above.as_ref()) {
            Some(start) => Ok(Form::Threshold(self.threshold(start.value)?)),
            None => Ok(Form::Wire(self.wire())),
        }
    }

    fn wire(&self) -> Wire {
        let trigger = match (self.hold, self.set) {
            (Some(duration), _) => Trigger::Hold(duration),
            (None, Some(level)) => Trigger::Set(level),
            (None, None) if self.toggle => Trigger::Toggle,
            (None, None) => Trigger::Follow,
        };

        Wire {
            trigger,
            gesture: self.on.unwrap_or_default(),
            inverts: self.invert,
            debounce: self.debounce.unwrap_or_default(),
            if_unknown: self.if_unknown,
        }
    }

    fn threshold(&self, start: f64) -> CliResult<Threshold> {
        let end = self.until.as_ref().map(|until| until.value);
        let bounds = Threshold::new(self.below.is_some(), start, end).map_err(|error| {
            // The error shows an example in the stored syntax. Rewrite its words as flags.
            let message = error.to_string().replace("example ", "example --");
            CliError::usage(message.replace(" until ", " --until "))
        })?;

        Ok(Threshold {
            min_on: self.min_on.unwrap_or_default(),
            min_off: self.min_off.unwrap_or_default(),
            if_unknown: self.if_unknown.unwrap_or(IfUnknown::Off),
            ..bounds
        })
    }

    /// Returns the safety options of the `old` wire that this command does not repeat.
    fn dropped_flags(&self, old: &Form) -> Vec<String> {
        let (times, if_unknown) = match old {
            Form::Wire(wire) => {
                // A follow wire has "off" by default.
                let is_default = |choice: &IfUnknown| {
                    *choice == IfUnknown::Off && self.wire().trigger == Trigger::Follow
                };
                let if_unknown = wire.if_unknown.filter(|choice| !is_default(choice));
                (vec![("debounce", wire.debounce, self.debounce)], if_unknown)
            }
            Form::Threshold(old) => (
                vec![("min-on", old.min_on, self.min_on), ("min-off", old.min_off, self.min_off)],
                Some(old.if_unknown).filter(|choice| *choice != IfUnknown::Off),
            ),
            Form::Named(_) | Form::Schedule(_) => return Vec::new(),
        };

        let mut flags = Vec::new();
        for (flag, old_time, new_time) in times {
            if !old_time.is_zero() && new_time.is_none() {
                flags.push(format!("--{flag} {}", input::write_duration(old_time)));
            }
        }
        if let (Some(choice), None) = (if_unknown, self.if_unknown) {
            flags.push(format!("--if-unknown {choice}"));
        }
        flags
    }

    /// Rejects a value whose unit differs from the sensor's unit, because values are not converted.
    fn check_units(&self, sensor: &DeviceName, overview: &Overview) -> CliResult {
        for quantity in [&self.below, &self.above, &self.until].into_iter().flatten() {
            match quantity.check_unit(sensor, overview) {
                // These flags have always allowed any unit for a sensor that has none. A digit
                // suggests a mistyped number.
                Err(PhraseError::NoUnit { typed, .. }) if !typed.contains(char::is_numeric) => {}
                result => result.map_err(CliError::usage)?,
            }
        }
        Ok(())
    }
}

/// Sets, pauses, resumes or removes the wire or threshold from an input to an output.
pub(super) async fn run(args: WireArgs, session: &Session) -> CliResult {
    let mut rule = args.rule()?;
    let ChangeArgs { pause, resume, remove } = args.change;
    if (pause || resume) && rule != Form::Wire(Wire::default()) {
        return Err(CliError::usage(
            "--pause and --resume cannot change other settings. Omit the other flags",
        ));
    }
    if remove && args.conditions.is_given() && matches!(rule, Form::Wire(_)) {
        return Err(CliError::usage(
            "--remove removes the whole wire. To change only its conditions, omit --remove",
        ));
    }

    let overview = &requests::overview(session).await?;
    let part = match &*args.input {
        SCHEDULE_SOURCE if pause || resume || remove => KeyPart::Schedule,
        input => KeyPart::Wire(args.change.lookup(input, overview)?),
    };
    if let Some(sensor) = part.input() {
        args.check_units(sensor, overview)?;
    }

    let output = args.change.lookup(&args.output, overview)?;
    let key = output_key::read(output, part, session).await?;
    if remove {
        return rule_edit::remove(&key, overview, session).await;
    }
    if pause || resume {
        return rule_edit::set_paused(&key, pause, overview, session).await;
    }

    // A stored follow wire without `if-unknown` holds its level, so a new wire spells out "off".
    if let Form::Wire(wire) = &mut rule
        && wire.trigger == Trigger::Follow
        && !is_momentary(&key.output, overview)
    {
        wire.if_unknown.get_or_insert(IfUnknown::Off);
    }

    let conditions =
        args.conditions.apply(rule_edit::stored_conditions(&key), overview, session).await?;
    let automation = Automation { form: rule, conditions, is_paused: false };
    rule_edit::write(&key, &automation, overview, session).await?;
    print_replaced(&key, &automation, &args);
    rule_edit::note_pause(&key, &automation);
    Ok(())
}

/// Whether the output gives a pulse instead of keeping a level.
fn is_momentary(output: &DeviceName, overview: &Overview) -> bool {
    overview.devices.get(&output.to_string()).is_some_and(|state| state.momentary)
}

/// Shows the rule that `new` has replaced, so that no option is lost unnoticed.
fn print_replaced(key: &OutputKey, new: &Automation, args: &WireArgs) {
    let Ok(old) = rule_edit::stored(key) else { return };
    if old.form != new.form {
        errln!("Note: this replaces: {}.", describe_stored(&key.part, &old.to_string()));
    }
    for flag in args.dropped_flags(&old.form) {
        errln!("Warning: {flag} no longer applies, because the command did not repeat it.");
    }

    // The user probably wanted two thresholds, such as a day and a night temperature.
    let is_dropped_window = |condition: &RuleCondition| {
        condition.windows().is_some() && !new.conditions.contains(condition)
    };
    if matches!(old.form, Form::Threshold(_)) && old.conditions.iter().any(is_dropped_window) {
        errln!(
            "A sensor has one threshold for each output. For several times of day, give each a \
             rule with `solder gpio rule`."
        );
    }
}
