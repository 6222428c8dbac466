//! Damages the database or the WAL of a node, while it runs or during a power cut.
//!
//! The node finds the damage by using the data, or in a scan (see `node/calls.rs`). Only a comparison
//! with other members finds an entry that was applied wrongly.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use solder_base::types::{Command, Entry, Index, NodeId, Payload};
use solder_mvcc::store::Table;
use test_support::sim_disk::{DamageKind, SimDisk};
use test_support::store::SimBackend;

use super::Fault;
use crate::simulator::node::NodeProcess;
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, SECOND, Stats, trace};

/// What the simulator knows about the damage on one node's disk.
#[derive(Default)]
pub struct InjectedDamage {
    /// The database was damaged, and has neither been replaced nor passed a scan since.
    pub is_store_suspect: bool,
    /// The same for the WAL.
    pub is_wal_suspect: bool,
    /// The WAL was damaged at some time in this run.
    pub was_wal_damaged: bool,
    /// The repair of the running WAL ends once the store has flushed this entry.
    pub wal_retired_at: Index,
    /// The newest voters that the damaged WAL showed at the last start, even in lost entries.
    pub voters_in_damaged_wal: Option<BTreeSet<NodeId>>,
    /// The node has started without its database, and has not installed a snapshot since.
    pub is_store_lost: bool,
    /// The same for any damaged database, which no longer tells which history it had.
    pub is_history_lost: bool,
    /// An earlier, intact state of the database, from which stale rows come.
    pub earlier_rows: Option<SimBackend>,
    /// A snapshot is filling a new database, in place of a damaged one.
    pub is_being_replaced: bool,
    /// The database has the beginning of a snapshot.
    pub has_partial_copy: bool,
    /// Counts the faults that can make the store's results wrong.
    pub injections: u64,
    /// The next put is changed in memory, on its way to the store.
    pub alters_next_put: bool,
    /// Reads of the database have failed, or writes to any file, at some time in this run.
    pub has_had_read_error: bool,
    pub has_had_write_error: bool,
}

impl InjectedDamage {
    pub fn may_fail_checks(&self) -> bool {
        self.is_store_suspect || self.has_had_read_error
    }

    /// The store has passed a check.
    pub fn clear_suspicion(&mut self) {
        self.is_store_suspect = false;
    }

    pub fn on_store_complete(&mut self) {
        self.is_store_lost = false;
        self.is_history_lost = false;
    }

    pub fn on_replaced(&mut self) {
        self.is_store_suspect = false;
        self.is_being_replaced = true;
        self.earlier_rows = None;
    }
}

impl Simulation {
    /// `damage` returns whether it has changed anything.
    pub(super) fn inject_damage(
        &mut self,
        target: Option<NodeId>,
        damage: fn(&mut Self, NodeId) -> bool,
    ) {
        let id = self.choose_victim(target);
        if !self.may_damage(id) {
            return;
        }

        let mut stats_if_damaged = self.describe_moment(id);
        if !damage(self, id) {
            return;
        }
        if self.rng.bool() {
            self.crash_node(id);
        }

        if self.is_running(id) {
            self.schedule_scan(id);
        } else {
            stats_if_damaged.damage_at_rest = 1;
            self.schedule_restart(id, SECOND);
        }
        self.stats.add(&stats_if_damaged);
    }

    /// Called at the end of the fault phase, so that no run with damage enabled passes without any.
    pub fn ensure_damage(&mut self) {
        let faults = &self.config.fault_intervals;
        let is_enabled = faults.store_damage.or(faults.wal_damage).is_some();
        while is_enabled && self.stats.damage_injected == 0 {
            self.config.damages_majority = true;
            self.inject_damage(None, Self::damage_store);
        }
    }

    /// One voter may always be damaged, even if the cluster has only one or two.
    fn may_damage(&self, victim: NodeId) -> bool {
        let is_damaged = |id: NodeId| {
            let damage = &self.nodes[&id].storage.damage;
            damage.is_wal_suspect || self.is_tainted(id) || !self.is_intact(id)
        };
        let voters = &self.faults.committed_membership.voters;
        let damaged = voters.iter().filter(|&&id| id == victim || is_damaged(id)).count();
        self.config.damages_majority || damaged <= 1 || 2 * damaged < voters.len()
    }

    fn describe_moment(&self, victim: NodeId) -> Stats {
        let process = self.nodes[&victim].process.as_ref();
        let committed = &self.faults.committed_membership;
        Stats {
            damage_injected: 1,
            damage_during_repair: process.is_some_and(NodeProcess::is_under_repair).into(),
            damage_during_snapshot: self.processes().any(NodeProcess::is_receiving_snapshot).into(),
            damage_during_election: self.leader().is_none().into(),
            damage_during_membership_change: self
                .leader_membership()
                .is_some_and(|newest| newest != committed)
                .into(),
            ..Stats::default()
        }
    }

    pub(super) fn damage_store(&mut self, id: NodeId) -> bool {
        let storage = &mut self.nodes.get_mut(&id).unwrap().storage;
        let rows = storage.database.rows();
        let rng = &mut self.rng;
        let tables: &[Table] = if rng.bool() { &[Table::Keys, Table::Revs] } else { &Table::ALL };
        let table = rng.pick(tables);

        // Stale rows must not undo earlier damage (see `damage_checks`).
        let damage = &storage.damage;
        let earlier_rows = damage.earlier_rows.as_ref().filter(|_| !damage.is_store_suspect);

        let (what, has_changed) = match (rng.u32(..8), earlier_rows) {
            (0, _) => {
                rows.make_unreadable();
                ("an unreadable file", true)
            }
            (1, Some(earlier)) => ("a stale table", rows.revert_table(table, earlier)),
            (2, Some(earlier)) => {
                for table in Table::ALL {
                    rows.revert_table(table, earlier);
                }
                ("a stale file", rows.revert_table(Table::Root, earlier))
            }
            (3 | 4, _) => ("lost rows", rows.drop_rows(table, rng.usize(1..5), rng)),
            _ => ("a flipped bit", rows.flip_bit(table, rng)),
        };
        trace::log(self.now, || format!("{id} is damaged: {what}, {table:?}, {has_changed}"));
        storage.damage.is_store_suspect |= has_changed;
        storage.damage.injections += u64::from(has_changed);
        has_changed
    }

    /// Makes all reads of the database fail for a while, as a loose SD card does.
    pub(super) fn fail_reads(&mut self, id: NodeId) -> bool {
        let storage = &mut self.node_mut(id).storage;
        storage.database.state.is_unreadable.store(true, Relaxed);
        storage.damage.has_had_read_error = true;

        let duration = self.rng.u64(50 * MILLI..4 * SECOND);
        self.schedule(duration, SimEvent::Fault(Fault::RestoreReads(id)));
        true
    }

    /// Damages a client's value in LMDB's file that a later put has replaced, and that the database
    /// no longer needs. A salvage then loses only history.
    pub(super) fn damage_history(&mut self, id: NodeId) -> bool {
        let Some(flushed) = self.nodes[&id].process.as_ref().map(|it| it.store().flushed().index)
        else {
            return false;
        };
        let Some(reference) = &self.checkers.reference else { return false };

        let events = self.checkers.event_log.events();
        let stored =
            &events[..events.partition_point(|it| it.at.main <= reference.revision_at(flushed))];
        let Some(last) = self.rng.choice(stored).filter(|event| event.key.starts_with(b"k")) else {
            return false;
        };
        let earlier = stored.iter().find(|event| event.key == last.key && event.at < last.at);
        let Some(value) = earlier.and_then(|event| event.value.clone()) else { return false };

        let storage = &mut self.node_mut(id).storage;
        let has_changed = storage.database.damage_value(&value);
        storage.damage.is_store_suspect |= has_changed;
        storage.damage.injections += u64::from(has_changed);
        has_changed
    }

    pub(super) fn alter_next_put(&mut self, target: Option<NodeId>) {
        let id = self.choose_victim(target);
        let is_first = self.stats.altered_entries == 0
            && self.nodes.values().all(|node| !node.storage.damage.alters_next_put);
        self.node_mut(id).storage.damage.alters_next_put |=
            is_first || self.config.damages_majority;
    }

    /// Called with the entries on their way to a store. The store then has a wrong result, although
    /// it passes all its checks.
    pub fn maybe_alter_entry(&mut self, id: NodeId, entries: &mut [Entry]) {
        let damage = &mut self.nodes.get_mut(&id).unwrap().storage.damage;
        for entry in entries {
            if damage.alters_next_put
                && let Payload::Command { data, .. } = &mut entry.payload
                && let Ok(Command::Put(mut put)) = Command::decode(data)
            {
                trace::log(self.now, || format!("{id} is damaged: it misreads {}", entry.id));
                put.value = format!("misread by {id}").as_str().into();
                *data = Command::Put(put).encode();

                damage.alters_next_put = false;
                damage.injections += 1;
                self.stats.altered_entries += 1;
            }
        }
    }

    pub(super) fn damage_wal(&mut self, id: NodeId) -> bool {
        if self.rng.one_in(5) && self.may_delete_wal(id) {
            trace::log(self.now, || format!("{id} is damaged: no WAL"));
            self.crash_node(id);
            let storage = &mut self.node_mut(id).storage;
            storage.wal_disk = SimDisk::new();
            storage.damage.earlier_rows = None;
        } else {
            let disk = &self.nodes[&id].storage.wal_disk;
            let kind = DamageKind::random(&mut self.rng);
            let attempts = 0..self.rng.pick(&[1, 3, 10]);
            let blocks: Vec<_> =
                attempts.filter_map(|_| disk.inject_damage(kind, &mut self.rng)).collect();
            if blocks.is_empty() {
                return false;
            }
            trace::log(self.now, || format!("{id} is damaged: {kind:?} at {blocks:?}"));
        }

        let damage = &mut self.node_mut(id).storage.damage;
        damage.is_wal_suspect = true;
        damage.was_wal_damaged = true;
        true
    }

    /// Without a WAL, only the database shows that the node has run before, and who the voters are.
    fn may_delete_wal(&self, id: NodeId) -> bool {
        let node = &self.nodes[&id];
        let Some(process) = &node.process else { return false };
        !node.storage.damage.is_store_suspect
            && process.has_readable_store()
            && process.store().flushed() > self.faults.membership_entry
            && *process.raft().membership() == self.faults.committed_membership
    }
}
