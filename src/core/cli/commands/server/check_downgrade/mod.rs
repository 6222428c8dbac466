//! `solder check-downgrade`: reports which version this board needs, from the format of its data
//! directory. It reads only files, so it needs neither a running server nor a login.

mod requirements;
mod version;

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use solder_base::system::act_as_owner;
use solder_cluster::board;
use solder_config::{Flags, HostInfo, Sources};

use self::requirements::Requirement;
use self::version::Version;
use crate::support::systemd::config_copy::ConfigCopy;
use crate::support::systemd::{Unit, next_start};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Printer, Report, sections};

#[derive(Args)]
pub(crate) struct CheckDowngradeArgs {
    /// Fail unless this version can run the board safely.
    #[arg(value_name = "VERSION")]
    target: Option<Version>,
    /// Read this config file instead of the systemd service's config file.
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
    /// The server's data directory, if the config file does not set it.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
}

#[derive(Serialize)]
struct DowngradeReport {
    /// The oldest version that can run the board.
    needs: Version,
    requirements: Vec<Requirement>,
}

impl DowngradeReport {
    fn text(&self) -> String {
        let mut paragraphs = vec![format!("this board needs version {} or newer", self.needs)];
        paragraphs.extend(self.requirements.iter().map(Requirement::to_string));
        paragraphs.join("\n\n")
    }
}

impl Report for DowngradeReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(self.text());
    }
}

pub(crate) fn run(args: &CheckDowngradeArgs, printer: Printer) -> CliResult {
    let data_dir = find_data_dir(args)?;
    let format = read_format(&data_dir).map_err(|error| CliError::file(&data_dir, &error))?;
    if format.is_none() {
        errln!(
            "Warning: found no data in {}. To check another directory, use --data-dir",
            data_dir.display()
        );
    }

    let Some(requirement) = Requirement::of_format(format, &data_dir) else {
        let message = format!(
            "the data in {} is from a newer version of Solder. Run this command with that version",
            data_dir.display()
        );
        return Err(CliError::other(message).with_code(ErrorCode::Unsupported));
    };
    let needs = requirement.version;

    let mut requirements = vec![requirement];
    requirements.retain(|it| args.target.is_none_or(|target| target < it.version));
    let report = DowngradeReport { needs, requirements };
    match args.target {
        Some(target) if target < needs => {
            let message = format!("cannot downgrade to {target}: {}", report.text());
            Err(CliError::other(message).with_code(ErrorCode::Rejected))
        }
        _ => printer.print(&report),
    }
}

fn read_format(data_dir: &Path) -> io::Result<Option<u32>> {
    let _owner = act_as_owner(data_dir)?;
    board::data_format(data_dir)
}

/// Returns the data directory of the selected server, or else of the service.
fn find_data_dir(args: &CheckDowngradeArgs) -> CliResult<PathBuf> {
    let flags = Flags::from_pairs([
        ("config-file", args.config_file.clone()),
        ("data-dir", args.data_dir.clone()),
    ]);
    let host = HostInfo::detect(sections())?;
    if !solder_config::has_explicit_settings(&flags, &host) {
        return Ok(service_data_dir(&next_start::sources(sections())?));
    }

    // A mistyped path must not pass for a board without data.
    let sources = Sources::read(&flags, &host, None)?;
    let data_dir = sources.program_settings(sections())?.data_dir;
    data_dir.read_dir().map_err(|error| CliError::file(&data_dir, &error))?;
    Ok(data_dir)
}

/// The config file may be invalid, and in a chroot no systemd names the directory.
pub(super) fn service_data_dir(sources: &Sources) -> PathBuf {
    let existing_dir = |sources: &Sources| {
        let data_dir = sources.program_settings(sections()).ok()?.data_dir;
        data_dir.exists().then_some(data_dir)
    };

    existing_dir(sources)
        .or_else(|| existing_dir(&ConfigCopy::previous()?.sources))
        .or_else(|| Some(Unit::find()?.state_dir()))
        .unwrap_or_else(|| PathBuf::from("/var/lib/solder"))
}
