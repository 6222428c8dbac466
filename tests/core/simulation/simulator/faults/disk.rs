//! Temporary disk faults: slow, hung, read-only and full disks, and failing syncs.
//!
//! The cluster simulator calls these methods when a fault is due. `target` is the node that the
//! fault is aimed at. If it is `None`, `choose_victim` picks a node at random. Each node has a
//! simulated disk for its WAL and a separate database, which fill up independently.

use solder_base::types::NodeId;
use solder_replica::Append;
use test_support::sim_disk::Faults;

use super::Fault;
use crate::simulator::queue::SimEvent;
use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SECOND};

/// How long a leader may take to learn that a follower's disk is full.
const DISK_FULL_GRACE: Micros = 3 * SECOND;

/// How long a leader may take to learn that a disk has space again. After a failed flush, only its
/// retry shows that, which starts within five seconds.
const DISK_FREED_GRACE: Micros = 7 * SECOND;

impl Simulation {
    pub(super) fn slow_down_disk(&mut self, target: Option<NodeId>) {
        let victim = self.choose_victim(target);
        let duration = self.rng.u64(SECOND..8 * SECOND);
        self.node_mut(victim).slow_disk_until = self.now + duration;
    }

    /// The node halts at its next sync. A restart ends this fault.
    pub(super) fn fail_syncs(&mut self, target: Option<NodeId>) {
        let victim = self.choose_victim(target);
        self.node_mut(victim).storage.damage.has_had_write_error = true;
        self.set_wal_faults(victim, Faults { sync_fails: true, ..Faults::default() });
    }

    /// Like `fail_syncs`, but for every write. In half of the cases, the WAL is on another disk.
    pub(super) fn make_read_only(&mut self, target: Option<NodeId>) {
        let victim = self.choose_victim(target);
        if self.rng.bool() {
            self.set_wal_faults(victim, Faults { write_fails: true, ..Faults::default() });
        }

        let storage = &mut self.node_mut(victim).storage;
        storage.set_read_only(true);
        storage.damage.has_had_write_error = true;
    }

    /// Only one disk hangs at a time.
    pub(super) fn hang_disk(&mut self, target: Option<NodeId>) {
        let victim = self.choose_victim(target);
        let recently = self.now.saturating_sub(2 * SECOND);
        if self.nodes.values().all(|node| node.hung_disk_until <= recently) {
            self.node_mut(victim).hung_disk_until = self.now + self.rng.u64(2 * SECOND..9 * SECOND);
        }
    }

    pub(super) fn fill_wal(&mut self, target: Option<NodeId>) {
        self.stats.wal_disks_filled += 1;
        let victim = self.choose_victim(target);
        self.faults.had_full_disk.insert(victim);
        // The existing files remain, but they cannot grow.
        self.set_wal_faults(victim, Faults { capacity_bytes: Some(0), ..Faults::default() });

        let duration = self.rng.u64(SECOND..6 * SECOND);
        self.schedule(duration, SimEvent::Fault(Fault::FreeWal(victim)));
    }

    pub(super) fn free_wal(&mut self, id: NodeId) {
        self.set_wal_faults(id, Faults::default());
    }

    fn set_wal_faults(&mut self, id: NodeId, faults: Faults) {
        self.node_mut(id).storage.wal_disk.set_faults(faults);
    }

    pub(super) fn fill_database(&mut self, target: Option<NodeId>) {
        let victim = self.choose_victim(target);
        self.faults.had_full_disk.insert(victim);
        self.nodes[&victim].storage.database.set_full(true);

        let duration = self.rng.u64(SECOND..6 * SECOND);
        self.schedule(duration, SimEvent::Fault(Fault::FreeDatabase(victim)));
    }

    /// Fills the databases of a random minority of the nodes, and frees all other databases.
    pub(super) fn fill_minority(&mut self) {
        let mut nodes = self.nodes_with_disk();
        self.rng.shuffle(&mut nodes);
        let largest_minority = (nodes.len() - 1) / 2;
        let (full, free) = nodes.split_at(self.rng.usize(..=largest_minority));
        self.stats.minority_disks_filled += full.len() as u64;

        self.faults.had_full_disk.extend(full);

        let now = self.now;
        for &id in full {
            let node = self.node_mut(id);
            node.storage.database.set_full(true);
            // `count_append_to_full_disk` reads this time, and `last_disk_freed_at` below.
            node.disk_full_since.get_or_insert(now);
        }
        for &id in free {
            let node = self.node_mut(id);
            node.storage.database.set_full(false);
            if node.disk_full_since.take().is_some() {
                self.faults.last_disk_freed_at = now;
            }
        }
    }

    /// While a quorum has free space, the leader should send no entries to a node with a full disk.
    /// Counts the appends that break this rule although the leader has had time to react. The test
    /// with a full minority in `simulation/main.rs` requires a count of 0.
    pub fn count_append_to_full_disk(&mut self, id: NodeId, append: &Append) {
        let Some(full_since) = self.nodes[&id].disk_full_since else { return };

        // Each new leader has to learn about the full disk again.
        let leader_knows_disk_is_full =
            self.now - full_since.max(self.faults.last_election_at) > DISK_FULL_GRACE;
        let leader_knows_quorum_has_space =
            self.now - self.faults.last_disk_freed_at > DISK_FREED_GRACE;
        if !append.entries.is_empty() && leader_knows_disk_is_full && leader_knows_quorum_has_space
        {
            self.stats.appends_to_full_disks += 1;
        }
    }
}
