//! `gpio wire`: lets one device switch an output.
//!
//! There is at most one [`Wire`] between two devices, so running the command again replaces it.
//!
//! The command returns once the cluster has stored the wire. The output's board loads it a moment
//! later, so a press on another board during that moment does not toggle the output.

use std::time::Duration;

use clap::Args;
use solder_base::input;
use solder_cli::{Session, values};
use solder_cli_base::{CliError, CliResult};
use solder_device_logic::{
    Automation, DeviceName, Form, Gesture, IfUnknown, KeyPart, Level, OutputKey, Overview, Trigger,
    Wire, describe_stored, parse_level,
};

use super::automations::SCHEDULE_SOURCE;
use super::conditions::ConditionArgs;
use super::rule_edit::{self, ChangeArgs};
use super::{output_key, requests};

#[derive(Args)]
pub(crate) struct WireArgs {
    /// The input or other output, as BOARD/NAME.
    pub(super) input: String,
    /// The output, as BOARD/NAME.
    pub(super) output: String,
    /// Toggle the output with each press. By default, the output is on while the input is on.
    #[arg(long, group = "press_action")]
    toggle: bool,
    /// Set the output to this level with each press: off, on, or a percentage such as 40%.
    #[arg(long, value_name = "LEVEL", group = "press_action", value_parser = parse_level)]
    set: Option<Level>,
    /// The event that toggles or sets the output: press, short-press, long-press, double-press, or
    /// change (for a rocker switch).
    #[arg(long, value_name = "EVENT", requires = "press_action", conflicts_with = "invert", value_parser = Gesture::parse)]
    on: Option<Gesture>,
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
}

impl WireArgs {
    fn wire(&self) -> Wire {
        let trigger = match self.set {
            Some(level) => Trigger::Set(level),
            None if self.toggle => Trigger::Toggle,
            None => Trigger::Follow,
        };

        Wire {
            trigger,
            gesture: self.on.unwrap_or_default(),
            inverts: self.invert,
            debounce: self.debounce.unwrap_or_default(),
            if_unknown: self.if_unknown,
        }
    }

    /// Returns the safety options of the `old` wire that this command does not repeat.
    fn dropped_flags(&self, old: &Wire) -> Vec<String> {
        let mut flags = Vec::new();
        if !old.debounce.is_zero() && self.debounce.is_none() {
            flags.push(format!("--debounce {}", input::write_duration(old.debounce)));
        }

        // A follow wire has "off" by default.
        let is_default =
            |choice| choice == IfUnknown::Off && self.wire().trigger == Trigger::Follow;
        if let (Some(choice), None) = (old.if_unknown, self.if_unknown)
            && !is_default(choice)
        {
            flags.push(format!("--if-unknown {choice}"));
        }
        flags
    }
}

/// Sets, pauses, resumes or removes the wire from an input to an output.
pub(super) async fn run(args: WireArgs, session: &Session) -> CliResult {
    let mut wire = args.wire();
    let ChangeArgs { pause, resume, remove } = args.change;
    if (pause || resume) && wire != Wire::default() {
        return Err(CliError::usage(
            "--pause and --resume cannot change other settings. Omit the other flags",
        ));
    }
    if remove && args.conditions.is_given() {
        return Err(CliError::usage(
            "--remove removes the whole wire. To change only its conditions, omit --remove",
        ));
    }

    let overview = &requests::overview(session).await?;
    let part = match &*args.input {
        SCHEDULE_SOURCE if pause || resume || remove => KeyPart::Schedule,
        input => KeyPart::Wire(args.change.lookup(input, overview)?),
    };

    let output = args.change.lookup(&args.output, overview)?;
    let key = output_key::read(output, part, session).await?;
    if remove {
        return rule_edit::remove(&key, overview, session).await;
    }
    if pause || resume {
        return rule_edit::set_paused(&key, pause, overview, session).await;
    }

    // A stored follow wire without `if-unknown` holds its level, so a new wire spells out "off".
    if wire.trigger == Trigger::Follow && !is_momentary(&key.output, overview) {
        wire.if_unknown.get_or_insert(IfUnknown::Off);
    }

    let conditions =
        args.conditions.apply(rule_edit::stored_conditions(&key), overview, session).await?;
    let automation = Automation { form: Form::Wire(wire), conditions, is_paused: false };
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

    let Form::Wire(old) = &old.form else { return };
    for flag in args.dropped_flags(old) {
        errln!("Warning: {flag} no longer applies, because the command did not repeat it.");
    }
}
