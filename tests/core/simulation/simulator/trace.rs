//! Prints every event of a run if the environment variable `TRACE` is set. Use it with `SEED`,
//! because the output of parallel runs is interleaved.
//!
//! A run is one simulation of a cluster. The replica is Solder's Raft core for one member, which
//! does no I/O: it takes events and returns effects. In the output, `<-` marks an event, and `->`
//! marks an effect. "Rolled back" means that the node's storage was restored from an older backup.
//! Such a node follows a leader only after it has confirmed that leader.

use std::env;
use std::sync::LazyLock;

use solder_base::types::NodeId;
use solder_raft as raft;
use solder_replica::{Effect, Event};

use super::{Micros, SECOND};

static IS_ENABLED: LazyLock<bool> = LazyLock::new(|| env::var_os("TRACE").is_some());

/// Lines are truncated, because entries can contain large values.
const LINE_CHARS_MAX: usize = 400;

/// Prints a line with a timestamp. `line` is only called if tracing is enabled.
pub fn log(now: Micros, line: impl FnOnce() -> String) {
    if *IS_ENABLED {
        eprintln!("{:.6} {:.LINE_CHARS_MAX$}", now as f64 / SECOND as f64, line());
    }
}

/// Summarizes a node's Raft state in one line.
pub fn describe(raft: &raft::Node) -> String {
    let vote = match raft.status().vote {
        None => "-".to_string(),
        // A placeholder for a vote that a rollback may have erased.
        Some(NodeId(u64::MAX)) => "unknown".to_string(),
        Some(id) => id.to_string(),
    };
    let leader = raft.leader().map_or_else(|| "-".to_string(), |id| id.to_string());
    let rolled_back = if raft.is_rolled_back() { ", rolled back" } else { "" };
    let catching_up = if raft.is_catching_up() { ", catching up" } else { "" };
    let unconfirmed = if raft.is_leader_confirmed() { "" } else { ", leader unconfirmed" };
    format!(
        "{:?} in term {}, vote {vote}, leader {leader}, last {}, durable {}, commit {}, \
         applied {}{catching_up}{rolled_back}{unconfirmed}",
        raft.role(),
        raft.term(),
        raft.last(),
        raft.durable(),
        raft.commit(),
        raft.applied_index(),
    )
}

/// Traces one replica event: the event, the state change that it caused, and its effects.
pub struct EventTrace {
    event: String,
    is_tick: bool,
    state_before: String,
}

impl EventTrace {
    /// Call this before the replica handles the event. Returns `None` if tracing is disabled.
    pub fn begin(event: &Event, raft: &raft::Node) -> Option<EventTrace> {
        IS_ENABLED.then(|| EventTrace {
            event: format!("{event:?}"),
            is_tick: matches!(event, Event::Tick),
            state_before: describe(raft),
        })
    }

    /// Prints the event, unless it is a tick that changed nothing.
    pub fn finish(self, now: Micros, raft: &raft::Node, effects: &[Effect]) {
        let id = raft.id();
        let state = describe(raft);
        let has_changed = state != self.state_before;
        if self.is_tick && effects.is_empty() && !has_changed {
            return;
        }

        log(now, || format!("{id} <- {}", self.event));
        if has_changed {
            log(now, || format!("    {id} {state}"));
        }
        for effect in effects {
            log(now, || format!("    {id} -> {effect:?}"));
        }
    }
}
