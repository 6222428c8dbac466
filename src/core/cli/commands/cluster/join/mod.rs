//! `solder join`: joins this board to a cluster. Solder must be installed as a service.
//!
//! ```text
//!   URL (argument, stdin or prompt) --> config file --> restart the service --> wait until the board is a member
//!                                            ^                   ^                     |
//!                                            |                   +-- back up the data -+ data of another cluster
//!                                            +------------------ undo all changes -----+ the URL is rejected
//! ```
//!
//! If the board is already a member of the URL's cluster, none of this happens: see `membership`.
//! Neither does it if a member rejects the URL beforehand: see `invitation`.
//!
//! The join protocol is in `solder_cluster::join`. The server runs it at every start while
//! `discovery` is set.

mod config_file;
mod error;
mod from_backup;
mod invitation;
mod membership;
mod url_cluster;
mod wait;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use solder_backup::data_dir::{self, Replacement};
use solder_cluster::board;
use solder_cluster::join::{Discovery, JoinUrl};
use solder_config::Settings;
use solder_service_runtime::RestoredDrains;

use self::config_file::ConfigFiles;
use self::error::JoinError;
use self::membership::Membership;
use self::wait::Joined;
use crate::support::prompt;
use crate::support::systemd::{Unit, poll};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Printer, Report, Status};

const ADMITTED_ADVICE: &str = "The cluster has admitted this board. To finish the join, fix the \
    problem and run `sudo systemctl restart solder`\n\
    To give up, run `solder member remove` with this board's name on a member";

#[derive(Args)]
pub(crate) struct JoinArgs {
    /// The URL from 'solder invite' or 'solder discovery new'. If you omit it or pass '-', Solder
    /// prompts for the URL or reads it from standard input. This keeps the secret out of the
    /// process list and your shell history.
    url: Option<String>,
    /// Pass the URL as a flag, as in `solder serve`.
    #[arg(long, value_name = "URL", conflicts_with = "url", hide = true)]
    discovery: Option<String>,
    /// Replace a permanently lost member. This board takes over the member's name. It also inherits
    /// the commands and wires of the member's devices. Solder removes the member once the leader
    /// has been unable to reach it for a minute, or for --replace-after if that is shorter. If the
    /// member is still running, this board joins under another name.
    #[arg(long, value_name = "NAME")]
    replace: Option<String>,
    /// Join without this board's existing data. The data is moved to a backup, not deleted. A
    /// running member of the URL's cluster keeps its data.
    #[arg(long)]
    fresh: bool,
    /// Take the place of the board that made this file with 'solder backup --full'. This board gets
    /// its name, files, services, drains and units, and joins as with --replace. A board that is
    /// set up under another name also needs --fresh.
    #[arg(long, value_name = "FILE", conflicts_with = "replace")]
    from_backup: Option<PathBuf>,
    /// Verify the backup and show what would change. The URL is optional.
    #[arg(long, requires = "from_backup")]
    dry_run: bool,
    /// Join with the backup even if the URL's cluster is not the backup's cluster.
    #[arg(long, short, requires = "from_backup")]
    yes: bool,
}

#[derive(Serialize)]
struct JoinReport {
    /// False if the board has started a new cluster, which waits for more boards.
    joined: bool,
    message: String,
    /// The directory to which the board's previous data was moved.
    old_data: Option<String>,
}

impl Report for JoinReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(&self.message);
    }

    fn write_unchanged(&self, output: &mut Output, _: Format) {
        output.line(&self.message);
        output.line("Nothing was changed, because this board had already joined");
    }
}

pub(crate) fn run(mut args: JoinArgs, printer: Printer) -> CliResult {
    let replaces = args.replace.take();
    let Some(unit) = Unit::find() else {
        return Err(no_service_error(replaces.as_deref()));
    };
    if let Some(file) = args.from_backup.take() {
        return from_backup::run(&file, args, &unit, printer);
    }

    let url_arg = args.url.or(args.discovery);
    let mut files = ConfigFiles::open(&unit)?;

    let (url, parsed) = read_url(url_arg)?;

    let mut is_fresh = args.fresh;
    match membership::check(&unit, &parsed, replaces.as_deref(), is_fresh) {
        Membership::Member(joined) => return print_result(joined, None, false, printer),
        Membership::OtherCluster if !is_fresh => {
            confirm_fresh(JoinError::other_cluster())
                .map_err(|error| explain_failure(&error, false))?;
            is_fresh = true;
        }
        Membership::OtherCluster | Membership::NeedsJoin => {}
    }

    if is_fresh || !invitation::may_be_member(&unit, &parsed) {
        invitation::check(&parsed)?;
    }

    let settings = files.write_discovery(&url, &parsed, replaces.as_deref())?;
    let old_ca = issuing_ca(&settings);
    let mut backup = None;
    match join(&unit, &settings, is_fresh, &mut backup) {
        Ok(joined) => {
            // `commit` deletes the backup, and returns `None`, if no client ever used that data.
            let old_data =
                backup.and_then(Replacement::commit).map(|old| old.display().to_string());
            print_result(joined, old_data, true, printer)
        }
        // A rollback would discard the board's new identity, and leave its member in the cluster.
        Err(JoinError::Failed(error))
            if issuing_ca(&settings).is_some_and(|ca| backup.is_some() || Some(ca) != old_ca) =>
        {
            if let Some(old) = backup.and_then(Replacement::commit) {
                errln!("This board's old data is in {}", old.display());
            }
            Err(error.map_message(|reason| format!("{reason}\n{ADMITTED_ADVICE}")))
        }
        Err(error) => {
            let had_backup = backup.is_some();
            roll_back(&unit, &files, backup)?;
            Err(explain_failure(&error, had_backup))
        }
    }
}

/// The fingerprint of the CA that has admitted this board, if any has.
fn issuing_ca(settings: &Settings) -> Option<Vec<u8>> {
    let keys = data_dir::keys(&settings.data_dir).filter(|keys| keys.has_certificate())?;
    Some(keys.ca_fingerprint()?.to_vec())
}

fn read_url(url_arg: Option<String>) -> CliResult<(String, JoinUrl)> {
    let prompt = "Invite URL (run `solder invite` on a member)";
    let url = prompt::secret_url(url_arg, prompt, |text| JoinUrl::parse(text).is_ok())?;
    let parsed = JoinUrl::parse(&url)
        .map_err(|error| CliError::other(error).with_code(ErrorCode::InvalidInput))?;
    if parsed.discovery == Discovery::AnnounceOnly {
        return Err(CliError::other(
            "`mdns` does not identify a cluster. Run `solder invite` on a member, and use the URL \
             that it prints",
        )
        .with_code(ErrorCode::InvalidInput));
    }
    Ok((url, parsed))
}

fn print_result(
    joined: Joined,
    old_data: Option<String>,
    changed: bool,
    printer: Printer,
) -> CliResult {
    let report = JoinReport { joined: !joined.is_forming, message: joined.message, old_data };
    printer.print_change(&report, changed)?;
    if let Some(old) = &report.old_data {
        errln!("This board's old data is in {old}. Delete it when you no longer need it");
    }

    // If only `--replace` has failed, the board is a member, so nothing is rolled back.
    joined.replace_error.map_or(Ok(()), Err)
}

/// Restores the data and the config file. Restarts the service even if the data cannot be restored.
fn roll_back(unit: &Unit, files: &ConfigFiles<'_>, backup: Option<Replacement>) -> CliResult {
    let data_restored = backup.map_or(Ok(()), |backup| {
        unit.stop()?;
        backup.undo()
    });

    files.restore()?;
    poll::restart_after_rollback(unit)?;
    data_restored
}

fn explain_failure(error: &JoinError, had_backup: bool) -> CliError {
    let outcome = match error {
        _ if had_backup => "The settings and the data are unchanged",
        // Suggest `--fresh`, unless the server's message has already done so.
        JoinError::DataConflict { reason_mentions_fresh: false, .. } => {
            "The settings are unchanged\n\
             To move this board's data to a backup and join without it, run \
             `sudo solder join --fresh`"
        }
        _ => "The settings are unchanged",
    };
    CliError::other(format!("{error}\n{outcome}")).with_code(error.code())
}

/// Restarts the service and waits for the join. With `is_fresh`, first moves the data to a backup.
/// Otherwise, if the data is the obstacle, offers to do that and tries once more. Sets `backup` if
/// it has moved the data.
fn join(
    unit: &Unit,
    settings: &Settings,
    is_fresh: bool,
    backup: &mut Option<Replacement>,
) -> Result<Joined, JoinError> {
    let dir = &settings.data_dir;
    if is_fresh {
        *backup = Some(back_up_data(unit, dir)?);
    }

    let conflict = match wait::restart_and_wait(unit, settings, board::has_data(dir)) {
        Err(conflict @ JoinError::DataConflict { .. }) if backup.is_none() => conflict,
        done => return done,
    };

    confirm_fresh(conflict)?;
    *backup = Some(back_up_data(unit, dir)?);

    let had_data = false;
    wait::restart_and_wait(unit, settings, had_data)
}

/// Fails unless the user agrees to join without the board's data.
fn confirm_fresh(conflict: JoinError) -> Result<(), JoinError> {
    let question = format!("{conflict}\nMove this board's data to a backup and join without it?");
    match prompt::confirm(&question) {
        Some(true) => Ok(()),
        Some(false) => Err(JoinError::Declined),
        // There is no terminal on which to ask.
        None => Err(conflict),
    }
}

fn back_up_data(unit: &Unit, dir: &std::path::Path) -> CliResult<Replacement> {
    unit.stop()?;
    let owner = unit.require_owner(dir)?;
    let drains = data_dir::inspect(dir, RestoredDrains::from_data_dir);

    data_dir::replace(dir, owner, |new| {
        if let Some(drains) = drains {
            drains.save(new).map_err(|error| CliError::file(new, &error))?;
        }
        Ok(())
    })
}

/// The error for a board without the service. It shows how to join with `solder serve`.
fn no_service_error(replaces: Option<&str>) -> CliError {
    let replace = replaces.map(|name| format!(" --replace '{name}'")).unwrap_or_default();
    CliError::new(
        Status::BadConnection,
        format!(
            "Solder does not run as a service here. To join, start the server with the URL:\n  \
             solder serve --discovery 'URL'{replace}"
        ),
    )
    .with_code(ErrorCode::Unsupported)
}
