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

mod accesses;
mod probe;
pub(crate) mod recover;
mod remarks;

use std::path::{Path, PathBuf};

use clap::Args;
use rustix::fs::{Access, access};
use solder_base::types::{KeyRange, is_private};
use solder_client::client::{Client, ClientError};
use solder_core::snapshot::{self, Looked};
use solder_edge::services::{KEPT_FILE, SERVICES};
use solder_node::member::{self, CaCopy, Inherited, Predecessor, Restoring};
use solder_server::{config::Settings, run::member_options};

use self::accesses::Choice;
use super::snapshot::ca_copy;
use crate::{
    Failure, child, store,
    support::{
        data_dir::{self, Aside},
        failure::lacks_login,
        unit::{
            Unit,
            waiting::{self, Answer},
        },
    },
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// What 'solder snapshot save' has written. With FILE.authority beside it, its CA is restored, too.
    file: PathBuf,
    /// The accesses that stay valid: all, none, or their names. Without it, they are asked for.
    #[arg(long, value_name = "NAMES")]
    accesses: Option<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let file = &arguments.file;
    let Some(unit) = Unit::find() else {
        return Err(Failure::error(format!(
            "Solder does not run as a service here. To make a data directory of the snapshot, run\n  solder snapshot restore '{}' --data-dir DIR",
            file.display()
        )));
    };
    let settings = unit.settings(None)?;
    let dir = &settings.data_dir;
    let owner = owner_if_root(&unit, dir, &format!("restore '{}'", file.display()))?;
    let looked = snapshot::look(file, |key| is_private(key) || key.starts_with(SERVICES.as_bytes()))
        .map_err(Failure::error)?;
    let saved_ca = ca_copy::path(file).exists().then(|| ca_copy::beside(file)).transpose()?;
    let client = waiting::client(&settings)?;
    let mut choice = Choice { given: arguments.accesses.clone() };
    if unit.is_running {
        choice.ask_early(&client)?;
    }
    // A lost SSH connection or Ctrl-C must not leave the board without its service.
    let _heard = child::stop_signals();
    let mut restoring =
        Restore { file, unit: &unit, settings: &settings, looked: &looked, saved_ca, owner, aside: None };
    let done = match restoring.run(&choice, &client) {
        Ok(done) => done,
        Err(failure) => return Err(undo(&unit, restoring.aside, failure, "restored")),
    };
    let old = restoring.aside.and_then(Aside::keep);
    outln!("restored: {} keys, as of revision {}", done.keys, looked.head.revision.0);
    remarks::tell(&done, &looked, &settings, old.as_deref());
    Ok(())
}

/// Checks that this user can replace the data directory, and returns the user and group of the service.
fn owner_if_root(unit: &Unit, dir: &Path, command: &str) -> Result<(u32, u32), Failure> {
    if dir.parent().is_none_or(|above| access(above, Access::WRITE_OK).is_err()) {
        return Err(format!("{} is for root to replace: run `sudo solder {command}`", dir.display()).into());
    }
    unit.owner(dir).ok_or_else(|| Failure::error("the user that the service runs as is unknown"))
}

/// What was restored.
struct Done {
    keys: u64,
    name: String,
    has_ca: bool,
    /// The access tokens that stay valid. `lost_accesses` has the tokens that were dropped.
    accesses: Vec<String>,
    lost_accesses: Vec<String>,
    /// The users from before the restore. `None` if they are unknown, in which case the snapshot's users apply.
    users: Option<Vec<String>>,
    /// The data directory has a file with the board's services and their checks.
    has_services: bool,
    /// Other boards must be restored from the same snapshot before the cluster can serve.
    waits: bool,
}

struct Restore<'a> {
    file: &'a Path,
    unit: &'a Unit,
    settings: &'a Settings,
    looked: &'a Looked,
    /// The CA from `FILE.authority`, if that file exists.
    saved_ca: Option<CaCopy>,
    owner: (u32, u32),
    aside: Option<Aside>,
}

impl Restore<'_> {
    fn run(&mut self, choice: &Choice, client: &Client) -> Result<Done, Failure> {
        self.unit.stop()?;
        let dir = &self.settings.data_dir;
        // Ignore errors: a damaged store is a common reason to restore.
        let before =
            Predecessor::of(dir).ok().flatten().filter(|before| before.is_of(self.looked.head.cluster));
        let own_ca = before.as_ref().and_then(|before| before.ca(dir, self.looked.head.cluster).ok());
        let is_alone = self.settings.initial_cluster.len() <= 1;
        let ca =
            self.saved_ca.as_ref().or(own_ca.as_ref()).filter(|_| is_alone && self.settings.reach.is_some());
        let mut inherited = match &before {
            Some(before) => before.inherited.clone(),
            None => Inherited::of_snapshot(self.looked),
        };
        let known = inherited.accesses();
        // A token is only useful if clients still trust the board, through the CA or a configured certificate.
        let can_keep = ca.is_some() || self.settings.client_tls.is_some();
        let accesses = if can_keep { choice.of(&known, before.is_some())? } else { Vec::new() };
        let lost_accesses = known.into_iter().filter(|name| !accesses.contains(name)).collect();
        if can_keep {
            inherited.keep_accesses(&accesses);
        } else {
            inherited = Inherited::default();
        }
        let users = before.as_ref().map(|before| &before.users);
        let how = Restoring { ca, inherited: Some(&inherited), users, ..Restoring::default() };
        let mut options = member_options(self.settings);
        if let Some(name) = member::resident(dir).filter(|_| self.settings.is_default_name) {
            options.name = name;
        }
        let (name, mut keys) = (options.name.clone(), 0);
        let has_services = dir.join(KEPT_FILE).exists();
        let aside = data_dir::replace(dir, self.owner, |new| {
            new.clone_into(&mut options.data_dir);
            member::restore(self.file, &options, how).map_err(Failure::error)?;
            keys = snapshot::count_keys(new).map_err(Failure::error)?;
            data_dir::keep_services(new, dir)
        })?;
        self.aside = Some(aside);
        let restart = self.unit.restart()?;
        let ask = async || serves(client, is_alone).await;
        let waits = waiting::until(self.unit, &restart, ask, |_| {})?;
        let users = before.as_ref().map(|before| before.user_names());
        Ok(Done { keys, name, has_ca: ca.is_some(), accesses, lost_accesses, users, has_services, waits })
    }
}

/// Checks whether the restored server serves. `Done(true)` means that it waits for other boards to be restored too.
async fn serves(client: &Client, is_alone: bool) -> Result<Answer<bool>, ClientError> {
    match client.range(&store::at(KeyRange::single(b"solder"), 0)).await {
        Ok(_) => Ok(Answer::Done(false)),
        Err(error) if lacks_login(&error) => Ok(Answer::Done(false)),
        Err(ClientError::Refused { .. } | ClientError::DeadlineExceeded) if !is_alone => {
            Ok(Answer::Done(true))
        }
        Err(ClientError::Refused { message, .. }) => Ok(Answer::NotYet(message)),
        Err(error) => Err(error),
    }
}

/// Rolls back to the old data, and returns an error that reports both the failure and the result of the rollback.
fn undo(unit: &Unit, aside: Option<Aside>, failure: Failure, verb: &str) -> Failure {
    let why = failure.reason();
    let roll_back = || -> Result<(), Failure> {
        unit.stop()?;
        aside.map_or(Ok(()), Aside::undo)?;
        if unit.is_running {
            unit.restart()?;
        }
        Ok(())
    };
    match roll_back() {
        Ok(()) => Failure::error(format!("{why}\nNothing was {verb}: the data is as it was before")),
        Err(other) => Failure::error(format!("{why}\nNothing was {verb}, and: {}", other.reason())),
    }
}
