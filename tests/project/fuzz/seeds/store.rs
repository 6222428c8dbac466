//! Generates valid inputs (*seeds*) from which the fuzz targets `command_decode` and
//! `snapshot_stream` start their mutations: encoded store commands, and a snapshot of a store that
//! has applied them. IDs and other sample values are arbitrary.

use std::sync::Arc;

use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, ClusterId, Command, DeleteRangeRequest, Entry, EntryId,
    Index, KeyRange, LeaseId, Membership, NodeId, Payload, ProposalId, PutRequest, Revision, Term,
    TxnOp, TxnRequest,
};
use solder_mvcc::store::{Lmdb, LmdbOptions, Options, Store};
use solder_replica::snapshot::{SnapshotCursor, SnapshotScope, next_chunk};
use tempfile::TempDir;
use test_support::store::StoreExt as _;

use super::Seed;

const LEASE: LeaseId = LeaseId(7);
const SNAPSHOT_CHUNK_BYTES: usize = 4096;

/// As the first byte of an input, this makes `snapshot_stream` repair the checksums.
const REPAIR_CHECKSUMS: u8 = 1;

pub(super) fn seeds() -> Vec<Seed> {
    let mut seeds = Vec::new();
    for (name, command) in commands() {
        seeds.push(Seed::new("command_decode", name, &command.encode()));
    }

    let input = [vec![REPAIR_CHECKSUMS], snapshot()].concat();
    seeds.push(Seed::new("snapshot_stream", "small", &input));
    seeds
}

pub(super) fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

/// Returns commands with their seed names, in an order in which a store can apply them.
fn commands() -> Vec<(&'static str, Command)> {
    let leased_put = |key, value| PutRequest { lease: LEASE, ..put(key, value) };
    let nested = TxnRequest { success: vec![TxnOp::Put(put("c", "3"))], ..TxnRequest::default() };
    let txn = TxnRequest {
        success: vec![TxnOp::Put(leased_put("a", "2")), TxnOp::Txn(Box::new(nested))],
        ..TxnRequest::default()
    };
    let delete = DeleteRangeRequest { range: KeyRange::single(b"b"), prev_kv: true };
    let alarm =
        AlarmRequest { action: AlarmAction::Activate, member: NodeId(1), kind: AlarmKind::NoSpace };

    vec![
        ("lease_grant", Command::LeaseGrant { id: LEASE, ttl_s: 60 }),
        ("put", Command::Put(put("a", "1"))),
        ("put_with_lease", Command::Put(leased_put("b", "1"))),
        ("txn", Command::Txn(txn)),
        ("delete", Command::DeleteRange(delete)),
        ("compact", Command::Compact { revision: Revision(3) }),
        ("alarm", Command::Alarm(alarm)),
    ]
}

/// Returns the commands as consecutive log entries.
pub(super) fn log_entries(first: EntryId) -> Vec<Entry> {
    let proposal = ProposalId { origin: NodeId(1), number: 1 };
    let mut entries = Vec::new();
    for (index, (_, command)) in (first.index.0..).zip(commands()) {
        let payload = Payload::Command { id: proposal, data: command.encode() };
        entries.push(Entry { id: EntryId { term: first.term, index: Index(index) }, payload });
    }
    entries
}

fn snapshot() -> Vec<u8> {
    let dir = TempDir::new().unwrap();
    // The store is tiny, so it needs no preallocated disk space (headroom).
    let options = LmdbOptions { map_bytes: 1 << 20, headroom_bytes: 0, ..LmdbOptions::default() };
    let lmdb = Arc::new(Lmdb::open(dir.path(), &options).unwrap());
    let mut store = Store::open(lmdb, Options::default()).unwrap();
    store.init(ClusterId(5), Membership::from_voters([NodeId(1)])).unwrap();

    for entry in log_entries(EntryId { term: Term(1), index: Index(1) }) {
        store.apply_fully(&entry).unwrap();
    }
    // `commands` returns seven commands, and each is one entry.
    assert_eq!(store.applied().index, Index(7));

    let mut cursor = SnapshotCursor::begin(&store, SnapshotScope::Full).unwrap();
    let mut bytes = Vec::new();
    while let Some(chunk) = next_chunk(&store, &mut cursor, SNAPSHOT_CHUNK_BYTES).unwrap() {
        bytes.extend(chunk);
    }
    bytes
}
