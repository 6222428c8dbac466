//! The faults that can fork the history: disks that lose their last synced writes at a power cut,
//! and a sole voter that continues without the end of its WAL. `fork_checks` has the guarantees.

use solder_base::types::{Bugs, NodeId};
use solder_mvcc::store::Store;
use solder_wal::{Options, Record, StoreCheckpoint, Wal};

use crate::simulator::node::CLUSTER_ID;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, SECOND, trace};

impl Simulation {
    /// Strikes one node or a quorum. The other nodes may lose power too, and then boot late.
    pub(super) fn lose_last_batches(&mut self) {
        let membership = &self.faults.committed_membership;
        let victims = if self.rng.one_in(3) {
            vec![self.choose_victim(None)]
        } else {
            self.rng.choose_multiple(membership.voters.iter().copied(), membership.quorum_size())
        };
        let cuts_all = self.rng.bool();
        let batches = self.rng.pick(&[1, 1, 3, 8, 20]);

        for id in self.nodes_with_disk() {
            if victims.contains(&id) {
                self.crash_node(id);
                trace::log(self.now, || format!("{id} loses its last {batches} batches"));
                let storage = &mut self.node_mut(id).storage;
                storage.wal_disk.lose_last_batches(batches);
                storage.damage.was_wal_damaged = true;
                self.stats.wal_tails_lost += 1;
                self.schedule_restart(id, 50 * MILLI);
            } else if cuts_all {
                self.crash_node(id);
                self.schedule_restart(id, 3 * SECOND);
            }
        }
    }

    /// Discards the damaged end of the WAL of a node that has refused to start, and starts it again
    /// in the same cluster. An operator can do that to a member of version 0.6.0.
    pub fn salvage_wal(&mut self, id: NodeId) {
        let storage = &self.nodes[&id].storage;
        let store = Store::open(storage.database.open().unwrap(), self.store_options(id));
        let Ok(store) = store else { return };
        let checkpoint = StoreCheckpoint {
            applied: store.applied().index,
            catching_up: store.receive_mark().is_some(),
            members: store.membership(),
        };

        let segment_bytes = self.config.limits.wal_segment_bytes;
        let options =
            Options { segment_bytes, cluster: CLUSTER_ID, member: id, bugs: Bugs::default() };
        let disk = storage.wal_disk.clone();
        if let Ok((mut wal, log)) =
            Wal::open_for_repair(disk, options, Some(checkpoint), self.rng.fork())
            && log.loss.is_some()
            && wal.write(&[Record::HardState(log.hard_state)], &log.members).is_ok()
            && wal.sync().is_ok()
        {
            trace::log(self.now, || format!("{id} is salvaged"));
            self.node_mut(id).storage.damage.was_wal_damaged = true;
            self.stats.wals_salvaged += 1;
            self.schedule_restart(id, 50 * MILLI);
        }
    }
}
