//! The checks for runs that damage stores and WALs. All other checkers apply as well, so no leader
//! may lack a committed entry, however many nodes are damaged.
//!
//! - Damage does not spread: every intact store agrees with a reference store that is never
//!   damaged, after each entry, after each snapshot, and at the end.
//! - Every member is repaired, unless `is_beyond_repair` is true.
//!
//! A store is *suspect* from the injection of damage until it is replaced or passes a check. It has
//! *diverged* if its results differ from the reference (see `policy_checks`).
//! `docs/internals/testing.md` lists what the simulator excludes for such a store.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use solder_base::types::{Entry, Index, Membership, NodeId, Revision};
use solder_mvcc::store::{self, RecheckError, Rechecked, Store};
use test_support::checkers::event_log::INITIAL_REVISION;
use test_support::store::{SimBackend, StoreExt as _};

use super::SimResult;
use super::config::Config;
use super::node::{CLUSTER_ID, read_events_from};
use super::rng::RngExt;
use super::simulation::Simulation;

/// Applies each committed entry before any node does, so that no suspect store defines the truth.
pub struct ReferenceStore {
    pub store: Store,
    /// The state hash and the revision at each index.
    results: Vec<(u32, Revision)>,
}

impl ReferenceStore {
    pub fn new(config: &Config) -> ReferenceStore {
        let options = store::Options { pending_bytes_max: 1 << 30, ..store::Options::default() };
        let mut store = Store::open(Arc::new(SimBackend::new()), options).unwrap();
        let membership = config.initial_membership();
        let rows = config.initial_rows(&membership);
        store.init_with(CLUSTER_ID, membership, &rows).unwrap();
        ReferenceStore { results: vec![(store.state_hash(), store.revision())], store }
    }

    pub fn disagrees_with(&self, store: &Store) -> bool {
        self.results[store.applied().index.0 as usize].0 != store.state_hash()
    }

    pub fn revision_at(&self, index: Index) -> Revision {
        self.results[index.0 as usize].1
    }
}

impl Simulation {
    /// Called when a node passes entries to its store. All nodes must commit the same entries.
    pub fn record_committed(&mut self, id: NodeId, entries: &[Entry]) -> SimResult {
        if self.config.may_fork() {
            return Ok(());
        }

        let term = self.process(id).raft().term();
        for entry in entries {
            self.checkers.raft_safety.on_commit(id, term, entry)?;
            self.apply_to_reference(entry)?;
        }
        Ok(())
    }

    pub fn apply_to_reference(&mut self, entry: &Entry) -> SimResult {
        let Some(ReferenceStore { store, results }) = &mut self.checkers.reference else {
            return Ok(());
        };
        if entry.index() <= store.applied().index {
            return Ok(());
        }

        let next_revision = store.revision().next();
        let outcome = store.apply_fully(entry).unwrap();
        results.push((store.state_hash(), store.revision()));

        self.checkers.raft_safety.on_apply(NodeId(0), entry.index(), store.state_hash())?;
        if store.revision() >= next_revision {
            self.checkers.event_log.merge(&read_events_from(store, next_revision).unwrap())?;
        }
        self.check_committed_entry(entry, &outcome)
    }

    /// Returns whether a node's store has results that the reference store does not have.
    pub fn is_diverged(&self, id: NodeId) -> bool {
        let process = self.nodes[&id].process.as_ref().filter(|it| it.has_readable_store());
        let reference = self.checkers.reference.as_ref();
        reference.zip(process).is_some_and(|(reference, it)| reference.disagrees_with(it.store()))
    }

    /// Returns whether clients may get wrong results from a node, which Solder cannot know yet.
    pub fn is_tainted(&self, id: NodeId) -> bool {
        self.nodes[&id].storage.damage.is_store_suspect
            || self.is_diverged(id)
            || self.checkers.policies.doubtful.contains(&id)
    }

    /// A store may only stop if the simulator has given it a reason.
    pub fn check_damage_has_cause(&mut self, id: NodeId) -> SimResult {
        let damage = self.process(id).repairs.get().store;
        let is_outvoted = self.checkers.policies.outvoted.contains(&id);
        if !self.nodes[&id].storage.damage.may_fail_checks() && !is_outvoted {
            return Err(format!("{id} reports damage that was not injected: {damage:?}"));
        }
        self.maybe_aim_fault_at_repair(id);
        Ok(())
    }

    pub fn on_rechecked(&mut self, id: NodeId, result: &Result<Rechecked, RecheckError>) {
        match result {
            Ok(Rechecked::Intact(_)) => self.node_mut(id).storage.damage.clear_suspicion(),
            // The node may still crash before it uses the salvaged copy.
            Ok(Rechecked::Salvaged) => {
                self.stats.stores_salvaged += 1;
                self.expect_lost_history();
            }
            Err(_) => {}
        }
    }

    /// Called after a flush, to keep rows that can come back later as stale pages.
    pub fn maybe_remember_rows(&mut self, id: NodeId) {
        if self.config.fault_intervals.store_damage.is_none() {
            return;
        }

        let storage = &mut self.nodes.get_mut(&id).unwrap().storage;
        let is_due = storage.damage.earlier_rows.is_none() || self.rng.one_in(20);
        if is_due && !storage.damage.is_store_suspect {
            storage.damage.earlier_rows = Some(storage.database.rows().copy());
        }
    }

    /// Called when a snapshot is installed.
    pub fn check_received_store(&mut self, id: NodeId) -> SimResult {
        self.stats.snapshots_finished += 1;
        let damage = &mut self.node_mut(id).storage.damage;
        damage.on_store_complete();
        damage.has_partial_copy = false;

        if mem::take(&mut damage.is_being_replaced) {
            let membership = self.process(id).store().membership();
            let intact = membership.voters.iter().filter(|&&id| self.is_intact(id)).count();
            self.stats.repairs_without_intact_quorum +=
                u64::from(intact < membership.quorum_size());
            self.stats.stores_repaired += 1;
        }
        self.check_received_history(id)
    }

    /// Compares a snapshot with the event log, before a compaction can remove a wrong record.
    fn check_received_history(&mut self, id: NodeId) -> SimResult {
        if self.config.may_fork() || self.is_tainted(id) {
            return Ok(());
        }

        let store = self.process(id).store();
        let first = store.compacted().max(INITIAL_REVISION).next();
        let events = read_events_from(store, first).map_err(|error| format!("{id}: {error}"))?;
        if events != self.checkers.event_log.between(first, store.revision()) {
            return Err(format!("{id} has received a wrong history"));
        }
        Ok(())
    }

    /// Returns whether the cluster may stay stuck, under its committed or a pending membership.
    pub fn is_beyond_repair(&self) -> bool {
        let Some(reference) = &self.checkers.reference else { return false };
        let mut members = reference.store.membership().members();
        if !self.config.injects_damage() || members.any(|id| self.awaits_recheck(id)) {
            return false;
        }

        let rafts = self.processes().map(|process| process.raft());
        let mut up_to_date = rafts.filter(|raft| raft.last().index >= self.checkers.highest_commit);

        self.has_too_much_damage(reference.store.membership())
            || up_to_date.any(|raft| self.has_too_much_damage(raft.membership()))
    }

    /// Returns whether a stopped store needs no other member, because nothing is wrong with it or a
    /// salvage loses nothing.
    fn awaits_recheck(&self, id: NodeId) -> bool {
        let damage = &self.nodes[&id].storage.damage;
        let is_usable =
            !damage.is_store_suspect || self.config.fault_intervals.history_damage.is_some();
        let has_lost_data =
            damage.was_wal_damaged || damage.is_store_lost || damage.has_partial_copy;
        self.is_running(id)
            && self.process(id).store().is_damaged()
            && !self.process(id).is_receiving_snapshot()
            && self.process(id).store().applied().index > Index(0)
            && !self.checkers.policies.outvoted.contains(&id)
            && is_usable
            && !has_lost_data
    }

    /// The intact voters must be no quorum. Even then, one of two voters must be repaired if all
    /// other members are intact and agree on the voters. So must any number of stores, if an intact
    /// member with all committed entries can take over.
    fn has_too_much_damage(&self, membership: &Membership) -> bool {
        let voters = &membership.voters;
        let intact = voters.iter().filter(|&&id| self.is_intact(id)).count();
        let agrees =
            |id| self.is_intact(id) && self.process(id).raft().membership().voters == *voters;
        let exceptions = membership.members().filter(|&id| !agrees(id)).count();
        // A node does not start if what is left of its WAL shows it as the only voter.
        let have_started = voters.iter().all(|&id| self.raft(id).is_some());
        let know_voters = !voters.iter().any(|&id| self.has_lost_membership_change(id, voters));
        let has_partner = voters.len() == 2 && exceptions == 1 && have_started && know_voters;
        if intact >= membership.quorum_size() || has_partner {
            return false;
        }

        let has_lost_wal = |&id: &NodeId| self.raft(id).is_none_or(|raft| raft.is_rolled_back());
        let can_take_over = |&id: &NodeId| {
            self.is_intact(id) && self.process(id).raft().commit() >= self.checkers.highest_commit
        };
        if voters.iter().any(has_lost_wal) {
            return true;
        }
        match voters.first().filter(|_| voters.len() == 1) {
            Some(&voter) => !membership
                .learners
                .iter()
                .any(|id| can_take_over(id) && self.may_promote(voter, *id)),
            None => !voters.iter().any(can_take_over),
        }
    }

    /// Such a voter may wait for the voters before or after that change, committed or not.
    fn has_lost_membership_change(&self, id: NodeId, voters: &BTreeSet<NodeId>) -> bool {
        let Some(raft) = self.raft(id).filter(|raft| raft.is_rolled_back()) else { return false };
        let in_wal = &self.nodes[&id].storage.damage.voters_in_damaged_wal;
        raft.membership().voters != *voters || in_wal.as_ref().is_some_and(|seen| seen != voters)
    }

    /// Only autopilot promotes a learner. The voter may have lost its store before it had saved a
    /// copy of the cluster's settings, or of the learner's row.
    fn may_promote(&self, voter: NodeId, learner: NodeId) -> bool {
        let table = self.process(voter).engine.status().member_table.clone();
        let knows_both = table.cluster.voters_max > 0 && table.latest_row(learner).is_some();
        self.config.autopilot.is_some()
            && (knows_both || !self.nodes[&voter].storage.damage.is_store_lost)
    }

    /// Returns whether a node runs with a complete store and WAL, as far as it knows.
    pub fn is_intact(&self, id: NodeId) -> bool {
        self.raft(id).is_some_and(|raft| !raft.is_rolled_back() && !raft.is_catching_up())
    }

    pub fn check_members_are_repaired(&self) -> SimResult {
        let Some(membership) = self.leader_membership().filter(|_| self.config.injects_damage())
        else {
            return Ok(());
        };

        for id in membership.members() {
            let is_usable = self.is_intact(id) && self.process(id).has_readable_store();
            if !is_usable || self.nodes[&id].storage.damage.is_store_suspect {
                return Err(format!("{id} has not been repaired"));
            }
            // A new leader may have replaced the retired entries with fewer.
            let retired_at = self.nodes[&id].storage.damage.wal_retired_at;
            let needs_more_entries = retired_at > self.checkers.highest_commit;
            if self.process(id).repairs.get().wal.is_some() && !needs_more_entries {
                return Err(format!("the WAL of {id} has not been repaired"));
            }
        }
        Ok(())
    }
}
