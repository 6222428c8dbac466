//! The engine's work that no client requests. It is driven by the event loop:
//!
//! - Expiring leases. The *lessor* tracks their deadlines, and issues commands to revoke them. It
//!   does so only while it is *promoted*: on a leader that has completed a linearizable read in its
//!   term.
//! - Reading history for watchers that have fallen behind.
//! - Noting when each revision was created, because the store has no timestamps.

use std::time::Instant;

use solder_base::types::{Command, Outcome, Revision};
use solder_replica::{Event, RequestResult};

use super::{EngineState, RequestWaiter, command_name};
use crate::engine::revision_times::Freshness;
use crate::engine::{EngineRequest, Proposer};
use crate::threads::oneshot::{ResultSlot, Slot};
use crate::threads::store_thread::StoreJob;
use crate::threads::watch_feed::ScanQuery;

impl EngineState {
    /// Keeps the lessor promoted while this member is a serving leader, and proposes its due
    /// commands, such as revoking expired leases.
    pub(super) fn drive_leases(&mut self) {
        // The lessor is promoted only after a linearizable read has confirmed this member's
        // leadership.
        // A leader that is damaged or in conflict cannot renew leases, so it must not expire them.
        let term = self.leader_term().filter(|_| !self.is_repairing() && !self.is_in_conflict());
        let needs_barrier = self.leases.set_leader_term(term);
        if needs_barrier {
            self.submit_read(RequestWaiter::LeaseBarrier);
        }

        for command in self.leases.due_commands() {
            self.propose_lease(command, None);
        }
    }

    /// Proposes a command of the lessor. `slot` receives the result, if a task is waiting for it.
    pub(super) fn propose_lease(&mut self, command: Command, slot: Option<ResultSlot<()>>) {
        self.assert_supported(&command);

        let data = command.encode();
        let event = |request| Event::Propose { request, data };
        self.submit(RequestWaiter::Lease(command, slot), event);
    }

    pub(super) fn handle_lease_result(
        &mut self,
        command: &Command,
        slot: Option<ResultSlot<()>>,
        result: RequestResult,
    ) {
        // The lessor retries a command that Raft has refused, or that the store has rejected when
        // it applied the entry. It waits longer in the second case, where each attempt costs a log
        // entry.
        let is_refused = matches!(result, RequestResult::Refused(_));
        let is_rejected_in_log = matches!(result, RequestResult::Applied(Outcome::Rejected(_)));
        if is_refused || is_rejected_in_log {
            self.leases.on_rejected(command, is_rejected_in_log);
        }

        // The lessor revokes a lease only when it has expired.
        if matches!(result, RequestResult::Applied(Outcome::LeaseRevoked { .. })) {
            self.metrics.lease_expiries += 1;
        }

        let result = self.to_result(result);
        if let Some(slot) = slot {
            slot.put(result.map(|_applied| ()));
        }
    }

    /// Wakes the watch streams that have a message, and queues the next read of history, if any.
    pub(super) fn drive_watches(&mut self) {
        if let Some(scan) = self.watches.turn(self.leases.now())
            && !self.is_repairing()
        {
            self.outbox.to_store.push(StoreJob::Query(Box::new(ScanQuery(scan))));
        }
    }

    /// Gives new revisions the time `now`. A member that is behind applies revisions long after
    /// they were created, so they get no time.
    pub(super) fn record_revision_time(&mut self, now: Instant) {
        let progress = &self.storage.progress;
        let is_replaying = progress.applied.next() < progress.replay_until;
        let is_behind = self.leader().is_none()
            || self.replica.node().is_catching_up()
            || !self.storage.store_has_space
            || is_replaying;

        let freshness = if is_behind {
            Freshness::Behind
        } else if self.is_leader() {
            Freshness::Leader
        } else {
            Freshness::Follower
        };
        self.storage.revision_times.tick(now, self.metrics.revision, freshness);
    }

    pub(crate) fn revision_time(&mut self, revision: Revision) -> Option<Instant> {
        // The revision may be newer than the last tick.
        self.record_revision_time(Instant::now());
        self.storage.revision_times.time_of(revision)
    }

    /// Proposes a command for which no client waits.
    pub(super) fn propose_internal(&mut self, command: &Command) {
        self.assert_supported(command);

        let proposer = Proposer::new(command_name(command), Slot::new());
        self.handle_request(EngineRequest::Propose(command.encode(), proposer));
    }

    /// A member with an older version would fail on a command that it does not know.
    fn assert_supported(&self, command: &Command) {
        assert!(
            self.is_supported_by_all(command),
            "proposed {command:?}, which a member does not support"
        );
    }
}
