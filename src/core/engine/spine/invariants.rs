//! What must be true at the end of every turn. Test builds assert it, in servers and in the
//! simulator. The replica asserts its own invariants after each event.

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
