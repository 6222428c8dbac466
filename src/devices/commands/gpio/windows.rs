//! Warns if the time windows of a stored rule will not work as written.

use std::time::Duration;

use async_io::Timer;
use solder_base::input::write_duration;
use solder_base::signal::within;
use solder_cli::Session;
use solder_device_logic::{
    Automation, DeviceName, Form, Health, OutputKey, Overview, RuleCondition, TimeOfDay, Window,
};

use super::{output_state, requests, rule_edit};

/// How long to wait for a board to check its clock. `solder status` reports a later result.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const DAY_S: i64 = 86_400;

pub(super) async fn warn(
    key: &OutputKey,
    automation: &Automation,
    overview: &Overview,
    session: &Session,
) {
    let windows = windows_of(automation);
    if windows.is_empty() || automation.is_paused {
        return;
    }
    let output = &key.output;

    let longest_on = output_state(output, overview).ok().and_then(|state| state.longest_on_ms);
    if let Some(longest_on) = longest_on.map(Duration::from_millis) {
        warn_if_cut_short(output, &windows, longest_on);
    }

    if within(CLOCK_TIMEOUT, needs_clock(key, session)).await == Some(true) {
        errln!(
            "Warning: {} will not run until the clock of {} is synchronized. Set up NTP or an RTC \
             there, or add `trust-clock = true` to its config file.",
            rule_edit::source(key),
            output.board
        );
    }
}

fn windows_of(automation: &Automation) -> Vec<&Window> {
    if !matches!(automation.form, Form::Named(_)) {
        return Vec::new();
    }
    automation.conditions.iter().filter_map(RuleCondition::windows).flatten().collect()
}

/// Whether a window is longer than `longest-on`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Overrun {
    Never,
    DependsOnSeason,
    Always,
}

fn warn_if_cut_short(output: &DeviceName, windows: &[&Window], longest_on: Duration) {
    let overrun = |window: &Window| match length(window) {
        Some(length) if length > longest_on => Overrun::Always,
        Some(_) => Overrun::Never,
        None => Overrun::DependsOnSeason,
    };

    // A rule needs all of its windows, so the shortest decides.
    let Some(window) = windows.iter().min_by_key(|window| overrun(window)) else { return };

    let verb = match overrun(window) {
        Overrun::Never => return,
        Overrun::DependsOnSeason => "may be",
        Overrun::Always => "is",
    };
    errln!(
        "Warning: {output} goes off after {} (longest-on), and the window {window} {verb} longer.",
        write_duration(longest_on)
    );
}

/// Returns `None` if the length changes with the seasons.
fn length(window: &Window) -> Option<Duration> {
    use TimeOfDay::{Clock, Sunrise, Sunset};

    let seconds = match (window.from, window.to) {
        (Clock(from), Clock(to)) if to <= from => to + DAY_S - from,
        (Clock(from), Clock(to)) | (Sunrise(from), Sunrise(to)) | (Sunset(from), Sunset(to)) => {
            to - from
        }
        _ => return None,
    };
    Some(Duration::from_secs(seconds.unsigned_abs()))
}

/// A board checks its clock only once it has a use for it, so wait until it reports the rule.
async fn needs_clock(key: &OutputKey, session: &Session) -> bool {
    while let Ok(state) = requests::device_state(session, &key.output).await
        && state.health != Health::Offline
    {
        if state.progress.contains_key(&key.part.automation_id()) {
            return state.control.is_some_and(|control| control.needs_clock);
        }
        Timer::after(POLL_INTERVAL).await;
    }
    false
}
