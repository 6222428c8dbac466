//! Faults that are aimed at the moments when Raft is most fragile: right after an election, and
//! while a member's log differs from the leader's. These moments last milliseconds, so faults at
//! random times almost always miss them.
//!
//! Only swarm worlds have ambushes (`Knobs::ambush`), and an ambush uses only the kinds of fault
//! that its world has enabled.

use solder_base::types::NodeId;
use solder_core::raft::Node;

use super::Verdict;
use super::knobs::{MILLI, SECOND};
use super::nemesis::Fault;
use super::world::{Happening, World};

/// The faults that can be aimed at one board.
const AIMED: [Fault; 9] = [
    Fault::Partition,
    Fault::Crash,
    Fault::Pause,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::FullStore,
    Fault::Reset,
    Fault::LeaderTransfer,
    Fault::Membership,
];

impl World {
    /// Called when `id` has learned who leads, which may be `id` itself.
    pub(super) fn on_new_leader(&mut self, id: NodeId, leader: NodeId) {
        if self.knobs.ambush == 0 || !self.stormy {
            return;
        }
        let node = |id| self.boards[&id].running.as_ref().map(|running| running.node());
        let diverges =
            node(id).zip(node(leader)).is_some_and(|(node, leader)| diverges(node, leader));
        self.report.diverged += u64::from(diverges);
        if !(diverges || id == leader) || self.rng.u32(..1000) >= self.knobs.ambush {
            return;
        }
        if diverges && self.knobs.faults.old_storage.is_some() {
            // The copy has the new term and the old entries if it is made between the next two
            // syncs.
            let delay = self.rng.u64(..=2 * self.knobs.disk.sync_max.min(200 * MILLI));
            return self
                .schedule(delay, Happening::Ambush { fault: Fault::OldStorage, victim: id });
        }
        if id == leader && self.knobs.faults.partition.is_some() && self.rng.u32(..4) > 0 {
            // The previous leader returns while its uncommitted entries are still more than those
            // of the new term.
            let delay = self.rng.u64(..self.knobs.network.delay_max);
            self.schedule(delay, Happening::Strikes(Fault::Heal));
            let delay = self.rng.u64(300 * MILLI..SECOND);
            return self.schedule(delay, Happening::Ambush { fault: Fault::Partition, victim: id });
        }
        let enabled: Vec<Fault> =
            AIMED.into_iter().filter(|fault| self.mean(*fault).is_some()).collect();
        if let Some(fault) = self.rng.choice(enabled) {
            // Before the first message has arrived, during the first round trips, or after the
            // first commit.
            let delay_max = [MILLI, 3 * self.knobs.network.delay_max, SECOND][self.rng.usize(..3)];
            let delay = self.rng.u64(..delay_max);
            self.schedule(delay, Happening::Ambush { fault, victim: id });
        }
    }

    pub(super) fn ambush(&mut self, fault: Fault, victim: NodeId) -> Verdict {
        if !self.stormy || self.boards[&victim].lost {
            return Ok(());
        }
        self.report.ambushes += 1;
        self.inject(fault, Some(victim))
    }
}

/// Returns whether the log of `node` ends with an entry that the leader will replace.
fn diverges(node: &Node, leader: &Node) -> bool {
    let last = node.last();
    let is_in_memory = last.index >= leader.applied_index();
    last.index > node.commit()
        && leader.term_at(last.index).map_or(is_in_memory, |term| term != last.term)
}
