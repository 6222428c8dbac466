//! Chooses the parameters of one random Raft run.
//!
//! The frequency of each action is itself random. So some runs have no crashes at all, and others
//! have so many that the cluster barely makes progress.
//!
//! The simulator in `cluster` repeatedly picks a node, and asks the workload for the next action.

use fastrand::Rng;
use solder_base::types::{Bugs, NodeId};
use solder_raft::Options;

/// One step of the simulation.
#[derive(Clone, Copy)]
pub(super) enum Action {
    /// Delivers some of the messages in flight.
    Deliver,
    Tick,
    /// Syncs some of the node's pending writes to its log.
    Sync,
    /// Applies some committed entries to the node's store.
    Apply,
    /// A client proposes a command or reads.
    Request,
    /// Saves the node's store to its disk.
    Flush,
    Crash,
    Restart,
    Partition,
    Heal,
    /// A membership change or a leader transfer.
    Reconfigure,
    /// Begins or ends the copy of a leader's store to a lagging peer.
    CatchUp,
}

/// The weights that a run may choose for each action.
const WEIGHT_CHOICES: [(Action, &[u32]); 12] = [
    (Action::Deliver, &[300, 600, 1200]),
    (Action::Tick, &[40, 100, 200]),
    (Action::Sync, &[60, 150, 400]),
    (Action::Apply, &[50, 200]),
    (Action::Request, &[10, 60, 120]),
    (Action::Flush, &[2, 20]),
    (Action::Crash, &[0, 2, 6, 15]),
    (Action::Restart, &[15, 60]),
    (Action::Partition, &[0, 1, 4]),
    (Action::Heal, &[4, 12]),
    (Action::Reconfigure, &[0, 4, 12]),
    (Action::CatchUp, &[2, 10]),
];

pub(super) struct Workload {
    pub(super) voter_count: u64,
    weights: Vec<(Action, u32)>,
    pub(super) message_loss_percent: u32,
    pub(super) message_duplication_percent: u32,
}

impl Workload {
    pub(super) fn random(rng: &mut Rng) -> Workload {
        let voter_count = pick(rng, &[1, 2, 3, 3, 3, 5]);

        let mut weights = Vec::new();
        for (action, choices) in WEIGHT_CHOICES {
            weights.push((action, pick(rng, choices)));
        }

        Workload {
            voter_count,
            weights,
            message_loss_percent: pick(rng, &[0, 3, 10]),
            message_duplication_percent: pick(rng, &[0, 5, 30]),
        }
    }

    /// Picks an action with a probability that is proportional to its weight.
    pub(super) fn next_action(&self, rng: &mut Rng) -> Action {
        let total: u32 = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut remaining = rng.u32(..total);
        for &(action, weight) in &self.weights {
            if remaining < weight {
                return action;
            }
            remaining -= weight;
        }
        unreachable!("the random number is less than the total weight")
    }
}

/// Returns options with limits so small that a short run reaches them. The caller sets the node id.
/// `bugs` selects deliberate faults in Raft, which show that the tests detect them.
pub(super) fn random_options(rng: &mut Rng, bugs: Bugs) -> Options {
    Options {
        id: NodeId(0),
        election_ticks: 5,
        heartbeat_ticks: 1,
        // An Append carries either a single entry or a few.
        power_cut_ticks: 600,
        append_bytes_max: if rng.bool() { 1 } else { 500 },
        // The limit for unacknowledged bytes to one peer.
        window_bytes: 1_500,
        uncommitted_bytes_max: 4_000,
        // A node keeps this many bytes of old entries for lagging peers. A peer that needs older
        // entries gets a copy of the store.
        tail_bytes_max: 2_000,
        // The leader keeps these extra bytes for a voter that is still receiving entries.
        lag_bytes_max: 1_000,
        apply_bytes_max: 1_000,
        reads_max: 8,
        // A relay is a member that forwards entries to learners (non-voting members). These options
        // set the learners per relay, how often the leader asks such a learner for its position,
        // and the commits per tick at which a large cluster relays only once per tick.
        relay_fanout: 2,
        relay_check_ticks: 40,
        relay_busy_entries: 2,
        auto_repair: true,
        bugs,
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}
