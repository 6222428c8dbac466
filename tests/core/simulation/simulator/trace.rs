//! Prints every event of a run if the environment variable `TRACE` is set. Use it with `SEED`,
//! because the output of parallel runs is interleaved.
//!
//! With `TRACE=hash`, each run prints only its seed and a hash of that output. A change that is
//! meant to keep Raft's behaviour must keep every hash.
//!
//! In the output, `<-` marks an event for a node's replica, and `->` marks an effect.

use std::cell::RefCell;
use std::env;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use solder_base::types::NodeId;
use solder_raft as raft;
use solder_replica::{Effect, Event};

use super::{Micros, SECOND};

static IS_ENABLED: LazyLock<bool> = LazyLock::new(|| env::var_os("TRACE").is_some());
static IS_HASHED: LazyLock<bool> = LazyLock::new(|| env::var("TRACE").is_ok_and(|v| v == "hash"));

thread_local! {
    /// The lines of the run on this thread.
    static HASHER: RefCell<DefaultHasher> = RefCell::default();
}

/// Lines are truncated, because entries can contain large values.
const LINE_CHARS_MAX: usize = 400;

/// Prints a line with a timestamp. `line` is only called if tracing is enabled.
pub fn log(now: Micros, line: impl FnOnce() -> String) {
    if *IS_HASHED {
        HASHER.with_borrow_mut(|hasher| (now, line()).hash(hasher));
    } else if *IS_ENABLED {
        eprintln!("{:.6} {:.LINE_CHARS_MAX$}", now as f64 / SECOND as f64, line());
    }
}

/// Prints the hash of the run that has just ended on this thread, if `TRACE=hash`.
pub fn finish_run(seed: u64) {
    if *IS_HASHED {
        println!("seed {seed} hash {:016x}", HASHER.take().finish());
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
