//! Tests that a leader confirms each linearizable read with heartbeats that it sent after the read
//! arrived. Responses to earlier heartbeats do not prove that it is still the leader.
//!
//! 1. The leadership moves to a node with a very slow clock, whose ticks are far apart.
//! 2. That node sends heartbeats while a read is pending, and is then paused for almost one tick.
//! 3. The followers respond to the heartbeats, elect a new leader, and commit writes.
//! 4. The old leader resumes, and finds both the heartbeat responses and new reads waiting. It must
//!    not serve those reads from its stale store.
//!
//! Each stage waits for a state of the simulated cluster, which has three voters and busy clients,
//! and then injects the next faults. `scenarios/mod.rs` polls `advance`, and starts over if a stage
//! takes too long. This file only creates the situation: the simulator's checkers detect any
//! violation.
//!
//! A paused node keeps its memory, and handles the events that were due when it resumes. The
//! scenario's config uses a single key, so any stale read concerns a key that the new leader
//! writes.

use solder_base::types::NodeId;

use crate::simulator::queue::SimEvent;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SECOND, SimResult};

const SLOW_NODE: NodeId = NodeId(1);

#[derive(Clone, Copy)]
pub enum Stage {
    Start,
    TransferRequested,
    /// The slow node is the leader, and has ticked `ticks` times so far.
    AwaitingTick {
        ticks: u64,
    },
    Paused,
}

/// Makes the slow node's ticks four times as long as the other nodes' ticks (300% longer). A pause
/// between two of its ticks then gives the followers almost four ticks to replace it.
pub fn set_up(sim: &mut Simulation) {
    for node in sim.nodes.values_mut() {
        node.clock_slowdown_percent = if node.id == SLOW_NODE { 300 } else { 0 };
    }
}

impl Stage {
    /// Returns the next stage, or `None` to keep waiting.
    pub fn advance(self, sim: &mut Simulation, elapsed: Micros) -> SimResult<Option<Stage>> {
        let is_leader = sim.leader() == Some(SLOW_NODE);
        let ticks = sim.nodes[&SLOW_NODE].ticks;

        let next = match self {
            Stage::Start | Stage::TransferRequested if is_leader => Stage::AwaitingTick { ticks },
            Stage::Start => return request_transfer(sim),
            Stage::AwaitingTick { .. } if !is_leader => Stage::Start,
            // The leader has just ticked, and so it has just sent heartbeats.
            Stage::AwaitingTick { ticks: ticks_before } if ticks > ticks_before => {
                // Without a pending read, wait for the next tick.
                if sim.process(SLOW_NODE).waiters.iter().any(|it| it.is_linearizable_read) {
                    pause_leader(sim);
                    Stage::Paused
                } else {
                    Stage::AwaitingTick { ticks }
                }
            }
            Stage::Paused if elapsed > SECOND => Stage::Start,
            _ => return Ok(None),
        };
        Ok(Some(next))
    }
}

fn request_transfer(sim: &mut Simulation) -> SimResult<Option<Stage>> {
    let Some(leader) = sim.leader() else { return Ok(None) };
    sim.request_transfer(leader, Some(SLOW_NODE))?;
    Ok(Some(Stage::TransferRequested))
}

fn pause_leader(sim: &mut Simulation) {
    // The pause ends just before the next tick, which would send new heartbeats.
    let duration = sim.tick_interval(SLOW_NODE) - 3 * MILLI;
    sim.pause_node(SLOW_NODE, duration);

    // `PeerLost` falsely tells the followers that the leader's process has ended. The first of them
    // then campaigns at its next tick, instead of after an election timeout. The report must arrive
    // after the heartbeats, which would otherwise make them follow the old leader again.
    let after_heartbeats = sim.config.network.delay_max + MILLI;
    for node in sim.nodes_with_disk() {
        if node != SLOW_NODE {
            sim.schedule(after_heartbeats, SimEvent::PeerLost { node, peer: SLOW_NODE });
        }
    }
}
