//! Explains a conflict between the members' data, and how to end it with the least loss.
//!
//! No text blames a board, because Solder cannot tell which is wrong. The advice names a copy
//! only if that copy has every client write of all other copies. Otherwise the operator must
//! choose. All boards compare the same lists, so they give the same advice.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use solder_base::input::natural_order;
use solder_base::types::{NodeId, Revision};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::DATA_CONFLICT;
use solder_datadir::board::ClientWrites;
use solder_engine::Engine;
use solder_event_loop::EngineHandle;

use crate::Health;
use crate::listings::Listings;

/// A text lists at most this many boards or keys.
const LISTED_MAX: usize = 5;

impl Health {
    pub(super) fn conflict_condition(&self) -> Option<Condition> {
        let hides_keys =
            self.listings.borrow().hides_keys || self.engine.member_table().users.is_enabled;
        self.describe_conflict(hides_keys)
    }

    fn describe_conflict(&self, hides_keys: bool) -> Option<Condition> {
        let engine = &self.engine;
        // Once another board is recovered, the advice is to join that board.
        let is_decided =
            || !self.has_leader() && self.split.borrow().departure_condition(engine).is_some();
        if !engine.status().data.is_in_conflict || is_decided() {
            return None;
        }

        let problem = describe_problem(engine);
        let copies = Copies::new(engine, &self.listings.borrow());
        let details = format!(
            "{problem}. {}. Solder keeps each copy, and this board rejects writes",
            copies.describe(hides_keys)
        );
        Some(DATA_CONFLICT.with(details, advice(engine, &copies)))
    }

    /// Logs the conflict when it begins, and when the advice changes. Called at each tick.
    pub(super) fn log_conflict(&self) {
        let hides_keys = false;
        let condition = self.describe_conflict(hides_keys);
        let fix = condition.as_ref().map(|condition| condition.fix.clone());
        let logged_fix = self.logged_conflict_fix.replace(fix);
        if let Some(condition) = condition
            && logged_fix.as_ref() != Some(&condition.fix)
        {
            log::error!("{condition}");
        }
    }
}

fn describe_problem(engine: &EngineHandle) -> String {
    let own = engine.status().display_name(engine.id());
    let mut others =
        Vec::from_iter(rivals(engine).into_iter().map(|id| engine.status().display_name(id)));
    others.sort_by(|left, right| natural_order(left, right));
    let others = list(&others);

    if engine.read(Engine::has_history_conflict) {
        format!(
            "{own} and {others} have different writes, because a board has lost the end of its WAL"
        )
    } else {
        format!(
            "the data of {own} differs from the data of {others}, and no check shows which is right"
        )
    }
}

/// The members whose data differs from this member's data.
fn rivals(engine: &EngineHandle) -> BTreeSet<NodeId> {
    let mut rivals = BTreeSet::from_iter(engine.read(Engine::lasting_conflicts).into_keys());
    rivals.extend(engine.read(Engine::dissenters));
    rivals
}

/// What this member knows of the copies, including its own.
struct Copies<'a> {
    engine: &'a EngineHandle,
    listed: BTreeMap<NodeId, (Revision, ClientWrites)>,
    unusable: BTreeSet<NodeId>,
    /// The members that may have writes of their own, but have not listed them.
    unheard: BTreeSet<NodeId>,
}

impl Copies<'_> {
    fn new<'a>(engine: &'a EngineHandle, listings: &Listings) -> Copies<'a> {
        let links = engine.connections.links().into_iter();
        let connected = links.filter(|link| link.disconnected_for.is_none()).map(|link| link.id);
        let mut unheard = rivals(engine);
        unheard.extend(connected.filter(|id| engine.status().is_voter(*id)));

        let mut listed = BTreeMap::new();
        let mut unusable = BTreeSet::new();
        for (id, revision) in engine.read(Engine::recoverable_revisions) {
            unheard.remove(&id);
            match listings.get(engine, id) {
                Some(listing) => _ = listed.insert(id, listing),
                None if revision.is_none() => _ = unusable.insert(id),
                None => _ = unheard.insert(id),
            }
        }
        Copies { engine, listed, unusable, unheard }
    }

    /// The keys whose last write on this member is missing from another copy.
    fn own_writes(&self, id: NodeId) -> Vec<&str> {
        let (_, writes) = &self.listed[&id];
        let missing = self.listed.values().map(|(_, other)| writes.missing_from(other));
        missing.max_by_key(Vec::len).unwrap_or_default()
    }

    /// Returns a member whose copy lacks no write of another copy. Among several, the highest
    /// revision and then the highest ID win.
    fn complete(&self) -> Option<NodeId> {
        let is_complete = |writes: &ClientWrites| {
            self.listed.values().all(|(_, other)| other.missing_from(writes).is_empty())
        };
        let complete = self.listed.iter().filter(|(_, (_, writes))| is_complete(writes));
        complete.max_by_key(|&(id, (revision, _))| (revision, id)).map(|(id, _)| *id)
    }

    fn describe(&self, hides_keys: bool) -> String {
        let name = |id: &NodeId| self.engine.status().display_name(*id);
        let mut facts = Vec::new();
        for id in self.listed.keys().filter(|_| self.listed.len() > 1) {
            let keys = self.own_writes(*id);
            let shown = if hides_keys { "the log names them".to_owned() } else { list(&keys) };
            facts.push(match keys.len() {
                0 => format!("{} has no client writes that another board lacks", name(id)),
                1 => format!("{} has 1 write that another board lacks ({shown})", name(id)),
                count => {
                    format!("{} has {count} writes that another board lacks ({shown})", name(id))
                }
            });
        }
        facts.extend(self.unusable.iter().map(|id| format!("{} has no usable database", name(id))));
        facts.extend(
            self.unheard.iter().map(|id| format!("{} has not listed its writes", name(id))),
        );

        facts.sort_by(|left, right| natural_order(left, right));
        list(&facts)
    }
}

fn list(items: &[impl Borrow<str>]) -> String {
    let shown = items[..items.len().min(LISTED_MAX)].join(", ");
    if items.len() > LISTED_MAX { shown + ", ..." } else { shown }
}

fn advice(engine: &EngineHandle, copies: &Copies<'_>) -> String {
    let may_end_automatically =
        !engine.read(Engine::has_history_conflict) && !engine.read(Engine::is_deadlocked);
    let first_step = if may_end_automatically {
        "start any boards that are offline, and wait while the boards check their data. If this \
         persists, "
    } else {
        ""
    };

    let choose_yourself = format!(
        "compare the keys on each board with `solder get KEY --consistency s`, and choose a \
         board. Stop Solder on all other boards. On the chosen board, run {}",
        engine.options().setup().of_other_boards().command("recover")
    );
    let choice = if !copies.unheard.is_empty() {
        format!(
            "once all boards are online, wait until `solder status` names the board to keep. If it \
             names none, {choose_yourself}"
        )
    } else if let Some(best) = copies.complete() {
        format!(
            "keep the copy that has all client writes: stop Solder on all boards except {}, and {}",
            engine.status().display_name(best),
            engine.status().recovery_advice(best)
        )
    } else {
        format!("no board has all writes, so {choose_yourself}")
    };

    let status = engine.status();
    let keeper = copies.complete().filter(|_| copies.unheard.is_empty());
    let rejoin =
        keeper.map_or(status.rejoin_advice_for_others(), |id| status.rejoin_advice_except(id));
    format!("{first_step}{choice}. Then, on each other board, {rejoin}")
}
