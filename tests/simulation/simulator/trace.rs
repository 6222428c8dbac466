//! Prints what happens in a run, if the environment has `TRACE`: for one seed at a time.

use std::env;
use std::sync::LazyLock;

use solder_base::types::NodeId;
use solder_core::raft::Node;
use solder_core::replica::Effect;

use super::Micros;

static IS_ON: LazyLock<bool> = LazyLock::new(|| env::var_os("TRACE").is_some());

/// The most characters of a line: entries may be long.
const LINE: usize = 400;

pub(super) fn is_on() -> bool {
    *IS_ON
}

pub(super) fn tell(now: Micros, what: impl FnOnce() -> String) {
    if is_on() {
        eprintln!("{:.6} {:.LINE$}", now as f64 / 1e6, what());
    }
}

/// What a board knows and holds, in short.
pub(super) fn state(node: &Node) -> String {
    let (role, term, vote) = (node.role(), node.term(), node.status().vote);
    let vote = vote.map_or_else(
        || "-".into(),
        |id| if id.0 == u64::MAX { "old".into() } else { id.to_string() },
    );
    let leader = node.leader().map_or_else(|| "-".into(), |id| id.to_string());
    let (last, durable, commit, applied) =
        (node.last(), node.durable(), node.commit(), node.applied_index());
    let trust = if node.is_leader_confirmed() { "" } else { ", follows none" };
    let old = if node.is_rolled_back() { ", old" } else { "" };
    format!(
        "{role:?} in term {term}, vote {vote}, leader {leader}, last {last}, durable {durable}, commit {commit}, \
         applied {applied}{old}{trust}"
    )
}

/// A board has handled an event. Ticks that changed nothing are left out.
pub(super) fn handled(
    now: Micros,
    id: NodeId,
    event: &str,
    before: &str,
    node: &Node,
    effects: &[Effect],
) {
    let after = state(node);
    if event == "Tick" && effects.is_empty() && after == before {
        return;
    }
    tell(now, || format!("{id} <- {event}"));
    if after != before {
        tell(now, || format!("    {id} {after}"));
    }
    effects.iter().for_each(|effect| tell(now, || format!("    {id} -> {effect:?}")));
}
