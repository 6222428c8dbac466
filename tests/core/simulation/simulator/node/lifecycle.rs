//! Creates, starts and crashes the nodes of the simulated cluster.
//!
//! A crash is a power cut: it drops the node's process, and damages the writes in progress. A start
//! recovers from what is left on the disk, and checks that nothing committed was lost. Both
//! increase the node's `incarnation`, which cancels the events that were scheduled for its previous
//! process.

use solder_base::types::{Membership, NodeId};
use solder_engine::Control;

use super::boot::BootError;
use super::{NodeProcess, SimNode, Storage};
use crate::simulator::database::Database;
use crate::simulator::queue::SimEvent;
use crate::simulator::simulation::Simulation;
use crate::simulator::workload::Probe;
use crate::simulator::{SECOND, SimResult, trace};

impl Simulation {
    /// Adds a node with an empty disk, without starting it.
    pub fn add_node(&mut self, id: NodeId, initial_membership: Membership) {
        let database = if self.config.store.use_lmdb {
            Database::lmdb()
        } else {
            Database::in_memory(self.config.map_bytes_of(id))
        };
        let node = SimNode {
            id,
            initial_membership,
            storage: Storage::new(database),
            process: None,
            incarnation: 0,
            clock_slowdown_percent: self.rng.u64(..=self.config.clock_slowdown_percent_max),
            ticks: 0,
            paused_until: 0,
            slow_disk_until: 0,
            hung_disk_until: 0,
            disk_full_since: None,
            is_disk_lost: false,
            was_rolled_back: false,
            probe: Probe::default(),
        };
        self.nodes.insert(id, node);
    }

    pub fn start_all_nodes(&mut self) -> SimResult {
        for id in self.nodes_with_disk() {
            self.start_node(id)?;
        }
        Ok(())
    }

    /// Starts a node, unless it is already running or has lost its disk.
    pub fn start_node(&mut self, id: NodeId) -> SimResult {
        if self.nodes[&id].process.is_some() || self.nodes[&id].is_disk_lost {
            return Ok(());
        }
        let process = match self.boot(id) {
            Ok(process) => process,
            // Treat the failed start as a power cut, which also clears a failing sync.
            Err(BootError::Transient) => {
                let node = self.nodes.get_mut(&id).unwrap();
                node.storage.wal_disk.crash(&mut self.rng);
                node.storage.set_read_only(false);
                self.schedule(SECOND, SimEvent::StartNode(id));
                return Ok(());
            }
            Err(BootError::Unrepairable) => {
                if self.config.may_fork() {
                    self.salvage_wal(id);
                }
                return Ok(());
            }
            Err(BootError::Fatal(reason)) => return Err(format!("{id} cannot start: {reason}")),
        };
        trace::log(self.now, || format!("{id} starts: {}", trace::describe(process.raft())));
        self.check_recovered_state(id, &process)?;
        self.node_mut(id).process = Some(process);

        self.check_conflict_is_remembered(id)?;
        self.control(id, Control::CanSendCaKey(id.0.is_multiple_of(2)));
        self.wake_store_thread(id, self.now);
        self.connect_to_peers(id);
        if self.config.injects_damage() {
            self.schedule_scan(id);
        }
        Ok(())
    }

    fn check_recovered_state(&mut self, id: NodeId, process: &NodeProcess) -> SimResult {
        // The store must contain only committed entries.
        let mut applied = process.store().applied().index;
        if process.raft().is_catching_up() && applied <= self.checkers.highest_commit {
            // An unreadable store starts at a commit marker, which no store may have reached.
            applied = applied.min(self.checkers.raft_safety.commit_index());
        }
        if !self.config.may_fork() {
            self.checkers.raft_safety.on_start(id, applied)?;
        }

        // The node must know the commit index that its WAL recorded, unless it is in the middle of
        // receiving a snapshot.
        if process.raft().is_catching_up() {
            return Ok(());
        }
        let markers = &self.nodes[&id].storage.commit_markers;
        markers
            .check_start(process.raft().commit())
            .map_err(|violation| format!("{id} {violation}"))
    }

    /// Cuts a node's power. Its memory is lost, and unsynced writes may be lost or torn.
    pub fn crash_node(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(mut process) = node.process.take() else { return };
        trace::log(self.now, || format!("{id} crashes"));

        let stats = &mut self.stats;
        stats.crashes += 1;
        stats.crashes_during_repair += u64::from(process.is_under_repair());
        stats.crashes_during_wal_write += u64::from(process.wal_thread.writing_since().is_some());
        stats.crashes_during_partial_apply += u64::from(process.store().partly_applied().is_some());
        stats.crashes_during_snapshot += u64::from(process.is_receiving_snapshot());

        // If the store has started a flush to its database, a part of it may still be written.
        let is_flush_partly_written = self.rng.bool();
        if is_flush_partly_written {
            process.flush_partially(&node.storage.database, &mut self.rng);
        }
        drop(process);
        node.incarnation += 1;
        node.storage.wal_disk.crash(&mut self.rng);
        node.storage.set_read_only(false);
        node.hung_disk_until = 0;

        // On real connections, no message arrives without its sender's history.
        if self.config.may_fork() {
            self.queue.drop_messages(id);
        }

        self.notify_peers_of_disconnect(id);
    }

    /// An operator reboots the board, which also ends its disk's failure.
    pub fn restart(&mut self, id: NodeId) -> SimResult {
        self.crash_node(id);
        self.start_node(id)
    }

    /// Crashes a node and replaces its storage with a backup. Its messages in flight are lost.
    pub fn restore_backup(&mut self, id: NodeId, backup: Storage) {
        self.crash_node(id);
        self.queue.drop_messages(id);

        let start = backup.starts.last().number;
        trace::log(self.now, || format!("{id} is rolled back to a backup from start {start}"));
        let node = self.node_mut(id);
        node.storage = backup;
        node.was_rolled_back = true;
    }
}
