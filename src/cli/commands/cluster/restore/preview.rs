//! `solder restore --dry-run`: describes a restore while the service keeps running.

use std::path::Path;

use serde::Serialize;
use solder_backup::board_part::{PartPlan, PartReport};
use solder_backup::file::Backup;
use solder_backup::restore::access::{choose_auth, choose_tokens};
use solder_backup::survey::{Survey, SurveyReport};
use solder_backup::{data_dir, revision};
use solder_cluster::board;
use solder_cluster::board::record::BoardName;
use solder_cluster::member::CaBackup;
use solder_config::Settings;

use super::{RestoreArgs, board_report};
use crate::{CliResult, Format, Output, Printer, Report};

#[derive(Serialize)]
struct Preview {
    dry_run: bool,
    name: String,
    revision: i64,
    data_dir: String,
    keeps_ca: bool,
    /// The tokens that may stay valid.
    access_tokens: Vec<String>,
    users: Vec<String>,
    other_boards: Vec<String>,
    board: Option<PartReport>,
    #[serde(flatten)]
    survey: SurveyReport,
}

pub(super) fn print(
    args: &RestoreArgs,
    settings: &Settings,
    backup: &Backup,
    saved_ca: Option<&CaBackup>,
    plan: Option<&PartPlan<'_>>,
    printer: Printer,
) -> CliResult {
    let dir = &settings.data_dir;
    let name = match (plan, data_dir::inspect(dir, BoardName::read)) {
        (Some(plan), _) => plan.part.record.name.clone(),
        (None, Some(current)) if settings.is_default_name => current.name,
        (None, _) => settings.name.clone(),
    };

    // The server has locked its store, so it can only respond as a member.
    let survey = Survey::take(settings, backup, None, saved_ca);
    let newest = survey.newest(None);
    let read_ca = |dir: &Path| CaBackup::from_key_dir(&board::tls_dir(dir), backup.cluster.id).ok();
    let has_own_ca =
        (newest.is_some() || backup.lists_board(dir)) && data_dir::inspect(dir, read_ca).is_some();
    let keeps_ca = saved_ca.is_some() || has_own_ca;

    let choice = args.accesses.clone().unwrap_or_else(|| "all".to_owned());
    let keeps_certificate = keeps_ca || settings.clients.client_tls.is_some();
    let tokens = choose_tokens(backup, newest, Some(choice), keeps_certificate, |_| None)?;
    let auth = choose_auth(&backup.cluster.auth, newest.filter(|_| !args.auth_from_backup));

    let boards = &backup.cluster.boards;
    let others = boards.iter().filter(|board| boards.len() > 1 && board.name != name);
    let preview = Preview {
        dry_run: true,
        other_boards: others.map(|board| board.name.clone()).collect(),
        name,
        revision: backup.contents.head.revision.0,
        data_dir: dir.display().to_string(),
        keeps_ca,
        access_tokens: tokens.kept.token_names(),
        users: auth.users.into_keys().collect(),
        board: plan.map(PartPlan::report),
        survey: survey.report.clone(),
    };
    printer.print_change(&preview, false)?;

    survey.report.print();
    let raised = revision::for_restore(settings, backup, &survey, args.bump_revision);
    if raised.is_some() && args.keep_history {
        revision::warn_of_compaction(settings);
    }
    if args.accesses.is_none() && !backup.is_full() && !preview.access_tokens.is_empty() {
        errln!("The restore prompts for the tokens to keep. In a script, pass `--accesses all`");
    }
    Ok(())
}

impl Report for Preview {
    fn write_text(&self, output: &mut Output, _: Format) {
        let Preview { name, revision, data_dir, .. } = self;
        output.line(format_args!(
            "This board would start a new cluster as {name}, with the keys of revision {revision}. \
             The data in {data_dir} would move to a backup"
        ));
        output.line(if self.keeps_ca {
            "The cluster would keep its CA"
        } else {
            "There is no CA to restore"
        });

        for (label, names) in [
            ("Access tokens that can stay valid", &self.access_tokens),
            ("Users", &self.users),
            ("Boards that must join again", &self.other_boards),
        ] {
            if !names.is_empty() {
                output.line(format_args!("{label}: {}", names.join(", ")));
            }
        }
        if let Some(board) = &self.board {
            board_report::write(board, output);
        }
        output.line("Nothing was changed, because this is a dry run");
    }
}
