//! Moves the keys of renamed devices to their new names. The `rename` module plans the move, and
//! this module does the I/O.
//!
//! At startup, the controller (the state machine of this board's devices) receives the keys as if
//! they had already been moved. The board then moves them in the cluster before it first reports on
//! its devices. The order matters, because that report replaces the board's *list*, the key
//! `devices/<board>`, which records which line each device had.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use solder_base::types::{Error, KeyRange, ReservePurpose, Revision};
use solder_control::device::{DEVICES, DeviceName, KeyPart, KeyRow};
use solder_node::member::Cluster;

use super::program_file::{self, Checksums, argument_checksums};
use super::rename::{BoardIdentity, RenamePlan, plan_renames};
use super::settings::DeviceConfig;
use super::sync::{LATEST_REVISION, key_row};

/// Moves the keys in the cluster, once per start.
#[derive(Clone)]
pub(super) struct KeyMigration {
    devices: Rc<BTreeMap<String, DeviceConfig>>,
    data_dir: PathBuf,
    /// The checksums of the devices' command lines, as read from `programs.json` at startup.
    programs: Checksums,
    /// The revision of this board's store when it started.
    revision: Revision,
    is_done: Rc<Cell<bool>>,
    is_stuck: Rc<Cell<bool>>,
}

/// Returns what was renamed according to this board's own store.
pub(super) async fn begin(
    cluster: &Cluster,
    devices: &BTreeMap<String, DeviceConfig>,
    data_dir: &Path,
) -> (RenamePlan, KeyMigration) {
    let (rows, revision) = match read_keys(cluster).await {
        Ok(keys) => keys,
        Err(error) => {
            log::info!("cannot read the device keys yet: {error}. Outputs start without them");
            // With this revision, every key counts as written before the start.
            (Vec::new(), Revision(i64::MAX))
        }
    };

    let dir = data_dir.to_owned();
    let programs = smol::unblock(move || program_file::read(&dir)).await;

    let migration = KeyMigration {
        data_dir: data_dir.to_owned(),
        programs,
        devices: Rc::new(devices.clone()),
        revision,
        is_done: Rc::default(),
        is_stuck: Rc::default(),
    };
    let plan = migration.plan(cluster, &rows);

    for message in &plan.messages {
        log::info!("{message}");
    }
    for warning in &plan.warnings {
        log::warn!("{warning}");
    }
    (plan, migration)
}

/// Reads the lists, rules, limits and commands of all boards, and all keys of the names that this
/// board has or may have had.
async fn read_keys(cluster: &Cluster) -> Result<(Vec<KeyRow>, Revision), Error> {
    let others = other_member_names(cluster);
    let is_needed = |key: &[u8]| match DeviceName::from_key(key) {
        None | Some((_, KeyPart::Wire(_) | KeyPart::Schedule | KeyPart::Limit | KeyPart::Set)) => {
            true
        }
        Some((device, _)) => device.board == cluster.name() || !others.contains(&device.board),
    };

    let all_keys = KeyRange::prefix(DEVICES.as_bytes());
    let (records, revision) = cluster.read_matching(all_keys, LATEST_REVISION, is_needed).await?;
    Ok((records.into_iter().map(key_row).collect(), revision))
}

fn other_member_names(cluster: &Cluster) -> BTreeSet<String> {
    let mut members = cluster.named_members();
    members.remove(&cluster.id());
    members.into_values().collect()
}

impl KeyMigration {
    fn plan(&self, cluster: &Cluster, rows: &[KeyRow]) -> RenamePlan {
        let former_name = cluster.former_name();
        let identity = BoardIdentity {
            board: &cluster.name(),
            member: cluster.id(),
            former_name: former_name.as_deref(),
            others: &other_member_names(cluster),
            devices: &self.devices,
            programs: &self.programs,
            revision: self.revision,
        };
        plan_renames(&identity, rows)
    }

    /// Plans from the cluster's current keys.
    async fn current_plan(&self, cluster: &Cluster) -> Result<RenamePlan, Error> {
        cluster.read_barrier().await?;
        let (rows, _) = read_keys(cluster).await?;
        Ok(self.plan(cluster, &rows))
    }

    /// Returns whether the last call of `finish` failed because the move is too large.
    pub(super) fn is_stuck(&self) -> bool {
        self.is_stuck.get()
    }

    /// Moves the keys in the cluster to their current names. A move that is too large for one
    /// transaction is skipped with a warning. If it includes a limit, this fails instead.
    pub(super) async fn finish(&self, cluster: &Cluster) -> Result<(), Error> {
        self.is_stuck.set(false);

        // The transaction fails only if a client has changed one of the keys since they were read.
        while !self.is_done.get() {
            let plan = self.current_plan(cluster).await?;
            let Some(request) = plan.request else { break };

            match cluster.txn_with_reserve(request, ReservePurpose::Report).await {
                Ok(committed) => self.is_done.set(committed.succeeded),
                Err(
                    error @ (Error::TooManyOps | Error::KeyTooLong { .. } | Error::RequestTooLarge),
                ) => {
                    // Giving up would leave an output without its limit.
                    if plan.moves_limit {
                        self.is_stuck.set(true);
                        return Err(error);
                    }

                    log::warn!(
                        "the commands and wires of renamed devices keep their old names, because \
                         they are too many or too long to move"
                    );
                    break;
                }
                Err(error) => return Err(error),
            }
        }

        cluster.forget_former_name();
        self.is_done.set(true);
        self.record_programs().await;
        Ok(())
    }

    /// Must follow the move, because a restart before the move still needs the old names.
    async fn record_programs(&self) {
        let checksums = argument_checksums(&self.devices);
        if checksums == self.programs {
            return;
        }

        let dir = self.data_dir.clone();
        if let Err(error) = smol::unblock(move || program_file::update(&dir, &checksums)).await {
            log::warn!(
                "cannot record the programs of this board's devices: {error}. A device that \
                 shares its program loses its rules and its limit if you rename it"
            );
        }
    }
}
