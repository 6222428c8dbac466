//! `solder join`: joins this board to a cluster. See [`solder_backup::join`].

mod from_backup;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use solder_backup::join::{
    ConfigFiles, JoinError, Joined, Membership, PendingJoin, check_unused, explain_failure,
    invitation, issuing_ca, join, membership, prepare, roll_back,
};
use solder_backup::rollback;
use solder_backup::server::Server;
use solder_config::Settings;
use solder_engine::remedy::Setup;
use solder_join::{Discovery, JoinUrl};

use super::board_flags::{BoardFlags, print_start_advice};
use crate::support::prompt;
use crate::support::systemd::Unit;
use crate::{CliError, CliResult, ErrorCode, Format, Output, Printer, Program, Report, sections};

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
    /// Take the place of the board that made this file with 'solder backup'. This board gets
    /// its name, files, services, drains and units, and joins as with --replace. A board that is
    /// set up under another name also needs --fresh.
    #[arg(long, value_name = "FILE", conflicts_with = "replace")]
    from_backup: Option<PathBuf>,
    /// Prepare the board for 'solder member add', in a cluster with a static member list. This needs
    /// no URL, and leaves the server stopped.
    #[arg(long = "static", conflicts_with_all = ["url", "discovery", "replace"])]
    is_static: bool,
    /// Show what would change, and verify the backup. The URL is optional.
    #[arg(long)]
    dry_run: bool,
    /// Join with the backup even if the URL's cluster is not the backup's cluster.
    #[arg(long, short, requires = "from_backup")]
    yes: bool,
    #[command(flatten)]
    board: BoardFlags,
}

impl JoinArgs {
    /// The command to repeat, without the secret URL.
    fn command(&self) -> String {
        let mut command = "join".to_owned();
        if self.fresh {
            command += " --fresh";
        }
        if self.is_static {
            command += " --static";
        }
        if let Some(name) = &self.replace {
            command += &format!(" --replace '{name}'");
        }
        if let Some(file) = &self.from_backup {
            command += &format!(" --from-backup '{}'", file.display());
        }
        command
    }
}

#[derive(Serialize)]
struct JoinReport {
    /// False if the board joins at its next start, or has started a cluster that waits for more
    /// boards.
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
    let server = args.board.find_server()?;
    args.url = args.url.or(args.discovery.take());
    if let Some(file) = args.from_backup.clone() {
        return from_backup::run(&file, args, server, printer);
    }

    match server.unit() {
        _ if args.dry_run => preview(&server, args, printer),
        Some(unit) if !args.is_static => join_now(&server, unit, args, printer),
        _ => join_at_next_start(&server, args, printer),
    }
}

fn preview(server: &Server, args: JoinArgs, printer: Printer) -> CliResult {
    let settings = server.settings(sections())?;
    let url = args.url.map(|url| read_url(Some(url))).transpose()?.map(|(_, url)| url);
    let is_member = url.as_ref().zip(server.unit()).is_some_and(|(url, unit)| {
        matches!(membership::check(unit, sections(), url, None, args.fresh), Membership::Member(_))
    });
    let may_be_member =
        url.as_ref().is_some_and(|url| invitation::may_be_member(server, sections(), url));
    let keeps_data = is_member || (may_be_member && !args.fresh);
    if let Some(url) = url.filter(|_| !keeps_data) {
        invitation::check(&url)?;
    }

    let outcome = if keeps_data {
        "This board would keep its data".to_owned()
    } else {
        format!(
            "The cluster's data would replace the keys, users and access tokens in {}, which would \
             move to a backup. The board would keep its devices, limits and services",
            settings.data_dir.display()
        )
    };
    let message = format!("{outcome}\nNothing was changed, because this is a dry run");
    printer.print(&JoinReport { joined: is_member, message, old_data: None })
}

/// For a plain process, and for a member of a static list.
fn join_at_next_start(server: &Server, args: JoinArgs, printer: Printer) -> CliResult {
    let settings = server.settings(sections())?;
    let dir = &settings.data_dir;
    server.check_replaceable(dir, &args.command())?;

    let mut pending = None;
    let mut keeps_data = false;
    if !args.is_static {
        let (url, parsed) = read_url(args.url)?;
        pending.insert(PendingJoin { url, replaces: args.replace }).check(server, sections())?;
        keeps_data = !args.fresh && invitation::may_be_member(server, sections(), &parsed);
        if !keeps_data {
            invitation::check(&parsed)?;
        }
    }
    if !args.fresh && !keeps_data {
        confirm_if_used(server, &settings)?;
    }

    let parts = Program::running().backup_parts;
    let backup = prepare(server, dir, parts, pending.as_ref(), keeps_data)
        .map_err(|error| rollback::roll_back(server, None, None, error, "changed"))?;
    let old_data =
        backup.and_then(|old| old.commit(sections())).map(|old| old.display().to_string());
    print_result(Joined::at_next_start(args.is_static), old_data, true, printer)?;

    if keeps_data {
        errln!(
            "It keeps its data. If its cluster was recovered or restored, repeat this with --fresh"
        );
    }
    if !args.is_static {
        print_start_advice(server);
    }
    Ok(())
}

fn join_now(server: &Server, unit: &Unit, args: JoinArgs, printer: Printer) -> CliResult {
    let JoinArgs { url: url_arg, replace: replaces, .. } = args;
    let mut files = ConfigFiles::open(unit, sections())?;
    let (url, parsed) = read_url(url_arg)?;

    let mut is_fresh = args.fresh;
    match membership::check(unit, sections(), &parsed, replaces.as_deref(), is_fresh) {
        Membership::Member(joined) => return print_result(joined, None, false, printer),
        Membership::OtherCluster if !is_fresh => {
            confirm_fresh(JoinError::other_cluster())
                .map_err(|error| explain_failure(&error, false, Setup::Service))?;
            is_fresh = true;
        }
        Membership::OtherCluster | Membership::NeedsJoin => {}
    }

    if is_fresh || !invitation::may_be_member(server, sections(), &parsed) {
        invitation::check(&parsed)?;
    }

    let settings = files.write_discovery(&url, &parsed, replaces.as_deref())?;
    let old_ca = issuing_ca(&settings);
    let mut backup = None;
    match join(
        unit,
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
            roll_back(unit, &files, backup)?;
            Err(explain_failure(&error, had_backup, Setup::Service))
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
    let report = JoinReport { joined: !joined.is_pending, message: joined.message, old_data };
    printer.print_change(&report, changed)?;
    if let Some(old) = &report.old_data {
        errln!("This board's old data is in {old}. Delete it when you no longer need it");
    }

    // If only `--replace` has failed, the board is a member, so nothing is rolled back.
    joined.replace_error.map_or(Ok(()), Err)
}

/// Like `confirm_fresh`, for a server that is not started to find out whether its data conflicts.
fn confirm_if_used(server: &Server, settings: &Settings) -> CliResult {
    let setup = server.setup(&settings.data_dir);
    let confirmed = check_unused(settings).or_else(confirm_fresh);
    confirmed.map_err(|error| explain_failure(&error, false, setup))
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
