//! The result of an import: the keys that it has changed, or would change.

use serde::Serialize;
use solder_cli::{Format, Output, Report};
use solder_cli_base::go;

use super::plan::{Change, Plan};
use super::values::ChangedValues;
use crate::export::file::TextOrBase64;

#[derive(Serialize)]
pub(super) struct ImportReport {
    dry_run: bool,
    created: usize,
    updated: usize,
    deleted: usize,
    unchanged: usize,
    /// In the order in which they are applied.
    changes: Vec<ReportedChange>,
    /// After a failure: the changes that were sent without a response.
    uncertain: Vec<ReportedChange>,
    /// After a failure: the number of changes that were certainly not applied.
    remaining: usize,
}

#[derive(Serialize)]
struct ReportedChange {
    action: Action,
    key: TextOrBase64,
    weakens_limit: bool,
    #[serde(flatten)]
    values: Option<ChangedValues>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, derive_more::Display)]
#[serde(rename_all = "lowercase")]
#[display(rename_all = "lowercase")]
enum Action {
    Create,
    Update,
    Delete,
}

impl ImportReport {
    pub(super) fn dry_run(plan: &Plan, shows_values: bool) -> ImportReport {
        let mut report = ImportReport::applied(plan, plan.changes.len(), 0);
        if shows_values {
            for (reported, change) in report.changes.iter_mut().zip(&plan.changes) {
                reported.values = Some(ChangedValues::new(change));
            }
        }
        ImportReport { dry_run: true, ..report }
    }

    /// The first `applied` changes of the plan were applied, and possibly the next `uncertain`.
    pub(super) fn applied(plan: &Plan, applied: usize, uncertain: usize) -> ImportReport {
        let mut planned = plan.changes.iter().map(ReportedChange::new);
        let changes: Vec<_> = planned.by_ref().take(applied).collect();
        let uncertain = planned.by_ref().take(uncertain).collect();
        let count = |action| changes.iter().filter(|change| change.action == action).count();

        ImportReport {
            dry_run: false,
            created: count(Action::Create),
            updated: count(Action::Update),
            deleted: count(Action::Delete),
            unchanged: plan.unchanged,
            changes,
            uncertain,
            remaining: planned.len(),
        }
    }
}

impl ReportedChange {
    fn new(change: &Change) -> ReportedChange {
        let action = match (&change.old, &change.new) {
            (_, None) => Action::Delete,
            (None, _) => Action::Create,
            _ => Action::Update,
        };
        let key = TextOrBase64(change.key.clone());
        ReportedChange { action, key, weakens_limit: change.weakens_limit(), values: None }
    }

    fn describe(&self) -> String {
        let note = match self.action {
            _ if !self.weakens_limit => "",
            Action::Delete => " (removes a limit)",
            _ => " (weakens a limit)",
        };
        format!("{} {}{note}", self.action, go::quote(&self.key.0))
    }
}

impl Report for ImportReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        for change in &self.changes {
            output.line(change.describe());
            if let Some(values) = &change.values {
                values.write_text(output);
            }
        }
        for change in &self.uncertain {
            output.line(format_args!("{} (outcome unknown)", change.describe()));
        }

        let ImportReport { created, updated, deleted, unchanged, .. } = self;
        output.line(if self.dry_run {
            format!(
                "Dry run: {created} to create, {updated} to update, {deleted} to delete, \
                 {unchanged} unchanged"
            )
        } else {
            format!(
                "{created} created, {updated} updated, {deleted} deleted, {unchanged} unchanged"
            )
        });
    }
}
