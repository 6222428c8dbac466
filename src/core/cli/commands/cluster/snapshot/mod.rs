//! `snapshot save|status|restore`: saves a snapshot to a file, verifies it, or builds a data
//! directory from it. `status` and `restore` also read the snapshots of etcd.
//!
//! With `--with-authority`, the cluster's CA and its key are saved in, or restored from,
//! `FILE.authority` (`ca_copy`).

pub(super) mod save;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde::Serialize;
use solder_backup::board_part::BoardPart;
use solder_backup::ca_copy;
use solder_backup::etcd_snapshot::{EtcdSnapshot, HashCheck, has_hash};
use solder_backup::file::{Backup, read_cluster, reject_directory};
use solder_backup::restore::{RestoreOutcome, offline};
use solder_base::system::Owner;
use solder_base::types::hex;
use solder_config::{ConfigError, ConflictError, Settings, member_options};
use solder_datadir::offline::RestoreConfig;
use solder_replica::snapshot::{self, SnapshotError};

use self::save::SnapshotSaveArgs;
use super::restore::next_steps;
use crate::{CliError, CliResult, Format, Output, Program, Report, Response, Session, sections};

#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the whole store to a file.
    Save(SnapshotSaveArgs),
    /// Verify a snapshot and print a summary
    ///
    /// For a snapshot of etcd, the command also checks Solder's limits, except for the quota. A key
    /// may have 1024 bytes, and must not start with /_solder/. A key and its value may have 10 MiB.
    /// There may be 65536 leases, and 256 KiB of users and roles, whose names must be UTF-8.
    Status {
        /// A snapshot file of Solder or etcd.
        file: PathBuf,
    },
    /// Create a data directory from a snapshot
    ///
    /// The directory is for a member of a new cluster, as with etcdutl. To bring a board back with
    /// its limits, services and access tokens, use 'solder restore' instead.
    ///
    /// The users and the authentication setting come from the snapshot. Access tokens and
    /// invitations are lost, unless you pass --with-authority. The command also reads the
    /// environment variables of 'solder serve'.
    Restore(Box<SnapshotRestoreArgs>),
}

#[derive(Args)]
pub(crate) struct SnapshotRestoreArgs {
    /// A snapshot file of Solder or etcd.
    file: PathBuf,
    /// The data directory to create. If it exists, it must be empty. It may be a mount point with
    /// lost+found. If root restores into another user's directory, the files belong to that user
    /// [default: NAME.solder].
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
    /// Accept a snapshot whose checksum is missing or wrong. Use this to import member/snap/db from
    /// an etcd that has stopped cleanly. After a crash, that file can lack the newest writes.
    #[arg(long)]
    skip_hash_check: bool,
    /// Restore the old cluster's CA from a full backup or from FILE.authority. Certificates signed
    /// by that CA and URLs with its fingerprint stay valid. So do the snapshot's access tokens and
    /// invitations, even if they were revoked later.
    #[arg(long, conflicts_with = "initial_cluster")]
    with_authority: bool,
}

/// The result of `snapshot restore`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Restored {
    data_dir: String,
    revision: i64,
}

impl Report for Restored {
    fn write_text(&self, output: &mut Output, _: Format) {
        let Restored { data_dir, revision } = self;
        output.line(format_args!("restored the snapshot to {data_dir}, at revision {revision}"));
    }
}

/// Rejects `-` as the snapshot to read, because a snapshot is verified in full and then read again.
pub fn reject_stdin(file: &Path) -> CliResult {
    if file.as_os_str() == "-" {
        return Err(CliError::usage(
            "a snapshot cannot be read from standard input. Save it to a file first",
        ));
    }
    Ok(())
}

pub(crate) async fn run(command: SnapshotCommand, session: &Session) -> CliResult {
    match command {
        SnapshotCommand::Save(args) => save::run(&args, session).await,
        SnapshotCommand::Status { file } => status(&file, session),
        SnapshotCommand::Restore(args) => restore(&args, session),
    }
}

fn status(file: &Path, session: &Session) -> CliResult {
    reject_stdin(file)?;
    reject_directory(file)?;

    let skip_hash_check = false;
    match snapshot::verify(file, skip_hash_check) {
        Ok(summary) => {
            session.print(&Response::Snapshot(&summary))?;
            match BoardPart::read(file)? {
                Some(BoardPart { record, .. }) => {
                    let with = if record.has_ca() { "with" } else { "without" };
                    errln!("This is a full backup of {}, {with} the CA key", record.name);
                }
                None => print_ca_status(file),
            }
            Ok(())
        }
        Err(SnapshotError::Etcd { .. }) => {
            let summary = EtcdSnapshot::open(file, HashCheck::Optional)?.summary();
            if !has_hash(file) {
                errln!(
                    "Warning: {} has no sha256 checksum, so damaged values cannot be detected",
                    file.display()
                );
            }
            session.print(&Response::Snapshot(&summary))
        }
        Err(error) => Err(error.into()),
    }
}

/// Loads the settings that `serve` would use, including variables and a configuration file.
fn restore_settings(args: &SnapshotRestoreArgs) -> Result<Settings, ConfigError> {
    let load = |peer_auto_tls: Option<String>| {
        let flags = solder_config::Flags::from_pairs([
            ("data-dir", args.data_dir.clone()),
            ("name", args.name.clone()),
            ("initial-cluster", args.initial_cluster.clone()),
            ("initial-cluster-token", args.initial_cluster_token.clone()),
            ("initial-advertise-peer-urls", args.initial_advertise_peer_urls.clone()),
            ("board", args.board.clone()),
            ("quota-backend-bytes", args.quota_backend_bytes.clone()),
            ("wal-dir", args.wal_dir.clone()),
            ("peer-auto-tls", peer_auto_tls),
        ]);
        solder_config::load(&flags, sections())
    };

    let loaded = load(None);
    let lacks_certificate = match &loaded {
        Ok(Settings { peers, cluster, .. }) => {
            let has_https = peers.advertise_peer_urls.iter().any(|url| url.starts_with("https:"));
            has_https && peers.peer_tls.is_none() && cluster.discovery.is_none()
        }
        Err(error) => matches!(error, ConfigError::Conflict(ConflictError::PeerTlsRequired { .. })),
    };

    // HTTPS peer URLs need a certificate only when the server starts. This setting stands in for
    // it, and leaves no trace in the data directory.
    if lacks_certificate { load(Some("true".to_owned())) } else { loaded }
}

fn restore(args: &SnapshotRestoreArgs, session: &Session) -> CliResult {
    reject_stdin(&args.file)?;

    let settings = restore_settings(args)?;
    let options = member_options(&settings);

    let backup = Backup::read(&args.file, args.skip_hash_check, Program::running().backup_parts)?;
    let ca = args.with_authority.then(|| ca_copy::load(&args.file, &backup.cluster)).transpose()?;

    let config = RestoreConfig {
        ca: ca.as_ref(),
        bump_revision: args.bump_revision,
        mark_compacted: args.mark_compacted,
        ..RestoreConfig::default()
    };
    let (restored, tokens) = offline::create_data_dir(&backup, &options, config)?;
    if let Ok(Owner { uid, .. }) = Owner::of(&options.data_dir.join("db"))
        && uid != rustix::process::getuid().as_raw()
    {
        errln!("The files belong to user {uid}, like their directory");
    }
    let data_dir = options.data_dir.display().to_string();
    session.etcdctl_text_printer().print(&Restored { data_dir, revision: restored.revision.0 })?;

    let outcome = RestoreOutcome {
        backup: &backup,
        settings,
        replaced: None,
        is_service: false,
        name: options.name.clone(),
        auth: backup.cluster.auth.clone(),
        tokens,
        kept_ca: ca.is_some(),
        services: Vec::new(),
    };
    next_steps::print(&outcome);
    if let Some(part) = BoardPart::read(&args.file)? {
        errln!("The board's files were not restored. `solder restore` restores them too");
        if ca.is_none() && part.record.has_ca() {
            errln!("To keep the backup's CA and access tokens, restore with --with-authority");
        }
    } else if ca.is_none() && ca_copy::path(&args.file).exists() {
        errln!(
            "{} was not used. To keep the old CA, restore with --with-authority",
            ca_copy::path(&args.file).display()
        );
    }
    Ok(())
}

/// Prints the CA as part of a snapshot's status.
fn print_ca_status(snapshot: &Path) {
    let path = ca_copy::path(snapshot);
    if !path.exists() {
        return;
    }

    match read_cluster(snapshot).and_then(|cluster| ca_copy::load(snapshot, &cluster)) {
        Ok(copy) => errln!(
            "{} contains the CA of the snapshot's cluster: SHA-256 {}",
            path.display(),
            hex(copy.ca_fingerprint())
        ),
        Err(error) => errln!("{error}"),
    }
}
