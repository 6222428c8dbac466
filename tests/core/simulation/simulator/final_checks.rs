//! The checks at the end of a simulated run, after the cluster has recovered from all faults.
//!
//! The members must agree with each other, no write or request may be lost, and the responses that
//! the clients received must be linearizable. An `Err` describes the guarantee that Solder broke.

use solder_base::types::NodeId;
use test_support::checkers::linearizability;
use test_support::checkers::liveness::MemberStatus;
use test_support::checkers::raft_safety::RaftState;

use super::SimResult;
use super::node::StoreContents;
use super::simulation::Simulation;

/// A write may wait for the store, and then for Raft. Each timeout is at most 140 ticks.
const REQUEST_TICKS_MAX: u64 = 290;

impl Simulation {
    pub fn check_final_state(&self, members: &[MemberStatus]) -> SimResult {
        self.check_stores_are_equal(members)?;
        self.check_acknowledged_entries_are_applied(members)?;
        if !self.has_wrong_data_won() {
            self.check_last_revision_is_reached(members)?;
        }
        self.check_history()
    }

    /// The checks that also apply to a cluster that cannot recover.
    pub fn check_history(&self) -> SimResult {
        self.check_no_entry_was_skipped()?;
        self.check_no_request_is_stuck()?;
        linearizability::check(&self.checkers.history, Some(&self.checkers.event_log))?;
        Ok(())
    }

    fn check_stores_are_equal(&self, members: &[MemberStatus]) -> SimResult {
        let Some((first, others)) = members.split_first() else { return Ok(()) };

        // The store applies a large command in several parts, and may be between two of them.
        // A partly applied command may already have changed which keys are attached to a lease.
        let compare_lease_keys =
            self.processes().all(|process| process.store().partly_applied().is_none());
        let read = |id: NodeId| {
            StoreContents::read(self.process(id).store(), compare_lease_keys)
                .map_err(|error| format!("{id} cannot read its store: {error}"))
        };

        let expected = read(first.node)?;
        let reference = &self.checkers.reference.as_ref().expect("the run has one history").store;
        let right = StoreContents::read(reference, compare_lease_keys).unwrap();
        let is_right = if self.stats.stores_salvaged > 0 {
            right.has_same_data(&expected)
        } else {
            right == expected
        };
        if !is_right && !self.has_wrong_data_won() {
            return Err(format!("the store of {} differs from the reference store", first.node));
        }
        for other in others {
            let actual = read(other.node)?;
            if actual != expected {
                let (a, b) = (first.node, other.node);
                return Err(format!("the stores of {a} and {b} differ:\n{expected:?}\n{actual:?}"));
            }
        }
        Ok(())
    }

    fn check_acknowledged_entries_are_applied(&self, members: &[MemberStatus]) -> SimResult {
        let mut states = Vec::new();
        for member in members {
            let state = self.process(member.node).raft_state();
            // Use the store's applied index, because Raft learns of it only after a delay.
            states.push(RaftState { applied: member.applied, ..state });
        }
        self.checkers.raft_safety.check_all_applied(&states)?;
        Ok(())
    }

    /// The event log has every change that any node has ever applied.
    fn check_last_revision_is_reached(&self, members: &[MemberStatus]) -> SimResult {
        let expected = self.checkers.event_log.last_revision();
        for member in members {
            let revision = self.process(member.node).store().revision();
            if revision != expected {
                return Err(format!("{} is at revision {revision}, not {expected}", member.node));
            }
        }
        Ok(())
    }

    /// The safety checker remembers a limited number of entries, and cannot check older ones.
    fn check_no_entry_was_skipped(&self) -> SimResult {
        match self.checkers.raft_safety.unchecked_reports() {
            0 => Ok(()),
            count => Err(format!("{count} entries were reported too late to be checked")),
        }
    }

    /// A running node must respond to every request by its timeout, if only with "result unknown".
    fn check_no_request_is_stuck(&self) -> SimResult {
        for node in self.nodes.values() {
            for waiter in node.process.iter().flat_map(|process| &process.waiters) {
                let ticks = node.ticks - waiter.since_tick;
                if ticks > REQUEST_TICKS_MAX {
                    return Err(format!("{} has not responded in {ticks} ticks", node.id));
                }
            }
        }
        Ok(())
    }
}
