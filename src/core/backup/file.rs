//! The snapshot file that a restore reads, in Solder's format or in etcd's.

use std::path::{Path, PathBuf};

use solder_base::types::is_private;
use solder_cli_base::{CliError, CliResult, ErrorCode, progress};
use solder_datadir::board::{self, Options};
use solder_datadir::offline::{
    self, ClusterSummary, InheritedTokens, RestoreConfig, SnapshotOrigin,
};
use solder_replica::snapshot::{
    self, BlockReader, BlockSource as _, RestoreReport, SnapshotError, SnapshotExtract,
};

use crate::board_part::BoardPart;
use crate::etcd_snapshot::{EtcdSnapshot, HashCheck};
use crate::{Parts, board_part, data_dir, part, rotation};

/// A verified snapshot, with the parts that a restore decides on or reports.
pub struct Backup {
    pub file: BackupFile,
    pub contents: SnapshotExtract,
    pub cluster: ClusterSummary,
    /// Empty unless the backup is a full backup, or has a `FILE.authority`.
    pub tokens: InheritedTokens,
}

pub enum BackupFile {
    Solder { path: PathBuf, skip_hash_check: bool },
    Etcd(Box<EtcdSnapshot>),
}

impl Backup {
    /// Reads and verifies the whole file, for a program with these `parts` to restore.
    pub fn read(path: &Path, skip_hash_check: bool, parts: Parts) -> CliResult<Backup> {
        let backup = Backup::verify(path, skip_hash_check, part::instance_prefix(parts))?;
        if parts.is_empty()
            && let Some(board) = BoardPart::read(path)?
        {
            board.reject_extensions(path)?;
        }
        Ok(backup)
    }

    /// Reads the whole file. Keeps the private keys, and those under `instance_prefix`.
    pub(crate) fn verify(
        path: &Path,
        skip_hash_check: bool,
        instance_prefix: Option<&str>,
    ) -> CliResult<Backup> {
        reject_directory(path)?;

        // Tokens and invitations are under `/_solder/`, which `is_private` matches. The instances
        // are for the final report.
        let is_needed = |key: &[u8]| {
            is_private(key)
                || instance_prefix.is_some_and(|prefix| key.starts_with(prefix.as_bytes()))
        };
        let extract = || snapshot::extract_with(path, skip_hash_check, is_needed);

        match progress::during("verifying the snapshot", extract) {
            Ok(contents) => {
                let file = BackupFile::Solder { path: path.to_owned(), skip_hash_check };
                Ok(Backup::new(contents, file))
            }
            Err(SnapshotError::Etcd { .. }) => {
                let check = if skip_hash_check { HashCheck::Skipped } else { HashCheck::Required };
                let etcd = EtcdSnapshot::open(path, check)?;
                Ok(Backup::new(etcd.extract(), BackupFile::Etcd(Box::new(etcd))))
            }
            Err(error) => Err(read_error(error)),
        }
    }

    fn new(contents: SnapshotExtract, file: BackupFile) -> Backup {
        let cluster = ClusterSummary::from_snapshot(&contents);
        let tokens = InheritedTokens::from_snapshot(&contents);
        Backup { file, contents, cluster, tokens }
    }

    /// The names of all access tokens at the time of the backup. A snapshot without the CA omits
    /// the tokens themselves, but still lists their names.
    pub fn token_names(&self) -> Vec<String> {
        [self.tokens.token_names(), self.cluster.omitted_tokens.clone()].concat()
    }

    /// Whether the backup lists this data directory's incarnation, which is its random ID.
    pub fn lists_board(&self, dir: &Path) -> bool {
        data_dir::inspect(dir, board::incarnation)
            .is_some_and(|own| self.cluster.identity().contains(&own))
    }

    /// Whether the file is a full backup.
    pub fn is_full(&self) -> bool {
        let BackupFile::Solder { path, .. } = &self.file else { return false };
        board_part::open_envelope(path).is_some()
    }

    /// Creates the data directory in `options`.
    pub fn restore(
        &self,
        options: &Options,
        config: RestoreConfig<'_>,
    ) -> Result<RestoreReport, SnapshotError> {
        match &self.file {
            BackupFile::Solder { path, skip_hash_check } => {
                let mut blocks = BlockReader::open(path, *skip_hash_check)?;
                offline::restore(&mut blocks, &self.cluster, options, config)
            }
            BackupFile::Etcd(etcd) => {
                let config = RestoreConfig { origin: SnapshotOrigin::Etcd, ..config };
                offline::restore(&mut etcd.blocks(), &self.cluster, options, config)
            }
        }
    }
}

/// Reads only the beginning of a snapshot, which is enough to identify its cluster.
pub fn read_cluster(path: &Path) -> CliResult<ClusterSummary> {
    let skip_hash_check = false;
    let head = BlockReader::open(path, skip_hash_check)?.head()?;
    Ok(ClusterSummary::new(head.cluster, head.applied.index, &snapshot::members(path)?))
}

/// The usual advice is to save the snapshot again, but its cluster may no longer exist.
fn read_error(error: SnapshotError) -> CliError {
    let SnapshotError::Corrupt { path, offset, what } = &error else { return error.into() };
    let message = format!(
        "{} is not a valid snapshot: {what} (offset {offset})\nIf the file is an incomplete or \
         damaged copy, copy it again. Otherwise use another backup",
        path.display()
    );
    CliError::from(error).map_message(|_| message)
}

/// Rejects a directory as the backup to read, and suggests files in it.
pub fn reject_directory(path: &Path) -> CliResult {
    if !path.is_dir() {
        return Ok(());
    }

    let mut message = format!("{} is a directory. Pass a backup file", path.display());
    let newest = rotation::newest_backups(path);
    if !newest.is_empty() {
        message += ". The newest backup of each board and cluster is:";
    }
    for file in newest {
        message += &format!("\n  {}", file.display());
    }
    Err(CliError::other(message).with_code(ErrorCode::InvalidInput))
}
