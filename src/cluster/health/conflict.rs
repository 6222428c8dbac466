//! Explains a conflict between the members' data, and how to end it with the least loss.
//!
//! No text blames a board, because Solder cannot tell which is wrong. All boards rank the copies
//! by the same numbers, so they give the same advice.

use std::collections::BTreeSet;

use solder_base::input::natural_order;
use solder_base::types::NodeId;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::DATA_CONFLICT;

use super::Health;
use crate::engine::Engine;
use crate::remedy::{self, Card, Responders};

/// A text lists at most this many boards.
const LISTED_MAX: usize = 5;

impl Health {
    pub(super) fn conflict_condition(&self) -> Option<Condition> {
        let engine = &self.engine;
        // Once another board is recovered, the advice is to join that board.
        let is_decided =
            || !self.has_leader() && self.split.borrow().departure_condition(engine).is_some();
        if !engine.is_in_conflict() || is_decided() {
            return None;
        }

        let problem = describe_histories(engine).unwrap_or_else(|| describe_results(engine));
        let details = format!(
            "{problem}. {}. Solder keeps each copy, and this board rejects writes",
            describe_copies(engine)
        );
        Some(DATA_CONFLICT.with(details, advice(engine)))
    }

    /// Logs the conflict when it begins, and when the advice changes. Called at each tick.
    pub(super) fn log_conflict(&self) {
        let condition = self.conflict_condition();
        let fix = condition.as_ref().map(|condition| condition.fix.clone());
        let logged_fix = self.logged_conflict_fix.replace(fix);
        if let Some(condition) = condition
            && logged_fix.as_ref() != Some(&condition.fix)
        {
            log::error!("{condition}");
        }
    }
}

fn describe_histories(engine: &Engine) -> Option<String> {
    let node = engine.raft();
    let conflict = node.history_conflicts().max_by_key(|conflict| conflict.peer_last.index)?;

    let own = engine.display_name(engine.id());
    let peer = engine.display_name(conflict.peer);
    Some(format!(
        "{own} and {peer} have different writes, because a board has lost the end of its WAL"
    ))
}

fn describe_results(engine: &Engine) -> String {
    let own = engine.display_name(engine.id());
    let others = list(engine.comparison().dissenters().map(|id| engine.display_name(id)));
    format!(
        "the data of {own} differs from the data of {others}, and no check shows which is right"
    )
}

fn describe_copies(engine: &Engine) -> String {
    let copies = engine.recoverable_revisions().into_iter().map(|(id, revision)| {
        let name = engine.display_name(id);
        match revision {
            Some(revision) => format!("{name} has revision {revision}"),
            None => format!("{name} has no usable database"),
        }
    });
    list(copies)
}

fn list(items: impl Iterator<Item = String>) -> String {
    let mut items = Vec::from_iter(items);
    items.sort_by(|left, right| natural_order(left, right));
    if items.len() > LISTED_MAX {
        items.truncate(LISTED_MAX);
        items.push("...".to_owned());
    }
    items.join(", ")
}

fn advice(engine: &Engine) -> String {
    let may_end_automatically = !engine.raft().has_history_conflict() && !engine.is_deadlocked();
    let first_step = if may_end_automatically {
        "start any boards that are offline, and wait while the boards check their data. If this \
         persists, "
    } else {
        ""
    };

    let unheard = unheard_members(engine);
    let (choice, best) = if unheard.is_empty() {
        let best = engine.display_name(member_with_most_data(engine));
        ("keep the copy with the most writes".to_owned(), best)
    } else {
        let choice = format!(
            "wait until `solder status` names the board to keep, which needs the revision of {}. \
             If it names none, run `solder endpoint status -w json` on each board, and choose the \
             board with the highest revision",
            list(unheard.into_iter().map(|id| engine.display_name(id)))
        );
        (choice, "that board".to_owned())
    };

    format!(
        "{first_step}{choice}: stop Solder on all boards except {best}, and {}. Then, for each \
         other board, move its data directory to a backup, and {}",
        remedy::choose(Card::Member, None, Responders::Survivor(&best)),
        engine.rejoin_advice()
    )
}

/// The members that may have the most data, but have not reported their revision. A member that
/// runs version 0.4 never does.
fn unheard_members(engine: &Engine) -> BTreeSet<NodeId> {
    let connected = engine.peer_links().into_iter().filter(|link| link.disconnected_for.is_none());
    let mut unheard: BTreeSet<_> =
        connected.map(|link| link.id).filter(|id| engine.is_voter(*id)).collect();
    unheard.extend(engine.raft().history_conflicts().map(|conflict| conflict.peer));
    unheard.extend(engine.comparison().dissenters());

    for (id, _) in engine.recoverable_revisions() {
        unheard.remove(&id);
    }
    unheard
}

/// The length of a log is no measure, because elections and restarts add entries too. The higher ID
/// wins a tie.
fn member_with_most_data(engine: &Engine) -> NodeId {
    let revisions = engine.recoverable_revisions();
    let best = revisions.into_iter().max_by_key(|&(id, revision)| (revision, id));
    best.map_or(engine.id(), |(id, _)| id)
}
