//! `gpio limit`: edits and lists limits.
//!
//! A [`Limit`] is stored in one key of an output. Only the output's board enforces it, so an edit
//! succeeds only after that board has confirmed it in its report.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_io::Timer;
use clap::Args;
use serde::Serialize;
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_device_logic::{
    Control, DeviceName, DeviceState, Health, KeyPart, Limit, OutputKey, Overview, Priority,
    RuleCondition, RuleConditionStatus, describe_stored,
};

use super::automations::{LIMIT_SOURCE, ORPHAN_STATUS};
use super::{conditions, is_orphan, lookup, lookup_stored, output_key, output_state, requests};

/// Long enough for a board to save the limit on a slow SD card, and to report that over Wi-Fi.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// In each round one client wins, so this many clients can add conditions at the same time.
const ADD_ATTEMPTS_MAX: usize = 16;

#[derive(Args)]
pub(crate) struct LimitArgs {
    /// The output, as BOARD/NAME.
    pub(super) output: Option<String>,
    /// Keep the output off unless this condition is true, for example 'hall/window off',
    /// 'bath/floor below 28 until 30' or '06:00 to 22:00'. Repeat the flag for more conditions.
    #[arg(long = "while", value_name = "CONDITION", requires = "output")]
    phrases: Vec<String>,
    /// Replace the whole limit, instead of adding conditions.
    #[arg(long, requires = "phrases", conflicts_with = "remove")]
    replace: bool,
    /// Remove the limit, or only the conditions given with --while.
    #[arg(long, alias = "clear", requires = "output")]
    remove: bool,
}

/// The result of an edit.
#[derive(Serialize)]
struct LimitReport<'a> {
    output: String,
    /// `None` if the limit was removed.
    limit: Option<&'a str>,
    removed: bool,
    /// The output's board has applied the edit. False if no board can confirm that.
    confirmed: bool,
    /// The state of each condition, if the board has reported it.
    limits: &'a [RuleConditionStatus],
}

impl<'a> LimitReport<'a> {
    fn unconfirmed(output: &DeviceName, limit: Option<&'a str>) -> Self {
        let removed = limit.is_none();
        LimitReport { output: output.to_string(), limit, removed, confirmed: false, limits: &[] }
    }
}

impl Report for LimitReport<'_> {
    fn write_unchanged(&self, output: &mut Output, format: Format) {
        if self.removed {
            output.line(format_args!("{} has no limit. Nothing was changed", self.output));
        } else {
            self.write_text(output, format);
        }
    }

    fn write_text(&self, output: &mut Output, _: Format) {
        let device = &self.output;
        output.line(match self.limit.map(|limit| describe_stored(&KeyPart::Limit, limit)) {
            Some(limit) if self.confirmed => format!("{device} may be on only {limit}"),
            Some(limit) => format!("the stored limit of {device} is now: {limit}"),
            None => format!("{device} no longer has a limit"),
        });
    }
}

#[derive(Serialize)]
struct LimitList<'a>(Vec<ListedLimit<'a>>);

#[derive(Serialize)]
struct ListedLimit<'a> {
    limit: &'a str,
    output: &'a str,
    status: String,
}

impl Report for LimitList<'_> {
    fn write_text(&self, output: &mut Output, format: Format) {
        let mut rows = vec![["OUTPUT", "LIMIT", "STATUS"].map(str::to_owned)];
        for entry in &self.0 {
            let limit = describe_stored(&KeyPart::Limit, entry.limit);
            rows.push([entry.output, &limit, &entry.status].map(str::to_owned));
        }
        output.list(&rows, format);
    }
}

pub(super) async fn run(args: LimitArgs, session: &Session) -> CliResult {
    let overview = &requests::overview(session).await?;

    match args.output.as_deref() {
        Some(name) if args.remove => {
            remove_conditions(name, &args.phrases, overview, session).await
        }
        Some(name) if !args.phrases.is_empty() => {
            add_conditions(name, &args, overview, session).await
        }
        name => list(name, overview, session),
    }
}

/// A new condition replaces the stored conditions with the same subject: the same device (for a
/// sensor, the same bound), or all time windows if it is a window. The others stay.
async fn add_conditions(
    name: &str,
    args: &LimitArgs,
    overview: &Overview,
    session: &Session,
) -> CliResult {
    let output = lookup(name, overview)?;
    let added =
        conditions::parse_new(&args.phrases, conditions::Owner::LimitOrWire, overview, session)
            .await?;

    // Another attempt at --replace would erase what the other client has just written.
    let attempts = if args.replace { 1 } else { ADD_ATTEMPTS_MAX };
    for _ in 0..attempts {
        let key = output_key::read(output.clone(), KeyPart::Limit, session).await?;
        let starts_empty = args.replace || key.value.is_none();
        let stored = if starts_empty { Vec::new() } else { stored_conditions(&key)? };

        let mut limit = Limit { conditions: stored };
        limit.add(&added);
        let plan = output_key::plan(&key, Some(&limit.to_string()), overview)?;
        if let Some(changed) = output_key::try_commit(&plan, session).await? {
            output_key::warn_if_suspect(&key, &plan);
            note_weak_inputs(&added, overview);
            return confirm(&key, &limit, changed, overview, session).await;
        }
    }
    Err(output_key::conflict())
}

/// Points out the devices that make a limit weaker than it looks.
fn note_weak_inputs(conditions: &[RuleCondition], overview: &Overview) {
    for device in BTreeSet::from_iter(conditions.iter().flat_map(RuleCondition::devices)) {
        let Some(state) = overview.devices.get(&device.to_string()) else { continue };

        // Editing a limit needs unrestricted access, but writing a virtual device does not.
        if state.is_virtual {
            errln!("Note: {device} is virtual, so whoever can write it can affect this limit.");
        }
    }
}

/// Removes the `typed` conditions, or the whole limit if there are none.
async fn remove_conditions(
    name: &str,
    typed: &[String],
    overview: &Overview,
    session: &Session,
) -> CliResult {
    let key = output_key::read(lookup_stored(name, overview)?, KeyPart::Limit, session).await?;
    if typed.is_empty() || key.value.is_none() {
        return remove(&key, overview, session).await;
    }

    let mut limit = Limit { conditions: stored_conditions(&key)? };
    for removed in conditions::parse_stored(typed, &limit.conditions, overview, session).await? {
        let count = limit.conditions.len();
        limit.conditions.retain(|stored| stored.without_unit() != removed.without_unit());
        if limit.conditions.len() == count {
            errln!("Note: the limit of {} has no condition '{removed}'.", key.output);
        }
    }

    if limit.conditions.is_empty() {
        remove(&key, overview, session).await
    } else {
        let plan = output_key::plan(&key, Some(&limit.to_string()), overview)?;
        let changed = output_key::commit(&plan, session).await?;
        output_key::warn_if_suspect(&key, &plan);
        confirm(&key, &limit, changed, overview, session).await
    }
}

fn stored_conditions(key: &OutputKey) -> CliResult<Vec<RuleCondition>> {
    match Limit::parse(output_key::require_value(key)?) {
        Ok(limit) => Ok(limit.conditions),
        Err(error) => Err(CliError::other(format!(
            "the stored limit is invalid: {error}. Write a new limit with --replace"
        ))
        .with_code(ErrorCode::InvalidInput)),
    }
}

/// Waits until the board enforces the newly stored `limit`, and prints the result.
async fn confirm(
    key: &OutputKey,
    limit: &Limit,
    changed: bool,
    overview: &Overview,
    session: &Session,
) -> CliResult {
    let output = &key.output;
    let text = limit.to_string();
    let previous = stored_conditions(key).unwrap_or_default();

    if let (Some(invalid), Err(_)) = (&key.value, stored_conditions(key)) {
        errln!("Warning: this replaces {invalid:?}, which was invalid.");
    }
    conditions::warn_about_changes(&previous, &limit.conditions, overview);
    if output_state(output, overview).is_err() {
        let report = LimitReport::unconfirmed(output, Some(&text));
        return session.printer().print_change(&report, changed);
    }

    let is_confirmed = |control: &Control| {
        control.limit == text || extends_edit(&control.limit, &previous, &limit.conditions)
    };
    let Some(control) = wait_for_report(output, is_confirmed, session).await else {
        return Err(CliError::other(format!(
            "the limit is stored, but {} has not confirmed it, so it may not apply yet. Check \
             with `solder gpio limit {output}`",
            output.board
        ))
        .with_code(ErrorCode::OutcomeUnknown));
    };

    let report = LimitReport {
        confirmed: true,
        limits: &control.limits,
        ..LimitReport::unconfirmed(output, Some(&control.limit))
    };
    session.printer().print_change(&report, changed)?;
    for RuleConditionStatus { condition, holds } in &control.limits {
        match holds {
            Some(true) => {}
            Some(false) => errln!("Note: {output} is kept off now: '{condition}' is false"),
            None => errln!("Note: {output} is kept off until its board can check '{condition}'"),
        }
    }
    Ok(())
}

/// Whether the `reported` limit has the edit from `previous` to `written`, possibly with conditions
/// that another client has added since.
fn extends_edit(reported: &str, previous: &[RuleCondition], written: &[RuleCondition]) -> bool {
    let Ok(Limit { conditions }) = Limit::parse(reported) else { return false };
    let is_dropped = |condition| previous.contains(condition) && !written.contains(condition);

    written.iter().all(|condition| conditions.contains(condition))
        && !conditions.iter().any(is_dropped)
}

/// Deletes the limit, waits for the board, and prints the result.
pub(super) async fn remove(key: &OutputKey, overview: &Overview, session: &Session) -> CliResult {
    let output = &key.output;
    let changed = output_key::commit(&output_key::plan(key, None, overview)?, session).await?;
    conditions::warn_about_changes(&stored_conditions(key).unwrap_or_default(), &[], overview);

    let has_no_limit =
        |control: &Control| control.limits.is_empty() && trip_reason(control).is_none();
    let confirmed = output_state(output, overview).is_ok();
    if confirmed && wait_for_report(output, has_no_limit, session).await.is_none() {
        return Err(CliError::other(format!(
            "the limit is removed from the cluster, but {} has not confirmed it. The board \
             enforces its saved copy until it is back online",
            output.board
        ))
        .with_code(ErrorCode::OutcomeUnknown));
    }
    let report = LimitReport { confirmed, ..LimitReport::unconfirmed(output, None) };
    session.printer().print_change(&report, changed)
}

/// Polls until the output's board reports the expected `Control`, which includes the limit that
/// the board enforces. Returns `None` on timeout.
async fn wait_for_report(
    output: &DeviceName,
    is_expected: impl Fn(&Control) -> bool,
    session: &Session,
) -> Option<Control> {
    let started = Instant::now();
    while started.elapsed() < CONFIRM_TIMEOUT {
        // A failed read is retried. Its error would wrongly suggest that the write had failed.
        if let Ok(state) = requests::device_state(session, output).await
            && state.health != Health::Offline
        {
            let control = state.control.unwrap_or_default();
            if is_expected(&control) {
                return Some(control);
            }
        }
        Timer::after(POLL_INTERVAL).await;
    }
    None
}

/// Returns `None` unless the limit keeps the output off.
fn trip_reason(control: &Control) -> Option<&str> {
    let row = control.row(Priority::Limit).filter(|row| !row.level.is_empty())?;
    Some(&row.reason)
}

/// Describes what the stored limit of an output is doing.
pub(super) fn status(state: &DeviceState) -> String {
    if state.health == Health::Offline {
        return format!("unknown: {}", state.reason);
    }

    let control = state.control.clone().unwrap_or_default();
    match trip_reason(&control) {
        Some(reason) => format!("tripped: {reason}"),
        None if state.limit.as_ref() == Some(&control.limit) => {
            "all conditions are true".to_owned()
        }
        None => "not confirmed by its board".to_owned(),
    }
}

/// Prints the limit of one output, or all limits.
fn list(name: Option<&str>, overview: &Overview, session: &Session) -> CliResult {
    let mut limits = Vec::new();
    for (output, state) in &overview.devices {
        if let Some(limit) = &state.limit {
            limits.push(ListedLimit { limit, output, status: status(state) });
        }
    }
    for orphan in overview.orphans.iter().filter(|orphan| orphan.source == LIMIT_SOURCE) {
        let status = ORPHAN_STATUS.to_owned();
        limits.push(ListedLimit { limit: &orphan.value, output: &orphan.output, status });
    }

    if let Some(name) = name {
        let selected = if is_orphan(name, overview) {
            name.to_owned()
        } else {
            lookup(name, overview)?.to_string()
        };
        limits.retain(|entry| entry.output == selected);
    }
    session.printer().print(&LimitList(limits))
}
