//! What must be true of a replica after each event.
//!
//! No message from a peer may break these invariants. Each type checks its own private fields, and
//! this file checks how they relate to Raft's state.

use solder_base::types::HAS_TEST_HOOKS;

use super::Replica;

impl Replica {
    /// Panics if the state of the replica or its Raft node is inconsistent. Does nothing in a
    /// release build.
    pub(super) fn check_invariants(&mut self) {
        if !HAS_TEST_HOOKS {
            return;
        }

        self.node.check_invariants();
        let node = &self.node;
        assert!(self.term_applied <= node.term(), "applied an entry of a future term");

        self.check_private_state();
        self.requests.check_invariants(node, self.limits.requests_max);
        self.pending_proposals.check_invariants(node.term());
        self.reads.check_invariants();

        if node.is_store_damaged() {
            let is_idle = self.requests.len() == 0 && self.reads.is_idle();
            assert!(is_idle, "a client waits for a damaged store");
        }
    }
}
