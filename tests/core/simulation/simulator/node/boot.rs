//! Builds the process of a simulated node from its disks, in the same steps as a real server.
//!
//! Solder's real recovery code opens the store and the write-ahead log (WAL), as the last crash
//! left them. The replica, Solder's Raft core, then continues from their combined state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use solder_base::types::{ClusterId, NodeId, StartHistory};
use solder_mvcc::store::{Backend, Store, StoreError};
use solder_replica::Replica;
use solder_replica::boot::{self, BootOptions, FoundStore, OpenedStorage};
use solder_wal::{self as wal, Recovered, WalDamage, WalError};
use test_support::checkers::commit_marker::CommitMarkerChecker;
use test_support::checkers::durability::DurabilityChecker;
use test_support::sim_disk::SimDisk;

use super::flush::FlushThread;
use super::store::StoreThread;
use super::wal::WalThread;
use super::{NodeProcess, Storage};
use crate::simulator::autopilot::AutopilotDriver;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;

pub const CLUSTER_ID: ClusterId = ClusterId(0x50_1d);

impl Simulation {
    pub(super) fn boot(&mut self, id: NodeId) -> Result<NodeProcess, BootError> {
        let starts = self.record_start(id);
        let start = starts.last();

        let backend = self.nodes[&id].storage.database.open()?;
        let found = self.open_store(id, backend.clone())?;
        let opened = self.open_wal(id, found, backend.clone())?;
        self.on_storage_opened(id, &opened)?;

        let OpenedStorage { store, wal, boot: mut recovered, .. } = opened;
        let mut hard_state = recovered.restored.hard_state;
        if recovered.restored.loss.is_some() {
            // Every start takes this term from the store, until the damaged WAL is replaced.
            hard_state.term = hard_state.term.max(store.applied().term);
        }
        recovered.restored.has_lost_power = self.config.power_cut_ticks > 0 && start.number != 1;
        // An empty list turns off the detection of restored backups, which needs handshakes.
        recovered.restored.starts =
            if self.config.network.handshakes { starts } else { StartHistory::default() };

        // The checker tracks what is on disk, starting with everything that was just recovered.
        let durable_entries = recovered.restored.entries.iter().map(|entry| entry.id);
        let durability = DurabilityChecker::new(store.applied().index, durable_entries, hard_state);

        if self.config.may_fork() {
            for entry in &recovered.restored.entries {
                self.node_mut(id).storage.log_model.write(entry);
            }
        }

        Ok(NodeProcess {
            replica: Replica::new(self.replica_options(id), recovered, self.rng.fork()),
            store,
            autopilot: AutopilotDriver::default(),
            wal_thread: WalThread::new(wal, durability),
            store_thread: StoreThread::new(),
            flush_thread: FlushThread::new(backend),
            completions: VecDeque::new(),
            last_completion_at: 0,
            start,
            peer_memories: BTreeMap::new(),
            owed_handshakes: BTreeSet::new(),
            sent_histories: BTreeMap::new(),
            has_met_fork: false,
        })
    }

    /// Adds this start to the list on the node's disk, and returns the list. If a peer remembers a
    /// start that the list lacks, Solder concludes that the disk was restored from a backup.
    fn record_start(&mut self, id: NodeId) -> StartHistory {
        let may_fail = self.config.has_unrecorded_starts;
        let node = self.node_mut(id);
        node.incarnation += 1;

        // A real server uses a random number. The incarnation is not on disk, so it never repeats.
        let unique_mark = node.incarnation;
        let mut starts = node.storage.starts.clone();
        starts.record_start(unique_mark);

        // This is the worst case. A real disk that is full usually accepts an empty marker file.
        if may_fail && node.storage.database.is_full() {
            starts.set_unrecorded();
            self.stats.unrecorded_starts += 1;
        } else {
            node.storage.starts.clone_from(&starts);
        }
        starts
    }

    fn open_store(
        &mut self,
        id: NodeId,
        backend: Arc<dyn Backend>,
    ) -> Result<FoundStore, StoreError> {
        let is_suspect = self.nodes[&id].storage.damage.is_store_suspect;
        let mut store = match Store::open(backend, self.store_options(id)) {
            Err(StoreError::Corrupt { .. }) if is_suspect => {
                self.stats.unreadable_stores += 1;
                self.node_mut(id).storage.damage.is_store_lost = true;
                return Ok(FoundStore::Unreadable { members: Vec::new() });
            }
            result => result?,
        };
        if !store.is_initialised() {
            store.init(CLUSTER_ID, self.nodes[&id].initial_membership.clone())?;
        }

        // A real server may have recorded the damage before it stopped.
        if is_suspect && self.rng.one_in(3) {
            store.mark_damaged();
        }
        Ok(FoundStore::Opened(Box::new(store)))
    }

    fn open_wal(
        &mut self,
        id: NodeId,
        found: FoundStore,
        backend: Arc<dyn Backend>,
    ) -> Result<OpenedStorage<SimDisk>, BootError> {
        let wal = wal::Options {
            segment_bytes: self.config.limits.wal_segment_bytes,
            cluster: CLUSTER_ID,
            member: id,
            bugs: self.bugs,
        };
        // Without injected damage, a repair would hide a bug.
        let Storage { wal_disk, damage, .. } = &self.nodes[&id].storage;
        let auto_repair = damage.was_wal_damaged || damage.is_store_suspect;
        let options = BootOptions { wal, store: self.store_options(id), auto_repair };

        boot::open(found, backend, wal_disk.clone(), &options, &mut self.rng).map_err(|error| {
            match error {
                boot::BootError::Wal(WalError::Damaged(_)) | boot::BootError::Gap(_)
                    if auto_repair =>
                {
                    BootError::Unrepairable
                }
                boot::BootError::Wal(error) => error.into(),
                boot::BootError::Gap(gap) => BootError::Fatal(gap.to_string()),
            }
        })
    }

    fn on_storage_opened(
        &mut self,
        id: NodeId,
        opened: &OpenedStorage<SimDisk>,
    ) -> Result<(), WalError> {
        let Recovered { warning, damage, loss, .. } = &opened.recovered;
        // The WAL returns a warning if it has dropped a partly written batch.
        self.stats.torn_wal_batches += u64::from(warning.is_some());
        self.stats.covered_wal_damage += u64::from(damage.is_some());
        self.stats.wal_losses += u64::from(loss.is_some());
        self.stats.outdated_stores += u64::from(opened.is_store_outdated);

        let storage = &mut self.node_mut(id).storage;
        storage.damage.is_store_suspect |= opened.is_store_outdated;
        storage.damage.is_store_lost |= opened.is_store_outdated;
        // Damage to the store can also leave a gap before the WAL.
        let has_gap =
            matches!(loss, Some(WalDamage::Gap { .. })) && storage.damage.is_store_suspect;
        storage.damage.was_wal_damaged |= has_gap;
        if storage.damage.was_wal_damaged {
            // Even covered damage can destroy a marker.
            storage.commit_markers = CommitMarkerChecker::default();
        } else if let Some(damage) = loss.as_ref().or(damage.as_ref()) {
            return Err(damage.clone().into());
        }

        if loss.is_some() {
            // On real connections, no acknowledgement arrives after the next process's handshake.
            self.queue.drop_messages(id);
            self.maybe_aim_fault_at_repair(id);
        }
        Ok(())
    }
}

pub enum BootError {
    /// An injected disk fault prevented the start. The node tries again later.
    Transient,
    /// The only voter's WAL has lost data, so the node stays down unless the WAL is salvaged.
    Unrepairable,
    /// Recovery failed, which is a bug.
    Fatal(String),
}

impl From<WalError> for BootError {
    fn from(error: WalError) -> BootError {
        match error {
            WalError::Full { .. } | WalError::Io { .. } => BootError::Transient,
            error => BootError::Fatal(error.to_string()),
        }
    }
}

impl From<StoreError> for BootError {
    fn from(error: StoreError) -> BootError {
        match error {
            StoreError::Full { .. } => BootError::Transient,
            error => BootError::Fatal(error.to_string()),
        }
    }
}
