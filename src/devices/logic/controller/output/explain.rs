//! Describes an output's priority table and its rules for its report, which `solder gpio why` and
//! the web UI display. The text has no countdowns or sensor values, because each change of a report
//! is a write to the cluster. `bugs` enables deliberate faults for tests.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::input::write_duration;

use super::Output;
use super::decision::{Sources, decide};
use super::group_override::Wait;
use crate::controller::common::{Cause, Delay, Note};
use crate::controller::conditions::WallClock;
use crate::{
    Action, AutomationStatus, Blocked, Control, DeviceBug, Level, Priority, PriorityRow, Trust,
};

impl Output {
    /// Returns `None` if only plain commands and pulses control the output. `durable_limit` is the
    /// limit that would survive a power cut.
    pub(crate) fn control(
        &self,
        clock: &WallClock,
        durable_limit: Option<&str>,
    ) -> Option<Control> {
        let sources = self.sources();
        let safety = self.safety_row(&sources, clock);
        let is_pulse = self.is_momentary() && self.manual.is_timed_on();
        let has_override = self.manual.current().is_some() && !is_pulse;
        if safety.is_none() && !has_override && !self.limit.exists() && !self.rules.has_rules() {
            return None;
        }

        let base = sources.last_command;
        let is_base_used =
            self.is_cut_short || (sources.rules.is_none() && sources.manual.is_none());
        let rows = [
            safety,
            sources.tripped_limit.map(|cause| self.limit_row(cause)),
            self.override_row(clock),
            self.rules_row(),
            is_base_used
                .then(|| new_row(Priority::Command, base.level, describe_base(&base.cause))),
        ];

        let decision = decide(&sources);
        let limit = self.limit.text().filter(|&text| durable_limit == Some(text));
        Some(Control {
            level: decision.level.to_string(),
            decided_by: decision.priority,
            rows: rows.into_iter().flatten().collect(),
            limit: limit.unwrap_or_default().to_owned(),
            limits: self.limit.conditions().statuses(),
            blocked: self.blocked(&sources),
            needs_clock: self.has_window() && matches!(clock, WallClock::Untrusted),
            provisional: self.is_provisional(),
            longest_on_ms: self.longest_on_before_deadline().map(|time| time.as_millis() as u64),
        })
    }

    /// Returns `longest-on` if it expires before the override does.
    fn longest_on_before_deadline(&self) -> Option<Duration> {
        let longest = self.settings.longest_on.filter(|_| self.manual.is_timed_on())?;
        let allowed = self.safety.allowed_run(longest);
        (self.driver.on_since()? + allowed < self.override_deadline()?).then_some(longest)
    }

    /// Why the output will stay off until a person acts, or until its board is stable.
    fn blocked(&self, sources: &Sources) -> Option<Blocked> {
        if self.is_momentary() || self.is_stopping || self.bugs.has(DeviceBug::BlockedSilently) {
            return None;
        }
        if self.limit.is_unreadable() && self.rules.wants_on() {
            return Some(Blocked::UnreadableLimit);
        }

        if sources.restart_hold.is_some() {
            return Some(Blocked::RestartLoop);
        }

        let cause = sources.block?;
        if decide(&Sources { block: None, ..*sources }).priority != Priority::Rules {
            return None;
        }
        let will_resume = self.interlock.group.wait().is_some() && self.settings.catches_up();
        match cause {
            Cause::Interlock(_) if self.interlock.is_taken() || will_resume => None,
            Cause::Interlock(_) => Some(Blocked::Interlock),
            Cause::LongestOn => Some(Blocked::LongestOn),
            Cause::Rewind => Some(Blocked::Rewind),
            _ => Some(Blocked::CatchUp),
        }
    }

    fn safety_row(&self, sources: &Sources, clock: &WallClock) -> Option<PriorityRow> {
        if let Some(cause) = sources.cutoff {
            let mut row = new_row(Priority::Safety, Level::OFF, cause.description());
            if let Some(time) = self.rest_ends_at().and_then(|at| clock.format(at)) {
                row.until_time = time;
            } else if let Some(rest) = self.settings.rest {
                row.until = format!("it has been off for {}", write_duration(rest));
            }
            return Some(row);
        }

        if let Some((level, uptime)) = sources.restart_hold.zip(self.restarts.held_until()) {
            let mut row = new_row(Priority::Safety, level, Cause::RestartLoop.description());
            row.until = format!("Solder has run for {}", write_duration(uptime));
            return Some(row);
        }

        if let Some(level) = sources.retired {
            return Some(new_row(Priority::Safety, level, Cause::Reload.description()));
        }

        if let Some(level) = sources.failsafe {
            let reason = if self.is_stopping {
                Cause::Shutdown.description()
            } else if self.is_starting() {
                Delay::StartupFailsafe.to_string()
            } else {
                Delay::Failsafe.to_string()
            };
            return Some(new_row(Priority::Safety, level, reason));
        }

        let cause = sources.block.filter(|_| sources.manual.is_none())?;
        if let (Cause::Interlock(_), Some(wait)) = (cause, self.interlock.group.wait()) {
            return Some(self.waiting_row(wait, clock));
        }

        let reason = match cause {
            Cause::LongestOn | Cause::Interlock(_) => cause.description(),
            Cause::Rewind => Blocked::Rewind.to_string(),
            _ => self.no_catch_up_note().to_string(),
        };
        let until = match cause {
            Cause::Interlock(_) if self.settings.catches_up() => "the interlock is free",
            Cause::NoCatchUp | Cause::Deadline if self.rules.awaits_takeover() => {
                "a command, the rules' next change, or a threshold takes over within an hour"
            }
            _ => "a command or the rules' next change",
        };
        Some(PriorityRow {
            until: until.to_owned(),
            ..new_row(Priority::Safety, Level::OFF, reason)
        })
    }

    /// The row of an output whose rules wait for a command to another output of its interlock.
    fn waiting_row(&self, wait: &Wait, clock: &WallClock) -> PriorityRow {
        let Wait { output, command, deadline } = wait;
        let by = command.cause.name();
        let reason =
            format!("interlock with {output}, whose command from {by} overrides the rules");

        let deadline = deadline.filter(|_| self.settings.catches_up());
        let until_time = deadline.and_then(|at| clock.format(at)).unwrap_or_default();
        let until = match command.action {
            Action::Keep(_) => "the next command".to_owned(),
            Action::Timed(_, time) if deadline.is_some() => {
                format!("a command or the end of its timer of {}", write_timer(time))
            }
            _ if deadline.is_some() && until_time.is_empty() => {
                "a command, the rules' next change, or an hour has passed".to_owned()
            }
            _ => "a command or the rules' next change".to_owned(),
        };
        PriorityRow { until, until_time, ..new_row(Priority::Safety, Level::OFF, reason) }
    }

    fn limit_row(&self, cause: &Cause) -> PriorityRow {
        let reason = match self.limit.conditions().obstacle() {
            Some((condition, _)) => format!("a limit needs {condition}"),
            None if self.limit.is_unreadable() => "its limit cannot be read".to_owned(),
            None => cause.description(),
        };
        new_row(Priority::Limit, Level::OFF, reason)
    }

    fn override_row(&self, clock: &WallClock) -> Option<PriorityRow> {
        let row = |level, cause: &Cause| {
            let reason = match cause {
                Cause::Start(None) => "set before its board started".to_owned(),
                _ => format!("set by {}", cause.name()),
            };
            PriorityRow { by: cause.name(), ..new_row(Priority::Override, level, reason) }
        };
        if let Some((level, cause)) = self.attempted() {
            return Some(row(level, cause));
        }

        let current = self.manual.current()?;
        let deadline = self.override_deadline();
        let until_time = deadline.and_then(|at| clock.format(at));

        Some(PriorityRow {
            until: self.override_ends(current.action(), until_time.is_some()).join(" or "),
            until_time: until_time.unwrap_or_default(),
            keep: matches!(current.action(), Action::Keep(_)),
            off_for_s: match current.action() {
                Action::Timed(Level::OFF, time) => Some(time.as_secs()),
                _ => None,
            },
            then: self.after_override(current.action()),
            ..row(current.action().level(), current.cause())
        })
    }

    /// See `PriorityRow::then`.
    fn after_override(&self, action: Action) -> String {
        if !matches!(action, Action::Timed(Level::OFF, _)) {
            return String::new();
        }

        let has_expired = self.safety.block() == Some(&Cause::LongestOn);
        let may_come_on =
            self.will_return() || self.rules.has_rules() || self.settings.safe_level().is_on();
        match self.manual.return_level() {
            _ if self.is_in_failsafe() && may_come_on => "its failsafe decides".to_owned(),
            Some(level) => level.to_string(),
            None if self.rules.has_rules() && !has_expired => "its rules decide".to_owned(),
            None => PriorityRow::STAYS_OFF.to_owned(),
        }
    }

    /// The events that end an override. `has_end_time`: its deadline is shown as a time of day.
    fn override_ends(&self, action: Action, has_end_time: bool) -> Vec<String> {
        let deadline = self.override_deadline();
        let mut ends = Vec::new();
        match action {
            Action::Timed(level, time) => {
                if level.is_on() && self.rules.has_rules() && !self.is_momentary() {
                    ends.push("the rules change to off".to_owned());
                }
                if !has_end_time {
                    ends.push(format!("its timer of {} ends", write_timer(time)));
                }
            }
            Action::Level(_) => {
                ends.push("the rules change".to_owned());
                if deadline.is_some() && !has_end_time {
                    ends.push("an hour has passed".to_owned());
                }
            }
            _ => ends.push("the next command".to_owned()),
        }

        if action.level().is_on()
            && let Some(longest) = self.settings.longest_on
        {
            let may_expire_first = match (self.driver.on_since(), deadline) {
                (Some(on_since), Some(deadline)) => on_since + longest < deadline,
                _ => true,
            };
            if may_expire_first {
                ends.push(format!("it has been on for {} (longest-on)", write_duration(longest)));
            }
        }
        ends
    }

    fn rules_row(&self) -> Option<PriorityRow> {
        let rules = &self.rules;
        let Some((level, cause)) = self.sources().rules else {
            let reason = if self.is_momentary() {
                "it pulses when its rules change to on".to_owned()
            } else if let Some(note) = rules.iter().find_map(|(part, it)| it.progress(part).note) {
                note.to_string()
            } else {
                "no rule knows its input yet".to_owned()
            };
            let row = PriorityRow { priority: Priority::Rules, reason, ..PriorityRow::default() };
            return rules.has_rules().then_some(row);
        };

        let mut row = new_row(Priority::Rules, level, cause.name());
        if rules.is_lingering() {
            row.note = Note::MinOn.to_string();
        } else if let Some((part, rule)) = rules.source().zip(rules.source_rule()) {
            let progress = rule.progress(part);

            if let Some(note) = progress.note.or(rules.delay_of(part)) {
                row.note = note.to_string();
            } else if !rule.is_value_rule() && rules.iter().count() == 1 {
                row.until_time = progress.until;
            }
        }

        row.by = cause.name();
        if !row.note.is_empty() {
            row.reason = format!("{}: {}", row.by, row.note);
        }
        Some(row)
    }

    /// The status of each rule. If the output differs from what a rule wants, a note says why.
    pub(crate) fn progress(&self) -> BTreeMap<String, AutomationStatus> {
        let decision = decide(&self.sources());
        let is_on = decision.level.is_on();
        let cause = self.cause();
        let mut statuses = BTreeMap::new();

        for (part, rule) in self.rules.iter() {
            let progress = rule.progress(part);
            let Some(wants) = progress.wants else { continue };

            let differs = rule.level() == Some(wants) && wants.is_on() != is_on;
            let is_by_rules = *cause == rule.cause(part)
                || (!self.rules.may_override_each_other() && decision.priority == Priority::Rules);
            let note = if !differs || self.is_momentary() {
                progress.note
            } else if is_by_rules {
                self.rules.delay_of(part).or(progress.note)
            } else {
                Some(self.explain_difference())
            };

            let status = AutomationStatus {
                wants: wants.to_string(),
                is_unknown: !wants.is_on() && rule.trust() == Trust::Unknown,
                until: progress.until,
                note: note.map(|note| note.to_string()).unwrap_or_default(),
            };
            statuses.insert(part.automation_id(), status);
        }
        statuses
    }

    fn explain_difference(&self) -> Note {
        match self.cause() {
            Cause::NoCatchUp | Cause::Deadline if self.safety.block().is_some() => {
                self.no_catch_up_note()
            }
            cause => Note::Overridden(cause.clone()),
        }
    }

    fn no_catch_up_note(&self) -> Note {
        Note::NoCatchUp { setting: self.settings.setting_against_catching_up() }
    }

    /// The level that an output does not have yet, and why.
    pub(crate) fn pending(&self, is_throttled: bool) -> Option<Pending> {
        let level = self.requested().level;
        let is_confirmed = self.driver.confirmed() == Some(level) && !self.driver.has_failed(level);
        if self.is_idle || is_confirmed {
            return None;
        }

        let delay = if self.sources().restart_hold.is_some() {
            Some(Delay::RestartLoop)
        } else if self.is_starting() {
            Some(Delay::StartupFailsafe)
        } else if self.is_in_failsafe() {
            Some(Delay::Failsafe)
        } else if self.driver.is_running() {
            Some(Delay::Program)
        } else if is_throttled {
            Some(Delay::RateLimit)
        } else if self.settings.interlock.is_some() && level.is_on() {
            Some(Delay::Interlock)
        } else {
            None
        };
        Some(Pending { level, delay })
    }
}

fn new_row(priority: Priority, level: Level, reason: String) -> PriorityRow {
    PriorityRow { priority, level: level.to_string(), reason, ..PriorityRow::default() }
}

/// Explains the level that remains without rules or an override. Its cause may have ended since.
fn describe_base(cause: &Cause) -> String {
    match cause {
        Cause::Limit => "a limit cancelled the last command".to_owned(),
        Cause::LongestOn => "longest-on ended the last command".to_owned(),
        cause => cause.name(),
    }
}

/// A level that an output does not have yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pending {
    pub(crate) level: Level,
    /// `None`: the reason is another one, such as a fault.
    pub(crate) delay: Option<Delay>,
}

/// After a restart, a timer has its remaining time, which is rarely a whole number of seconds.
fn write_timer(time: Duration) -> String {
    let is_long = time > Duration::from_secs(5);
    write_duration(if is_long {
        Duration::from_secs(time.as_secs_f64().round() as u64)
    } else {
        time
    })
}
