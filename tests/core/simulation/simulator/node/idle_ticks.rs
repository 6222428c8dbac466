//! Checks that a replica (Solder's Raft core) really does nothing in the ticks that it calls idle.
//!
//! `Replica::idle_ticks` is a promise that the next n clock ticks will do nothing, unless another
//! event arrives. A real server relies on that to sleep through those ticks. The cluster simulator
//! delivers every tick on time instead, so it can see whether the promise holds.

use solder_base::types::NodeId;
use solder_replica::{Effect, Event, Replica};

use crate::simulator::SimResult;

/// The state of a replica just before a tick that it has promised to be idle.
pub struct IdlePromise {
    idle_ticks: u32,
    leader: Option<NodeId>,
}

impl IdlePromise {
    /// Returns `None` if the event is not a tick, or if the replica promises no idle ticks.
    pub fn before(event: &Event, replica: &Replica) -> Option<IdlePromise> {
        if !matches!(event, Event::Tick) {
            return None;
        }
        let idle_ticks = replica.idle_ticks();
        (idle_ticks > 0).then(|| IdlePromise { idle_ticks, leader: replica.node().leader() })
    }

    /// Call this after the tick, with the effects that the tick returned.
    pub fn check_is_kept(self, replica: &Replica, effects: &[Effect]) -> SimResult {
        let leader = replica.node().leader();
        let did_nothing = effects.is_empty() && leader == self.leader;

        // The tick may use up only one of the promised ticks.
        let promised = self.idle_ticks;
        let remaining = replica.idle_ticks();
        if did_nothing && remaining >= promised - 1 {
            return Ok(());
        }

        let id = replica.node().id();
        Err(format!(
            "{id} had {promised} idle ticks, but one tick left {remaining}, \
             with leader {leader:?} and effects {effects:?}"
        ))
    }
}
