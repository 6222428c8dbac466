//! Figure 8 of the Raft paper (figure 3.7 of the thesis). An entry from an older term reaches a
//! majority, and is then overwritten. A leader must therefore not commit such an entry merely
//! because a majority has it.
//!
//! 1. Leader A is isolated, appends an entry that no other node has, and crashes.
//! 2. B is elected with C's vote, appends a different entry at that index, and crashes before C
//!    receives that entry.
//! 3. A is elected again, and replicates its old entry to C. Both crash before C gets an entry
//!    from A's new term.
//! 4. B and C restart. B wins the election, because its last entry has a higher term, and
//!    overwrites the entry that A and C had.
//!
//! Each stage waits for a state of the simulated cluster, which has three voters and busy clients,
//! and then injects the next faults. `scenarios/mod.rs` polls `advance`, and starts over if a stage
//! takes too long. This file only creates the situation: the simulator's checkers detect any
//! violation.
//!
//! The scenario's config limits each Append message, and the entries in flight, to one entry.
//! Otherwise, C would get A's old entry together with the first entry of A's new term, and step 3
//! could not separate them. A leader that wrongly commits the old entry in step 3 is caught in step
//! 4, when B becomes the leader without that entry.

use solder_base::types::{Index, NodeId};
use solder_raft::Role;

use super::DRAIN_TIME;
use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SimResult};

#[derive(Clone, Copy)]
pub enum Stage {
    Start,
    AIsolated { a: NodeId },
    ACrashed { a: NodeId, contested: Index },
    BIsolated(Roles),
    ARestarted(Roles),
    AllCrashed(Roles),
    BRestarted(Roles),
}

#[derive(Clone, Copy)]
pub struct Roles {
    a: NodeId,
    b: NodeId,
    c: NodeId,
    /// The first index at which A and B have different entries.
    contested: Index,
}

impl Stage {
    /// Returns the next stage, or `None` to keep waiting.
    pub fn advance(self, sim: &mut Simulation, elapsed: Micros) -> SimResult<Option<Stage>> {
        let messages_have_arrived = elapsed > DRAIN_TIME;
        match self {
            Stage::Start => Ok(isolate_a(sim)),
            Stage::AIsolated { a } if messages_have_arrived => Ok(crash_a(sim, a)),
            Stage::ACrashed { a, contested } => Ok(isolate_b(sim, a, contested)),
            Stage::BIsolated(roles) if messages_have_arrived => crash_b_and_restart_a(sim, roles),
            Stage::ARestarted(roles) => Ok(crash_a_and_c(sim, roles)),
            Stage::AllCrashed(roles) if messages_have_arrived => {
                sim.start_node(roles.b)?;
                sim.start_node(roles.c)?;
                Ok(Some(Stage::BRestarted(roles)))
            }
            Stage::BRestarted(roles) => finish(sim, roles),
            _ => Ok(None),
        }
    }
}

fn isolate_a(sim: &mut Simulation) -> Option<Stage> {
    let a = sim.leader()?;
    sim.isolate(&[a]);
    Some(Stage::AIsolated { a })
}

/// Waits until A has synced an entry that no other node has.
fn crash_a(sim: &mut Simulation, a: NodeId) -> Option<Stage> {
    let others = sim.processes().map(|process| process.raft()).filter(|raft| raft.id() != a);
    let last_replicated = others.map(|raft| raft.last().index).max()?;
    if sim.raft(a)?.durable() <= last_replicated {
        return None;
    }

    sim.crash_node(a);
    sim.network.heal();
    Some(Stage::ACrashed { a, contested: last_replicated.next() })
}

/// Waits until B is elected. C crashes so that it misses the entries that B has already sent.
fn isolate_b(sim: &mut Simulation, a: NodeId, contested: Index) -> Option<Stage> {
    let b = sim.leader()?;
    let c = sim.nodes_with_disk().into_iter().find(|&id| id != a && id != b)?;

    sim.isolate(&[b]);
    sim.crash_node(c);
    Some(Stage::BIsolated(Roles { a, b, c, contested }))
}

/// Waits until B has synced its own entry at the contested index.
fn crash_b_and_restart_a(sim: &mut Simulation, roles: Roles) -> SimResult<Option<Stage>> {
    if sim.raft(roles.b).is_none_or(|b| b.durable() < roles.contested) {
        return Ok(None);
    }

    sim.crash_node(roles.b);
    sim.network.heal();
    sim.start_node(roles.a)?;
    sim.start_node(roles.c)?;
    Ok(Some(Stage::ARestarted(roles)))
}

/// Waits until C has acknowledged A's old entry, but has no entry from A's new term.
fn crash_a_and_c(sim: &mut Simulation, roles: Roles) -> Option<Stage> {
    let a = sim.raft(roles.a)?;
    let has_old_entry = a.progress_of(roles.c)?.matched >= roles.contested;
    let has_new_entry = sim.raft(roles.c)?.last().term == a.term();
    if !has_old_entry || has_new_entry {
        return None;
    }

    sim.crash_node(roles.a);
    sim.crash_node(roles.c);
    Some(Stage::AllCrashed(roles))
}

/// Waits until B has committed past the contested index.
fn finish(sim: &mut Simulation, roles: Roles) -> SimResult<Option<Stage>> {
    let Some(b) = sim.raft(roles.b) else { return Ok(None) };
    if b.role() != Role::Leader || b.commit() <= roles.contested {
        return Ok(None);
    }

    sim.repair_cluster()?;
    Ok(Some(Stage::Start))
}
