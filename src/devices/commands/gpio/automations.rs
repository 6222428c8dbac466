//! `gpio automations`: lists and removes what controls the outputs.
//!
//! Each entry of the list is one key of an output. Its *source*, in the column `INPUT`, is the
//! input of a wire, `rule NAME`, or one of the words `limit`, `schedule` and `combine`. An *orphan*
//! is an entry whose output no longer exists.

use clap::{Args, Subcommand};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::CliResult;
use solder_device_logic::{
    Automation, AutomationStatus, DeviceState, KeyPart, Overview, describe_stored,
};

use super::list::filter_board;
use super::{conditions, legacy, limit, lookup_stored, output_key, requests, rule, rule_edit};

pub(super) const SCHEDULE_SOURCE: &str = "schedule";
pub(super) const LIMIT_SOURCE: &str = "limit";
pub(super) const COMBINE_SOURCE: &str = "combine";

pub(super) const ORPHAN_STATUS: &str =
    "the output does not exist. This applies to the next output with its name";

/// The commands of `gpio automations`.
#[derive(Subcommand)]
pub(crate) enum RulesCommand {
    /// List all automations with their next change.
    List(ListArgs),
    /// Remove a rule, a wire or a whole limit.
    Remove(RemoveArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// List only what switches this board's outputs.
    board: Option<String>,
}

#[derive(Args)]
pub(crate) struct RemoveArgs {
    /// The entry's INPUT in the list, such as hall/button, 'rule NAME' or limit.
    pub(super) input: String,
    /// The output, as BOARD/NAME.
    pub(super) output: String,
}

pub(super) async fn run(command: RulesCommand, session: &Session) -> CliResult {
    match command {
        RulesCommand::List(args) => list(&args, session).await,
        RulesCommand::Remove(args) => remove(&args, session).await,
    }
}

async fn remove(args: &RemoveArgs, session: &Session) -> CliResult {
    let overview = &requests::overview(session).await?;
    let output = lookup_stored(&args.output, overview)?;
    let part = match &*args.input {
        SCHEDULE_SOURCE => KeyPart::Schedule,
        LIMIT_SOURCE => KeyPart::Limit,
        COMBINE_SOURCE => KeyPart::Combine,
        input => match KeyPart::from_automation_id(input) {
            KeyPart::Rule(name) => rule::find(&output, &name, overview),
            _ => KeyPart::Wire(lookup_stored(input, overview)?),
        },
    };

    let key = output_key::read(output, part, session).await?;
    match key.part {
        KeyPart::Limit => limit::remove(&key, overview, session).await,
        KeyPart::Combine => legacy::remove_mode(&key, overview, session).await,
        _ => rule_edit::remove(&key, overview, session).await,
    }
}

pub(super) struct Entry<'a> {
    pub(super) part: KeyPart,
    pub(super) output: &'a str,
    pub(super) value: &'a str,
    /// The output's state. `None` for an orphan.
    pub(super) state: Option<&'a DeviceState>,
}

impl Entry<'_> {
    fn source(&self) -> String {
        match &self.part {
            KeyPart::Limit => LIMIT_SOURCE.to_owned(),
            KeyPart::Combine => COMBINE_SOURCE.to_owned(),
            part => part.automation_id(),
        }
    }

    /// Returns what this rule wants now and until when, if the output's board reports that.
    pub(super) fn progress(&self) -> Option<&AutomationStatus> {
        self.state?.progress.get(&self.source())
    }

    pub(super) fn status(&self, overview: &Overview) -> String {
        let Some(state) = self.state else { return ORPHAN_STATUS.to_owned() };
        match &self.part {
            KeyPart::Limit => limit::status(state),
            KeyPart::Combine => String::new(),
            part => {
                let status =
                    self.progress().map_or_else(|| state.reason.clone(), describe_progress);
                with_readings(status, part, self.value, overview)
            }
        }
    }

    fn to_json(&self) -> Value {
        let mut item = json!({ "input": self.source(), "output": self.output, "does": self.value });
        if let Some(progress) = self.progress() {
            item["now"] = json!(progress);
        }
        if self.state.is_none() {
            item["orphaned"] = json!(true);
        }
        item
    }
}

struct AutomationList {
    /// The boards whose outputs are listed. Their rules may read any device in `overview`.
    selected: Overview,
    overview: Overview,
}

impl Serialize for AutomationList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries = entries(&self.selected);
        serializer.collect_seq(entries.iter().map(Entry::to_json))
    }
}

impl Report for AutomationList {
    fn write_text(&self, output: &mut Output, format: Format) {
        let mut rows = vec![["INPUT", "OUTPUT", "RULE", "STATUS"].map(str::to_owned)];
        for entry in entries(&self.selected) {
            let status = entry.status(&self.overview);
            let sentence = describe_stored(&entry.part, entry.value);
            rows.push([entry.source(), entry.output.to_owned(), sentence, status]);
        }

        output.list(&rows, format);
        for note in &self.overview.notes {
            output.single_line(format_args!("Note: {note}"));
        }
    }
}

async fn list(args: &ListArgs, session: &Session) -> CliResult {
    let overview = requests::overview(session).await?;
    let selected = filter_board(&overview, args.board.as_deref());
    session.printer().print(&AutomationList { selected, overview })
}

pub(super) fn entries(overview: &Overview) -> Vec<Entry<'_>> {
    let mut entries = Vec::new();
    for (output, state) in &overview.devices {
        let mode = state.combine.iter().map(|value| (KeyPart::Combine, value));
        let limit = state.limit.iter().map(|value| (KeyPart::Limit, value));
        for (part, value) in state.automation_keys().chain(mode).chain(limit) {
            entries.push(Entry { part, output, value, state: Some(state) });
        }
    }

    for orphan in &overview.orphans {
        let part = match orphan.source.as_str() {
            LIMIT_SOURCE => KeyPart::Limit,
            source => KeyPart::from_automation_id(source),
        };
        entries.push(Entry { part, output: &orphan.output, value: &orphan.value, state: None });
    }
    entries
}

/// If the key holds a named rule, appends the readings of its devices to `text`.
pub(super) fn with_readings(
    text: String,
    part: &KeyPart,
    value: &str,
    overview: &Overview,
) -> String {
    let readings = match (part, Automation::parse(part, value)) {
        (KeyPart::Rule(_), Ok(rule)) => conditions::readings(&rule.conditions, overview),
        _ => String::new(),
    };
    if readings.is_empty() { text } else { format!("{text} ({readings})").trim_start().to_owned() }
}

/// Describes what a rule wants, as in `on until 21`.
pub(super) fn describe_progress(
    AutomationStatus { wants, until, note, .. }: &AutomationStatus,
) -> String {
    match (note.is_empty(), until.is_empty()) {
        (false, _) => format!("wants {wants}: {note}"),
        (true, true) => wants.clone(),
        (true, false) => format!("{wants} until {until}"),
    }
}
