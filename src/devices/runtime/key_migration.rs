//! Moves the keys of renamed devices to their new names. The `rename` module plans the move, and
//! this module does the I/O.
//!
//! For example, the config now calls the device on GPIO17 `light` instead of `lamp`:
//!
//! 1. `begin` plans from this board's own store, which needs no quorum. The devices start as if
//!    `devices/hall/lamp/set` were already `devices/hall/light/set`.
//! 2. `finish` plans again from the cluster's current keys, and moves them in one transaction.
//! 3. Only then does the board report on its devices. The report replaces `devices/hall`, which
//!    recorded that GPIO17 was `lamp`, so the rename can no longer be detected afterwards.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_base::types::{Error, Revision};
use solder_device_logic::{DeviceName, KeyPart, KeyRow, reserves};
use solder_member::Cluster;

use super::key_reader::{KeyReader, key_row};
use super::program_file::{self, Checksums, argument_checksums};
use super::rename::{BoardIdentity, RenameNotes, RenamePlan, Renames, plan_renames};
use super::settings::DeviceConfig;

/// A reload must not depend on the cluster, so it waits only briefly for an earlier move.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The revision of a store that could not be read. Every key counts as written before it.
const UNREAD: Revision = Revision(i64::MAX);

/// Moves the keys in the cluster, once per start or reload.
#[derive(Clone)]
pub(super) struct KeyMigration {
    devices: Rc<BTreeMap<String, DeviceConfig>>,
    data_dir: PathBuf,
    /// A checksum of each device's command line, under its name before any rename. Devices that
    /// run the same program have no line by which to recognize them, but differ in their arguments.
    old_checksums: Checksums,
    notes: RenameNotes,
    /// The revision of this board's store at the start or reload. If two devices have swapped their
    /// names, keys up to this revision use the old names, and later keys use the new names.
    startup_revision: Revision,
    state: Rc<Cell<MoveState>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MoveState {
    Pending,
    /// The last attempt was too large for one transaction, and cannot be skipped, because an output
    /// would lose its limit, or read a device in the wrong unit.
    Stuck,
    /// The keys were moved, the move was skipped, or there was nothing to move.
    Done,
}

/// Returns what was renamed according to this board's own store.
pub(super) async fn begin(
    cluster: &Cluster,
    devices: &BTreeMap<String, DeviceConfig>,
    data_dir: &Path,
) -> (RenamePlan, KeyMigration) {
    let (rows, startup_revision) = match read_keys(cluster, devices).await {
        Ok(keys) => keys,
        Err(Error::NotReady) => {
            log::info!("the store serves no keys yet, so outputs use this board's files");
            (Vec::new(), UNREAD)
        }
        Err(error) => {
            log::info!("cannot read the device keys yet: {error}. Outputs use this board's files");
            (Vec::new(), UNREAD)
        }
    };

    let dir = data_dir.to_owned();
    let (old_checksums, notes) =
        unblock(move || (program_file::read(&dir), read_notes(&dir))).await;

    let migration = KeyMigration {
        data_dir: data_dir.to_owned(),
        old_checksums,
        notes,
        devices: Rc::new(devices.clone()),
        startup_revision,
        state: Rc::new(Cell::new(MoveState::Pending)),
    };
    let plan = migration.plan(cluster, &rows, startup_revision);

    for message in &plan.messages {
        log::info!("{message}");
    }
    for warning in &plan.warnings {
        log::warn!("{warning}");
    }
    (plan, migration)
}

impl KeyMigration {
    /// Returns whether `begin` could read the store.
    pub(super) fn has_read_store(&self) -> bool {
        self.startup_revision != UNREAD
    }

    /// Returns the names in the config.
    pub(super) fn device_names(&self) -> BTreeSet<String> {
        self.devices.keys().cloned().collect()
    }

    /// Returns the renames that `gpio rename` has made.
    pub(super) fn noted(&self) -> Renames {
        self.notes.in_effect(&self.device_names())
    }

    /// Returns whether the last call of `finish` failed because the move is too large.
    pub(super) fn is_stuck(&self) -> bool {
        self.state.get() == MoveState::Stuck
    }

    /// Waits for a running move. A later move would take the keys that it writes for keys that
    /// already have the latest names.
    pub(super) async fn settle(&self, cluster: &Cluster) {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while self.state.get() == MoveState::Pending
            && cluster.is_current()
            && Instant::now() < deadline
        {
            Timer::after(SETTLE_POLL_INTERVAL).await;
        }
    }

    /// Moves the keys in the cluster, unless that is done, and then forgets the old names.
    pub(super) async fn finish(&self, cluster: &Cluster) -> Result<(), Error> {
        if self.state.get() != MoveState::Done {
            self.state.set(MoveState::Pending);
            self.move_keys(cluster).await?;
            self.delete_notes().await;
        }

        // If this is cancelled here, the next call finds nothing left to move.
        cluster.forget_former_name();
        self.save_checksums().await;
        self.state.set(MoveState::Done);
        Ok(())
    }

    async fn move_keys(&self, cluster: &Cluster) -> Result<(), Error> {
        loop {
            let plan = self.current_plan(cluster).await?;
            let Some(request) = plan.request else { return Ok(()) };

            match cluster.txn_with_reserve(request, reserves::REPORT).await {
                Ok(committed) if committed.succeeded => return Ok(()),
                // A key has changed since it was read, so plan again.
                Ok(_) => {}
                Err(error) if is_too_large(&error) && plan.is_required => {
                    self.state.set(MoveState::Stuck);
                    return Err(error);
                }
                Err(error) if is_too_large(&error) => {
                    log::warn!(
                        "the commands and rules of renamed devices keep their old names, because \
                         they are too many or too long to move"
                    );
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Plans from the cluster's current keys.
    async fn current_plan(&self, cluster: &Cluster) -> Result<RenamePlan, Error> {
        cluster.read_barrier().await?;
        let (rows, read_at) = read_keys(cluster, &self.devices).await?;
        Ok(self.plan(cluster, &rows, read_at))
    }

    fn plan(&self, cluster: &Cluster, rows: &[KeyRow], read_at: Revision) -> RenamePlan {
        let former_name = cluster.former_name();
        let identity = BoardIdentity {
            board: &cluster.name(),
            member: cluster.id(),
            former_name: former_name.as_deref(),
            others: &other_member_names(cluster),
            devices: &self.devices,
            programs: &self.old_checksums,
            noted: &self.noted(),
            revision: self.startup_revision,
            read_at,
        };
        plan_renames(&identity, rows)
    }

    /// Tells `gpio rename` that the keys have moved.
    async fn delete_notes(&self) {
        let notes = self.notes.clone();
        let configured = self.device_names();
        if let Err(error) = unblock(move || notes.delete_finished(&configured)).await {
            log::warn!("cannot record that a rename is complete: {error}. Check the disk");
        }
    }

    /// Must follow the move, because a restart before the move still needs the old names.
    async fn save_checksums(&self) {
        let checksums = argument_checksums(&self.devices);
        if checksums == self.old_checksums {
            return;
        }

        let dir = self.data_dir.clone();
        if let Err(error) = unblock(move || program_file::update(&dir, &checksums)).await {
            log::warn!(
                "cannot record the programs of this board's devices: {error}. A device that \
                 shares its program loses its rules and its limit if you rename it"
            );
        }
    }
}

fn read_notes(data_dir: &Path) -> RenameNotes {
    RenameNotes::read(data_dir).unwrap_or_else(|error| {
        log::warn!(
            "cannot read which devices were renamed: {error}. A renamed device without a line of \
             its own may lack its rules and its limit"
        );
        RenameNotes::default()
    })
}

fn is_too_large(error: &Error) -> bool {
    matches!(error, Error::TooManyOps | Error::KeyTooLong { .. } | Error::RequestTooLarge)
}

/// Reads the lists, rules, limits, commands and saved states of all boards, and all keys of the
/// names that this board has or may have had.
async fn read_keys(
    cluster: &Cluster,
    devices: &BTreeMap<String, DeviceConfig>,
) -> Result<(Vec<KeyRow>, Revision), Error> {
    let others = other_member_names(cluster);
    let is_needed = |key: &[u8]| match DeviceName::from_key(key) {
        None
        | Some((
            _,
            KeyPart::Rule(_)
            | KeyPart::Wire(_)
            | KeyPart::Schedule
            | KeyPart::Limit
            | KeyPart::Set
            | KeyPart::Saved,
        )) => true,
        Some((device, _)) => device.board == cluster.name() || !others.contains(&device.board),
    };

    let mut reader = KeyReader::for_devices(cluster, devices.keys().cloned().collect());
    let records = reader.read_all(is_needed).await?;
    Ok((records.into_iter().map(key_row).collect(), reader.revision()))
}

fn other_member_names(cluster: &Cluster) -> BTreeSet<String> {
    let mut members = cluster.named_members();
    members.remove(&cluster.id());
    members.into_values().collect()
}
