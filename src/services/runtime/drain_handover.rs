//! Passes drains from a board's former member to its present member.
//!
//! A drain is stored under a member ID, and a replaced or restored board has a new ID. So the
//! cluster also stores the name of each member that was ever drained. Before a board publishes any
//! service, it takes over the drains of its *predecessors*: the other members with its name.
//!
//! The drains are moved, so no copy is left that could bring an ended drain back. For the same
//! reason, [`RestoredDrains`] count only in a cluster that knows nothing about the board's drains.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_base::types::reserved::{DRAINED_NAMES_PREFIX, DRAINS_PREFIX};
use solder_base::types::{Error, KeyRange, NodeId, TxnOp};
use solder_datadir::board::{self, record};
use solder_member::Cluster;

use crate::RestoredDrains;
use crate::drain::{DrainTable, DrainTarget, name_key, set_key};
use crate::names::parse_member;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Retries until this member has its board's drains. Needs a quorum only if there is work to do.
pub(crate) async fn run(cluster: Cluster, data_dir: PathBuf) {
    let restored = RestoredDrains::read(&data_dir);
    let origin = match &restored {
        Some(saved) if board::cluster(&data_dir).is_ok_and(|id| id.0 == saved.cluster) => {
            Origin::ThisCluster(NodeId(saved.member))
        }
        Some(saved) => Origin::OtherCluster(saved),
        None => Origin::Unknown,
    };

    // A member that is listed as started has everything from before it joined.
    let has_started = || cluster.started_members().iter().any(|member| member.id == cluster.id());
    let is_alone = cluster.named_members().into_keys().eq([cluster.id()]);
    if !is_alone {
        cluster.wait_on_ticks(has_started).await;
    }

    while let Err(error) = take_over(&cluster, origin).await {
        log::debug!("cannot take over this board's drains yet: {error}");
        Timer::after(RETRY_DELAY).await;
    }

    if restored.is_some()
        && let Err(error) = unblock(move || record::DRAINS.file(&data_dir).remove()).await
    {
        log::warn!("{error}");
    }
}

async fn take_over(cluster: &Cluster, origin: Origin<'_>) -> Result<(), Error> {
    if Handover::read(cluster).await?.transactions(origin).is_empty() {
        return Ok(());
    }

    cluster.read_barrier().await?;
    for operations in Handover::read(cluster).await?.transactions(origin) {
        cluster.write_hidden(operations).await?;
    }
    Ok(())
}

/// What a backup, or the board's previous data, says about its former member.
#[derive(Clone, Copy)]
enum Origin<'a> {
    Unknown,
    ThisCluster(NodeId),
    OtherCluster(&'a RestoredDrains),
}

struct Handover {
    own_id: NodeId,
    own_name: String,
    members: BTreeMap<NodeId, String>,
    stored_names: BTreeMap<NodeId, String>,
    drains: DrainTable,
}

impl Handover {
    async fn read(cluster: &Cluster) -> Result<Handover, Error> {
        let ranges =
            [DRAINS_PREFIX, DRAINED_NAMES_PREFIX].map(|prefix| KeyRange::prefix(prefix.as_bytes()));
        let (rows, _) = cluster.read_ranges(&ranges).await?;

        let mut drains = DrainTable::default();
        let mut stored_names = BTreeMap::new();
        for row in &rows {
            let key = String::from_utf8_lossy(&row.key);
            if let Some(member) = key.strip_prefix(DRAINED_NAMES_PREFIX).and_then(parse_member) {
                stored_names.insert(member, String::from_utf8_lossy(&row.value).into_owned());
            } else {
                drains.apply(row);
            }
        }

        let members = cluster.named_members();
        Ok(Handover {
            own_id: cluster.id(),
            own_name: cluster.name(),
            members,
            stored_names,
            drains,
        })
    }

    /// The writes that remain. The names come last, so an interrupted handover continues.
    fn transactions(&self, origin: Origin<'_>) -> Vec<Vec<TxnOp>> {
        let is_known = self.stored_names.keys().any(|&member| self.has_own_name(member));
        let origin = if is_known { Origin::Unknown } else { origin };

        let mut transactions = Vec::new();
        for (target, reason) in &self.drains.reasons {
            if self.is_predecessor(target.member) {
                transactions
                    .push(vec![self.drain(&target.id, reason), set_key(target.key(), None)]);
            } else if matches!(origin, Origin::ThisCluster(former) if former == target.member) {
                // That member has another name, so it may be a board that still runs.
                transactions.push(vec![self.drain(&target.id, reason)]);
            }
        }
        if let Origin::OtherCluster(saved) = origin {
            for (id, reason) in &saved.drains {
                transactions.push(vec![self.drain(id, reason)]);
            }
        }

        // A drained member must have its current name stored, whether that is outdated or missing.
        let is_drained = self.drains.reasons.keys().any(|target| target.member == self.own_id);
        let needs_name = is_known || is_drained || !transactions.is_empty();
        if needs_name && self.stored_names.get(&self.own_id) != Some(&self.own_name) {
            transactions.push(vec![set_key(name_key(self.own_id), Some(&self.own_name))]);
        }
        for &member in self.stored_names.keys() {
            if self.is_predecessor(member) {
                transactions.push(vec![set_key(name_key(member), None)]);
            }
        }
        transactions
    }

    fn drain(&self, id: &Option<String>, reason: &str) -> TxnOp {
        set_key(DrainTarget { member: self.own_id, id: id.clone() }.key(), Some(reason))
    }

    fn is_predecessor(&self, member: NodeId) -> bool {
        member != self.own_id && self.has_own_name(member)
    }

    fn has_own_name(&self, member: NodeId) -> bool {
        self.members.get(&member).or(self.stored_names.get(&member)) == Some(&self.own_name)
    }
}
