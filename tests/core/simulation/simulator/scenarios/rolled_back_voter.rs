//! Tests that a voter whose storage was rolled back does not help to elect a leader that lacks
//! committed entries.
//!
//! 1. One follower, the victim, is backed up. The other follower is isolated.
//! 2. The leader and the victim commit more entries.
//! 3. The victim is restored from the backup, and the leader is isolated instead.
//! 4. The two followers now form a majority in which neither has those entries. The victim has
//!    learned of its rollback from the leader's handshake, and must not vote.
//!
//! Each stage waits for a state of the simulated cluster, which has three voters and busy clients,
//! and then injects the next faults. `scenarios/mod.rs` polls `advance`, and starts over if a stage
//! takes too long. This file only creates the situation: the simulator's checkers detect any
//! violation.

use solder_base::types::{Index, NodeId};
use solder_raft::Role;

use super::{DRAIN_TIME, STAGE_TIMEOUT};
use crate::simulator::node::Storage;
use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SECOND, SimResult};

/// The rollback erases at least this many committed entries.
const LOST_ENTRIES_MIN: u64 = 3;

pub enum Stage {
    Start,
    BackedUp(Box<Backup>),
    LeaderIsolated,
}

pub struct Backup {
    leader: NodeId,
    victim: NodeId,
    /// The leader's commit index when the backup was made.
    commit: Index,
    /// `None` once it has been restored.
    storage: Option<Storage>,
}

impl Stage {
    /// Returns the next stage, or `None` to keep waiting.
    pub fn advance(&mut self, sim: &mut Simulation, elapsed: Micros) -> SimResult<Option<Stage>> {
        match self {
            Stage::Start if elapsed > SECOND => Ok(back_up_follower(sim)),
            Stage::BackedUp(backup) if elapsed > DRAIN_TIME => roll_back(sim, backup),
            // The followers have had time for several elections.
            Stage::LeaderIsolated if elapsed > STAGE_TIMEOUT - SECOND => {
                sim.repair_cluster()?;
                Ok(Some(Stage::Start))
            }
            _ => Ok(None),
        }
    }
}

fn back_up_follower(sim: &mut Simulation) -> Option<Stage> {
    let leader = sim.leader()?;
    let mut followers = sim.nodes_with_disk().into_iter().filter(|&id| id != leader);
    let victim = followers.next()?;
    let lagging = followers.next()?;

    let commit = sim.raft(leader)?.commit();
    let storage = sim.nodes[&victim].storage.try_clone();
    sim.isolate(&[lagging]);
    Some(Stage::BackedUp(Box::new(Backup { leader, victim, commit, storage })))
}

/// Waits until the leader has committed a few entries that are not in the backup.
fn roll_back(sim: &mut Simulation, backup: &mut Backup) -> SimResult<Option<Stage>> {
    let Some(leader) = sim.raft(backup.leader) else { return Ok(None) };
    let committed_since_backup = leader.commit().0.saturating_sub(backup.commit.0);
    if leader.role() != Role::Leader || committed_since_backup < LOST_ENTRIES_MIN {
        return Ok(None);
    }

    let storage = backup.storage.take().expect("the scenario uses an in-memory database");
    sim.restore_backup(backup.victim, storage);
    sim.network.heal();
    sim.start_node(backup.victim)?;

    // The victim receives the leader's handshake, and nothing else from it. The handshake says what
    // the victim had acknowledged, and so reveals the rollback.
    sim.exchange_handshakes(backup.leader, backup.victim)?;
    sim.isolate(&[backup.leader]);
    Ok(Some(Stage::LeaderIsolated))
}
