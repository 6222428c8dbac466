//! `gpio rule`: edits and lists named rules.
//!
//! An edit changes only what its flags name. `--while` replaces all conditions of the rule.

use clap::Args;
use serde::Serialize;
use solder_base::input;
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_device_logic::{
    Automation, AutomationStatus, DeviceName, Form, IfUnknown, KeyPart, Level, OutputKey, Overview,
    RuleCondition, RuleOptions, describe_stored, parse_level,
};

use super::automations::{self, Entry};
use super::rule_edit::{self, ChangeArgs};
use super::{conditions, is_orphan, lookup, lookup_stored, output_key, output_state, requests};

#[derive(Args)]
pub(crate) struct RuleArgs {
    /// The output, as BOARD/NAME.
    pub(super) output: Option<String>,
    /// A name for the rule, for example day or frost-guard.
    name: Option<String>,
    /// Switch the output on while this condition is true. Repeat the flag to require more
    /// conditions.
    #[arg(long = "while", value_name = "CONDITION", conflicts_with = "remove")]
    phrases: Vec<String>,
    /// The level for a dimmable output, for example 40%. A new rule has the level on.
    #[arg(long, conflicts_with = "remove", value_parser = parse_level)]
    level: Option<Level>,
    /// What the rule wants while a device has failed or is offline, unless another condition is
    /// false. A new rule wants off.
    #[arg(long, value_name = "off|on|hold", conflicts_with = "remove", value_parser = IfUnknown::parse)]
    if_unknown: Option<IfUnknown>,
    #[command(flatten)]
    change: ChangeArgs,
    /// Users expect these flags here, so they get an error that names the settings.
    #[arg(long = "min-on", alias = "min-off", hide = true)]
    minimum_times: Vec<String>,
}

impl RuleArgs {
    fn is_edit(&self) -> bool {
        let ChangeArgs { pause, resume, remove } = self.change;
        let has_options = self.level.is_some() || self.if_unknown.is_some();
        pause || resume || remove || has_options || !self.phrases.is_empty()
    }

    async fn apply(
        &self,
        rule: &mut Automation,
        overview: &Overview,
        session: &Session,
    ) -> CliResult {
        if let Form::Named(options) = &mut rule.form {
            options.level = self.level.unwrap_or(options.level);
            options.if_unknown = self.if_unknown.unwrap_or(options.if_unknown);
        }
        if !self.phrases.is_empty() {
            rule.conditions =
                conditions::parse_new(&self.phrases, conditions::Owner::Rule, overview, session)
                    .await?;
        }
        if self.change.pause || self.change.resume {
            rule.is_paused = self.change.pause;
        }
        Ok(())
    }
}

pub(super) async fn run(args: RuleArgs, session: &Session) -> CliResult {
    if !args.minimum_times.is_empty() {
        return Err(CliError::usage(
            "min-on and min-off are settings of the output, and apply to all of its rules. Add for \
             example min-off = \"5m\" to the output in its board's config file, and run `sudo \
             solder reload` there",
        ));
    }
    if args.is_edit() && args.name.is_none() {
        return Err(CliError::usage(
            "name the output and the rule, as in `solder gpio rule porch/lamp evening --while \
             '18:00 to 23:00'`",
        ));
    }

    let overview = &requests::overview(session).await?;
    match (&args.output, &args.name) {
        (Some(output), Some(name)) if args.is_edit() => {
            let output = args.change.lookup(output, overview)?;
            let part = find(&output, name, overview);
            let key = output_key::read(output, part, session).await?;
            change(&key, &args, overview, session).await
        }
        _ => list(&args, overview, session),
    }
}

/// Returns the key of the stored rule with this name in any letter case, or else of a new rule.
pub(super) fn find(output: &DeviceName, typed: &str, overview: &Overview) -> KeyPart {
    let name = input::unquote(typed);
    KeyPart::Rule(overview.stored_rule_name(output, name).unwrap_or_else(|| name.to_owned()))
}

async fn change(
    key: &OutputKey,
    args: &RuleArgs,
    overview: &Overview,
    session: &Session,
) -> CliResult {
    if args.change.remove {
        return rule_edit::remove(key, overview, session).await;
    }

    let mut rule = match rule_edit::stored(key) {
        Ok(rule) => rule,
        Err(error) if args.phrases.is_empty() => return Err(error),
        Err(_) => {
            let form = Form::Named(RuleOptions::default());
            Automation { form, conditions: Vec::new(), is_paused: false }
        }
    };
    args.apply(&mut rule, overview, session).await?;
    rule_edit::write(key, &rule, overview, session).await?;

    if !args.change.pause && !args.change.resume {
        rule_edit::note_pause(key, &rule);
    }
    Ok(())
}

#[derive(Serialize)]
struct RuleList<'a>(Vec<ListedRule<'a>>);

#[derive(Serialize)]
struct ListedRule<'a> {
    output: &'a str,
    name: &'a str,
    does: &'a str,
    /// Empty if the rule is invalid.
    conditions: Vec<String>,
    paused: bool,
    orphaned: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    now: Option<&'a AutomationStatus>,
    status: String,
}

impl<'a> ListedRule<'a> {
    /// Returns `None` unless the entry is a named rule.
    fn new(entry: &'a Entry, overview: &Overview) -> Option<Self> {
        let name = entry.part.rule_name()?;
        let rule = Automation::parse(&entry.part, entry.value).ok();
        Some(ListedRule {
            output: entry.output,
            name,
            does: entry.value,
            conditions: rule
                .iter()
                .flat_map(|rule| &rule.conditions)
                .map(RuleCondition::to_string)
                .collect(),
            paused: rule.is_some_and(|rule| rule.is_paused),
            orphaned: entry.state.is_none(),
            now: entry.progress(),
            status: entry.status(overview),
        })
    }
}

impl Report for RuleList<'_> {
    fn write_text(&self, output: &mut Output, format: Format) {
        let mut rows = vec![["OUTPUT", "NAME", "RULE", "STATUS"].map(str::to_owned)];
        for rule in &self.0 {
            let sentence = describe_stored(&KeyPart::Rule(rule.name.to_owned()), rule.does);
            rows.push([rule.output, rule.name, &sentence, &rule.status].map(str::to_owned));
        }
        output.list(&rows, format);
    }
}

/// Prints all rules, the rules of one output, or one rule.
fn list(args: &RuleArgs, overview: &Overview, session: &Session) -> CliResult {
    let mut entries = automations::entries(overview);
    if let Some(output) = &args.output {
        select(&mut entries, output, args.name.as_deref(), overview)?;
    }

    let rules = entries.iter().filter_map(|entry| ListedRule::new(entry, overview));
    session.printer().print(&RuleList(rules.collect()))?;

    let is_unlisted = |entry: &Entry| !matches!(entry.part, KeyPart::Rule(_) | KeyPart::Combine);
    session.hint_if(
        entries.iter().any(is_unlisted),
        "Note: limits or other automations also apply. `solder gpio automations` lists them.",
    );
    Ok(())
}

fn select(
    entries: &mut Vec<Entry>,
    typed_output: &str,
    name: Option<&str>,
    overview: &Overview,
) -> CliResult {
    let output = lookup_stored(typed_output, overview)?;
    let full_name = output.to_string();
    if !is_orphan(&full_name, overview) {
        output_state(&lookup(typed_output, overview)?, overview)?;
    }
    entries.retain(|entry| entry.output == full_name);

    let Some(name) = name else { return Ok(()) };
    let part = find(&output, name, overview);
    entries.retain(|entry| entry.part == part);
    if entries.is_empty() {
        let message = format!("{output} has no rule {name}. To create it, add --while CONDITION");
        return Err(CliError::other(message).with_code(ErrorCode::NotFound));
    }
    Ok(())
}
