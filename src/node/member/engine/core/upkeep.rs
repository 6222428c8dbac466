//! The core's background work: lease expiry, catching up slow watchers, and automatic compaction. See also `alarms`.

use std::time::Instant;

use solder_base::types::{Command, Outcome, Revision};
use solder_core::replica::{Answer, Event};

use super::{Core, Waiter, what_is};
use crate::member::{
    engine::{
        event_loop::{Ask, Proposer},
        revision_times::Freshness,
    },
    threads::{
        reply::{ResultSlot, Slot},
        store_thread::StoreJob,
        watch_feed::ScanQuery,
    },
};

impl Core {
    /// Keeps the lessor promoted while this member is a serving leader, and proposes its due commands, such as revoking
    /// expired leases.
    pub(super) fn keep_leases(&mut self) {
        let term = self.leader_term();
        if self.leases.led_by_us(term) {
            self.submit(Waiter::Lead, |request| Event::Read { request });
        }
        for command in self.leases.due() {
            self.propose_lease(command, None);
        }
    }

    pub(super) fn propose_lease(&mut self, command: Command, slot: Option<ResultSlot<()>>) {
        assert!(self.is_known_to_all(&command), "{command:?} proposed, and somebody does not know it");
        let data = command.encode();
        self.submit(Waiter::Lease(command, slot), |request| Event::Propose { request, data });
    }

    pub(super) fn answer_lease(&mut self, command: &Command, slot: Option<ResultSlot<()>>, answer: Answer) {
        match &answer {
            Answer::Refused(_) => self.leases.refused(command, false),
            Answer::Applied(Outcome::Refused(_)) => self.leases.refused(command, true),
            _ => {}
        }
        let result = self.result_of(answer).map(drop);
        slot.into_iter().for_each(|slot| slot.put(result.clone()));
    }

    pub(super) fn keep_watches(&mut self) {
        let now = self.leases.now();
        if let Some(scan) = self.watches.turn(now) {
            self.outbox.to_store.push(StoreJob::Query(Box::new(ScanQuery(scan))));
        }
    }

    pub(super) fn compact_by_itself(&mut self, now: Instant) {
        let is_leader = self.is_leader();
        let (revision, compacted) = (self.figures.revision, self.figures.compacted);
        let Some(compactor) = &mut self.storage.compactor else { return };
        if let Some(revision) = compactor.tick(now, revision, is_leader).filter(|at| *at > compacted) {
            log::debug!("automatic compaction at revision {revision}");
            self.propose_own(&Command::Compact { revision });
        }
    }

    pub(super) fn date_revisions(&mut self, now: Instant) {
        let is_behind = self.leader().is_none()
            || self.replica.node().is_catching_up()
            || !self.storage.store_room
            || self.storage.positions.applied.next() < self.storage.positions.replay_until;
        let freshness = match () {
            () if is_behind => Freshness::Behind,
            () if self.is_leader() => Freshness::Leads,
            () => Freshness::Follows,
        };
        self.storage.revision_times.tick(now, self.figures.revision, freshness);
    }

    pub(crate) fn time_of(&mut self, revision: Revision) -> Option<Instant> {
        // The revision may be newer than the last tick.
        self.date_revisions(Instant::now());
        self.storage.revision_times.of(revision)
    }

    /// Proposes a command for which no client waits.
    pub(super) fn propose_own(&mut self, command: &Command) {
        assert!(self.is_known_to_all(command), "{command:?} proposed, and somebody does not know it");
        self.ask(Ask::Propose(command.encode(), Proposer::new(what_is(command), Slot::new())));
    }
}
