//! `solder import`: makes the cluster's keys match a file.
//!
//! 1. `plan` validates the entries, and compares them with the stored keys.
//! 2. `automations` checks the changed rules, limits and labels against the cluster's devices.
//! 3. `order` sorts the changes, and marks where they may be divided into transactions.
//! 4. `transactions` has the server check every transaction, and then commits them.
//!
//! Nothing is written before the last step has passed its check.

mod automations;
mod limits;
mod order;
mod plan;
mod report;
mod spelling;
mod transactions;
mod values;

use std::ffi::OsString;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use clap::Args;
use solder_base::types::Bytes;
use solder_cli::{Session, os_bytes};
use solder_cli_base::{CliError, CliResult, ErrorCode, go, store};
use solder_client::client::Client;
use solder_device_logic::Normalizer;

use self::plan::{Change, ERRORS_MAX, Plan, Problem};
use self::report::ImportReport;
use super::file::{self, ParsedFile, SizeLimit};
use super::{count, plain, source};

/// More problems than this usually have a common cause.
const LISTED_PROBLEMS_MAX: usize = 20;

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// A file or a directory, or - for standard input.
    file: PathBuf,
    /// Store the settings of another program under this prefix, such as app/. A file from 'solder
    /// export' needs no prefix.
    #[arg(long)]
    prefix: Option<OsString>,
    /// List and check the changes without making them.
    #[arg(long)]
    dry_run: bool,
    /// With --dry-run, also show each old and new value, which may be a secret. Text output has
    /// only the part of a long value where it starts to differ. JSON output has whole values.
    #[arg(long, requires = "dry_run")]
    show_values: bool,
    /// Also delete the keys under the prefix that the file lacks, except for the kinds of
    /// keys that 'solder export' leaves out.
    #[arg(long)]
    prune: bool,
    /// Allow the import to remove or weaken the limits of outputs. Any change to a window's days,
    /// or to a window with sunrise or sunset, counts as weakening.
    #[arg(long)]
    remove_limits: bool,
    /// Allow rules, limits and labels for devices that do not exist yet.
    #[arg(long)]
    allow_missing_devices: bool,
    /// Allow a file with more than 8 MiB or 30 000 keys, or a TOML file with very long lists. It
    /// can need 80 times its size in memory.
    #[arg(long)]
    allow_large_file: bool,
}

pub(crate) async fn run(args: ImportArgs, session: &Session) -> CliResult {
    let file = read_source(&args)?;
    let client = source::bulk_client(session);
    let plan = prepare(&file, &args, &client).await.map_err(CliError::of_read)?;
    let printer = session.printer();

    // A dry run lists the changes even if the import lacks a flag or a permission.
    if args.dry_run {
        printer.print_change(&ImportReport::dry_run(&plan, args.show_values), false)?;
    }
    if !args.remove_limits {
        reject_weakened_limits(&plan.changes)?;
    }
    let batches = transactions::check(&client, &plan.changes).await?;
    if args.dry_run {
        return Ok(());
    }

    match transactions::commit(&client, &batches).await {
        Ok(()) => {
            let report = ImportReport::applied(&plan, plan.changes.len(), 0);
            printer.print_change(&report, !plan.changes.is_empty())
        }
        Err(failure) => {
            if failure.applied + failure.uncertain > 0 {
                let report = ImportReport::applied(&plan, failure.applied, failure.uncertain);
                printer.print_change(&report, true)?;
            }
            Err(failure.into_error(plan.changes.len()))
        }
    }
}

fn read_source(args: &ImportArgs) -> CliResult<ParsedFile> {
    let path = &args.file;
    let limit = if args.allow_large_file { SizeLimit::NONE } else { SizeLimit::DEFAULT };
    let is_directory = !is_stdin(path) && path.is_dir();
    let invalid = |error: &dyn Display| {
        CliError::invalid_input(format!("{}: {error}. Nothing was changed", file_name(path)))
    };

    let Some(prefix) = &args.prefix else {
        if is_directory {
            return Err(invalid(&"a directory needs a prefix for its keys, such as --prefix app/"));
        }
        return file::parse(read_file(path, limit)?, limit).map_err(|error| invalid(&error));
    };

    // The prefix is a folder, so that pruning `app` spares `apple/`.
    let prefix = Bytes::from(store::directory(&os_bytes(prefix)));
    if prefix.contains(&b'*') {
        return Err(CliError::usage("a prefix has no wildcard: write for example --prefix app/"));
    }
    if args.prune && prefix.is_empty() {
        return Err(CliError::usage(
            "--prune with an empty prefix would delete all other keys. Name a prefix, such as \
             --prefix app/",
        ));
    }

    let keys = if is_directory {
        plain::read_directory(path, &prefix, limit)
    } else {
        plain::parse(path, read_file(path, limit)?, &prefix, limit)
    };
    let (file, notes) = keys.and_then(plain::Keys::finish).map_err(|error| invalid(&error))?;
    for note in notes {
        errln!("Note: {note}.");
    }
    Ok(file)
}

fn read_file(path: &Path, limit: SizeLimit) -> CliResult<Vec<u8>> {
    // One more byte lets the parser see that the file is too large.
    let bytes_max = limit.bytes.saturating_add(1);
    let mut bytes = Vec::new();
    if is_stdin(path) {
        io::stdin().take(bytes_max).read_to_end(&mut bytes)?;
    } else {
        let read = File::open(path).and_then(|file| file.take(bytes_max).read_to_end(&mut bytes));
        read.map_err(|error| CliError::file(path, &error))?;
    }
    Ok(bytes)
}

/// Validates the file, and returns its changes in the order in which to apply them.
async fn prepare(file: &ParsedFile, args: &ImportArgs, client: &Client) -> CliResult<Plan> {
    // An export of the wrong cluster, or of a new one, must not empty this cluster.
    if args.prune && file.prefix.is_empty() && file.entries.is_empty() {
        return Err(CliError::invalid_input(format!(
            "{} has no keys and no prefix, so --prune would delete everything. Nothing was \
             changed. To delete keys, use `solder del`",
            file_name(&args.file)
        )));
    }

    let stored = source::read_cluster(client, &file.prefix).await?;
    let overview = automations::read_overview_for(file, client).await?;
    let normalizer = Normalizer::new(&overview, args.allow_missing_devices);
    let mut plan = Plan::new(file, &stored, &normalizer, args.prune);
    automations::check(&mut plan, args.allow_missing_devices, &overview)?;
    automations::warn_about_suspects(&mut plan, &overview);
    if !plan.errors.is_empty() {
        return Err(invalid_file(&args.file, plan.errors));
    }

    for warning in &plan.warnings {
        errln!("Warning: {warning}");
    }
    plan.changes = order::sort(plan.changes, &file.prefix, &stored);
    Ok(plan)
}

fn invalid_file(path: &Path, mut errors: Vec<Problem>) -> CliError {
    errors.sort_by_key(|error| error.line);

    let problems = count(errors.len(), "problem");
    let at_least = if errors.len() >= ERRORS_MAX { "at least " } else { "" };
    let mut message = format!("{} has {at_least}{problems}. Nothing was changed", file_name(path));
    for error in errors.iter().take(LISTED_PROBLEMS_MAX) {
        message += &format!("\n  {error}");
    }
    if errors.len() > LISTED_PROBLEMS_MAX {
        message += &format!("\n  and {} more", errors.len() - LISTED_PROBLEMS_MAX);
    }
    CliError::invalid_input(message)
}

fn reject_weakened_limits(changes: &[Change]) -> CliResult {
    let mut details = String::new();
    for change in changes.iter().filter(|change| change.weakens_limit()) {
        let old = go::quote(change.old.as_deref().unwrap_or_default());
        let new = change.new.as_deref().map_or("no limit".to_owned(), go::quote);
        details += &format!("\n  {}: from {old} to {new}", go::quote(&change.key));
    }

    if details.is_empty() {
        return Ok(());
    }
    Err(CliError::other(format!(
        "the import would remove or weaken a limit. Nothing was changed. To allow this, pass \
         --remove-limits{details}"
    ))
    .with_code(ErrorCode::Rejected))
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

fn file_name(path: &Path) -> String {
    if is_stdin(path) { "standard input".to_owned() } else { path.display().to_string() }
}
