//! Keeps an unfinished move from etcd from starting an empty or unprotected cluster.
//!
//! Before its first start, a board checks that:
//!
//! 1. Its data directory does not contain etcd's files, which must be imported first.
//! 2. It would not create a cluster while it ignores important `ETCD_` variables. Otherwise, one
//!    member of three could accept writes alone, or without TLS.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use solder_base::system::with_suffix;
use solder_config::Settings;
use solder_datadir::board;
use solder_join::JoinUrl;

/// The only entry in etcd's data directory.
const ETCD_MEMBER_DIR: &str = "member";

#[derive(Debug, thiserror::Error)]
pub enum EtcdGuardError {
    #[error(
        "{} contains etcd's data, which Solder must import first. While etcd is running, run \
         `etcdctl snapshot save etcd.db`. Then stop etcd, and run `{command}`",
        dir.display()
    )]
    NotImported { dir: PathBuf, command: String },
    #[error(
        "refusing to create a new cluster, because `solder serve` would ignore {}. Rename each \
         variable from ETCD_ to SOLDER_, unset it, or run a link named `etcd` without `serve`",
        .0.join(", ")
    )]
    DroppedVariables(Vec<String>),
}

pub(super) fn check(settings: &Settings) -> Result<(), EtcdGuardError> {
    let dir = &settings.data_dir;
    if board::has_data(dir) {
        return Ok(());
    }

    if has_etcd_data(dir) {
        let command = import_command(settings);
        return Err(EtcdGuardError::NotImported { dir: dir.clone(), command });
    }

    let dropped = &settings.cluster.dropped_variables;
    if !dropped.is_empty() && may_create_cluster(settings) {
        return Err(EtcdGuardError::DroppedVariables(dropped.clone()));
    }
    Ok(())
}

fn has_etcd_data(dir: &Path) -> bool {
    dir.join(ETCD_MEMBER_DIR).is_dir()
}

fn may_create_cluster(settings: &Settings) -> bool {
    let cluster = &settings.cluster;
    let is_invited = cluster.discovery.as_ref().and_then(JoinUrl::ca_fingerprint).is_some();
    !cluster.joins_existing && !is_invited
}

/// Returns the shell commands that replace etcd's files with a member that has these settings. The
/// directory itself stays, because it may be a mount point, and has the right owner.
fn import_command(settings: &Settings) -> String {
    // This removes a trailing slash, which would put the backup inside the directory.
    let dir: PathBuf = settings.data_dir.components().collect();

    let mut members = Vec::new();
    for (name, urls) in &settings.peers.initial_cluster {
        members.extend(urls.iter().map(|url| format!("{name}={url}")));
    }

    format!(
        "mv {} {} && solder snapshot restore etcd.db --data-dir {} --name {} --initial-cluster {} \
         --initial-cluster-token {}",
        quote(&dir.join(ETCD_MEMBER_DIR).to_string_lossy()),
        quote(&with_suffix(&dir, ".etcd").to_string_lossy()),
        quote(&dir.to_string_lossy()),
        quote(&settings.name),
        quote(&members.join(",")),
        quote(&settings.cluster.cluster_token),
    )
}

fn quote(word: &str) -> Cow<'_, str> {
    // Only a NUL byte cannot be quoted.
    shlex::try_quote(word).unwrap_or_default()
}
