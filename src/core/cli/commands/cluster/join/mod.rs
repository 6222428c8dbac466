//! `solder join`: joins this board to a cluster. See [`solder_backup::join`].

mod from_backup;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use solder_backup::join::{
    ConfigFiles, JoinError, Joined, Membership, explain_failure, invitation, issuing_ca, join,
    membership, roll_back,
};
use solder_cluster::join::{Discovery, JoinUrl};

use crate::support::prompt;
use crate::support::systemd::Unit;
use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Printer, Program, Report, Status, sections,
};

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
    let mut files = ConfigFiles::open(&unit, sections())?;

    let (url, parsed) = read_url(url_arg)?;

    let mut is_fresh = args.fresh;
    match membership::check(&unit, sections(), &parsed, replaces.as_deref(), is_fresh) {
        Membership::Member(joined) => return print_result(joined, None, false, printer),
        Membership::OtherCluster if !is_fresh => {
            confirm_fresh(JoinError::other_cluster())
                .map_err(|error| explain_failure(&error, false))?;
            is_fresh = true;
        }
        Membership::OtherCluster | Membership::NeedsJoin => {}
    }

    if is_fresh || !invitation::may_be_member(&unit, sections(), &parsed) {
        invitation::check(&parsed)?;
    }

    let settings = files.write_discovery(&url, &parsed, replaces.as_deref())?;
    let old_ca = issuing_ca(&settings);
    let mut backup = None;
    match join(
        &unit,
        &settings,
        Program::running().backup_parts,
        is_fresh,
        confirm_fresh,
        &mut backup,
    ) {
        Ok(joined) => {
            // `commit` deletes the backup, and returns `None`, if no client ever used that data.
            let old_data =
                backup.and_then(|old| old.commit(sections())).map(|old| old.display().to_string());
            print_result(joined, old_data, true, printer)
        }
        // A rollback would discard the board's new identity, and leave its member in the cluster.
        Err(JoinError::Failed(error))
            if issuing_ca(&settings).is_some_and(|ca| backup.is_some() || Some(ca) != old_ca) =>
        {
            if let Some(old) = backup.and_then(|old| old.commit(sections())) {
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
