//! Simulates a store that has fallen behind, and catches up by a transfer from another store.
//!
//! In a *transfer*, a sender sends its records in *slices*, and then a *tail* with the rest of its
//! state. The receiver's *cursor* marks its progress. All the while, the senders keep applying,
//! compacting and flushing. Slices are lost or duplicated, any store may crash, and an aborted
//! transfer resumes from either sender. The receiver must still end up with the senders' content.
//!
//! Each seed has two catch-ups. The first receiver is a sender in the second, which checks that a
//! transferred store can be transferred again.
//!
//! The `Driver` creates random entries, keeps them in a log for replays, and applies them to a
//! reference model. A `FaultyStore` is a real store whose flushes (writes of its in-memory changes
//! to the database) may end in a power loss. A large entry is applied in parts, and the store may
//! *pause* between them. `receive_mark` is set while a store is in the middle of receiving a
//! transfer. `SenderBehind` means that the sender has less than the receiver already has.

use solder_base::types::{AlarmKind, Bugs, Index, KeyRange, KeyRev, NodeId, Revision};
use solder_mvcc::store::{
    ApplyStatus, ReceiveResult, RevRecord, Store, Table, TransferId, TransferSlice, TransferTail,
};

use super::driver::Driver;
use super::faulty_store::{BackendKind, FaultyStore, Power};
use super::hot_keys;
use crate::mvcc::store::commands::{clear_alarm, compact, put};
use crate::mvcc::store::fixture::{LATEST, LIMITS, hash_at};

/// A catch-up that needs this many steps is stuck.
const STEPS_MAX: u64 = 20_000;

/// Runs one seed. Panics if a check fails.
pub(super) fn run(seed: u64, bugs: Bugs) {
    let mut sim = CatchUpSim::new(seed, bugs);

    // All stores share a first part of the history.
    for _ in 0..sim.driver.generator.rng.u64(..60) {
        sim.driver.apply_random_entry(&mut sim.nodes);
        sim.flush_random_nodes();
    }

    // The receiver has cached keys whose changes it will get only through the transfer.
    hot_keys::check(sim.store(sim.receiver), &sim.driver.model);
    sim.fall_behind();
    sim.catch_up();

    std::mem::swap(&mut sim.receiver, &mut sim.follower);
    sim.fall_behind();
    sim.catch_up();

    // After the transfers, all stores must apply new entries and collect garbage in the same way.
    for _ in 0..5 {
        sim.driver.apply_random_entry(&mut sim.nodes);
    }
    sim.check_receiver_is_up_to_date();
    sim.compact_everything();
    sim.check_receiver_is_up_to_date();
    sim.check_no_rows_leaked();
}

/// An index into `CatchUpSim::nodes`.
type NodeIndex = usize;

/// The sender that applies each entry immediately.
const LEADER: NodeIndex = 0;

#[derive(Clone, Copy)]
struct Transfer {
    sender: NodeIndex,
    id: TransferId,
    /// The position up to which the receiver has the records. The next slice starts after it.
    cursor: KeyRev,
}

struct CatchUpSim {
    driver: Driver,
    nodes: [FaultyStore; 3],
    /// The other sender, which lags a few entries behind the leader.
    follower: NodeIndex,
    /// The store that falls behind and catches up.
    receiver: NodeIndex,
    /// The transfer in progress. A crash of either side resets it to `None`.
    transfer: Option<Transfer>,
    last_transfer_id: u64,
}

impl CatchUpSim {
    fn new(seed: u64, bugs: Bugs) -> CatchUpSim {
        let mut driver = Driver::new(seed);
        let backends = [BackendKind::Sim, BackendKind::Sim, BackendKind::for_seed(seed)];
        let nodes = backends.map(|kind| FaultyStore::new(&mut driver.generator, kind, bugs));
        CatchUpSim { driver, nodes, follower: 1, receiver: 2, transfer: None, last_transfer_id: 0 }
    }

    fn store(&self, node: NodeIndex) -> &Store {
        self.nodes[node].store()
    }

    fn store_mut(&mut self, node: NodeIndex) -> &mut Store {
        self.nodes[node].store_mut()
    }

    /// Lets the leader get ahead of the receiver by at least one entry.
    fn fall_behind(&mut self) {
        for _ in 0..=self.driver.generator.rng.u64(..120) {
            self.apply_on_leader();
            self.flush_random_nodes();
        }

        self.apply_a_few_entries(self.receiver);
        if self.store(self.receiver).applied() == self.store(LEADER).applied() {
            self.apply_on_leader();
        }
        self.flush_random_nodes();
    }

    /// Runs transfers until one completes. Crashes and new entries stop after a random number of
    /// steps, so that a transfer can finish.
    fn catch_up(&mut self) {
        let faulty_steps = self.driver.generator.rng.u64(..150);
        for step in 1..=STEPS_MAX {
            let has_faults = step < faulty_steps;
            if has_faults {
                self.advance_senders();
                self.inject_random_fault();
            }

            let Some(transfer) = self.transfer else {
                self.begin_transfer();
                continue;
            };
            // After `SenderBehind`, the same transfer continues with more slices. Any other result
            // must be a success, which `check_transfer_result` asserts.
            if let Some(tail) = self.send_slice(transfer, has_faults)
                && self.send_tail(transfer.sender, &tail) != ReceiveResult::SenderBehind
            {
                self.check_transfer_result(transfer.sender, &tail);
                self.end_transfer();
                self.check_receiver_is_up_to_date();
                return;
            }
        }
        panic!("the receiver has not caught up after {STEPS_MAX} steps");
    }
}

// The transfer protocol.
impl CatchUpSim {
    /// Starts or resumes a transfer from a random sender, unless that sender is busy.
    ///
    /// The sender's `base` says how far its garbage collection has got. The receiver keeps its
    /// records only if it cannot miss a tombstone (the record of a delete) for them. Otherwise it
    /// clears them, and returns a cursor at the start of history.
    fn begin_transfer(&mut self) {
        let sender = self.driver.generator.pick(&[LEADER, self.follower]);
        self.last_transfer_id += 1;
        let id = TransferId(self.last_transfer_id);

        let Some(base) = self.store_mut(sender).pin_transfer(id) else { return };
        let cursor = self.store_mut(self.receiver).receive_begin(base).unwrap();
        self.acknowledge(Transfer { sender, id, cursor });
    }

    /// Tells the sender the receiver's cursor, up to which it may now collect garbage. It must keep
    /// later tombstones, because they may delete puts that the receiver already has.
    fn acknowledge(&mut self, transfer: Transfer) {
        self.store_mut(transfer.sender).move_transfer(transfer.id, transfer.cursor);
        self.transfer = Some(transfer);
    }

    /// Sends the next slice. Returns the tail if this was the last slice and it arrived.
    fn send_slice(&mut self, transfer: Transfer, has_faults: bool) -> Option<TransferTail> {
        let bytes_max = self.driver.generator.rng.u64(..2000);
        let sender = self.store(transfer.sender);
        let slice = sender.transfer_slice(transfer.cursor, bytes_max).unwrap();
        let tail = slice.done.then(|| sender.transfer_tail().unwrap());

        // While the slice is in flight, a store may flush, and crash during the flush.
        if has_faults && self.driver.generator.one_in(6) {
            self.flush_random_nodes();
        }
        // Drop the slice if such a crash has ended the transfer.
        if self.transfer.is_none() || self.store(self.receiver).receive_mark().is_none() {
            return None;
        }

        let is_lost = self.driver.generator.one_in(10);
        if is_lost {
            // Offer the slice after the lost one. The cursor stays where it was, so the next step
            // sends the lost records again.
            let next = self.store(transfer.sender).transfer_slice(slice.next, bytes_max).unwrap();
            self.check_gap_is_detected(&slice, &next, tail.as_ref());
            return None;
        }

        let cursor = self.store_mut(self.receiver).receive_slice(&slice).unwrap();
        let is_duplicated = self.driver.generator.one_in(10);
        if is_duplicated {
            assert_eq!(self.store_mut(self.receiver).receive_slice(&slice).unwrap(), cursor);
        }
        self.acknowledge(Transfer { cursor, ..transfer });
        tail
    }

    /// Delivers the tail. If the sender turns out to be behind the receiver, the sender applies the
    /// rest of the log, so that a later attempt can succeed.
    fn send_tail(&mut self, sender: NodeIndex, tail: &TransferTail) -> ReceiveResult {
        let result = self.store_mut(self.receiver).receive_finish(tail).unwrap();
        if result == ReceiveResult::SenderBehind {
            self.driver.log.replay(self.nodes[sender].store_mut());
        }
        result
    }

    /// Forgets the current transfer, whether it has completed or not.
    fn end_transfer(&mut self) {
        if let Some(transfer) = self.transfer.take() {
            self.store_mut(transfer.sender).unpin_transfer(transfer.id);
        }
    }
}

// Concurrent activity and faults.
impl CatchUpSim {
    fn advance_senders(&mut self) {
        for _ in 0..self.driver.generator.rng.usize(..4) {
            self.apply_on_leader();
        }

        let lag = self.driver.generator.rng.usize(..20) as u64;
        let last = Index(self.driver.log.last_index().0.saturating_sub(lag));
        self.driver.log.replay_up_to(self.nodes[self.follower].store_mut(), last);
        self.apply_a_few_entries(self.follower);

        self.flush_random_nodes();
    }

    fn inject_random_fault(&mut self) {
        match self.driver.generator.rng.u8(..30) {
            0 => self.crash(LEADER),
            1 => self.crash(self.follower),
            2 | 3 => self.crash(self.receiver),
            4 => self.end_transfer(),
            _ => {}
        }
    }

    /// Appends a random entry to the log. Only the leader applies it, and may crash while it does.
    fn apply_on_leader(&mut self) {
        let crashes_before = self.nodes[LEADER].crashes;
        self.driver.apply_random_entry(&mut self.nodes[LEADER..=LEADER]);
        if self.nodes[LEADER].crashes > crashes_before {
            self.abort_transfer_of(LEADER);
        }
    }

    /// Applies a few of the entries that a store lacks. The last may be left partly applied.
    fn apply_a_few_entries(&mut self, node: NodeIndex) {
        let Driver { log, generator, .. } = &mut self.driver;
        let store = self.nodes[node].store_mut();

        let whole_entries = generator.rng.usize(..4) as u64;
        let last = Index(store.applied().index.0 + whole_entries).min(log.last_index());
        log.replay_up_to(store, last);

        for _ in 0..generator.rng.usize(..4) {
            let Some(entry) = log.next_entry_for(store) else { break };
            if let ApplyStatus::Paused = store.apply(entry).unwrap() {
                let (paused_entry, _) = store.partly_applied().unwrap();
                assert_eq!(paused_entry, entry.id);
            }
        }
    }

    fn flush_random_nodes(&mut self) {
        for node in 0..self.nodes.len() {
            let generator = &mut self.driver.generator;
            if generator.one_in(3) && self.nodes[node].flush(generator) == Power::Lost {
                self.crash(node);
            }
        }
    }

    /// Crashes a store. It then replays the entries that it lost, unless it is receiving a
    /// transfer. Such a store is incomplete and cannot apply entries, even after a restart.
    fn crash(&mut self, node: NodeIndex) {
        let applied = self.store(node).applied().index;
        self.nodes[node].crash();
        if self.store(node).receive_mark().is_none() {
            self.driver.log.replay_up_to(self.nodes[node].store_mut(), applied);
        }
        self.abort_transfer_of(node);
    }

    /// Ends the current transfer if the crashed node took part in it.
    fn abort_transfer_of(&mut self, crashed: NodeIndex) {
        let is_sender = self.transfer.is_some_and(|transfer| transfer.sender == crashed);
        if is_sender || crashed == self.receiver {
            self.end_transfer();
        }
    }

    /// Compacts the whole history on all stores, and lets them finish garbage collection.
    fn compact_everything(&mut self) {
        // An alarm would reject the commands below.
        for kind in [AlarmKind::Corrupt, AlarmKind::NoSpace] {
            self.driver.apply_command(&clear_alarm(NodeId(1), kind), &mut self.nodes);
        }

        // A compaction keeps the tombstones at its own revision, and only the next compaction
        // deletes them. Each put provides a new revision to compact at.
        for key in ["x", "y"] {
            self.driver.apply_command(&put(key, ""), &mut self.nodes);
            self.driver.apply_command(&compact(self.driver.model.revision), &mut self.nodes);
            for node in &mut self.nodes {
                node.fixture.flush();
            }
        }
    }
}

// Checks.
impl CatchUpSim {
    /// After records were lost, the receiver must accept neither the next slice nor the tail.
    fn check_gap_is_detected(
        &mut self,
        lost: &TransferSlice,
        next: &TransferSlice,
        tail: Option<&TransferTail>,
    ) {
        // An empty slice does not move the cursor, so its loss leaves no gap.
        if lost.records.is_empty() {
            return;
        }

        let receiver = self.store_mut(self.receiver);
        // The receiver ignores a slice after a gap, so its cursor stays before the end of the lost
        // one.
        assert!(receiver.receive_slice(next).unwrap() < lost.next);
        if let Some(tail) = tail {
            let result = receiver.receive_finish(tail).unwrap();
            let is_rejected =
                matches!(result, ReceiveResult::SliceMissing | ReceiveResult::SenderBehind);
            assert!(is_rejected, "{result:?}");
        }
    }

    /// Right after a transfer, the receiver must have exactly the sender's state.
    fn check_transfer_result(&self, sender: NodeIndex, tail: &TransferTail) {
        let sender = self.store(sender);
        let receiver = self.store(self.receiver);

        assert_eq!(receiver.receive_mark(), None);
        assert_eq!(receiver.applied(), tail.at);
        assert_eq!(receiver.applied(), sender.applied());
        assert_eq!(receiver.state_hash(), sender.state_hash());
        // The log has no hash for a store that has applied nothing.
        if tail.at.index.0 > 0 {
            assert_eq!(receiver.state_hash(), self.driver.log.state_hash_after(tail.at.index));
        }
        assert_eq!(receiver.transfer_tail().unwrap(), *tail);
        assert_eq!(full_history(receiver), full_history(sender));
        assert_eq!(hash_at(receiver, LATEST, LIMITS), hash_at(sender, LATEST, LIMITS));

        // A partly applied entry has already attached or detached some of the sender's keys.
        if sender.partly_applied().is_none() {
            for (id, _) in sender.leases().unwrap() {
                let expected = sender.lease_keys(id, None, 1000).unwrap();
                assert_eq!(receiver.lease_keys(id, None, 1000).unwrap(), expected, "lease {id}");
            }
        }
    }

    /// Lets all stores apply the whole log. Then compares the receiver's hash at every revision
    /// with the leader's, and its reads with the model.
    fn check_receiver_is_up_to_date(&mut self) {
        for node in &mut self.nodes {
            self.driver.log.replay(node.store_mut());
        }

        let receiver = self.nodes[self.receiver].store();
        let model = &self.driver.model;
        // `compacted` is -1 until the first compaction, and revision 0 would mean "latest".
        for revision in (model.compacted.0.max(1)..=model.revision.0).map(Revision) {
            let expected = hash_at(self.store(LEADER), revision, LIMITS);
            assert_eq!(hash_at(receiver, revision, LIMITS), expected, "at {revision}");
        }
        for _ in 0..40 {
            self.driver.check_random_read(receiver);
        }
    }

    /// A transfer must not leave rows behind that garbage collection never deletes.
    fn check_no_rows_leaked(&self) {
        for table in [Table::Keys, Table::Revs, Table::LeaseKeys] {
            let expected = self.nodes[LEADER].fixture.count_rows(table);
            for node in &self.nodes {
                assert_eq!(node.fixture.count_rows(table), expected, "rows in {table:?}");
            }
        }
    }
}

/// Returns all changes since the last compaction.
fn full_history(store: &Store) -> Vec<RevRecord> {
    // `compacted` is -1 until the first compaction.
    let start = KeyRev::new(store.compacted().0.max(0), 0);
    let slice = store.history(start, &KeyRange::all(), LIMITS).unwrap();
    assert!(slice.done);
    slice.events
}
