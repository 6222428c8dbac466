//! Drives `Leases` and `Watches` at the end of each turn: expires leases, and reads history for
//! watchers that have fallen behind.

use solder_base::types::{Command, Outcome};
use solder_replica::{Event, RequestResult};

use super::{Engine, RequestWaiter};
use crate::storage::oneshot::ResultSlot;
use crate::storage::store_worker::StoreJob;
use crate::storage::watch_feed::ScanQuery;

impl Engine {
    /// Keeps the lessor promoted while this member is a serving leader, and proposes its due
    /// commands, such as revoking expired leases.
    pub(super) fn drive_leases(&mut self) {
        // The lessor is promoted only after a linearizable read has confirmed this member's
        // leadership.
        // A leader that is damaged or in conflict cannot renew leases, so it must not expire them.
        let can_renew = || !self.view.is_repairing() && !self.policies.conflicts.is_in_conflict();
        let term = self.view.leader_term().filter(|_| can_renew());
        let needs_barrier = self.leases.set_leader_term(term);
        if needs_barrier {
            self.submit_read(RequestWaiter::LeaseBarrier);
        }

        for command in self.leases.due_commands(self.view.uptime()) {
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
            self.leases.on_rejected(command, is_rejected_in_log, self.view.uptime());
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
        if let Some(scan) = self.watches.turn(self.view.uptime())
            && !self.view.is_repairing()
        {
            self.outputs.to_store.push(StoreJob::Query(Box::new(ScanQuery(scan))));
        }
    }
}
