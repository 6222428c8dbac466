//! Tells any board which other boards are offline, and since when.
//!
//! Only the leader hears from every member. A member is *absent* from the moment at which the
//! leader finds it unreachable, which is also when `solder status` calls it offline. It stays
//! absent until it has the entries that it has missed, because a link that drops large packets
//! reconnects every few seconds. Other boards ask the leader when they need to know.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::signal::within;
use solder_base::types::{Index, NodeId};
use solder_event_loop::EngineHandle;
use solder_health::LivenessTimes;
use solder_raft::Node;

use crate::Member;

/// The request is `null`, and the response is an `AbsenceList`.
const TOPIC: &str = "absences";

/// Each absent member's ID, and the milliseconds for which it has been absent.
type AbsenceList = Vec<(u64, u64)>;

struct Absence {
    since: Instant,
    /// On the leader: the commit index when the member was last unreachable.
    missed: Index,
}

#[derive(Default)]
pub(super) struct Absences {
    members: RefCell<BTreeMap<NodeId, Absence>>,
    updated_at: Cell<Option<Instant>>,
}

impl Absences {
    /// Brings the leader's own list up to date. Called at each tick.
    pub(super) fn observe(&self, engine: &EngineHandle, now: Instant) {
        if !engine.status().is_leader {
            return;
        }

        self.begin_update(engine, now);
        engine.read_raft(|node| self.update_members(node, now));
    }

    fn update_members(&self, node: &Node, now: Instant) {
        let mut members = self.members.borrow_mut();
        members.retain(|&id, absence| {
            let is_behind = node.progress_of(id).is_some_and(|peer| peer.matched < absence.missed);
            let is_peer = id != node.id() && node.membership().contains(id);
            is_peer && (is_behind || !node.is_responsive(id))
        });

        for id in node.membership().members() {
            if id != node.id() && !node.is_responsive(id) {
                let missed = node.commit();
                members.entry(id).or_insert(Absence { since: now, missed }).missed = missed;
            }
        }
    }

    /// Discards an old list, because its members may have come and gone again since.
    fn begin_update(&self, engine: &EngineHandle, now: Instant) {
        let grace = LivenessTimes::new(engine.timing().election).grace;
        if self.updated_at.replace(Some(now)).is_some_and(|at| now > at + grace) {
            self.members.take();
        }
    }

    fn to_list(&self) -> AbsenceList {
        let members = self.members.borrow();
        members.iter().map(|(id, it)| (id.0, it.since.elapsed().as_millis() as u64)).collect()
    }

    /// Takes the leader's list. A new leader counts from its election, so an earlier time stays.
    fn replace(&self, engine: &EngineHandle, list: AbsenceList, now: Instant) {
        self.begin_update(engine, now);
        let previous = self.members.take();
        for (id, absent_ms) in list {
            let id = NodeId(id);
            let reported = now.checked_sub(Duration::from_millis(absent_ms)).unwrap_or(now);
            let since = previous.get(&id).map_or(reported, |known| known.since.min(reported));
            self.members.borrow_mut().insert(id, Absence { since, missed: Index(0) });
        }
    }
}

impl Member {
    pub(super) fn serve_absences(&self) {
        let engine = self.engine.clone();
        let absences = Rc::clone(&self.modules.absences);
        self.board_calls().serve_topic(TOPIC, move |()| {
            absences.observe(&engine, Instant::now());
            ready(engine.status().is_leader.then(|| absences.to_list()))
        });
    }

    /// The members that have been absent for at least this long, as of the last refresh.
    pub(super) fn absent_for(&self, duration: Duration) -> BTreeSet<NodeId> {
        let Some(updated_at) = self.modules.absences.updated_at.get() else {
            return BTreeSet::new();
        };

        let members = self.modules.absences.members.borrow();
        let absent = members.iter().filter(|(_, absence)| absence.since + duration <= updated_at);
        absent.map(|(id, _)| *id).collect()
    }

    /// Asks the leader which members are absent. Returns false if it has not responded.
    pub(super) async fn refresh_absences(&self) -> bool {
        let absences = &self.modules.absences;
        let Some(leader) = self.engine.status().leader else { return false };
        if leader == self.id() {
            absences.observe(&self.engine, Instant::now());
            return true;
        }

        // A new absence has a grace period, but a return must show immediately.
        let interval = self.health().liveness_times().check_interval;
        let is_recent = absences.updated_at.get().is_some_and(|at| at.elapsed() < interval);
        if is_recent && absences.members.borrow().is_empty() {
            return true;
        }

        // If the leader takes longer, its previous response applies.
        let timeout = self.engine.timing().calls().details;
        let request = Box::pin(self.board_calls().call_topic(leader, TOPIC, (), timeout));
        let Some(Ok(list)) = within(timeout, request).await else { return false };
        absences.replace(&self.engine, list, Instant::now());
        true
    }
}
