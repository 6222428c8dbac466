//! `solder join --from-backup`: gives this board the `board_part` of a full backup, and joins in
//! the place of the backup's board, as `--replace` does. The backup's store is not restored.

use std::path::Path;

use serde::Serialize;
use solder_cli_base::systemd::{Unit, poll};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_client::rpc::MemberRemoveRequest;
use solder_config::Settings;
use solder_datadir::board;
use solder_join::{JoinUrl, registered_boards};
use solder_peer::CaBackup;

use super::invitation::may_be_member;
use super::{ConfigFiles, Joined, Membership, PendingJoin, issuing_ca, membership, wait};
use crate::board_part::{BoardPart, Installation, LocalBoard, PartPlan, Stage};
use crate::data_dir::{self, Replacement};
use crate::file::Backup;
use crate::survey::running::is_backups_cluster;

/// What is left to do.
#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Install the board part, and join with an empty store.
    Join,
    /// Install the board part, but keep the data. The board has joined, or has begun to.
    Install,
    Nothing,
}

pub fn read_part(file: &Path, board: &LocalBoard, is_fresh: bool) -> CliResult<BoardPart> {
    let Some(part) = BoardPart::read_for(board, file)? else {
        return Err(CliError::other(format!(
            "{} is a snapshot without a board's files. Use a full backup, or run `{}`",
            file.display(),
            board.server.setup(&board.settings.data_dir).command_line("join --replace NAME")
        ))
        .with_code(ErrorCode::InvalidInput));
    };

    if !is_fresh && let Some(own) = board.other_name(&part) {
        let saved = &part.record.name;
        return Err(CliError::other(format!(
            "this board is set up as {own}, but the backup is from {saved}. Use the backup of \
             {own}, or add --fresh to turn this board into {saved}"
        ))
        .with_code(ErrorCode::Rejected));
    }
    Ok(part)
}

/// A recovery may replace the CA, so another CA proves nothing.
pub fn is_other_cluster(
    settings: &Settings,
    backup: &Backup,
    ca: Option<&CaBackup>,
    url: &JoinUrl,
) -> CliResult<bool> {
    if ca.is_some_and(|ca| Some(&ca.ca_fingerprint()) == url.ca_fingerprint()) {
        return Ok(false);
    }

    let mut hosts = url.member_hosts();
    if hosts.is_empty() {
        let boards = async_io::block_on(registered_boards(url)).unwrap_or_default();
        hosts = boards.into_iter().flat_map(|board| board.urls).collect();
    }
    Ok(is_backups_cluster(settings, backup, &hosts)? == Some(false))
}

pub fn choose_action(
    plan: &PartPlan<'_>,
    settings: &Settings,
    url: &JoinUrl,
    is_fresh: bool,
) -> Action {
    let record = &plan.part.record;
    let stage = record.stage(&settings.data_dir);
    let is_complete =
        stage == Some(Stage::Finished) || (record.is_from(&settings.data_dir) && plan.is_empty());
    // Joining again would leave a second member behind.
    let Some(unit) = plan.board.server.unit() else {
        let has_begun =
            stage.is_some() && may_be_member(&plan.board.server, settings.sections, url);
        return if has_begun && !is_fresh { Action::Install } else { Action::Join };
    };
    let has_begun =
        stage == Some(Stage::Installed) && settings.cluster.discovery.as_ref() == Some(url);

    let may_replace_data = true;
    match membership::check(unit, settings.sections, url, Some(&record.name), may_replace_data) {
        Membership::Member(joined) if joined.replace_error.is_some() => Action::Join,
        Membership::Member(_) if is_complete => Action::Nothing,
        Membership::Member(_) => Action::Install,
        Membership::NeedsJoin if has_begun && !is_fresh => Action::Install,
        Membership::NeedsJoin | Membership::OtherCluster => Action::Join,
    }
}

pub struct JoinAttempt<'a> {
    pub installation: Installation<'a>,
    pub replacement: Option<Replacement>,
    pub action: Action,
    /// It has the board's old HTTPS key, which saved logins trust.
    pub ca: Option<CaBackup>,
}

impl JoinAttempt<'_> {
    /// Also returns the restored settings. A member of a static list has no `url`.
    pub fn run(&mut self, url: Option<(&str, &JoinUrl)>) -> CliResult<(Joined, Settings)> {
        let PartPlan { board, part, .. } = self.installation.plan;
        let (sections, name) = (board.settings.sections, &part.record.name);
        board.server.stop()?;
        let server = self.installation.write_files()?;

        if let (Some(unit), Some((url, parsed))) = (server.unit(), url) {
            let mut files = ConfigFiles::open(unit, sections)?;
            let settings = files.write_discovery(url, parsed, Some(name))?;
            let joined = self.write_data(&settings, None).and_then(|()| self.join(unit, &settings));
            return match joined {
                Ok(joined) => Ok((joined, settings)),
                Err(error) => files.restore().and(Err(error)),
            };
        }

        let pending =
            url.map(|(url, _)| PendingJoin { url: url.into(), replaces: Some(name.clone()) });
        if let Some(pending) = &pending {
            pending.check(&server, sections)?;
        }
        let settings = server.settings(sections)?;
        self.write_data(&settings, pending.as_ref())?;
        Ok((Joined::at_next_start(pending.is_none()), settings))
    }

    fn write_data(&mut self, settings: &Settings, pending: Option<&PendingJoin>) -> CliResult {
        let dir = &settings.data_dir;
        let owner = self.installation.plan.board.server.owner(dir)?;
        let write_record = |dir: &Path| {
            self.installation.write_record(dir)?;
            pending.map_or(Ok(()), |pending| pending.save(dir))
        };

        if self.action == Action::Join {
            self.replacement = Some(data_dir::replace(dir, owner, |new| {
                if let Some(ca) = &self.ca {
                    ca.hand_over_https_key(&board::tls_dir(new))?;
                }
                write_record(new)
            })?);
        } else {
            write_record(dir)?;
        }
        self.installation.release()
    }

    fn join(&self, unit: &Unit, settings: &Settings) -> CliResult<Joined> {
        let dir = &settings.data_dir;
        let joined =
            wait::restart_and_wait(unit, settings, board::has_data(dir)).map_err(|error| {
                let mut message = error.to_string();
                if self.action == Action::Join && issuing_ca(settings).is_some() {
                    message += "\nThe cluster had admitted this board. On a member, find it with \
                            `solder member list`, and run `solder member remove`";
                }
                CliError::other(message).with_code(error.code())
            })?;

        // The data directory has the name even if the server requires a login.
        let wanted = &self.installation.plan.part.record.name;
        match data_dir::inspect(dir, board::member_name) {
            Some(own) if own != *wanted => Err(leave(settings, &own, wanted)),
            _ => Ok(joined),
        }
    }
}

/// Removes the additional member that this board has become, and explains why.
fn leave(settings: &Settings, own: &str, wanted: &str) -> CliError {
    let remove = || -> CliResult {
        let id = board::member_id(&settings.data_dir)?.0;
        let request = MemberRemoveRequest { id, stolen: false };
        async_io::block_on(poll::client(settings)?.member_remove(&request))?;
        Ok(())
    };

    let mut message = format!(
        "the backup is from {wanted}, which is still running or was not removed automatically. \
         Check that this is the right backup\n\
         To replace {wanted}, switch it off, run `solder member remove {wanted}` on a member, and \
         try again"
    );
    if remove().is_err() {
        message += &format!("\nIf `solder member list` shows {own}, remove that member too");
    }
    CliError::other(message).with_code(ErrorCode::AlreadyExists)
}
