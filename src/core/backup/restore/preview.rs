//! Describes a restore while the service keeps running.

use std::path::Path;

use serde::Serialize;
use solder_cli_base::CliResult;
use solder_datadir::board;
use solder_datadir::board::record::BoardName;
use solder_peer::CaBackup;

use super::RestoreAttempt;
use crate::board_part::{PartPlan, PartReport};
use crate::restore::access::{choose_auth, choose_tokens};
use crate::survey::{Survey, SurveyReport};
use crate::warning::Warning;
use crate::{data_dir, revision};

#[derive(Serialize)]
pub struct Preview {
    pub dry_run: bool,
    pub name: String,
    pub revision: i64,
    pub data_dir: String,
    pub keeps_ca: bool,
    /// The tokens that may stay valid.
    pub access_tokens: Vec<String>,
    pub users: Vec<String>,
    pub other_boards: Vec<String>,
    pub board: Option<PartReport>,
    #[serde(flatten)]
    pub survey: SurveyReport,
    #[serde(skip)]
    pub warnings: Vec<Warning>,
}

impl RestoreAttempt<'_> {
    pub fn preview(&self, choice: Option<String>) -> CliResult<Preview> {
        let RestoreAttempt { settings, backup, saved_ca, .. } = self;
        let plan = self.installation.as_ref().map(|installation| &installation.plan);
        let dir = &settings.data_dir;
        let name = match (plan, data_dir::inspect(dir, BoardName::read)) {
            (Some(plan), _) => plan.part.record.name.clone(),
            (None, Some(current)) if settings.is_default_name => current.name,
            (None, _) => settings.name.clone(),
        };

        // The server has locked its store, so it can only respond as a member.
        let mut survey = Survey::take(settings, backup, None, saved_ca.as_ref());
        let newest = survey.newest(None);
        let read_ca =
            |dir: &Path| CaBackup::from_key_dir(&board::tls_dir(dir), backup.cluster.id).ok();
        let has_own_ca = (newest.is_some() || backup.lists_board(dir))
            && data_dir::inspect(dir, read_ca).is_some();
        let keeps_ca = saved_ca.is_some() || has_own_ca;

        let choice = choice.unwrap_or_else(|| "all".to_owned());
        let keeps_certificate = keeps_ca || settings.clients.client_tls.is_some();
        let tokens = choose_tokens(backup, newest, Some(choice), keeps_certificate, |_| None)?;
        let auth = choose_auth(&backup.cluster.auth, newest.filter(|_| !self.auth_from_backup));

        let board = plan.map(PartPlan::report);
        let mut warnings = board.as_ref().map(|board| board.warnings.clone()).unwrap_or_default();
        warnings.extend(tokens.warning);
        revision::for_restore(self, &survey, &mut warnings);
        survey.report.silent_boards.remove(&name);

        let boards = &backup.cluster.boards;
        let others = boards.iter().filter(|board| boards.len() > 1 && board.name != name);
        Ok(Preview {
            dry_run: true,
            other_boards: others.map(|board| board.name.clone()).collect(),
            name,
            revision: backup.contents.head.revision.0,
            data_dir: dir.display().to_string(),
            keeps_ca,
            access_tokens: tokens.kept.token_names(),
            users: auth.users.into_keys().collect(),
            board,
            survey: survey.report,
            warnings,
        })
    }
}
