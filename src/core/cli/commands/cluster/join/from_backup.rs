//! `solder join --from-backup`: gives this board the `board_part` of a full backup, and joins in
//! the place of the backup's board, as `--replace` does. The backup's store is not restored.

use std::path::Path;

use serde::Serialize;
use solder_backup::board_part::{BoardPart, Installation, LocalBoard, PartPlan, PartReport, Stage};
use solder_backup::data_dir::{self, Replacement};
use solder_backup::file::Backup;
use solder_backup::service::roll_back;
use solder_backup::survey::running::{RunningCluster, is_backups_cluster};
use solder_client::rpc::MemberRemoveRequest;
use solder_cluster::board;
use solder_cluster::join::{JoinUrl, registered_boards};
use solder_cluster::member::CaBackup;
use solder_config::Settings;

use super::config_file::ConfigFiles;
use super::membership::{self, Membership};
use super::wait::{self, Joined};
use super::{JoinArgs, JoinReport, invitation, issuing_ca, read_url};
use crate::commands::cluster::restore::board_report;
use crate::commands::cluster::snapshot::reject_stdin;
use crate::support::prompt;
use crate::support::systemd::{Unit, poll};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Printer, Report};

/// What is left to do.
#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Action {
    /// Install the board part, and join with an empty store.
    Join,
    /// Install the board part, but keep the data. The board has joined, or has begun to.
    Install,
    Nothing,
}

#[derive(Serialize)]
struct BackupJoinReport {
    #[serde(flatten)]
    join: JoinReport,
    dry_run: bool,
    action: Action,
    board: Option<PartReport>,
}

impl Report for BackupJoinReport {
    fn write_text(&self, output: &mut Output, format: Format) {
        self.join.write_text(output, format);
        if let Some(board) = &self.board {
            board_report::write(board, output);
        }
        if self.dry_run {
            output.line("Nothing was changed, because this is a dry run");
        }
    }
}

pub(super) fn run(file: &Path, args: JoinArgs, unit: &Unit, printer: Printer) -> CliResult {
    reject_stdin(file)?;
    let board = LocalBoard::find(unit, &format!("join --from-backup '{}'", file.display()))?;
    let skip_hash_check = false;
    let backup = Backup::read(file, skip_hash_check)?;
    let part = read_part(file, &board, args.fresh)?;
    let plan = PartPlan::new(&part, &backup.contents, &board)?;

    let ca = part.record.ca(file)?;
    // If only the leader can reach the backup's board, `leave` undoes the join.
    let check_offline =
        || RunningCluster::find(&board.settings, &backup, ca.as_ref())?.check_name_is_free(&part);

    let url_arg = args.url.or(args.discovery);
    if args.dry_run && url_arg.is_none() {
        check_offline()?;
        return print_plan(&plan, Action::Join, args.dry_run, printer);
    }
    let (url, parsed) = read_url(url_arg)?;
    let action = choose_action(&plan, &board.settings, unit, &parsed, args.fresh);
    if action == Action::Join {
        check_offline()?;
        invitation::check(&parsed)?;
        if is_other_cluster(&board.settings, &backup, ca.as_ref(), &parsed)? {
            warn_of_other_cluster(file, &part.record.name);
            if !args.yes && !args.dry_run {
                prompt::require_consent("Join anyway?", "To join anyway, pass --yes")?;
            }
        }
    }
    if args.dry_run || action == Action::Nothing {
        return print_plan(&plan, action, args.dry_run, printer);
    }

    let mut attempt =
        JoinAttempt { installation: Installation::new(plan), replacement: None, action, ca };
    let result = attempt.run(unit, &url, &parsed);
    let JoinAttempt { installation, replacement, .. } = attempt;
    let (joined, settings) = match result {
        Ok(done) => done,
        Err(error) => {
            return Err(roll_back(unit, replacement, Some(installation), error, "restored"));
        }
    };

    let board = installation.finish(&settings.data_dir);
    board_report::warn(&board.warnings);
    let old_data = replacement.and_then(Replacement::commit).map(|old| old.display().to_string());
    if let Some(old) = &old_data {
        errln!("This board's old data is in {old}. Delete it when you no longer need it");
    }
    let join = JoinReport { joined: !joined.is_forming, message: joined.message, old_data };
    printer
        .print_change(&BackupJoinReport { join, dry_run: false, action, board: Some(board) }, true)
}

fn read_part(file: &Path, board: &LocalBoard, is_fresh: bool) -> CliResult<BoardPart> {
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
fn is_other_cluster(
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

fn warn_of_other_cluster(file: &Path, name: &str) {
    let file = file.display();
    errln!(
        "Warning: this URL seems to belong to another cluster than the backup. A join takes no keys \
         from the backup, so {name} would lose its rules\n\
         To bring the backup's cluster back instead, run `sudo solder restore '{file}'`. To copy \
         the rules after the join, run `sudo solder export devices/{name}/ --backup '{file}' | \
         solder import -`"
    );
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

fn choose_action(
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
    match membership::check(unit, url, Some(&record.name), may_replace_data) {
        Membership::Member(joined) if joined.replace_error.is_some() => Action::Join,
        Membership::Member(_) if is_complete => Action::Nothing,
        Membership::Member(_) => Action::Install,
        Membership::NeedsJoin if has_begun && !is_fresh => Action::Install,
        Membership::NeedsJoin | Membership::OtherCluster => Action::Join,
    }
}

fn print_plan(plan: &PartPlan<'_>, action: Action, dry_run: bool, printer: Printer) -> CliResult {
    let name = &plan.part.record.name;
    let message = match action {
        Action::Join => format!(
            "This board would move its data to a backup, and join as {name}. A member with that \
             name would be removed once it has been offline for a minute"
        ),
        Action::Install => {
            format!("{name} would keep its data, and restart with the backup's files")
        }
        Action::Nothing => {
            format!("{name} is a member of the cluster, and already has this backup")
        }
    };

    let joined = action == Action::Nothing;
    let join = JoinReport { joined, message, old_data: None };
    let board = (!joined).then(|| plan.report());
    if let Some(board) = &board {
        board_report::warn(&board.warnings);
    }
    printer.print_change(&BackupJoinReport { join, dry_run, action, board }, false)
}

struct JoinAttempt<'a> {
    installation: Installation<'a>,
    replacement: Option<Replacement>,
    action: Action,
    /// It has the board's old HTTPS key, which saved logins trust.
    ca: Option<CaBackup>,
}

impl JoinAttempt<'_> {
    /// Also returns the restored settings.
    fn run(&mut self, unit: &Unit, url: &str, parsed: &JoinUrl) -> CliResult<(Joined, Settings)> {
        unit.stop()?;
        let unit = self.installation.write_files()?;

        let mut files = ConfigFiles::open(&unit)?;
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
