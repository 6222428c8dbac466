//! Tests that a power cut of all nodes loses no committed entry, although one disk drops its last
//! writes and the nodes boot many election timeouts apart.
//!
//! 1. A minority of the voters is isolated, so that it lags. Another voter, the victim, is backed
//!    up. The victim may be the leader.
//! 2. The leader commits more entries, which only a bare quorum has.
//! 3. All nodes lose power, and the victim is restored from the backup. No node remembers what the
//!    victim had acknowledged.
//! 4. The nodes boot at random times. The lagging voters and the victim form a quorum without those
//!    entries, and must wait for a voter that has them.
//!
//! Sometimes a lagging voter boots only after the wait, or two voters cannot reach each other.

use solder_base::types::{Index, NodeId};

use super::DRAIN_TIME;
use crate::simulator::node::Storage;
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SECOND};

/// The victim loses at least this many committed entries.
const LOST_ENTRIES_MIN: u64 = 3;

/// Longer than all boots, the wait and an election.
pub const STAGE_TIMEOUT: Micros = 200 * SECOND;

pub enum Stage {
    Start,
    BackedUp(Box<Backup>),
    Booting,
}

pub struct Backup {
    lagging: Vec<NodeId>,
    victim: NodeId,
    /// The leader's commit index when the backup was made.
    commit: Index,
    /// `None` once it has been restored.
    storage: Option<Storage>,
}

impl Stage {
    /// Returns the next stage, or `None` to keep waiting.
    pub fn advance(&mut self, sim: &mut Simulation, elapsed: Micros) -> Option<Stage> {
        match self {
            Stage::Start if elapsed > SECOND => back_up_voter(sim),
            Stage::BackedUp(backup) if elapsed > DRAIN_TIME => cut_power(sim, backup),
            Stage::Booting if sim.leader().is_some() => {
                sim.network.heal();
                has_recovered(sim).then_some(Stage::Start)
            }
            _ => None,
        }
    }
}

fn back_up_voter(sim: &mut Simulation) -> Option<Stage> {
    let leader = sim.leader()?;
    let mut voters = Vec::from_iter(sim.raft(leader)?.membership().voters.iter().copied());
    let spare_voters = (voters.len() - 1) / 2;

    voters.retain(|&id| id != leader);
    sim.rng.shuffle(&mut voters);
    let lagging = voters.split_off(voters.len() - spare_voters);
    voters.push(leader);
    let victim = sim.rng.pick(&voters);

    let commit = sim.raft(leader)?.commit();
    let storage = sim.nodes[&victim].storage.try_clone();
    sim.isolate(&lagging);
    Some(Stage::BackedUp(Box::new(Backup { lagging, victim, commit, storage })))
}

/// Waits until the leader has committed a few entries that are not in the backup.
fn cut_power(sim: &mut Simulation, backup: &mut Backup) -> Option<Stage> {
    let commit = sim.raft(sim.leader()?)?.commit();
    if commit.0 < backup.commit.0 + LOST_ENTRIES_MIN {
        return None;
    }

    let nodes = sim.nodes_with_disk();
    for &id in &nodes {
        sim.crash_node(id);
        sim.queue.drop_messages(id);
    }
    let storage = backup.storage.take().expect("the scenario uses an in-memory database");
    sim.restore_backup(backup.victim, storage);
    sim.network.heal();
    sim.stats.late_boots += 1;

    let wait = u64::from(sim.config.power_cut_ticks).max(100) * sim.config.timeouts.tick;
    let straggler = backup.lagging.first().copied().filter(|_| sim.rng.one_in(4));
    for &id in &nodes {
        let delay = if Some(id) == straggler { 2 * wait } else { sim.rng.u64(..wait * 3 / 4) };
        sim.schedule(delay, SimEvent::StartNode(id));
    }

    // Every voter can still reach the victim.
    if straggler.is_none() && sim.rng.one_in(4) {
        let others = nodes.into_iter().filter(|&id| id != backup.victim);
        let pair = sim.rng.choose_multiple(others, 2);
        sim.network.cut_both_ways(&pair[..1], &pair[1..]);
    }
    Some(Stage::Booting)
}

/// Returns whether all nodes run, and have stored an entry of the leader's term.
fn has_recovered(sim: &Simulation) -> bool {
    let first_entry = sim.leader().and_then(|leader| sim.raft(leader)?.term_start());
    let Some(first_entry) = first_entry else { return false };

    sim.nodes_with_disk().into_iter().all(|id| {
        sim.raft(id).is_some_and(|raft| {
            !raft.is_rolled_back() && raft.durable().min(raft.commit()) >= first_entry.index
        })
    })
}
