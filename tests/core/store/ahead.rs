//! Tests flushes that are interrupted between two transactions: nothing of them is left, or
//! visible, when the store is opened again.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use solder_base::types::*;
use solder_core::store::*;

const KEYS: u32 = 300;

struct Board {
    backend: Arc<dyn Backend>,
    store: Store,
}

type Content = Vec<(Table, Vec<u8>, Vec<u8>)>;

impl Board {
    fn on(backend: Arc<dyn Backend>) -> Board {
        // One page: each transaction of a flush takes some dozen changes.
        let options = Options { flush_pages_max: 1, ..Options::default() };
        let mut store = Store::open(backend.clone(), options).expect("a good database");
        if !store.is_initialised() {
            store
                .init(ClusterId(1), Membership::from_voters([NodeId(1)]))
                .expect("a fresh database");
        }
        Board { backend, store }
    }

    fn apply(&mut self, command: &Command) {
        let id = EntryId { term: Term(1), index: self.store.applied().index.next() };
        let data = command.encode();
        let payload = Payload::Command { id: ProposalId::default(), data };
        let outcome = self.store.apply_fully(&Entry { id, payload }).expect("a command");
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }

    fn put_all(&mut self, value: &str) {
        for number in 0..KEYS {
            let key = format!("key-{number:03}").into_bytes().into();
            self.apply(&Command::Put(PutRequest {
                key,
                value: value.into(),
                ..PutRequest::default()
            }));
        }
    }

    /// Flushes everything, unless the power fails after this many transactions. Returns the number
    /// of transactions but the last.
    fn flush(&mut self, power_fails_after: Option<u32>) -> u32 {
        let mut done = 0;
        while let Some(job) = self.store.start_flush(Index(u64::MAX)) {
            let mut between = || {
                done += 1;
                if power_fails_after == Some(done) {
                    resume_unwind(Box::new("no power"));
                }
            };
            let run = AssertUnwindSafe(|| job.run_with_pauses(&*self.backend, &mut between));
            let Ok(result) = catch_unwind(run) else { break };
            self.store.finish_flush(result).expect("room");
        }
        done
    }

    fn content(&self) -> Content {
        let snapshot = self.backend.read().expect("a good database");
        let rows = Table::ALL.into_iter().flat_map(|table| {
            let rows = snapshot.scan(table, &[]).expect("a good database");
            rows.map(move |row| row.map(|(key, value)| (table, key.to_vec(), value.to_vec())))
        });
        rows.collect::<Result<_, _>>().expect("a good database")
    }
}

/// After each of these interruptions the log goes on with other entries, as one does that has lost
/// some.
#[test]
fn an_interrupted_flush_leaves_nothing() {
    let twin = SimBackend::new();
    let mut whole = Board::on(Arc::new(twin.copy()));
    whole.put_all("old");
    let transactions = whole.flush(None);
    assert!(transactions > 5, "{transactions}");
    whole.put_all("new");
    whole.flush(None);
    let expected = whole.content();
    for power_fails_after in 1..=transactions {
        let twin = twin.copy();
        let mut board = Board::on(Arc::new(twin.clone()));
        let before = board.content();
        board.put_all("lost");
        board.apply(&Command::Put(PutRequest { key: "also".into(), ..PutRequest::default() }));
        assert_eq!(board.flush(Some(power_fails_after)), power_fails_after);
        assert_ne!(board.content(), before);

        let mut board = Board::on(Arc::new(twin));
        assert_eq!(board.content(), before, "after {power_fails_after} transactions");
        board.put_all("old");
        board.flush(None);
        board.put_all("new");
        board.flush(None);
        assert_eq!(board.content(), expected);
    }
}

/// A flush finds the disk full after its first transaction. Returns what the database had before.
fn half_flushed() -> (Board, Content) {
    let twin = SimBackend::new();
    let mut board = Board::on(Arc::new(twin.clone()));
    let before = board.content();
    board.put_all("new");
    let job = board.store.start_flush(Index(u64::MAX)).expect("changes are pending");
    let result = job.run_with_pauses(&twin, &mut || twin.set_fault(Some(Fault::Full)));
    twin.set_fault(None);
    assert!(matches!(board.store.finish_flush(result), Err(StoreError::Full { .. })));
    assert_ne!(board.content(), before);
    (board, before)
}

/// What clients and other boards can read: ranges in both directions, the history, and what a
/// transfer sends.
fn readable(store: &Store) -> String {
    let limits = SliceLimits { rows: 100_000, bytes: 1 << 30 };
    let mut text = format!("{} {:08x}\n", store.revision(), store.state_hash());
    for sort_order in [SortOrder::None, SortOrder::Descend] {
        let request =
            RangeRequest { range: KeyRange::all(), sort_order, ..RangeRequest::default() };
        let mut cursor = RangeCursor::new(store.range_at(&request).expect("a revision"));
        let slice = store.range(&mut cursor, limits).expect("a slice");
        assert!(slice.end.is_some(), "the limits are generous");
        slice.rows.iter().for_each(|row| text += &format!("{:?}\n", RevRecord::from(row)));
    }
    let history = store.history(KeyRev { main: Revision(1), sub: 0 }, &KeyRange::all(), limits);
    let mut hash = store.hash_at(store.revision()).expect("a revision");
    let hash = store.hash(&mut hash, limits).expect("a slice").expect("the limits are generous");
    let slice = store.transfer_slice(KeyRev::default(), 1 << 30).expect("a good database");
    text + &format!(
        "{:?}\n{:08x}\n{slice:?}\n{:?}",
        history.expect("a slice").events,
        hash.hash,
        store.transfer_tail()
    )
}

/// The card is full when the board starts again, and the log goes on with other entries.
#[test]
fn a_full_disk_hides_what_an_interrupted_flush_has_left() {
    let twin = SimBackend::new();
    let mut board = Board::on(Arc::new(twin.clone()));
    board.put_all("first");
    board.flush(None);
    let flush_lost = |twin: &SimBackend, power_fails_after| {
        let mut board = Board::on(Arc::new(twin.clone()));
        board.put_all("lost");
        board.apply(&Command::Put(PutRequest { key: "also lost".into(), ..PutRequest::default() }));
        board.flush(power_fails_after)
    };
    let transactions = flush_lost(&twin.copy(), None);
    assert!(transactions > 5, "{transactions}");
    for power_fails_after in 1..=transactions {
        let (whole, twin) = (twin.copy(), twin.copy());
        assert_eq!(flush_lost(&twin, Some(power_fails_after)), power_fails_after);
        start_on_full_disk(&twin, Board::on(Arc::new(whole)));
    }
}

/// The store must always show the same as `expected`, whose database has no rows ahead of its
/// state.
fn start_on_full_disk(twin: &SimBackend, mut expected: Board) {
    twin.set_fault(Some(Fault::Full));
    let mut board = Board::on(Arc::new(twin.clone()));
    assert_ne!(board.content(), expected.content());
    assert_eq!(readable(&board.store), readable(&expected.store));
    for board in [&mut board, &mut expected] {
        // The new revisions go beyond all that were lost.
        for _ in 0..=KEYS {
            board.apply(&Command::Put(PutRequest {
                key: "key-007".into(),
                ..PutRequest::default()
            }));
        }
        let request =
            DeleteRangeRequest { range: KeyRange::prefix(b"key-1"), ..Default::default() };
        board.apply(&Command::DeleteRange(request));
    }
    assert_eq!(readable(&board.store), readable(&expected.store));
    let job = board.store.start_flush(Index(u64::MAX)).expect("changes are pending");
    let result = job.run(twin);
    assert!(matches!(board.store.finish_flush(result), Err(StoreError::Full { .. })));
    assert_eq!(readable(&board.store), readable(&expected.store));

    twin.set_fault(None);
    board.flush(None);
    expected.flush(None);
    assert_eq!(readable(&board.store), readable(&expected.store));
    assert_eq!(board.content(), expected.content());
}

#[test]
fn a_flush_goes_on_once_there_is_room() {
    let mut board = half_flushed().0;
    board.flush(None);
    let mut expected = Board::on(Arc::new(SimBackend::new()));
    expected.put_all("new");
    expected.flush(None);
    assert_eq!(board.content(), expected.content());
}

#[test]
fn another_board_sends_its_content_after_half_a_flush() {
    let (mut board, before) = half_flushed();
    board.store.receive_begin(TransferBase::default()).expect("room");
    let content = board.content().into_iter().filter(|(table, ..)| *table != Table::Meta);
    assert!(content.eq(before.into_iter().filter(|(table, ..)| *table != Table::Meta)));
}
