//! Checks changed rules, limits and `combine` modes against the cluster's devices and boards, as
//! the `gpio` commands do. A changed label also needs its device.
//!
//! Each change is checked as if it were the last one of the import. So two new wires that form a
//! cycle are rejected, and a wire may replace its reverse.

use std::collections::BTreeMap;

use solder_base::types::Bytes;
use solder_cli_base::{CliError, CliResult, ErrorCode, store};
use solder_client::client::Client;
use solder_client::internal::ErrorKind;
use solder_device_logic::{
    Automation, AutomationError, Combine, DEVICES, DeviceName, DeviceState, FeedbackIndex, Health,
    KeyPart, Limit, Overview, Rule, WiringError, check_rule_count, inputs_of,
};

use super::plan::{Change, ERRORS_MAX, Plan, Problem};
use crate::export::file::ParsedFile;
use crate::export::kinds::KeyKind;
use crate::export::source;

/// The gRPC status code of a server whose devices are disabled.
const UNIMPLEMENTED: u32 = 12;

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(
        "{0} is not a device, or you may not read it. For a device that does not exist yet, pass \
         --allow-missing-devices"
    )]
    MissingDevice(DeviceName),
    #[error(
        "{output} combines its automations with `{mode}`, but named rules need `any`. If it should \
         be on while any of them wants that, set {DEVICES}{output}/combine to \"any\" in the file"
    )]
    Mode { output: DeviceName, mode: Combine },
    #[error(transparent)]
    Wiring(WiringError),
    #[error(transparent)]
    Syntax(#[from] AutomationError),
}

impl From<WiringError> for CheckError {
    fn from(error: WiringError) -> CheckError {
        match error {
            WiringError::InputIsFreeLine(device)
            | WiringError::OutputIsFreeLine(device)
            | WiringError::ConditionWithoutDevice(device) => CheckError::MissingDevice(device),
            error => CheckError::Wiring(error),
        }
    }
}

/// Returns an empty overview if no key in the file needs the devices.
pub(super) async fn read_overview_for(file: &ParsedFile, client: &Client) -> CliResult<Overview> {
    let needs_devices = file.entries.iter().any(|entry| DeviceName::from_key(&entry.key).is_some());
    if needs_devices { read_overview(client).await } else { Ok(Overview::default()) }
}

/// Adds the problems of the changed automations and labels to `plan`.
pub(super) fn check(plan: &mut Plan, allows_missing: bool, overview: &Overview) -> CliResult {
    check_rule_counts(&plan.changes, overview)?;
    check_labels(plan, allows_missing, overview);
    check_changes(plan, allows_missing, overview);
    warn_about_set_points(plan, overview);
    Ok(())
}

/// A suspect rule or limit is imported anyway, because an export must restore what was running.
pub(super) fn warn_about_suspects(plan: &mut Plan, overview: &Overview) {
    for (part, entry) in &plan.automations {
        if let Some(suspicion) = overview.suspicion(part, &String::from_utf8_lossy(&entry.value)) {
            plan.warnings.push(Problem::new(&entry.key, entry.line, suspicion.explain(part)));
        }
    }
}

/// The server also checks this, but only for one transaction at a time.
fn check_rule_counts(changes: &[Change], overview: &Overview) -> CliResult {
    let mut growth = BTreeMap::<&str, isize>::new();
    for change in changes {
        if let KeyKind::Control(output, part) = &change.kind
            && part.is_automation()
        {
            *growth.entry(&output.board).or_default() +=
                isize::from(change.new.is_some()) - isize::from(change.old.is_some());
        }
    }

    for (board, growth) in growth {
        let before = overview.automation_count(board);
        check_rule_count(board, before, before.saturating_add_signed(growth)).map_err(|error| {
            CliError::other(format!("{error}. Nothing was changed"))
                .with_code(ErrorCode::LimitReached)
        })?;
    }
    Ok(())
}

/// Returns the device whose label the change creates or updates.
fn labeled_device(change: &Change) -> Option<DeviceName> {
    let (device, part) = DeviceName::from_key(&change.key)?;
    (part == KeyPart::Label && change.new.is_some()).then_some(device)
}

fn check_labels(plan: &mut Plan, allows_missing: bool, overview: &Overview) {
    for change in &plan.changes {
        let Some(device) = labeled_device(change) else { continue };
        if state(overview, &device).is_some() {
            continue;
        }

        if allows_missing {
            plan.warnings.push(change.problem(format_args!("{device} is not a device yet")));
        } else {
            plan.errors.push(change.problem(CheckError::MissingDevice(device)));
        }
    }
}

async fn read_overview(client: &Client) -> CliResult<Overview> {
    let timeout = client.options().command_timeout;
    let error = match client.request_text_with_failover("GET", "/devices", timeout).await {
        Ok(body) => return Ok(serde_json::from_str(&body)?),
        Err(error) => error,
    };
    if error.kind() != ErrorKind::HttpStatus(404) && !store::has_code(&error, UNIMPLEMENTED) {
        return Err(error.into());
    }

    // A server without the device API still stores the keys of the other boards.
    Ok(source::overview(&source::read_cluster(client, DEVICES.as_bytes()).await?))
}

fn check_changes(plan: &mut Plan, allows_missing: bool, before: &Overview) {
    let mut overview = before.clone();
    for change in &plan.changes {
        if let KeyKind::Control(output, part) = &change.kind {
            set_key(&mut overview, output, part, change.new.as_ref());
        }
    }

    let feedback = FeedbackIndex::new(&overview.devices);
    let mut last_output = None;
    for change in &plan.changes {
        if plan.errors.len() >= ERRORS_MAX {
            break;
        }
        let KeyKind::Control(output, part) = &change.kind else { continue };
        let Some(value) = &change.new else { continue };

        let text = String::from_utf8_lossy(value);
        let as_named_rule = check_named_rule(change, before, &overview);
        set_key(&mut overview, output, part, change.old.as_ref());
        match as_named_rule.and_then(|()| check_key(&overview, &feedback, output, part, &text)) {
            Ok(()) => {}
            Err(CheckError::MissingDevice(device)) if allows_missing => {
                plan.warnings.push(change.problem(format_args!("{device} is not a device yet")));
            }
            Err(error) => plan.errors.push(change.problem(error)),
        }
        set_key(&mut overview, output, part, Some(value));

        let is_first = last_output.replace(output) != Some(output);
        if is_first && state(&overview, output).is_some_and(DeviceState::needs_combine) {
            plan.warnings.push(change.problem(format_args!(
                "{output} has a threshold and another rule, so the latest change wins. Replace \
                 them with `solder gpio rule`"
            )));
        }
    }
}

/// Checks the name of a new rule, and that its output's other automations keep their meaning.
fn check_named_rule(
    change: &Change,
    before: &Overview,
    after: &Overview,
) -> Result<(), CheckError> {
    let KeyKind::Control(output, KeyPart::Rule(name)) = &change.kind else { return Ok(()) };
    if change.old.is_none() {
        Rule::check_name(name)?;
    }

    let states = state(before, output).zip(state(after, output));
    match states.and_then(|(before, after)| conflicting_mode(before, after)) {
        Some(mode) => Err(CheckError::Mode { output: output.clone(), mode }),
        None => Ok(()),
    }
}

/// An import writes only the file's keys, so it cannot store `any` as `gpio rule` does.
fn conflicting_mode(before: &DeviceState, after: &DeviceState) -> Option<Combine> {
    if after.combine.is_some() {
        return Some(after.mode()).filter(|mode| *mode != Combine::Any);
    }

    // Named rules imply `any`, so the other automations must no longer depend on the old mode.
    before.conflicting_mode()?;
    let mut others = DeviceState { combine: before.combine.clone(), ..after.clone() };
    others.rules.clear();
    others.conflicting_mode()
}

/// A file has no values of virtual numbers, so a new cluster may lack a set point.
fn warn_about_set_points(plan: &mut Plan, overview: &Overview) {
    let is_unset = |state: &DeviceState| {
        let is_set_point = state.number.is_some_and(|range| range.is_set_point());
        is_set_point && !state.has_topic() && state.health == Health::Failed
    };

    for change in &plan.changes {
        let (KeyKind::Control(_, part), Some(value)) = (&change.kind, &change.new) else {
            continue;
        };
        for input in inputs_of(part, &String::from_utf8_lossy(value)) {
            if state(overview, &input).is_some_and(is_unset) {
                let message = format!("{input} has no value yet. Set one with `solder gpio set`");
                plan.warnings.push(change.problem(message));
            }
        }
    }
}

fn check_key(
    overview: &Overview,
    feedback: &FeedbackIndex,
    output: &DeviceName,
    part: &KeyPart,
    text: &str,
) -> Result<(), CheckError> {
    match part {
        KeyPart::Limit => Ok(overview.check_limit_with(feedback, output, &Limit::parse(text)?)?),
        KeyPart::Combine => Ok(overview.check_mode(output, Combine::parse(text)?)?),
        _ => check_rule(overview, feedback, output, part, &Automation::parse(part, text)?),
    }
}

fn check_rule(
    overview: &Overview,
    feedback: &FeedbackIndex,
    output: &DeviceName,
    part: &KeyPart,
    automation: &Automation,
) -> Result<(), CheckError> {
    match overview.check_automation_with(feedback, output, part, automation) {
        // `check_named_rule` has judged the mode for the import as a whole.
        Err(WiringError::DependsOnMode { .. }) => Ok(()),
        result => Ok(result?),
    }
}

fn state<'a>(overview: &'a Overview, device: &DeviceName) -> Option<&'a DeviceState> {
    overview.devices.get(&device.to_string())
}

/// Sets or deletes one key of an output in the overview.
fn set_key(overview: &mut Overview, output: &DeviceName, part: &KeyPart, value: Option<&Bytes>) {
    if let Some(state) = overview.devices.get_mut(&output.to_string()) {
        state.set_key(part, value.map(|value| String::from_utf8_lossy(value).into_owned()));
    }
}
