//! The checks for runs that damage stores and WALs. All other checkers apply as well, so no leader
//! may lack a committed entry, however many nodes are damaged.
//!
//! - Damage does not spread: every intact store agrees with a reference store that is never
//!   damaged, after each entry, after each snapshot, and at the end.
//! - Every member is repaired, unless `is_beyond_repair` is true.
//!
//! A store is *suspect* from the injection of damage until it is replaced or passes a scan.
//! `docs/internals/testing.md` lists what the simulator excludes for such a store.

use std::sync::Arc;

use solder_base::types::{Entry, Index, Membership, NodeId};
use solder_mvcc::store::{self, Store};
use test_support::checkers::event_log::INITIAL_REVISION;
use test_support::store::{SimBackend, StoreExt as _};

use super::SimResult;
use super::node::{CLUSTER_ID, read_events_from};
use super::simulation::Simulation;

/// Applies each committed entry before any node does, so that no suspect store defines the truth.
pub struct ReferenceStore {
    store: Store,
    /// The state hash at each index.
    hashes: Vec<u32>,
}

impl ReferenceStore {
    pub fn new(membership: Membership) -> ReferenceStore {
        let options = store::Options { pending_bytes_max: 1 << 30, ..store::Options::default() };
        let mut store = Store::open(Arc::new(SimBackend::new()), options).unwrap();
        store.init(CLUSTER_ID, membership).unwrap();
        ReferenceStore { hashes: vec![store.state_hash()], store }
    }

    pub fn disagrees_with(&self, store: &Store) -> bool {
        self.hashes[store.applied().index.0 as usize] != store.state_hash()
    }

    /// Returns the store if `applied` is its last entry.
    pub fn store_at(&self, applied: Index) -> Option<&Store> {
        (self.store.applied().index == applied).then_some(&self.store)
    }
}

impl Simulation {
    pub fn apply_to_reference(&mut self, entry: &Entry) -> SimResult {
        let Some(ReferenceStore { store, hashes }) = &mut self.checkers.reference else {
            return Ok(());
        };
        if entry.index() <= store.applied().index {
            return Ok(());
        }

        let next_revision = store.revision().next();
        store.apply_fully(entry).unwrap();
        hashes.push(store.state_hash());

        self.checkers.raft_safety.on_apply(NodeId(0), entry.index(), store.state_hash())?;
        if store.revision() >= next_revision {
            self.checkers.event_log.merge(&read_events_from(store, next_revision).unwrap())?;
        }
        Ok(())
    }

    /// Compares a snapshot with the event log, before a compaction can remove a wrong record.
    pub fn check_received_history(&mut self, id: NodeId) -> SimResult {
        if !self.config.injects_damage() || self.nodes[&id].storage.damage.is_store_suspect {
            return Ok(());
        }

        let store = &self.process(id).store;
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
        let rafts = self.processes().map(|process| process.raft());
        let mut up_to_date = rafts.filter(|raft| raft.last().index >= self.checkers.highest_commit);

        self.has_too_much_damage(reference.store.membership())
            || up_to_date.any(|raft| self.has_too_much_damage(raft.membership()))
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
        let has_partner = voters.len() == 2 && exceptions == 1 && have_started;
        if intact >= membership.quorum_size() || has_partner {
            return false;
        }

        let has_lost_wal = |&id: &NodeId| self.raft(id).is_none_or(|raft| raft.is_rolled_back());
        let can_take_over = |&id: &NodeId| {
            self.is_intact(id) && self.process(id).raft().commit() >= self.checkers.highest_commit
        };
        let successors = if voters.len() == 1 { &membership.learners } else { voters };
        voters.iter().any(has_lost_wal) || !successors.iter().any(can_take_over)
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
            if !self.is_intact(id) || self.nodes[&id].storage.damage.is_store_suspect {
                return Err(format!("{id} has not been repaired"));
            }
        }
        Ok(())
    }
}
