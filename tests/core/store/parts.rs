//! Tests commands that change more than the limit of pending bytes allows. They are applied in
//! parts, and the power may fail between any two parts. The result must be the same as on a board
//! that has enough memory.

use std::sync::Arc;

use solder_base::types::*;
use solder_core::store::*;

const KEYS: usize = 3000;

const LEASE: LeaseId = LeaseId(7);

const ROOMY: u64 = 1 << 30;

/// A command of these tests takes about ten parts with this limit.
const TIGHT: u64 = 64 << 10;

/// The most by which a part may exceed the limit: the bytes that it adds at least before it pauses,
/// plus the size of one change.
const OVERSHOOT: u64 = TIGHT / 64 + 1000;

struct Board {
    twin: SimBackend,
    options: Options,
    store: Store,
    pauses: u32,
    /// The power fails at each pause, sometimes after a flush and sometimes before one.
    crashes: bool,
}

impl Board {
    fn new(pending_bytes_max: u64, crashes: bool) -> Board {
        let (twin, options) =
            (SimBackend::new(), Options { pending_bytes_max, ..Options::default() });
        let mut store = Store::open(Arc::new(twin.clone()), options).expect("a fresh database");
        store.init(ClusterId(1), Membership::from_voters([NodeId(1)])).expect("a fresh database");
        Board { twin, options, store, pauses: 0, crashes }
    }

    fn flush(&mut self) {
        while let Some(job) = self.store.start_flush(Index(u64::MAX)) {
            self.store.finish_flush(job.run(&self.twin)).expect("room");
        }
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        let id = EntryId { term: Term(1), index: self.store.applied().index.next() };
        let entry = Entry {
            id,
            payload: Payload::Command { id: ProposalId::default(), data: command.encode() },
        };
        let before = (self.store.revision(), self.store.applied(), self.count());
        loop {
            if let ApplyStatus::Done(outcome) = self.store.apply(&entry).expect("a command") {
                return outcome;
            }
            self.pauses += 1;
            let pending = self.store.pending_bytes();
            assert!(
                pending <= self.options.pending_bytes_max + OVERSHOOT,
                "{pending} bytes are pending"
            );
            if self.store.pending_full() || self.pauses.is_multiple_of(3) {
                self.flush();
            }
            if self.crashes {
                self.store = Store::open(Arc::new(self.twin.clone()), self.options)
                    .expect("what was committed");
            }
            assert_eq!(
                (self.store.revision(), self.store.applied(), self.count()),
                before,
                "an unfinished command is visible"
            );
        }
    }

    fn range(&self, range: RangeAt) -> (usize, RangeTotals) {
        let (mut cursor, mut rows) = (RangeCursor::new(range), 0);
        loop {
            let slice = self
                .store
                .range(&mut cursor, SliceLimits { rows: 1000, bytes: 1 << 20 })
                .expect("readable");
            rows += slice.rows.len();
            if let Some(end) = slice.end {
                return (rows, end);
            }
        }
    }

    fn count(&self) -> u64 {
        let request =
            RangeRequest { range: KeyRange::all(), count_only: true, ..RangeRequest::default() };
        self.range(self.store.range_at(&request).expect("the newest")).1.count
    }
}

fn key(number: usize) -> Bytes {
    format!("key-{number:06}").into_bytes().into()
}

fn put(number: usize, lease: LeaseId) -> PutRequest {
    PutRequest { key: key(number), value: b"value".into(), lease, ..PutRequest::default() }
}

fn delete(from: usize, to: usize) -> TxnOp {
    TxnOp::DeleteRange(DeleteRangeRequest {
        range: KeyRange::new(key(from), key(to)),
        prev_kv: true,
    })
}

/// Applies the command on three boards: one with enough memory, one with little, and one with
/// little that crashes at each pause.
fn check(command: &Command) -> Outcome {
    let boards = [(ROOMY, false), (TIGHT, false), (TIGHT, true)];
    let mut boards =
        boards.map(|(pending_bytes_max, crashes)| Board::new(pending_bytes_max, crashes));
    let mut outcomes = Vec::new();
    for board in &mut boards {
        board.apply(&Command::LeaseGrant { id: LEASE, ttl_s: 60 });
        for number in 0..KEYS {
            board.apply(&Command::Put(put(number, LEASE)));
            if board.store.pending_full() {
                board.flush();
            }
        }
        // The store counts keys by stretches, not one by one.
        assert_eq!((board.count(), board.pauses), (KEYS as u64, 0));
        outcomes.push(board.apply(command));
    }
    let hashes = boards.each_ref().map(|board| (board.store.state_hash(), board.count()));
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    assert!(outcomes.iter().all(|outcome| *outcome == outcomes[0]), "{outcomes:?}");
    let pauses = boards.each_ref().map(|board| board.pauses);
    assert!(pauses[1] >= 10 && pauses[2] >= 10, "{pauses:?}");
    for board in &boards {
        let history = board.store.history(
            KeyRev { main: board.store.revision(), sub: 0 },
            &KeyRange::all(),
            SliceLimits { rows: u32::MAX, bytes: u64::MAX },
        );
        let events = history.expect("not compacted").events;
        let in_order = events.iter().zip(0..).all(|(event, sub)| event.rev.sub == sub);
        assert!(in_order && events.len() >= KEYS, "each change once, in order");
        assert!(board.store.lease_keys(LEASE, None, 1).expect("readable").is_empty());
    }
    outcomes.swap_remove(0)
}

#[test]
fn a_delete_in_parts_has_the_same_result() {
    let all = DeleteRangeRequest { range: KeyRange::all(), prev_kv: true };
    match check(&Command::DeleteRange(all)) {
        Outcome::Delete(delete) => {
            assert_eq!((delete.deleted, delete.revision.0), (KEYS as u64, KEYS as i64 + 2));
        }
        outcome => panic!("{outcome:?}"),
    }
}

#[test]
fn the_end_of_a_lease_in_parts_has_the_same_result() {
    let outcome = check(&Command::LeaseRevoke { id: LEASE, only_in: None });
    assert_eq!(outcome, Outcome::LeaseRevoked { revision: Revision(KEYS as i64 + 2) });
}

#[test]
fn a_transaction_in_parts_has_the_same_result() {
    let compare = |number, version| Compare {
        range: KeyRange::single(key(number)),
        result: CompareResult::Equal,
        value: CompareValue::Version(version),
    };
    let nested = TxnRequest {
        compare: vec![compare(0, 1)],
        // The comparison sees the keys as they were before the transaction, so it holds, although
        // the key is deleted by now.
        success: vec![
            delete(KEYS / 2, KEYS),
            TxnOp::Put(put(KEYS + 1, LeaseId::NONE)),
            delete(0, KEYS),
        ],
        failure: vec![TxnOp::Put(put(KEYS + 3, LeaseId::NONE))],
    };
    let puts = (0..50).map(|number| TxnOp::Put(put(KEYS + 10 + number, LeaseId::NONE)));
    let txn = TxnRequest {
        compare: vec![compare(1, 1), compare(KEYS, 0)],
        success: [delete(0, 700), TxnOp::Put(put(KEYS + 2, LeaseId::NONE)), delete(0, KEYS / 2)]
            .into_iter()
            .chain([TxnOp::Txn(Box::new(nested))])
            .chain(puts)
            .collect(),
        failure: Vec::new(),
    };
    let Outcome::Txn(txn) = check(&Command::Txn(txn)) else {
        panic!("a transaction leads to its outcome")
    };
    let deleted = |part: &OpOutcome| match part {
        OpOutcome::Delete(delete) => delete.deleted,
        part => panic!("{part:?}"),
    };
    assert_eq!([deleted(&txn.parts[0]), deleted(&txn.parts[2])], [700, 800]);
    match &txn.parts[3] {
        OpOutcome::Txn { succeeded: true, parts } => {
            assert_eq!([deleted(&parts[0]), deleted(&parts[2])], [1500, 0]);
        }
        part => panic!("{part:?}"),
    }
}

/// Only the size of a command limits the number of puts: here, thousands of them in nested
/// transactions.
#[test]
fn a_transaction_of_thousands_of_puts_is_applied_in_parts() {
    let mut board = Board::new(TIGHT, false);
    let branch = |from: usize| {
        let puts = (from..from + 60).map(|number| TxnOp::Put(put(number, LeaseId::NONE)));
        TxnOp::Txn(Box::new(TxnRequest { success: puts.collect(), ..TxnRequest::default() }))
    };
    let txn =
        TxnRequest { success: (0..60).map(|n| branch(n * 60)).collect(), ..TxnRequest::default() };
    let outcome = board.apply(&Command::Txn(txn));
    assert!(matches!(outcome, Outcome::Txn(TxnOutcome { succeeded: true, .. })), "{outcome:?}");
    assert_eq!(board.count(), 3600);
    assert!(board.pauses >= 10, "{} pauses", board.pauses);
}

#[test]
fn a_log_without_the_half_applied_entry_is_refused() {
    let mut board = Board::new(1, false);
    for number in 0..3 {
        board.apply(&Command::Put(put(number, LeaseId::NONE)));
    }
    let all = DeleteRangeRequest { range: KeyRange::all(), prev_kv: false };
    let data = Command::DeleteRange(all).encode();
    let entry = |term| {
        let payload = Payload::Command { id: ProposalId::default(), data: data.clone() };
        Entry { id: EntryId::new(term, 4), payload }
    };
    assert!(matches!(board.store.apply(&entry(1)), Ok(ApplyStatus::Paused)));
    let error = board.store.apply(&entry(2)).expect_err("another entry");
    assert!(
        error.to_string().contains("entry 4@1 is partly applied, but the WAL continues with 4@2"),
        "{error}"
    );
}
