//! `snapshot salvage`: saves the readable part of a damaged data directory as a snapshot.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use solder_backup::{ca_copy, data_dir};
use solder_mvcc::store::Loss;
use solder_replica::snapshot::{Salvage, SnapshotScope};

use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Program, Progress, Report, Session, sections,
};

#[derive(Args)]
pub(crate) struct SnapshotSalvageArgs {
    /// The file to write. It must not exist. Its disk needs space for two copies of the data.
    file: PathBuf,
    /// The damaged data directory. Stop its server first. The directory may be on a read-only SD
    /// card.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Save the snapshot even if some data is lost or doubtful.
    #[arg(long)]
    give_up: bool,
    /// Include the keys that are readable, but may have been changed or deleted.
    #[arg(long)]
    keep_doubtful: bool,
    /// Also save the cluster's CA and its key to FILE.authority, and include the access tokens.
    #[arg(long)]
    with_authority: bool,
}

/// The result of `snapshot salvage`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SalvageReport {
    losses: Vec<LossReport>,
    /// The snapshot, if it was saved.
    file: Option<String>,
    authority_file: Option<String>,
}

#[derive(Serialize)]
struct LossReport {
    kind: &'static str,
    key: Option<String>,
    /// The line for people, whose wording may change.
    text: String,
}

impl LossReport {
    fn new(loss: &Loss) -> LossReport {
        let key = loss.key().map(|key| String::from_utf8_lossy(key).into_owned());
        LossReport { kind: loss.kind(), key, text: loss.to_string() }
    }
}

impl Report for SalvageReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        let heading = if self.losses.is_empty() { "No data is lost" } else { "Lost or doubtful:" };
        output.line(format_args!("{heading}"));
        for loss in &self.losses {
            output.line(format_args!("  {}", loss.text));
        }

        if let Some(file) = &self.file {
            output.line(format_args!(
                "Snapshot saved at {file}. Restore it with `sudo solder restore`, or with `solder \
                 snapshot restore` if Solder does not run as a service"
            ));
        }
        if let Some(path) = &self.authority_file {
            output.line(format_args!(
                "CA saved at {path}. Keep this file secret: anyone with a copy can join the cluster"
            ));
        }
    }
}

pub(super) fn run(args: &SnapshotSalvageArgs, session: &Session) -> CliResult {
    if args.file.as_os_str() == "-" {
        return Err(CliError::usage(
            "a salvaged snapshot cannot be written to standard output. Pass a file name",
        ));
    }
    let read_ca = || ca_copy::read_local(Some(args.data_dir.as_path()), sections());
    let local_ca = args.with_authority.then(read_ca).transpose()?;

    let progress = Progress::start("salvage");
    let mut salvage = Salvage::read(&args.data_dir, &args.file, args.keep_doubtful)?;
    let losses = salvage.losses().iter().map(LossReport::new).collect();
    let mut report = SalvageReport { losses, file: None, authority_file: None };

    if !report.losses.is_empty() && !args.give_up {
        drop(progress);
        session.printer().print(&report)?;
        let message = "nothing was saved. To save a snapshot despite these losses, pass --give-up";
        return Err(CliError::other(message).with_code(ErrorCode::Corrupt));
    }

    let scope = if local_ca.is_some() { SnapshotScope::Full } else { SnapshotScope::ClientVisible };
    add_keys_of_extensions(&mut salvage, &args.data_dir)?;
    salvage.save(scope)?;
    drop(progress);
    report.file = Some(args.file.display().to_string());

    // The snapshot is reported even if its CA cannot be saved.
    let ca_path = local_ca.map(|local| ca_copy::save(local, &args.file)).transpose();
    if let Ok(Some(path)) = &ca_path {
        report.authority_file = Some(path.display().to_string());
    }
    session.printer().print(&report)?;
    ca_path.map(drop)
}

fn add_keys_of_extensions(salvage: &mut Salvage, dir: &Path) -> CliResult {
    for part in Program::running().backup_parts {
        let keys = data_dir::inspect(dir, |dir| Some(part.salvaged_keys(dir)));
        for (key, value) in keys.unwrap_or_default() {
            salvage.put(key, value)?;
        }
    }
    Ok(())
}
