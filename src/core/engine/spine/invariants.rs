//! What must be true at the end of every turn. Test builds assert it, in servers and in the
//! simulator. The replica asserts its own invariants after each event.

use solder_base::types::{HAS_TEST_HOOKS, NodeId};
use solder_replica::{Effect, Event, Replica};

use super::{Engine, LogProgress};

impl Engine {
    pub(super) fn check_invariants(&self) {
        let view = &self.view;
        assert_eq!(*view.membership, *view.node().membership(), "the copy is outdated");
        assert_eq!(self.peers.known_leader, view.leader(), "peers have missed a new leader");

        self.check_request_invariants();
        if view.has_storage_failed() {
            self.check_halted_invariants();
        } else if !view.is_repairing() && !view.node().is_catching_up() {
            self.check_storage_invariants();
        }

        if let Some(term) = self.leases.lessor.leader_term() {
            assert_eq!(view.leader_term(), Some(term), "only the leader may expire leases");
            assert!(!view.is_repairing(), "a damaged leader may not expire leases");
        }
        let conflicts = &self.policies.conflicts;
        assert!(!conflicts.is_in_conflict() || conflicts.disputed_since().is_some());
    }

    fn check_request_invariants(&self) {
        let requests = &self.requests;
        assert!(requests.batched_proposals.is_empty(), "a proposal would wait for another turn");
        assert!(requests.pin.is_none(), "the pin would block compaction");
        assert!(requests.deferred.len() <= self.view.options.limits.requests_max);
        assert!(
            requests.deferred.is_empty() || !self.view.storage.store_has_space,
            "writes are waiting although the store has space"
        );
    }

    fn check_storage_invariants(&self) {
        let (storage, node) = (&self.view.storage, self.view.node());
        let LogProgress { applied, .. } = storage.progress;
        assert!(!node.is_store_damaged(), "a member with a damaged store serves requests");
        assert!(node.applied_index() <= node.commit() && applied <= node.commit());
        assert!(storage.compacted <= storage.revision);
        assert!(storage.wal_low_since.is_none() || !storage.wal_has_space);
    }

    fn check_halted_invariants(&self) {
        assert!(self.view.is_repairing(), "a halted member serves requests");
        assert!(self.requests.is_idle(), "a request would wait forever");
    }
}

/// `Replica::idle_ticks` is a promise that the next ticks do nothing, unless another event arrives.
/// The engine relies on that to sleep through them.
pub(super) struct IdlePromise {
    idle_ticks: u32,
    leader: Option<NodeId>,
}

impl IdlePromise {
    /// Returns `None` unless the event is a tick that the replica has promised to be idle.
    pub(super) fn before(event: &Event, replica: &Replica) -> Option<IdlePromise> {
        if !HAS_TEST_HOOKS || !matches!(event, Event::Tick) {
            return None;
        }
        let idle_ticks = replica.idle_ticks();
        (idle_ticks > 0).then(|| IdlePromise { idle_ticks, leader: replica.node().leader() })
    }

    pub(super) fn assert_is_kept(self, replica: &Replica, effects: &[Effect]) {
        assert!(effects.is_empty(), "an idle tick has the effects {effects:?}");
        assert_eq!(replica.node().leader(), self.leader, "an idle tick has changed the leader");
        assert!(replica.idle_ticks() >= self.idle_ticks - 1, "a tick has used up several");
    }
}
