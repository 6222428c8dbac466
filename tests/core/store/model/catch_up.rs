//! One seed: a board that is far behind gets the store's content from two senders in turns, while
//! these apply, flush and remove, and all of them crash now and then. At the end it must have the
//! same content as the senders. Then it becomes a sender itself, for one of those two.

use solder_base::types::*;
use solder_core::store::*;

use super::machine::{Machine, Subject, hash};

/// One of the three boards.
type Who = usize;

const LIMITS: SliceLimits = SliceLimits { rows: 1000, bytes: 1 << 20 };

struct Transfer {
    sender: Who,
    id: TransferId,
    cursor: KeyRev,
}

struct Scene {
    machine: Machine,
    boards: [Subject; 3],
    receiver: Who,
    /// The leader, and a follower that applies at its own speed.
    senders: [Who; 2],
    transfer: Option<Transfer>,
    transfers: u64,
    /// After this many steps there are no more faults, so that the run ends.
    calm_after: u64,
    steps: u64,
}

pub(crate) fn run(seed: u64, bugs: Bugs) -> u64 {
    let mut machine = Machine::new(seed);
    let on_lmdb = seed.is_multiple_of(16);
    let chance = &mut machine.chance;
    let boards = [false, false, on_lmdb].map(|on_lmdb| Subject::new(chance, on_lmdb, bugs));
    let mut scene = Scene {
        machine,
        boards,
        receiver: 2,
        senders: [0, 1],
        transfer: None,
        transfers: 0,
        calm_after: 0,
        steps: 0,
    };
    let together = scene.machine.chance.rng.u64(..60);
    for _ in 0..together {
        scene.machine.apply(&mut scene.boards);
        scene.flush_some();
    }
    scene.catch_up();
    scene.receiver = 1;
    scene.senders = [0, 2];
    scene.catch_up();
    scene.check_end();
    scene.steps
}

impl Scene {
    fn catch_up(&mut self) {
        let away = 1 + self.machine.chance.rng.u64(..120);
        for _ in 0..away {
            self.apply_one();
            self.flush_some();
        }
        self.apply_in_part(self.receiver);
        if self.boards[self.receiver].store.applied()
            == self.boards[self.senders[0]].store.applied()
        {
            // Transfers are only for boards that are behind.
            self.apply_one();
        }
        self.flush_some();
        self.calm_after = self.steps + self.machine.chance.rng.u64(..150);
        let limit = self.steps + 20_000;
        while !self.step() {
            assert!(self.steps < limit, "the transfer does not end");
        }
        self.check_equal();
    }

    /// Applies the next entry on the first sender. The others have it in their log, for later.
    fn apply_one(&mut self) {
        let leader = self.senders[0];
        let crashes = self.boards[leader].crashes;
        self.machine.apply(&mut self.boards[leader..=leader]);
        if self.boards[leader].crashes > crashes {
            self.forget_transfer(leader);
        }
    }

    /// Applies some of the entries that a board lacks, and perhaps only a part of the last one.
    fn apply_in_part(&mut self, board: Who) {
        let Subject { store, .. } = &mut self.boards[board];
        let (applied, entries) = (store.applied().index.0 as usize, self.machine.log.entries.len());
        self.machine
            .log
            .replay_up_to(store, (applied + self.machine.chance.rng.usize(..4)).min(entries));
        for _ in 0..self.machine.chance.rng.usize(..4) {
            let next = self.machine.log.entries.get(store.applied().index.0 as usize);
            if let Some(entry) = next
                && let ApplyStatus::Paused = store.apply(entry).expect("an entry")
            {
                assert!(store.partly_applied().is_some_and(|(half_done, _)| half_done == entry.id));
            }
        }
    }

    fn flush_some(&mut self) {
        for board in 0..self.boards.len() {
            let chance = &mut self.machine.chance;
            if chance.one_in(3) && self.boards[board].flush(chance) {
                self.crash(board);
            }
        }
    }

    fn crash(&mut self, board: usize) {
        let applied = self.boards[board].store.applied().index.0 as usize;
        self.boards[board].crash();
        let store = &mut self.boards[board].store;
        if store.receive_mark().is_none() {
            self.machine.log.replay_up_to(store, applied);
        }
        self.forget_transfer(board);
    }

    /// Neither side remembers the transfer.
    fn forget_transfer(&mut self, board: Who) {
        if let Some(transfer) =
            self.transfer.take_if(|transfer| transfer.sender == board || board == self.receiver)
        {
            self.boards[transfer.sender].store.unpin_transfer(transfer.id);
        }
    }

    /// Returns true once the receiver is complete.
    fn step(&mut self) -> bool {
        self.steps += 1;
        if self.steps < self.calm_after {
            self.disturb();
        }
        let Some(Transfer { sender, id, cursor }) = self.transfer else {
            self.begin();
            return false;
        };
        let bytes_max = self.machine.chance.rng.u64(..2000);
        let slice = self.boards[sender].store.transfer_slice(cursor, bytes_max).expect("readable");
        let tail = slice.done.then(|| self.boards[sender].store.transfer_tail().expect("readable"));
        if self.steps < self.calm_after && self.machine.chance.one_in(6) {
            // The slice is on its way meanwhile.
            self.flush_some();
        }
        let receiver = &mut self.boards[self.receiver].store;
        if receiver.receive_mark().is_none() || self.transfer.is_none() {
            return false;
        }
        if self.machine.chance.one_in(10) {
            // The slice is lost. The receiver must accept neither the next one nor a tail in its
            // place.
            let lost = !slice.records.is_empty();
            let next =
                self.boards[sender].store.transfer_slice(slice.next, bytes_max).expect("readable");
            let receiver = &mut self.boards[self.receiver].store;
            assert!(!lost || receiver.receive_slice(&next).expect("room") < slice.next);
            if let Some(tail) = tail.filter(|_| lost) {
                let end = receiver.receive_finish(&tail).expect("room");
                assert!(
                    matches!(end, ReceiveResult::SliceMissing | ReceiveResult::SenderBehind),
                    "{end:?}"
                );
            }
            return false;
        }
        let cursor = receiver.receive_slice(&slice).expect("room");
        if self.machine.chance.one_in(10) {
            assert_eq!(receiver.receive_slice(&slice).expect("room"), cursor, "again");
        }
        self.boards[sender].store.move_transfer(id, cursor);
        self.transfer = Some(Transfer { sender, id, cursor });
        tail.is_some_and(|tail| self.finish(sender, &tail))
    }

    fn begin(&mut self) {
        let sender = self.senders[self.machine.chance.rng.usize(..2)];
        self.transfers += 1;
        let id = TransferId(self.transfers);
        let Some(base) = self.boards[sender].store.pin_transfer(id) else { return };
        let cursor = self.boards[self.receiver].store.receive_begin(base).expect("room");
        self.boards[sender].store.move_transfer(id, cursor);
        self.transfer = Some(Transfer { sender, id, cursor });
    }

    fn disturb(&mut self) {
        for _ in 0..self.machine.chance.rng.usize(..4) {
            self.apply_one();
        }
        let entries = self.machine.log.entries.len();
        let upto = entries - self.machine.chance.rng.usize(..20).min(entries);
        let follower = self.senders[1];
        self.machine.log.replay_up_to(&mut self.boards[follower].store, upto);
        self.apply_in_part(follower);
        self.flush_some();
        match self.machine.chance.rng.u8(..30) {
            0 => self.crash(self.senders[0]),
            1 => self.crash(self.senders[1]),
            2 | 3 => self.crash(self.receiver),
            4 => {
                if let Some(Transfer { sender, id, .. }) = self.transfer.take() {
                    self.boards[sender].store.unpin_transfer(id);
                }
            }
            _ => {}
        }
    }

    fn finish(&mut self, sender: Who, tail: &TransferTail) -> bool {
        if self.boards[self.receiver].store.receive_finish(tail).expect("room")
            == ReceiveResult::SenderBehind
        {
            // The sender will have applied more when it is asked again.
            self.machine.log.replay(&mut self.boards[sender].store);
            return false;
        }
        let store = &self.boards[self.receiver].store;
        assert_eq!(store.applied(), tail.at);
        assert_eq!(store.state_hash(), self.machine.log.hashes[tail.at.index.0 as usize - 1]);
        assert_eq!(store.receive_mark(), None);
        assert_eq!(store.transfer_tail().expect("readable"), *tail);
        self.check_same(sender);
        let Transfer { sender, id, .. } = self.transfer.take().expect("it has just ended");
        self.boards[sender].store.unpin_transfer(id);
        true
    }

    /// Checks that sender and receiver are at the same entry, and give the same answers.
    fn check_same(&self, sender: Who) {
        let [sender, receiver] = [sender, self.receiver].map(|board| &self.boards[board].store);
        assert_eq!(sender.applied(), receiver.applied());
        let history = |store: &Store| {
            let from = KeyRev::new(store.compacted().0.max(0), 0);
            let slice = store.history(from, &KeyRange::all(), LIMITS).expect("not compacted");
            assert!(slice.done);
            slice.events
        };
        assert_eq!(history(receiver), history(sender));
        assert_eq!(hash(receiver, Revision(0), LIMITS), hash(sender, Revision(0), LIMITS));
        if sender.partly_applied().is_some() {
            // The keys of a lease disappear one by one, so they may differ here.
            return;
        }
        for (id, _) in sender.leases().expect("readable") {
            let keys = |store: &Store| store.lease_keys(id, None, 1000).expect("readable");
            assert_eq!(keys(receiver), keys(sender), "lease {id}");
        }
    }

    fn check_end(&mut self) {
        for _ in 0..5 {
            self.machine.apply(&mut self.boards);
        }
        self.check_equal();
        self.clear_alarms();
        self.compact_all();
        self.check_equal();
        let counts = self.boards.each_ref().map(count);
        assert!(
            counts.iter().all(|count| *count == counts[0]),
            "records that are never removed: {counts:?}"
        );
    }

    fn check_equal(&mut self) {
        for board in &mut self.boards {
            self.machine.log.replay(&mut board.store);
        }
        let oldest = self.machine.model.compacted.0.max(1);
        for revision in oldest..=self.machine.model.revision.0 {
            let revision = Revision(revision);
            let expected = hash(&self.boards[0].store, revision, LIMITS);
            assert_eq!(
                hash(&self.boards[self.receiver].store, revision, LIMITS),
                expected,
                "at {revision}"
            );
        }
        for _ in 0..40 {
            self.machine.check_all(&self.boards[self.receiver].store);
        }
    }

    fn clear_alarms(&mut self) {
        for kind in [AlarmKind::Corrupt, AlarmKind::NoSpace] {
            let alarm = AlarmRequest { action: AlarmAction::Deactivate, member: NodeId(1), kind };
            self.machine.apply_command(Command::Alarm(alarm), &mut self.boards);
        }
    }

    /// Compacts twice, because a tombstone at the compacted revision is removed only by the next
    /// compaction. Then waits for removal.
    fn compact_all(&mut self) {
        for key in ["x", "y"] {
            let put = PutRequest { key: key.into(), ..PutRequest::default() };
            self.machine.apply_command(Command::Put(put), &mut self.boards);
            let revision = self.machine.model.revision;
            self.machine.apply_command(Command::Compact { revision }, &mut self.boards);
            for board in &mut self.boards {
                while let Some(job) = board.store.start_flush(Index(u64::MAX)) {
                    let result = job.run(&*board.backend);
                    board.store.finish_flush(result).expect("room");
                }
            }
        }
    }
}

fn count(board: &Subject) -> [usize; 3] {
    let snapshot = board.backend.read().expect("readable");
    [Table::Keys, Table::Revs, Table::LeaseKeys]
        .map(|table| snapshot.scan(table, &[]).expect("readable").count())
}
