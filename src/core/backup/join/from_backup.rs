//! `solder join --from-backup`: gives this board the `board_part` of a full backup, and joins in
//! the place of the backup's board, as `--replace` does. The backup's store is not restored.

use std::path::Path;

use serde::Serialize;
use solder_client::rpc::MemberRemoveRequest;
use solder_cluster::board;
use solder_cluster::join::{JoinUrl, registered_boards};
use solder_cluster::member::CaBackup;
use solder_config::Settings;
use solder_process::systemd::{Unit, poll};
use solder_process::{CliError, CliResult, ErrorCode};

use super::{ConfigFiles, Joined, Membership, issuing_ca, membership, wait};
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
            "{} is a snapshot without a board's files. Use a file from `solder backup --full`, or \
             run `sudo solder join --replace NAME`",
            file.display()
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
    if part.has_static_members {
        return Err(static_members_error(file, &part.record.name));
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

fn static_members_error(file: &Path, name: &str) -> CliError {
    CliError::other(format!(
        "{name} uses a static member list, so it cannot join with an invite URL. To replace it:\n  \
         1. Here, run `sudo solder restore --new-cluster '{}'`, then \
         `sudo systemctl stop solder`\n  \
         2. Delete everything in this board's data directory except services.toml and past/\n  \
         3. On a member, run `solder member remove {name}`, then \
         `solder member add {name} --peer-urls URL --learner`\n  \
         4. Here, put the printed settings in the config file, and run \
         `sudo systemctl start solder`\n  \
         5. On a member, run `solder member promote {name}`",
        file.display()
    ))
    .with_code(ErrorCode::Unsupported)
}

pub fn choose_action(
    plan: &PartPlan<'_>,
    settings: &Settings,
    unit: &Unit,
    url: &JoinUrl,
    is_fresh: bool,
) -> Action {
    let record = &plan.part.record;
    let stage = record.stage(&settings.data_dir);
    let is_complete =
        stage == Some(Stage::Finished) || (record.is_from(&settings.data_dir) && plan.is_empty());
    // Joining again would leave a second member behind.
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
    /// Also returns the restored settings.
    pub fn run(
        &mut self,
        unit: &Unit,
        url: &str,
        parsed: &JoinUrl,
    ) -> CliResult<(Joined, Settings)> {
        unit.stop()?;
        let unit = self.installation.write_files()?;

        let sections = self.installation.plan.board.settings.sections;
        let mut files = ConfigFiles::open(&unit, sections)?;
        let name = &self.installation.plan.part.record.name;
        let settings = files.write_discovery(url, parsed, Some(name))?;
        match self.join(&unit, &settings) {
            Ok(joined) => Ok((joined, settings)),
            Err(error) => files.restore().and(Err(error)),
        }
    }

    fn join(&mut self, unit: &Unit, settings: &Settings) -> CliResult<Joined> {
        let dir = &settings.data_dir;
        if self.action == Action::Join {
            self.replacement = Some(data_dir::replace(dir, unit.require_owner(dir)?, |new| {
                if let Some(ca) = &self.ca {
                    ca.hand_over_https_key(&board::tls_dir(new))?;
                }
                self.installation.write_record(new)
            })?);
        } else {
            self.installation.write_record(dir)?;
        }
        self.installation.release()?;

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
        let request = MemberRemoveRequest { id: board::member_id(&settings.data_dir)?.0 };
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
