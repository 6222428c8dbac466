//! Pauses the rules of deleted outputs, because the next output with such a name may be other
//! hardware. Wires, buttons and schedules count as rules. A limit stays, because it switches
//! nothing on.
//!
//! A board detects a deletion at each start and reload, by comparing its config with its published
//! list, and with the file `past/defined.json`:
//!
//! ```text
//!   {"outputs":["lamp"],"deleted":["pump"]}
//! ```
//!
//! A name stays in `deleted` until the cluster has paused its rules, which needs a quorum. Until
//! then, the board reads those rules as paused. A board that is removed cannot do any of this, so
//! the member that removes it pauses its rules.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use solder_base::blocking::unblock;
use solder_base::system::act_as_owner;
use solder_base::types::txn::{if_unchanged, put};
use solder_base::types::{Error, KeyRange, NodeId, Revision, TxnOp, TxnRequest};
use solder_datadir::board::record::DEFINED;
use solder_device_logic::{BoardList, DEVICES, DeviceName, KeyRow, reserves};
use solder_member::Cluster;

use super::key_reader::key_row;
use super::settings::DeviceConfig;

/// Keeps a transaction below `limits::TXN_OPS_MAX`.
const TXN_RULES_MAX: usize = 60;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The outputs in the config at the last start or reload.
    outputs: BTreeSet<String>,
    deleted: BTreeSet<String>,
}

/// The deleted outputs of this board whose rules the cluster has not paused yet. Clones share them.
#[derive(Clone)]
pub(super) struct DeletedOutputs {
    cluster: Cluster,
    data_dir: PathBuf,
    record: Rc<RefCell<Record>>,
}

impl DeletedOutputs {
    pub(super) async fn load(cluster: &Cluster, data_dir: &Path) -> DeletedOutputs {
        let file = DEFINED.file(data_dir);
        let record = unblock(move || file.load_if_intact()).await.unwrap_or_default();

        DeletedOutputs {
            cluster: cluster.clone(),
            data_dir: data_dir.to_owned(),
            record: Rc::new(RefCell::new(record)),
        }
    }

    /// Records the outputs of a new config. Any other earlier output was deleted, unless it is
    /// among the old names in `renames`.
    pub(super) async fn update(
        &self,
        devices: &BTreeMap<String, DeviceConfig>,
        renames: &BTreeMap<String, String>,
    ) {
        let outputs = devices.iter().filter(|(_, device)| device.is_output());
        let outputs: BTreeSet<String> = outputs.map(|(name, _)| name.clone()).collect();

        // The list has the names of renamed outputs until their keys have moved.
        let mut earlier = listed_outputs(&self.cluster).await.unwrap_or_default();
        let Record { outputs: recorded, mut deleted } = self.record.borrow().clone();
        earlier.extend(recorded);

        // A later device on the line of a deleted output looks like a rename.
        let successors: Vec<&String> = deleted.iter().filter_map(|old| renames.get(old)).collect();
        deleted.extend(successors.into_iter().cloned());
        deleted
            .extend(earlier.difference(&outputs).filter(|it| !renames.contains_key(*it)).cloned());

        let record = Record { outputs, deleted };
        if self.record.replace(record.clone()) != record {
            self.save().await;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.record.borrow().deleted.is_empty()
    }

    /// Returns the paused form of a row, if it is an active rule of a deleted output.
    pub(super) fn paused(&self, row: &KeyRow) -> Option<KeyRow> {
        let (output, _) = DeviceName::from_key(&row.key)?;
        let is_deleted = self.record.borrow().deleted.contains(&output.name)
            && self.board_names().contains(&output.board);
        if is_deleted { row.with_rule_paused() } else { None }
    }

    pub(super) fn pause_in(&self, rows: &mut [KeyRow]) {
        for row in rows {
            if let Some(paused) = self.paused(row) {
                *row = paused;
            }
        }
    }

    /// Pauses the rules in the cluster, and then forgets the names.
    pub(super) async fn pause_in_cluster(&self) -> Result<(), Error> {
        let names = self.record.borrow().deleted.clone();
        if names.is_empty() {
            return Ok(());
        }

        for board in self.board_names() {
            for name in &names {
                pause_below(&self.cluster, &format!("{board}/{name}")).await?;
            }
        }
        self.record.borrow_mut().deleted.retain(|name| !names.contains(name));
        self.save().await;
        Ok(())
    }

    /// The keys may still have the board's former name, unless another member has taken it.
    fn board_names(&self) -> Vec<String> {
        let is_free = |name: &String| !self.cluster.named_members().values().any(|it| it == name);
        self.cluster
            .former_name()
            .filter(is_free)
            .into_iter()
            .chain([self.cluster.name()])
            .collect()
    }

    async fn save(&self) {
        let file = DEFINED.file(&self.data_dir);
        let record = self.record.borrow().clone();
        if let Err(error) = unblock(move || file.store(&record)).await {
            log::warn!("cannot record which outputs this board has: {error}. Check the disk");
        }
    }
}

/// Records a deletion while the server is stopped. The server would miss it if the name returns
/// before its next start. Blocks.
pub fn record_deletion(data_dir: &Path, output: &str) -> io::Result<()> {
    // A server that has never run has no rules.
    if !data_dir.try_exists()? {
        return Ok(());
    }

    let _owner = act_as_owner(data_dir)?;
    let file = DEFINED.file(data_dir);
    let mut record: Record = file.load_if_intact().unwrap_or_default();
    record.deleted.insert(output.to_owned());
    Ok(file.store(&record)?)
}

/// Pauses the rules of a member that is about to be removed. A failure must not prevent that.
pub async fn pause_rules_of_member(cluster: &Cluster, member: NodeId) {
    let Some(board) = cluster.named_members().remove(&member) else { return };

    let pausing = async {
        // A board that has joined again may have the name already.
        let list = read_list(cluster, &board).await?;
        if list.is_some_and(|list| list.member == member.to_string()) {
            pause_below(cluster, &board).await?;
        }
        Ok::<(), Error>(())
    };
    if let Err(error) = pausing.await {
        log::warn!(
            "cannot pause the rules of {board}: {error}. Check `solder gpio automations` before \
             another board gets that name"
        );
    }
}

/// Returns the configured outputs that this data directory has published. A board that replaces
/// another board has not deleted that board's outputs, but has yet to define them.
async fn listed_outputs(cluster: &Cluster) -> Option<BTreeSet<String>> {
    let list = read_list(cluster, &cluster.name()).await.ok()??;
    if list.incarnation != format!("{:x}", cluster.incarnation()) {
        return None;
    }

    // A free line has the name of its line.
    let mut devices = list.devices;
    devices.retain(|name, device| device.is_output() && device.line != *name);
    Some(devices.into_keys().collect())
}

async fn read_list(cluster: &Cluster, board: &str) -> Result<Option<BoardList>, Error> {
    let (rows, _) = cluster.read_local(KeyRange::single(BoardList::key(board))).await?;
    Ok(rows.first().and_then(|row| BoardList::parse(&row.value)))
}

/// Pauses all rules of `owner`, which is a board or an output.
async fn pause_below(cluster: &Cluster, owner: &str) -> Result<(), Error> {
    let range = KeyRange::prefix(format!("{DEVICES}{owner}/").as_bytes());
    let is_rule = |key: &[u8]| DeviceName::from_key(key).is_some_and(|(_, it)| it.is_automation());

    // A rule that a client has changed in the meantime needs another round.
    loop {
        cluster.read_barrier().await?;
        let (records, _) = cluster.read_matching(range.clone(), Revision(0), is_rule).await?;
        let rules: Vec<KeyRow> =
            records.into_iter().filter_map(|it| key_row(it).with_rule_paused()).collect();
        if rules.is_empty() {
            return Ok(());
        }

        for chunk in rules.chunks(TXN_RULES_MAX) {
            let success = chunk.iter().map(replace_op).collect();
            let request = TxnRequest { success, ..TxnRequest::default() };
            cluster.txn_with_reserve(request, reserves::REPORT).await?;
        }
        log::info!("paused the rules of {owner}, because it was removed");
    }
}

fn replace_op(row: &KeyRow) -> TxnOp {
    let write = put(row.key.clone(), row.value.clone(), row.lease);
    TxnOp::Txn(Box::new(if_unchanged(row.key.clone(), row.rev.main, vec![write])))
}
