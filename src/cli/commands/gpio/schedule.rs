//! `gpio schedule`: edits the daily time windows in which an output is on.
//!
//! An output has one schedule. Its conditions (`--while`) apply to all of its windows.

use std::time::Duration;

use async_io::Timer;
use clap::Args;
use solder_base::signal::within;
use solder_device_logic::{Automation, Days, DeviceName, Form, Health, KeyPart, TimeOfDay, Window};

use super::automations::SCHEDULE_SOURCE;
use super::conditions::ConditionArgs;
use super::output_key::OutputKey;
use super::requests;
use super::rule::{self, ChangeArgs};
use crate::{CliError, CliResult, ErrorCode, Session, values};

/// How long to wait for a board to check its clock. `solder status` reports a later result.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(crate) struct ScheduleArgs {
    /// The output, as BOARD/NAME.
    pub(super) output: String,
    /// Start of the window, for example 18:00, sunrise or sunset-30m.
    #[arg(long, value_name = "TIME", requires = "end", conflicts_with_all = ["pause", "resume"], value_parser = TimeOfDay::parse)]
    #[arg(required_unless_present_any = ["change", "conditions"])]
    from: Option<TimeOfDay>,
    /// End of the window. It may be on the next day.
    #[arg(long, value_name = "TIME", group = "end", requires = "from", value_parser = TimeOfDay::parse)]
    to: Option<TimeOfDay>,
    /// Length of the window, for example 10min, instead of --to.
    #[arg(long = "for", value_name = "DURATION", group = "end", requires = "from", value_parser = values::nonzero_duration)]
    duration: Option<Duration>,
    /// Days on which the window starts, for example mon-fri, sat,sun or weekends [default: daily].
    #[arg(long, requires = "from", value_parser = Days::parse)]
    days: Option<Days>,
    #[command(flatten)]
    conditions: ConditionArgs,
    /// Replace all windows, instead of adding a window.
    #[arg(long, requires = "from", conflicts_with = "change")]
    replace: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ScheduleArgs {
    fn window(&self) -> CliResult<Option<Window>> {
        let Some(from) = self.from else { return Ok(None) };
        let Some(to) = self.to.or_else(|| from.checked_add(self.duration?)) else {
            return Err(CliError::usage(
                "--for must be less than 24 hours, and end at most 6 hours after sunrise or \
                 sunset. Shorten it, or use --to",
            ));
        };
        Window::new(from, to, self.days.unwrap_or(Days::ALL)).map(Some).map_err(CliError::usage)
    }

    /// Adds `window` unless it exists. With `--remove`, removes the first matching window instead.
    fn edit_windows(&self, windows: &mut Vec<Window>, window: Window) -> CliResult {
        if !self.change.remove {
            if !windows.contains(&window) {
                windows.push(window);
            }
            return Ok(());
        }

        // Without `--days`, any days match.
        let matches = |stored: &Window| {
            *stored == Window { days: self.days.unwrap_or(stored.days), ..window }
        };
        let Some(index) = windows.iter().position(matches) else {
            return Err(CliError::other(format!("{} has no window {window}", self.output))
                .with_code(ErrorCode::NotFound));
        };
        windows.remove(index);
        Ok(())
    }
}

/// Adds or removes one window. Without a window, the flags apply to the whole schedule. A schedule
/// that has no windows left is deleted.
pub(super) async fn run(args: ScheduleArgs, session: &Session) -> CliResult {
    let ChangeArgs { pause, resume, remove } = args.change;
    let window = args.window()?;
    let removes_all = remove && window.is_none();
    if removes_all && args.conditions.is_given() {
        return Err(CliError::usage(
            "--remove removes the whole schedule. To change only its conditions, omit --remove",
        ));
    }

    let overview = &requests::overview(session).await?;
    let output = args.change.lookup(&args.output, overview)?;
    let key = OutputKey::read(output, KeyPart::Schedule, session).await?;
    if removes_all {
        return rule::remove(&key, overview, session).await;
    }
    if pause || resume {
        rule::set_paused(&key, pause, overview, session).await?;
        if resume {
            warn_about_clock(&key.output, session).await;
        }
        return Ok(());
    }

    let adds_first_window = key.value.is_none() && window.is_some() && !remove;
    let mut automation = if args.replace || adds_first_window {
        Automation { form: Form::Schedule(Vec::new()), gates: Vec::new(), is_paused: false }
    } else {
        rule::stored(&key)?
    };
    // `gates` are the conditions. Even `--replace` keeps them, unless a flag changes them.
    automation.gates = args.conditions.apply(rule::stored_conditions(&key), overview)?;

    if let Some(window) = window
        && let Form::Schedule(windows) = &mut automation.form
    {
        args.edit_windows(windows, window)?;
        if windows.is_empty() {
            return rule::remove(&key, overview, session).await;
        }
    }
    rule::write(&key, &automation, overview, session).await?;
    if !automation.is_paused {
        warn_about_clock(&key.output, session).await;
    }
    Ok(())
}

async fn warn_about_clock(output: &DeviceName, session: &Session) {
    if within(CLOCK_TIMEOUT, needs_clock(output, session)).await == Some(true) {
        errln!(
            "Warning: the schedule will not run until the clock of {} is synchronized. Set up NTP \
             or an RTC there, or add `trust-clock = true` to its config file.",
            output.board
        );
    }
}

/// A board checks its clock only once it has a use for it, so wait until it reports the schedule.
async fn needs_clock(output: &DeviceName, session: &Session) -> bool {
    while let Ok(state) = requests::device_state(session, output).await
        && state.health != Health::Away
    {
        if state.progress.contains_key(SCHEDULE_SOURCE) {
            return state.control.is_some_and(|control| control.needs_clock);
        }
        Timer::after(POLL_INTERVAL).await;
    }
    false
}
