//! Moves the keys of renamed devices to their new names.
//!
//! At startup, the controller receives the keys as if they had already been moved. The board then
//! moves them in the cluster before its first report. The order matters, because that report
//! replaces the list that records which line each device had.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use solder_base::types::{Error, KeyRange, ReservePurpose, Revision};
use solder_control::device::{DEVICES, DeviceName, KeyPart, KeyRow};
use solder_node::member::Cluster;

use super::rename::{BoardIdentity, RenamePlan, plan_renames};
use super::settings::DeviceConfig;
use super::sync::key_row;

/// Moves the keys in the cluster, once per start.
#[derive(Clone)]
pub(super) struct KeyMigration {
    devices: Rc<BTreeMap<String, DeviceConfig>>,
    /// The revision of this board's store when it started.
    revision: Revision,
    is_done: Rc<Cell<bool>>,
}

/// Returns what was renamed according to this board's own store.
pub(super) async fn begin(
    cluster: &Cluster,
    devices: &BTreeMap<String, DeviceConfig>,
) -> (RenamePlan, KeyMigration) {
    let read = read(cluster).await;
    let failed = |error: &Error| {
        log::info!("cannot read the device keys yet: {error}. Outputs start without them")
    };
    let (rows, revision) = read.inspect_err(failed).unwrap_or((Vec::new(), Revision(i64::MAX)));
    let migration =
        KeyMigration { devices: Rc::new(devices.clone()), revision, is_done: Rc::default() };
    let renaming = migration.plan(cluster, &rows);
    renaming.messages.iter().for_each(|text| log::info!("{text}"));
    renaming.warnings.iter().for_each(|text| log::warn!("{text}"));
    (renaming, migration)
}

/// Reads the lists and wires of all boards, and all keys of the names that this board has or had.
async fn read(cluster: &Cluster) -> Result<(Vec<KeyRow>, Revision), Error> {
    let others = other_member_names(cluster);
    let is_needed = |key: &[u8]| match DeviceName::from_key(key) {
        None | Some((_, KeyPart::Wire(_) | KeyPart::Set)) => true,
        Some((device, _)) => device.board == cluster.name() || !others.contains(&device.board),
    };

    let (records, revision) =
        cluster.read_matching(KeyRange::prefix(DEVICES.as_bytes()), Revision(0), is_needed).await?;
    Ok((records.into_iter().map(key_row).collect(), revision))
}

fn other_member_names(cluster: &Cluster) -> BTreeSet<String> {
    cluster
        .named_members()
        .into_iter()
        .filter(|(id, _)| *id != cluster.id())
        .map(|(_, name)| name)
        .collect()
}

impl KeyMigration {
    fn plan(&self, cluster: &Cluster, rows: &[KeyRow]) -> RenamePlan {
        let (board, former_name, member) = (cluster.name(), cluster.former_name(), cluster.id());
        let (former_name, devices, revision) =
            (former_name.as_deref(), &*self.devices, self.revision);
        let others = &other_member_names(cluster);
        plan_renames(
            &BoardIdentity { board: &board, member, former_name, others, devices, revision },
            rows,
        )
    }

    /// Returns once the cluster has all keys under their current names.
    pub(super) async fn finish(&self, cluster: &Cluster) -> Result<(), Error> {
        // The transaction fails only if a client has changed one of the keys since they were read.
        while !self.is_done.get() {
            cluster.read_barrier().await?;
            let Some(request) = self.plan(cluster, &read(cluster).await?.0).request else { break };
            match cluster.txn_with_reserve(request, ReservePurpose::Report).await {
                Err(Error::TooManyOps | Error::KeyTooLong { .. } | Error::RequestTooLarge) => {
                    log::warn!(
                        "the commands and wires of renamed devices keep their old names, because they are \
                         too many or too long to move"
                    );
                    break;
                }
                moved => self.is_done.set(moved?.succeeded),
            }
        }
        cluster.forget_former_name();
        self.is_done.set(true);
        Ok(())
    }
}
