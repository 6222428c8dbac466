//! `gpio schedule`: edits the daily time windows in which an output is on.
//!
//! An output has one schedule. Its conditions (`--while`) apply to all of its windows.

use clap::Args;
use solder_control::device::{Automation, Days, KeyPart, Rule, TimeOfDay, Window};

use super::conditions::ConditionArgs;
use super::output_key::OutputKey;
use super::requests;
use super::rule::{self, ChangeArgs};
use crate::{CliError, CliResult, ErrorCode, Session};

#[derive(Args)]
pub(crate) struct ScheduleArgs {
    /// The output, as BOARD/NAME.
    output: String,
    /// Start of the window, for example 18:00, sunrise or sunset-30m.
    #[arg(long, value_name = "TIME", requires = "to", conflicts_with_all = ["pause", "resume"], value_parser = TimeOfDay::parse)]
    #[arg(required_unless_present_any = ["change", "conditions"])]
    from: Option<TimeOfDay>,
    /// End of the window. It may be on the next day.
    #[arg(long, value_name = "TIME", requires = "from", value_parser = TimeOfDay::parse)]
    to: Option<TimeOfDay>,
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
        let Some((from, to)) = self.from.zip(self.to) else { return Ok(None) };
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
        return rule::set_paused(&key, pause, overview, session).await;
    }

    let adds_first_window = key.value.is_none() && window.is_some() && !remove;
    let mut automation = if args.replace || adds_first_window {
        Automation { rule: Rule::Schedule(Vec::new()), gates: Vec::new(), is_paused: false }
    } else {
        rule::stored(&key)?
    };
    // `gates` are the conditions. Even `--replace` keeps them, unless a flag changes them.
    automation.gates = args.conditions.apply(rule::stored_conditions(&key), overview)?;

    if let Some(window) = window
        && let Rule::Schedule(windows) = &mut automation.rule
    {
        args.edit_windows(windows, window)?;
        if windows.is_empty() {
            return rule::remove(&key, overview, session).await;
        }
    }
    rule::write(&key, &automation, overview, session).await
}
