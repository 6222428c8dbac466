//! `snapshot save` and `backup --store-only`: write a snapshot to a file or to standard output.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use solder_backup::ca_copy;
use solder_backup::save::{STDOUT, check_replaceable, open_stdout, sync_stdout, write_error};
use solder_base::signal::within;
use solder_base::system::{create_temporary, rename_durably, with_suffix};
use solder_base::types::Bytes;
use solder_replica::snapshot::{self, SnapshotScope};

use crate::{CliError, CliResult, Format, Output, Progress, Report, Session, Status, go, sections};

#[derive(Args)]
pub(crate) struct SnapshotSaveArgs {
    /// The file to write. An existing file is replaced once the new file is complete, but never
    /// with --data-dir. With -, the snapshot goes to standard output. Check the exit status in that
    /// case, because a failed transfer leaves partial output.
    file: Option<PathBuf>,
    /// Read this data directory directly. Stop its server first. The directory may be on a
    /// read-only SD card.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Also save the cluster's CA and its key to FILE.authority. Solder reads them from a voter's
    /// data directory on this machine, never over the network [default: --data-dir, or the data
    /// directory of `solder serve`].
    #[arg(long, value_name = "DIR", num_args = 0..=1, require_equals = true)]
    with_authority: Option<Option<PathBuf>>,
    /// The command is `solder backup`, which does not have to behave like etcdctl.
    #[arg(skip)]
    is_backup: bool,
}

impl SnapshotSaveArgs {
    pub(crate) fn for_backup(file: PathBuf, data_dir: Option<PathBuf>) -> SnapshotSaveArgs {
        SnapshotSaveArgs { file: Some(file), data_dir, with_authority: None, is_backup: true }
    }
}

/// The result of saving a snapshot to a file.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Saved {
    file: String,
    size_bytes: u64,
    /// The file with the cluster's CA, if it was saved.
    authority_file: Option<String>,
}

impl Report for Saved {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("Snapshot saved at {}", self.file));
        if let Some(path) = &self.authority_file {
            output.line(format_args!(
                "CA saved at {path}. Keep this file secret: anyone with a copy can join the cluster"
            ));
        }
    }
}

pub(super) async fn run(args: &SnapshotSaveArgs, session: &Session) -> CliResult {
    let Some(file) = &args.file else {
        return Err(CliError::usage("snapshot save expects one argument"));
    };

    if is_stdout(file) {
        save_to_stdout(args, session).await
    } else {
        save_to_file(file, args, session).await
    }
}

pub(crate) fn is_stdout(file: &Path) -> bool {
    file.as_os_str() == "-" || file == Path::new("/dev/stdout")
}

async fn save_to_file(file: &Path, args: &SnapshotSaveArgs, session: &Session) -> CliResult {
    check_replaceable(file)?;
    let local_ca = match &args.with_authority {
        Some(dir) => {
            Some(ca_copy::read_local(dir.as_deref().or(args.data_dir.as_deref()), sections())?)
        }
        None => None,
    };

    if let Some(data_dir) = &args.data_dir {
        let content =
            if local_ca.is_some() { SnapshotScope::Full } else { SnapshotScope::ClientVisible };
        let _progress = Progress::start("snapshot");
        snapshot::save_offline(data_dir, file, content)?;
    } else {
        let ca_proof = local_ca.as_ref().map(|local| local.copy.proof());
        download(file, ca_proof, args.is_backup, session).await?;
    }

    // The snapshot is reported even if its CA cannot be saved.
    let ca_path = local_ca.map(|local| ca_copy::save(local, file)).transpose();
    let authority_file = ca_path.as_ref().ok().and_then(Option::as_ref);
    session.etcdctl_text_printer().print(&Saved {
        file: file.display().to_string(),
        size_bytes: fs::metadata(file).map_err(|error| CliError::file(file, &error))?.len(),
        authority_file: authority_file.map(|path| path.display().to_string()),
    })?;

    ca_path.map(drop)
}

/// Writes the snapshot to standard output, and nothing else. A reader cannot mistake a part for the
/// whole, because a snapshot ends with its checksum.
async fn save_to_stdout(args: &SnapshotSaveArgs, session: &Session) -> CliResult {
    if args.with_authority.is_some() {
        return Err(CliError::usage(
            "--with-authority saves the CA in a second file, so it cannot be used with standard \
             output. Pass a file name",
        ));
    }

    let name = Path::new(STDOUT);
    let mut output = open_stdout()?;
    if let Some(data_dir) = &args.data_dir {
        let _progress = Progress::start("snapshot");
        snapshot::stream_offline(data_dir, &mut output, name, SnapshotScope::ClientVisible)?;
    } else {
        check_single_endpoint(args.is_backup, session)?;
        receive(&output, name, None, session).await?;
    }
    sync_stdout(&output)
}

/// etcdctl insists on a single endpoint. `solder backup` and a saved login may use any board.
fn check_single_endpoint(is_backup: bool, session: &Session) -> CliResult {
    if session.endpoints().len() > 1 && !session.has_login() && !is_backup {
        return Err(CliError::usage(format!(
            "snapshot must be requested to one selected node, not multiple [{}]",
            session.endpoint_list()
        )));
    }
    Ok(())
}

/// Downloads a snapshot. If `ca_proof` shows that the caller has the CA key, the snapshot also
/// includes the invitations and access tokens.
async fn download(
    file: &Path,
    ca_proof: Option<Bytes>,
    is_backup: bool,
    session: &Session,
) -> CliResult {
    check_single_endpoint(is_backup, session)?;

    // The file gets its name only when it is complete, verified and synced.
    let partial = with_suffix(file, ".part");
    // etcdctl's error names the temporary file.
    let path = if is_backup { file } else { &partial }.display();
    // Only the owner may read the file: values may be secrets.
    let output = create_temporary(&partial).map_err(|error| {
        CliError::new(
            Status::Interrupted,
            format!("could not open {path} ({})", go::reason(&error)),
        )
    })?;

    let saved = receive(&output, &partial, ca_proof, session).await.and_then(|()| {
        let renamed = output.sync_all().and_then(|()| rename_durably(&partial, file));
        renamed.map_err(|error| write_error(&partial, &error))
    });

    if saved.is_err() {
        // A partial snapshot is of no use.
        let _ = fs::remove_file(&partial);
    }
    saved
}

/// Writes the server's snapshot to `output`. `name` describes `output` in errors.
pub(crate) async fn receive(
    output: &File,
    name: &Path,
    ca_proof: Option<Bytes>,
    session: &Session,
) -> CliResult {
    solder_backup::download::receive(output, name, ca_proof, &session.client).await?;

    if !session.as_etcdctl && lacks_leader(session).await {
        errln!(
            "Warning: the board has no leader, so the snapshot is this board's local copy and may \
             lack recent writes"
        );
    }
    Ok(())
}

/// Whether the connected board reports that it has no leader. The board responds from its own state
/// and does not wait for an election. A backup never fails because of this request.
async fn lacks_leader(session: &Session) -> bool {
    const TIMEOUT: Duration = Duration::from_secs(1);

    let status = within(TIMEOUT, session.client.status()).await;
    matches!(status, Some(Ok(status)) if status.leader == 0)
}
