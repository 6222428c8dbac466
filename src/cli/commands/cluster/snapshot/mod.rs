//! `snapshot save|status|restore`: saves a snapshot to a file, verifies it, or builds a data
//! directory from it. `status` and `restore` also read the snapshots of etcd.
//!
//! With `--with-authority`, the cluster's CA and its key are saved in, or restored from,
//! `FILE.authority` (`ca_copy`).

pub(crate) mod ca_copy;

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use ring::digest::{Context, SHA256};
use solder_base::input::{SizeStyle, format_size};
use solder_base::system::{create_private, rename_durably, with_suffix};
use solder_base::types::{Bytes, ClusterId};
use solder_client::rpc::SnapshotResponse;
use solder_core::snapshot::{self, SnapshotError, SnapshotScope};
use solder_daemon::member_options;
use solder_node::startup;
use solder_node::startup::InheritedTokens;
use solder_server::config::{self, ConfigError, ConflictError, Settings};

use super::restore::backup::Backup;
use super::restore::next_steps::RestoreOutcome;
use crate::support::data_dir;
use crate::support::etcd_snapshot::{EtcdSnapshot, HashCheck};
use crate::{CliError, CliResult, Progress, Response, Session, Status, go, progress};

/// A snapshot ends with the SHA-256 of all preceding bytes.
const HASH_BYTES: usize = 32;

#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the whole store to a file.
    Save(SnapshotSaveArgs),
    /// Verify a snapshot and print a summary.
    Status {
        /// A snapshot file of Solder or etcd.
        file: PathBuf,
    },
    /// Create a data directory from a snapshot
    ///
    /// The directory is for a member of a new cluster. If Solder runs as a systemd service on this
    /// board, use 'sudo solder restore' instead.
    Restore(Box<SnapshotRestoreArgs>),
}

#[derive(Args)]
pub(crate) struct SnapshotSaveArgs {
    /// The file to write. An existing file is replaced, except with --data-dir.
    file: Option<PathBuf>,
    /// Read this data directory directly. Stop its server first.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Also save the cluster's CA and its key to FILE.authority. Solder reads them from a voter's
    /// data directory on this machine, never over the network [default: --data-dir, or the data
    /// directory of `solder serve`].
    #[arg(long, value_name = "DIR", num_args = 0..=1, require_equals = true)]
    with_authority: Option<Option<PathBuf>>,
    /// The command is `solder backup`, which does not have to behave like etcdctl.
    #[arg(skip)]
    pub(crate) is_backup: bool,
}

#[derive(Args)]
pub(crate) struct SnapshotRestoreArgs {
    /// A snapshot file of Solder or etcd.
    file: PathBuf,
    /// The data directory to create. If it exists, it must be empty [default: NAME.solder].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The board's name [default: default].
    #[arg(long)]
    name: Option<String>,
    /// The members of the new cluster. Restore the same snapshot on every member [default: only
    /// this board].
    #[arg(long, value_name = "NAME=URL,...")]
    initial_cluster: Option<String>,
    /// A token that distinguishes the new cluster from other clusters with the same peer URLs
    /// [default: etcd-cluster].
    #[arg(long, value_name = "TOKEN")]
    initial_cluster_token: Option<String>,
    /// The URLs at which other members will connect to this board [default: http://localhost:2380].
    #[arg(long, value_name = "URLS")]
    initial_advertise_peer_urls: Option<String>,
    /// The profile of the board that will use the directory, as in `solder serve`.
    #[arg(long)]
    board: Option<String>,
    /// The quota of the server that will use the directory. Data from etcd must fit into it.
    #[arg(long, value_name = "BYTES", allow_negative_numbers = true)]
    quota_backend_bytes: Option<String>,
    /// A flag of etcdutl, which is checked as in `solder serve`.
    #[arg(long, hide = true)]
    wal_dir: Option<String>,
    /// A flag of etcdutl. It has no effect, because Solder's memory map grows as needed.
    #[arg(long = "initial-memory-map-size", hide = true)]
    _initial_memory_map_size: Option<u64>,
    /// Increase the revision by N. Use this if clients have seen revisions newer than the snapshot.
    #[arg(long, default_value_t = 0, value_name = "N")]
    bump_revision: u64,
    /// Mark the history as compacted, so that clients must restart their watches instead of
    /// resuming them.
    #[arg(long)]
    mark_compacted: bool,
    /// Accept a snapshot whose checksum is missing or wrong.
    #[arg(long)]
    skip_hash_check: bool,
    /// Restore the old cluster's CA from FILE.authority. Certificates signed by that CA and URLs
    /// with its fingerprint stay valid.
    #[arg(long, conflicts_with = "initial_cluster")]
    with_authority: bool,
}

pub(crate) async fn run(command: SnapshotCommand, session: &Session) -> CliResult {
    match command {
        SnapshotCommand::Save(args) => save(args, session).await,
        SnapshotCommand::Status { file } => status(&file, session),
        SnapshotCommand::Restore(args) => restore(&args),
    }
}

async fn save(args: SnapshotSaveArgs, session: &Session) -> CliResult {
    let file = args.file.ok_or_else(|| CliError::usage("snapshot save expects one argument"))?;
    if file.is_dir() {
        let example = file.join("solder.snapshot");
        return Err(CliError::usage(format!(
            "{} is a directory. Pass a file name, such as {}",
            file.display(),
            example.display()
        )));
    }

    let local_ca = match &args.with_authority {
        Some(dir) => Some(ca_copy::read_local(dir.as_deref().or(args.data_dir.as_deref()))?),
        None => None,
    };

    if let Some(data_dir) = &args.data_dir {
        let content =
            if local_ca.is_some() { SnapshotScope::Full } else { SnapshotScope::ClientVisible };
        let _progress = Progress::start("snapshot");
        snapshot::save_offline(data_dir, &file, content)?;
    } else {
        let ca_proof = local_ca.as_ref().map(|local| local.copy.proof());
        download(&file, ca_proof, args.is_backup, session).await?;
    }

    outln!("Snapshot saved at {}", file.display());
    ca_copy::save(local_ca, &file)
}

fn status(file: &Path, session: &Session) -> CliResult {
    let skip_hash_check = false;
    match snapshot::verify(file, skip_hash_check) {
        Ok(summary) => {
            session.print(&Response::Snapshot(&summary))?;
            ca_copy::print_status(file, summary.cluster);
            Ok(())
        }
        Err(SnapshotError::Etcd { .. }) => {
            let summary = EtcdSnapshot::open(file, HashCheck::Optional)?.summary();
            session.print(&Response::Snapshot(&summary))
        }
        Err(error) => Err(error.into()),
    }
}

/// Loads the settings that `serve` would use, including variables and a configuration file.
fn restore_settings(args: &SnapshotRestoreArgs) -> Result<Settings, ConfigError> {
    let load = |peer_auto_tls: Option<String>| {
        config::load(&config::Flags::from_pairs([
            ("data-dir", args.data_dir.clone()),
            ("name", args.name.clone()),
            ("initial-cluster", args.initial_cluster.clone()),
            ("initial-cluster-token", args.initial_cluster_token.clone()),
            ("initial-advertise-peer-urls", args.initial_advertise_peer_urls.clone()),
            ("board", args.board.clone()),
            ("quota-backend-bytes", args.quota_backend_bytes.clone()),
            ("wal-dir", args.wal_dir.clone()),
            ("peer-auto-tls", peer_auto_tls),
        ]))
    };

    match load(None) {
        // HTTPS peer URLs need a certificate only when the server starts. This setting stands in
        // for it, and leaves no trace in the data directory.
        Err(ConfigError::Conflict(ConflictError::PeerTlsRequired { .. })) => {
            load(Some("true".to_owned()))
        }
        loaded => loaded,
    }
}

fn restore(args: &SnapshotRestoreArgs) -> CliResult {
    let settings = restore_settings(args)?;
    let options = member_options(&settings);

    let backup = Backup::read(&args.file, args.skip_hash_check)?;
    let ca = args.with_authority.then(|| ca_copy::load(&args.file, &backup.cluster)).transpose()?;

    // Each access token names the cluster that issued it. It is valid there, and in a cluster that
    // was restored directly from that cluster with its CA. Rewriting the tokens adds a revision, so
    // it is done only when needed:
    //
    // - Without the CA, to delete them. The new cluster could otherwise get their issuer's ID.
    // - If the snapshot's cluster was itself restored, to reassign them. Their issuer may now be
    //   two restores away.
    let tokens = if ca.is_some() { backup.tokens.clone() } else { InheritedTokens::default() };
    let was_restored_before = backup.cluster.restored_from != ClusterId(0);
    let rewrites_tokens = ca.is_none() || was_restored_before;

    // Record that nobody revoked the dropped tokens, so that another restore may bring them back.
    let undecided_tokens =
        if tokens.token_names().is_empty() { backup.token_names() } else { Vec::new() };

    let restore_config = startup::RestoreConfig {
        ca: ca.as_ref(),
        inherited: rewrites_tokens.then_some(&tokens),
        undecided_tokens: &undecided_tokens,
        bump_revision: args.bump_revision,
        mark_compacted: args.mark_compacted,
        ..startup::RestoreConfig::default()
    };
    let restored = data_dir::create(&options.data_dir, || {
        Ok(progress::during("restoring", || backup.restore(&options, restore_config))?)
    })?;
    let directory = options.data_dir.display();
    outln!("restored the snapshot to {directory}, at revision {}", restored.revision.0);

    let outcome = RestoreOutcome {
        backup: &backup,
        settings: &settings,
        replaced: None,
        name: options.name.clone(),
        auth: backup.cluster.auth.clone(),
        tokens,
        kept_ca: ca.is_some(),
        has_services: false,
    };
    outcome.print_next_steps();
    if ca.is_none() && ca_copy::path(&args.file).exists() {
        errln!(
            "{} was not used. To keep the old CA, restore with --with-authority",
            ca_copy::path(&args.file).display()
        );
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
    // etcdctl insists on a single endpoint. `solder backup` and a saved login may use any board.
    if session.endpoints().len() > 1 && !session.has_login() && !is_backup {
        return Err(CliError::usage(format!(
            "snapshot must be requested to one selected node, not multiple [{}]",
            session.endpoint_list()
        )));
    }

    // The file gets its name only when it is complete, verified and synced.
    let partial = with_suffix(file, ".part");
    // etcdctl's error names the temporary file.
    let path = if is_backup { file } else { &partial }.display();
    // Only the owner may read the file: values may be secrets.
    let output = create_private(&partial).map_err(|error| {
        CliError::new(
            Status::Interrupted,
            format!("could not open {path} ({})", go::reason(&error)),
        )
    })?;

    let unwritable = |error| {
        CliError::other(format!("cannot write {}: {}", partial.display(), go::reason(&error)))
    };
    let received = receive(BufWriter::new(output), ca_proof, session, &unwritable).await;
    let saved = received.and_then(|()| rename_durably(&partial, file).map_err(unwritable));

    if saved.is_err() {
        // A partial snapshot is of no use.
        let _ = fs::remove_file(&partial);
    }
    saved
}

/// Writes the server's snapshot to `output`, verifies its checksum, and syncs it.
async fn receive(
    mut output: BufWriter<File>,
    ca_proof: Option<Bytes>,
    session: &Session,
    unwritable: &dyn Fn(io::Error) -> CliError,
) -> CliResult {
    let progress = Progress::start("snapshot");
    let mut stream = match ca_proof {
        Some(proof) => session.client.snapshot_with_invitations(&proof).await?,
        None => session.client.snapshot().await?,
    };

    // `tail` holds back the last bytes, which are the checksum if no more follow.
    let mut tail = Vec::new();
    let mut hash = Context::new(&SHA256);
    let mut bytes = 0_u64;
    while let Some(chunk) = stream.next::<SnapshotResponse>().await? {
        tail.extend_from_slice(&chunk.blob);
        let content_bytes = tail.len().saturating_sub(HASH_BYTES);
        hash.update(tail.drain(..content_bytes).as_slice());
        output.write_all(&chunk.blob).map_err(unwritable)?;

        bytes += chunk.blob.len() as u64;
        progress.set_amount(
            format_size(bytes, SizeStyle::Etcdctl),
            format_size(bytes.saturating_add(chunk.remaining_bytes), SizeStyle::Etcdctl),
        );
    }

    if hash.finish().as_ref() != tail {
        return Err(CliError::other(
            "the snapshot is corrupt or incomplete (checksum mismatch). Try again",
        ));
    }
    output.flush().map_err(unwritable)?;
    output.get_ref().sync_all().map_err(unwritable)
}
