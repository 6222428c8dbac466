//! Builds the process of a simulated node from its disks, in the same steps as a real server.
//!
//! Solder's real recovery code opens the store and the write-ahead log (WAL), as the last crash
//! left them. The replica, Solder's Raft core, then continues from their combined state.

use std::collections::{BTreeMap, VecDeque};

use solder_base::types::{ClusterId, NodeId, StartHistory};
use solder_raft_store::replica::{Replica, boot};
use solder_raft_store::store::{Store, StoreError};
use solder_raft_store::wal::{self, Record, Recovered, Wal, WalError};
use test_support::checkers::durability::DurabilityChecker;
use test_support::sim_disk::SimDisk;

use super::NodeProcess;
use super::flush::FlushThread;
use super::store::StoreThread;
use super::wal::WalThread;
use crate::simulator::autopilot::AutopilotDriver;
use crate::simulator::simulation::Simulation;

const CLUSTER_ID: ClusterId = ClusterId(0x50_1d);

impl Simulation {
    pub(super) fn boot(&mut self, id: NodeId) -> Result<NodeProcess, BootError> {
        let starts = self.record_start(id);
        let start = starts.last();

        let backend = self.nodes[&id].storage.database.open()?;
        let mut store = Store::open(backend.clone(), self.store_options(id))?;
        if !store.is_initialised() {
            store.init(CLUSTER_ID, self.nodes[&id].initial_membership.clone())?;
        }

        let (mut wal, log) = self.open_wal(id, &store)?;
        let hard_state = log.hard_state;

        // This fails if there is a gap between the store's last entry and the WAL's first entry.
        let mut recovered =
            boot::reconcile(&store, log).map_err(|gap| BootError::Fatal(gap.to_string()))?;
        // The WAL is older than a snapshot in the store, so it restarts after that snapshot.
        if let Some(log_start) = recovered.log_start {
            wal.write(&[Record::LogStart(log_start)], store.membership())?;
            wal.sync()?;
        }
        // An empty list turns off the detection of restored backups, which needs handshakes.
        recovered.restored.starts =
            if self.config.network.handshakes { starts } else { StartHistory::default() };

        // The checker tracks what is on disk, starting with everything that was just recovered.
        let durable_entries = recovered.restored.entries.iter().map(|entry| entry.id);
        let durability = DurabilityChecker::new(store.applied().index, durable_entries, hard_state);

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
        })
    }

    /// Adds this start to the list on the node's disk, and returns the list. If a peer remembers a
    /// start that the list lacks, Solder concludes that the disk was restored from a backup.
    fn record_start(&mut self, id: NodeId) -> StartHistory {
        let node = self.node_mut(id);
        node.incarnation += 1;

        // A real server uses a random number. The incarnation is not on disk, so it never repeats.
        let unique_mark = node.incarnation;
        node.storage.starts.record_start(unique_mark);
        node.storage.starts.clone()
    }

    fn open_wal(
        &mut self,
        id: NodeId,
        store: &Store,
    ) -> Result<(Wal<SimDisk>, boot::RecoveredLog), WalError> {
        let options = wal::Options {
            segment_bytes: self.config.limits.wal_segment_bytes,
            cluster: CLUSTER_ID,
            member: id,
            bugs: self.bugs,
        };
        let has_partial_snapshot = store.receive_mark().is_some();
        let checkpoint = wal::StoreCheckpoint {
            applied: store.applied().index,
            // Such a store may end before the WAL starts, which recovery must then accept.
            catching_up: has_partial_snapshot,
            members: store.membership(),
        };
        let disk = self.nodes[&id].storage.wal_disk.clone();
        let (wal, recovered) = Wal::open(disk, options, checkpoint, self.rng.fork())?;

        let Recovered { hard_state, start, entries, committed, warning, .. } = recovered;
        // The WAL returns a warning if it has dropped a partly written batch.
        self.stats.torn_wal_batches += u64::from(warning.is_some());
        Ok((wal, boot::RecoveredLog { hard_state, start, entries, committed }))
    }
}

pub enum BootError {
    /// An injected disk fault prevented the start. The node tries again later.
    Transient,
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
