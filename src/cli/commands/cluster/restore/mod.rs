//! `solder restore`: restores this board from a snapshot. Solder must be installed as a service.
//!
//! ```text
//!   verify the snapshot --> stop --> build a new data directory --> swap it in --> start --> wait until it serves
//!                            ^                                                                  |
//!                            +-- roll back if any step fails -----------------------------------+
//! ```
//!
//! The board starts a new cluster, which the other boards then join. If the snapshot is from the same cluster as the
//! board's current data, the access tokens, invitations, CA, users and passwords come from the current data. So
//! whatever was revoked after the backup stays revoked.
//!
//! `solder_core::snapshot` and `solder_node::member` build the store from the snapshot.

mod next_steps;
mod probe;
pub(crate) mod recover;
mod tokens;

use std::path::{Path, PathBuf};

use async_signal::Signals;
use clap::Args;
use rustix::fs::{Access, access};
use solder_base::types::{KeyRange, is_private};
use solder_client::client::{Client, ClientError};
use solder_core::snapshot::{self, SnapshotExtract};
use solder_edge::services::{SERVICES_FILE, SERVICES_PREFIX};
use solder_node::member::{self, CaBackup, InheritedTokens, Predecessor, RestoreConfig};
use solder_server::{config::Settings, run::member_options};

use super::snapshot::ca_copy;
use crate::support::data_dir::{self, Replacement};
use crate::support::error::needs_login;
use crate::support::systemd::Unit;
use crate::support::systemd::poll::{self, PollResult};
use crate::{CliError, CliResult, child, progress, store};

#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// A snapshot file from 'solder backup'. If FILE.authority exists, the cluster's CA is restored too.
    file: PathBuf,
    /// The access tokens that stay valid: all, none, or their names. Without this flag, Solder prompts for them.
    #[arg(long, value_name = "NAMES")]
    accesses: Option<String>,
}

pub(crate) fn run(args: &RestoreArgs) -> CliResult {
    let file = &args.file;
    let Some(unit) = Unit::find() else {
        return Err(CliError::other(format!(
            "Solder does not run as a service here. To create a data directory from the snapshot, run\n  \
             solder snapshot restore '{}' --data-dir DIR",
            file.display()
        )));
    };
    let settings = unit.settings(None)?;
    let dir = &settings.data_dir;
    let owner = require_root(&unit, dir, &format!("restore '{}'", file.display()))?;
    let is_needed = |key: &[u8]| is_private(key) || key.starts_with(SERVICES_PREFIX.as_bytes());
    let contents = progress::during("verifying the snapshot", || snapshot::extract(file, is_needed))
        .map_err(CliError::other)?;
    let saved_ca = ca_copy::path(file).exists().then(|| ca_copy::load(file)).transpose()?;
    let client = poll::client(&settings)?;
    let mut choice = args.accesses.clone();
    if unit.is_running {
        choice = tokens::prompt_early(choice, &client)?;
    }
    // A lost SSH connection or Ctrl-C must not leave the board without its service.
    let mut signals = child::stop_signals()?;
    let (unit, settings, contents) = (&unit, &settings, &contents);
    let mut attempt = RestoreAttempt { file, unit, settings, contents, saved_ca, owner, backup: None };
    let outcome = match attempt.run(choice, &client, &mut signals) {
        Ok(outcome) => outcome,
        Err(error) => return Err(roll_back(unit, attempt.backup, error, "restored")),
    };
    let old = attempt.backup.and_then(Replacement::commit);
    outln!("restored: {} keys, as of revision {}", outcome.keys, contents.head.revision.0);
    next_steps::print(&outcome, contents, settings, old.as_deref());
    Ok(())
}

/// Checks that this user can replace the data directory, and returns the user and group of the service.
fn require_root(unit: &Unit, dir: &Path, command: &str) -> CliResult<(u32, u32)> {
    if dir.parent().is_none_or(|parent| access(parent, Access::WRITE_OK).is_err()) {
        return Err(format!("only root can replace {}. Run `sudo solder {command}`", dir.display()).into());
    }
    unit.owner(dir).ok_or_else(|| CliError::other("cannot find the user that the service runs as"))
}

/// What was restored.
struct RestoreOutcome {
    keys: u64,
    name: String,
    has_ca: bool,
    /// The access tokens that stay valid. `lost_tokens` has the tokens that were dropped.
    kept_tokens: Vec<String>,
    lost_tokens: Vec<String>,
    /// The users from before the restore. `None` if they are unknown, in which case the snapshot's users apply.
    users: Option<Vec<String>>,
    /// The data directory has a file with the board's services and their checks.
    has_services: bool,
    /// Other boards must be restored from the same snapshot before the cluster can serve.
    awaits_quorum: bool,
}

struct RestoreAttempt<'a> {
    file: &'a Path,
    unit: &'a Unit,
    settings: &'a Settings,
    contents: &'a SnapshotExtract,
    /// The CA from `FILE.authority`, if that file exists.
    saved_ca: Option<CaBackup>,
    owner: (u32, u32),
    backup: Option<Replacement>,
}

impl RestoreAttempt<'_> {
    /// Stops the service, builds and swaps in the new data directory, and waits for the server. Sets `self.backup` as
    /// soon as there is something to roll back.
    fn run(
        &mut self,
        choice: Option<String>,
        client: &Client,
        stop: &mut Signals,
    ) -> CliResult<RestoreOutcome> {
        self.unit.stop()?;
        let (dir, cluster) = (&self.settings.data_dir, self.contents.head.cluster);
        // Ignore errors: a damaged store is a common reason to restore.
        let previous = Predecessor::read(dir).ok().flatten().filter(|old| old.matches_cluster(cluster));
        let own_ca = previous.as_ref().and_then(|previous| previous.ca(dir, cluster).ok());
        // Keep a CA only if this board starts the cluster alone and has peer networking. The CA from `FILE.authority`
        // wins over the CA in the current data.
        let is_alone = self.settings.initial_cluster.len() <= 1;
        let ca = self
            .saved_ca
            .as_ref()
            .or(own_ca.as_ref())
            .filter(|_| is_alone && self.settings.network.is_some());
        let mut inherited = match &previous {
            Some(previous) => previous.inherited.clone(),
            None => InheritedTokens::from_snapshot(self.contents),
        };
        let tokens = inherited.token_names();
        // A token is only useful if clients still trust the board, through the CA or a configured certificate.
        let can_keep = ca.is_some() || self.settings.client_tls.is_some();
        let kept_tokens =
            if can_keep { tokens::select(choice, &tokens, previous.is_some())? } else { Vec::new() };
        let lost_tokens = tokens.into_iter().filter(|name| !kept_tokens.contains(name)).collect();
        if can_keep {
            inherited.retain_tokens(&kept_tokens);
        } else {
            inherited = InheritedTokens::default();
        }
        let users = previous.as_ref().map(|previous| &previous.users);
        let config = RestoreConfig { ca, inherited: Some(&inherited), users, ..RestoreConfig::default() };
        let mut options = member_options(self.settings);
        if let Some(name) = member::member_name(dir).filter(|_| self.settings.is_default_name) {
            options.name = name;
        }
        let (name, mut keys) = (options.name.clone(), 0);
        let has_services = dir.join(SERVICES_FILE).exists();
        let backup = data_dir::replace(dir, self.owner, |new| {
            new.clone_into(&mut options.data_dir);
            member::restore(self.file, &options, config).map_err(CliError::other)?;
            keys = snapshot::count_keys(new).map_err(CliError::other)?;
            data_dir::copy_services(new, dir)
        })?;
        self.backup = Some(backup);
        let restart = self.unit.restart()?;
        let poll = async || poll_serving(client, is_alone).await;
        let awaits_quorum = poll::until_interrupted(self.unit, &restart, stop, poll)?;
        let users = previous.as_ref().map(|previous| previous.user_names());
        let has_ca = ca.is_some();
        Ok(RestoreOutcome {
            keys,
            name,
            has_ca,
            kept_tokens,
            lost_tokens,
            users,
            has_services,
            awaits_quorum,
        })
    }
}

/// Checks whether the restored server serves. `Done(true)` means that it waits for other boards to be restored too.
async fn poll_serving(client: &Client, is_alone: bool) -> Result<PollResult<bool>, ClientError> {
    match client.range(&store::range_at(KeyRange::single(b"solder"), 0)).await {
        Ok(_) => Ok(PollResult::Done(false)),
        Err(error) if needs_login(&error) => Ok(PollResult::Done(false)),
        Err(ClientError::Refused { .. } | ClientError::DeadlineExceeded) if !is_alone => {
            Ok(PollResult::Done(true))
        }
        Err(ClientError::Refused { message, .. }) => Ok(PollResult::Pending(message)),
        Err(error) => Err(error),
    }
}

/// Rolls back to the old data, and returns an error that reports both the failure and the result of the rollback.
fn roll_back(unit: &Unit, backup: Option<Replacement>, error: CliError, verb: &str) -> CliError {
    let revert = || -> CliResult {
        unit.stop()?;
        backup.map_or(Ok(()), Replacement::undo)?;
        if unit.is_running {
            unit.restart()?;
        }
        Ok(())
    };
    let outcome = match revert() {
        Ok(()) => ". The data is unchanged".to_owned(),
        Err(other) => format!(", and the rollback failed: {}", other.reason()),
    };
    CliError::other(format!("{}\nNothing was {verb}{outcome}", error.reason()))
}
