//! `snapshot save|status|restore`: saves a snapshot to a file, verifies it, or builds a data directory from it.
//!
//! With `--with-authority`, the cluster's CA and its key are saved in, or restored from, `FILE.authority` (`ca_copy`).

pub(crate) mod ca_copy;

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::{ffi::OsString, os::unix::fs::OpenOptionsExt as _};

use clap::{Args, Subcommand};
use ring::digest::{Context, SHA256};
use solder_base::system::rename_durably;
use solder_base::types::{Bytes, is_private};
use solder_client::rpc::SnapshotResponse;
use solder_core::snapshot::{self, SnapshotScope};
use solder_node::member::{self, InheritedTokens};
use solder_server::{config, run::member_options};

use crate::{CliError, CliResult, Progress, Response, Session, Status, go, progress};

#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the whole store to a file.
    Save(SnapshotSaveArgs),
    /// Verify a snapshot and print a summary.
    Status {
        /// The snapshot file.
        file: PathBuf,
    },
    /// Create a data directory from a snapshot
    ///
    /// The directory is for a member of a new cluster. If Solder runs as a systemd service on this board, use 'sudo
    /// solder restore' instead.
    Restore(SnapshotRestoreArgs),
}

#[derive(Args)]
pub(crate) struct SnapshotSaveArgs {
    /// The file to write. An existing file is replaced, except with --data-dir.
    file: Option<PathBuf>,
    /// Read this data directory directly. Stop its server first.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Also save the cluster's CA and its key to FILE.authority. Solder reads them from a voter's data directory
    /// on this machine, never over the network [default: --data-dir, or the data directory of `solder serve`].
    #[arg(long, value_name = "DIR", num_args = 0..=1, require_equals = true)]
    with_authority: Option<Option<PathBuf>>,
    /// The command is `solder backup`, which does not have to behave like etcdctl.
    #[arg(skip)]
    pub(crate) is_backup: bool,
}

#[derive(Args)]
pub(crate) struct SnapshotRestoreArgs {
    /// The snapshot file.
    file: PathBuf,
    /// The data directory to create. If it exists, it must be empty [default: NAME.solder].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The board's name [default: default].
    #[arg(long)]
    name: Option<String>,
    /// The members of the new cluster. Restore the same snapshot on every member [default: only this board].
    #[arg(long, value_name = "NAME=URL,...")]
    initial_cluster: Option<String>,
    /// A token that distinguishes the new cluster from other clusters with the same peer URLs [default: etcd-cluster].
    #[arg(long, value_name = "TOKEN")]
    initial_cluster_token: Option<String>,
    /// The URLs at which other members will connect to this board [default: http://localhost:2380].
    #[arg(long, value_name = "URLS")]
    initial_advertise_peer_urls: Option<String>,
    /// The profile of the board that will use the directory, as in `solder serve`.
    #[arg(long)]
    board: Option<String>,
    /// Increase the revision by N. Use this if clients have seen revisions newer than the snapshot.
    #[arg(long, default_value_t = 0, value_name = "N")]
    bump_revision: u64,
    /// Mark the history as compacted, so that clients must restart their watches instead of resuming them.
    #[arg(long)]
    mark_compacted: bool,
    /// Accept a snapshot whose checksum is missing or wrong.
    #[arg(long)]
    skip_hash_check: bool,
    /// Restore the old cluster's CA from FILE.authority. Certificates signed by that CA and URLs with its fingerprint
    /// stay valid.
    #[arg(long, conflicts_with = "initial_cluster")]
    with_authority: bool,
}

pub(crate) async fn run(command: SnapshotCommand, session: &Session) -> CliResult {
    match command {
        SnapshotCommand::Save(args) => save(args, session).await,
        SnapshotCommand::Status { file } => {
            let skip_hash_check = false;
            let summary = snapshot::verify(&file, skip_hash_check).map_err(CliError::other)?;
            session.print(&Response::Snapshot(&summary))?;
            ca_copy::print_status(&file, summary.cluster);
            Ok(())
        }
        SnapshotCommand::Restore(args) => restore(args),
    }
}

async fn save(args: SnapshotSaveArgs, session: &Session) -> CliResult {
    let file = args.file.ok_or_else(|| CliError::usage("snapshot save expects one argument"))?;
    if file.is_dir() {
        let example = file.join("solder.snapshot");
        let (file, example) = (file.display(), example.display());
        return Err(CliError::usage(format!("{file} is a directory. Pass a file name, such as {example}")));
    }
    let ca_dir = args.with_authority.map(|dir| dir.or_else(|| args.data_dir.clone()));
    let ca_copy = ca_dir.map(|dir| ca_copy::read_local(dir.as_deref())).transpose()?;
    if let Some(data_dir) = &args.data_dir {
        let content = if ca_copy.is_some() { SnapshotScope::Full } else { SnapshotScope::ClientVisible };
        let _progress = Progress::start("snapshot");
        snapshot::save_offline(data_dir, &file, content).map_err(CliError::other)?;
    } else {
        download(&file, ca_copy.as_ref().map(|local| local.copy.proof()), args.is_backup, session).await?;
    }
    outln!("Snapshot saved at {}", file.display());
    ca_copy::save(ca_copy.as_ref(), &file)
}

fn restore(args: SnapshotRestoreArgs) -> CliResult {
    let flags = config::Flags::from_pairs([
        ("data-dir", args.data_dir),
        ("name", args.name),
        ("initial-cluster", args.initial_cluster),
        ("initial-cluster-token", args.initial_cluster_token),
        ("initial-advertise-peer-urls", args.initial_advertise_peer_urls),
        ("board", args.board),
    ]);
    // The settings that `serve` would use, including variables and a configuration file.
    let options = member_options(&config::load(&flags).map_err(CliError::other)?);
    let copy = args.with_authority.then(|| ca_copy::load(&args.file)).transpose()?;
    let restore_config = member::RestoreConfig {
        ca: copy.as_ref(),
        bump_revision: args.bump_revision,
        mark_compacted: args.mark_compacted,
        skip_hash_check: args.skip_hash_check,
        ..member::RestoreConfig::default()
    };
    let restored = progress::during("restoring", || member::restore(&args.file, &options, restore_config))
        .map_err(CliError::other)?;
    let directory = options.data_dir.display();
    outln!("restored the snapshot to {directory}, at revision {}", restored.revision.0);
    warn_about_credentials(&args.file, copy.is_some());
    if copy.is_none() && ca_copy::path(&args.file).exists() {
        errln!(
            "{} was not used, so the new cluster has a new CA and rejects the old cluster's boards and \
             URLs. To keep the old CA, restore with --with-authority",
            ca_copy::path(&args.file).display()
        );
    }
    Ok(())
}

/// Downloads a snapshot. If `ca_proof` holds a proof of the CA key, the snapshot also includes the invitations.
async fn download(file: &Path, ca_proof: Option<Bytes>, is_backup: bool, session: &Session) -> CliResult {
    if session.endpoints().len() > 1 && !session.has_login() && !is_backup {
        return Err(CliError::usage(format!(
            "snapshot must be requested to one selected node, not multiple [{}]",
            session.endpoint_list()
        )));
    }
    let mut download = Download::create(file, is_backup)?;
    let mut stream = match ca_proof {
        Some(proof) => session.client.snapshot_with_invitations(&proof).await?,
        None => session.client.snapshot().await?,
    };
    while let Some(chunk) = stream.next::<SnapshotResponse>().await? {
        download.write_chunk(&chunk)?;
    }
    download.finish(file)
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    OsString::from_iter([file.as_os_str(), suffix.as_ref()]).into()
}

const HASH_BYTES: usize = 32;

/// A snapshot file being downloaded. It ends with a hash of all preceding bytes. Dropping this early removes the file.
struct Download {
    partial: PathBuf,
    file: BufWriter<File>,
    hash: Context,
    /// The last received bytes, which may be the hash.
    tail: Vec<u8>,
    received_bytes: u64,
    progress: Progress,
    done: bool,
}

impl Download {
    fn create(file: &Path, is_backup: bool) -> CliResult<Download> {
        let partial = with_suffix(file, ".part");
        // etcdctl's error names the temporary file.
        let path = if is_backup { file } else { &partial }.display();
        // Only the owner may read the file: values may be secrets.
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial);
        let file = file.map_err(|error| {
            CliError::new(Status::Interrupted, format!("could not open {path} ({})", go::reason(&error)))
        })?;
        let progress = Progress::start("snapshot");
        let (file, hash) = (BufWriter::new(file), Context::new(&SHA256));
        Ok(Download { partial, file, hash, tail: Vec::new(), received_bytes: 0, progress, done: false })
    }

    fn write_chunk(&mut self, chunk: &SnapshotResponse) -> CliResult {
        self.tail.extend_from_slice(&chunk.blob);
        let hashed = self.tail.len().saturating_sub(HASH_BYTES);
        self.hash.update(&self.tail[..hashed]);
        self.tail.drain(..hashed);
        self.file.write_all(&chunk.blob).map_err(|error| self.write_error(&error))?;
        self.received_bytes += chunk.blob.len() as u64;
        let total_bytes = self.received_bytes.saturating_add(chunk.remaining_bytes);
        self.progress.set_amount(go::size(self.received_bytes), go::size(total_bytes));
        Ok(())
    }

    fn finish(mut self, file: &Path) -> CliResult {
        if self.hash.clone().finish().as_ref() != &self.tail[..] {
            return Err(CliError::other(
                "the snapshot is corrupt or incomplete (checksum mismatch). Try again",
            ));
        }
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        let renamed = synced.and_then(|()| rename_durably(&self.partial, file));
        renamed.map_err(|error| self.write_error(&error))?;
        self.done = true;
        Ok(())
    }

    fn write_error(&self, error: &io::Error) -> CliError {
        CliError::other(format!("cannot write {}: {}", self.partial.display(), go::reason(error)))
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        if !self.done {
            // A partial snapshot is of no use.
            let _ = fs::remove_file(&self.partial);
        }
    }
}

/// Lists the credentials that the restore makes valid again, even if they were revoked after the backup. These are the
/// users and, if `has_ca`, the access tokens and invitations.
fn warn_about_credentials(file: &Path, has_ca: bool) {
    // The snapshot was just read, but this can still fail if it was restored with `--skip-hash-check`.
    let Ok(contents) = snapshot::extract(file, is_private) else { return };
    let tokens = if has_ca { InheritedTokens::from_snapshot(&contents) } else { InheritedTokens::default() };
    let kinds = [
        ("access tokens", tokens.token_names(), "solder access revoke NAME"),
        ("invitations", tokens.invitations(), "solder invite --revoke ID"),
        ("users", member::snapshot_users(&contents.members), "solder user delete NAME"),
    ];
    let valid = kinds.into_iter().filter(|(_, names, _)| !names.is_empty());
    let lines: Vec<String> =
        valid.map(|(kind, names, how)| format!("  {kind}: {}   (`{how}`)", names.join(", "))).collect();
    if !lines.is_empty() {
        errln!(
            "These credentials from the backup are valid again. Remove any that you revoked or deleted \
             after the backup:\n{}",
            lines.join("\n")
        );
    }
}
