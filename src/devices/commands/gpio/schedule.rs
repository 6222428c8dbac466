//! `gpio schedule`: edits the daily time windows in which an output is on.
//!
//! An output has one schedule. Its conditions (`--while`) apply to all of its windows.

use std::time::Duration;

use clap::Args;
use solder_cli::{Session, values};
use solder_device_logic::{
    AmbiguousWindow, Automation, AutomationError, Days, Form, KeyPart, OutputKey, Overview,
    RuleCondition, Test, TimeOfDay, Window,
};
use solder_process::{CliError, CliResult, ErrorCode};

use super::conditions::{self, ConditionArgs};
use super::rule_edit::{self, ChangeArgs};
use super::{output_key, requests};
use crate::suggestions::{command_for, quote};

/// A time of day, and the text that shows which clock was meant.
#[derive(Clone)]
struct TypedTime {
    time: TimeOfDay,
    text: String,
}

impl TypedTime {
    fn parse(text: &str) -> Result<TypedTime, AutomationError> {
        Ok(TypedTime { time: TimeOfDay::parse(text)?, text: text.to_owned() })
    }
}

#[derive(Args)]
pub(crate) struct ScheduleArgs {
    /// The output, as BOARD/NAME.
    pub(super) output: String,
    /// Start of the window, for example 18:00, sunrise or sunset-30m.
    #[arg(long, value_name = "TIME", requires = "end", conflicts_with_all = ["pause", "resume"], value_parser = TypedTime::parse)]
    #[arg(required_unless_present_any = ["change", "conditions"])]
    from: Option<TypedTime>,
    /// End of the window. It may be on the next day.
    #[arg(long, value_name = "TIME", group = "end", requires = "from", value_parser = TypedTime::parse)]
    to: Option<TypedTime>,
    /// Length of the window, for example 10min, instead of --to.
    #[arg(long = "for", value_name = "DURATION", group = "end", requires = "from", value_parser = values::nonzero_duration)]
    duration: Option<Duration>,
    /// Days on which the window starts, for example mon-fri, sat,sun or weekends [default: daily].
    #[arg(long, requires = "from", value_parser = Days::parse)]
    days: Option<Days>,
    #[command(flatten)]
    pub(super) conditions: ConditionArgs,
    /// Replace all windows, instead of adding a window.
    #[arg(long, requires = "from", conflicts_with = "change")]
    replace: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl ScheduleArgs {
    fn window(&self) -> CliResult<Option<Window>> {
        let Some(from) = &self.from else { return Ok(None) };
        let days = self.days.unwrap_or(Days::ALL);
        if let Some(to) = self.to.as_ref().filter(|_| !self.change.remove)
            && let Some(window) = AmbiguousWindow::find(&from.text, &to.text, days)
        {
            let [from, to] = window.likely.each_ref().map(quote);
            return Err(CliError::usage(format!(
                "{window}. Write for example --from {from} --to {to}"
            )));
        }

        let to = self.to.as_ref().map(|to| to.time);
        let Some(to) = to.or_else(|| from.time.checked_add(self.duration?)) else {
            return Err(CliError::usage(
                "--for must be less than 24 hours, and end at most 6 hours after sunrise or \
                 sunset. Shorten it, or use --to",
            ));
        };
        Window::new(from.time, to, days).map(Some).map_err(CliError::usage)
    }

    /// Adds `window` unless it exists. With `--remove`, removes the matching windows instead.
    fn edit_windows(&self, windows: &mut Vec<Window>, window: Window) {
        if !self.change.remove {
            if !windows.contains(&window) {
                windows.push(window);
            }
            return;
        }

        // Without `--days`, any days match.
        let matches = |stored: &Window| {
            *stored == Window { days: self.days.unwrap_or(stored.days), ..window }
        };
        if !windows.iter().any(matches) {
            errln!("Warning: {} has no window {window}.", self.output);
        }
        windows.retain(|stored| !matches(stored));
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
    let key = output_key::read(output, KeyPart::Schedule, session).await?;
    if removes_all || (remove && key.value.is_none()) {
        return rule_edit::remove(&key, overview, session).await;
    }
    if pause || resume {
        return rule_edit::set_paused(&key, pause, overview, session).await;
    }
    update(&key, &args, window, overview, session).await
}

async fn update(
    key: &OutputKey,
    args: &ScheduleArgs,
    window: Option<Window>,
    overview: &Overview,
    session: &Session,
) -> CliResult {
    let adds_window = window.is_some() && !args.change.remove;
    let mut automation = if args.replace || (adds_window && key.value.is_none()) {
        Automation { form: Form::Schedule(Vec::new()), conditions: Vec::new(), is_paused: false }
    } else {
        rule_edit::stored(key)?
    };
    // Even `--replace` keeps the conditions, unless a flag changes them.
    automation.conditions =
        args.conditions.apply(rule_edit::stored_conditions(key), overview, session).await?;

    if let Some(window) = window
        && let Form::Schedule(windows) = &mut automation.form
    {
        args.edit_windows(windows, window);
        if windows.is_empty() {
            return rule_edit::remove(key, overview, session).await;
        }
        if *windows != [window] {
            require_same_conditions(key, &automation.conditions, adds_window.then_some(window))?;
        }
    }
    rule_edit::write(key, &automation, overview, session).await?;

    if adds_window && !args.conditions.is_given() && !automation.conditions.is_empty() {
        errln!(
            "Warning: the schedule's conditions also apply to this window: {}. For a window \
             without them, use `solder gpio rule`.",
            conditions::to_flags(&automation.conditions)
        );
    }
    rule_edit::note_pause(key, &automation);
    Ok(())
}

/// A command about one window must not change the conditions of the other windows.
fn require_same_conditions(
    key: &OutputKey,
    conditions: &[RuleCondition],
    added: Option<Window>,
) -> CliResult {
    let stored = rule_edit::stored_conditions(key);
    let includes = |all: &[RuleCondition], some: &[RuleCondition]| {
        some.iter().all(|condition| all.contains(condition))
    };
    if includes(&stored, conditions) && includes(conditions, &stored) {
        return Ok(());
    }

    let output = &key.output;
    let mut message = format!(
        "this would also change the conditions of the other windows of {output}. To do that, run \
         the command without a window"
    );
    if let Some(window) = added {
        let mut rule_conditions = vec![RuleCondition::from(Test::Windows(vec![window]))];
        rule_conditions.extend_from_slice(conditions);
        message += &format!(
            ".\nFor a window with its own conditions, add a rule:\n  {} {}",
            command_for(output, &KeyPart::Rule("NAME".to_owned())),
            conditions::to_flags(&rule_conditions)
        );
    }
    Err(CliError::other(message).with_code(ErrorCode::Rejected))
}
