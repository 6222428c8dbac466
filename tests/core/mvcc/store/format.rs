//! Tests that the store's bytes and hashes match those that version 0.1.0 produced.
//!
//! Members compare hashes and exchange records, so a fixed sequence of entries must give the same
//! result in every version, and with any word size, byte order or page size. The golden files in
//! `tests/data/0.1.0` hold a *dump* of that result, with three kinds of line:
//!
//! ```text
//! entry 4 revision 2 state HASH      the state hash after each entry
//! hash HASH of 5, compacted 4        the hash at each revision, or an error
//! revs KEY VALUE                     each row of each table, in hex
//! ```
//!
//! The *state hash* is a checksum of all applied entries. In database format 1, each row of the
//! `keys` table (the index by key) holds one version of a key. In format 2, a row may hold several.
//! A *transfer* copies the store to a member that is too far behind to catch up from the Raft log.
//! Its messages are a *base*, *slices* of records, and a *tail* with the remaining state.

use std::fmt::Write;
use std::fs;
use std::sync::Arc;

use solder_base::types::{
    AlarmKind, ClusterId, Command, Compare, CompareResult, CompareValue, DeleteRangeRequest,
    KeyRange, KeyRev, LeaseId, Membership, MembershipChange, NodeId, Payload, ProposalId, Revision,
    Term, TxnOp, TxnRequest, limits,
};
use solder_mvcc::store::{
    Backend, LmdbOptions, Options, RevisionHash, SliceLimits, Store, Table, TransferId,
};
use test_support::store::SimBackend;
use test_support::{golden, repo_path};

use super::commands::{
    checkpoint_lease, clear_alarm, compact, delete, grant_lease, put, put_request, put_with_lease,
    raise_alarm, revoke_lease, touch,
};
use super::fixture::{
    StoreFixture, TableRow, from_hex, hash_at, open_lmdb, remove_digests, sim_with_rows, temp_dir,
    to_hex,
};

const FORMAT_1_DUMP: &str = "tests/data/0.1.0/store.golden";
const FORMAT_2_DUMP: &str = "tests/data/0.1.0/store-2.golden";
const TRANSFER_DUMP: &str = "tests/data/0.1.0/transfer.golden";

const ADVICE: &str = "A released format must not change. Add a format version in \
                      src/core/mvcc/store/state/mod.rs, and a new golden file next to this one.";

const ALARM_MEMBER: NodeId = NodeId(0xfedc_ba98_7654_3210);

#[test]
fn rows_and_hashes_match_the_released_format() {
    let dir = temp_dir();
    let options = LmdbOptions { map_bytes: 1 << 20, map_bytes_max: 1 << 24, headroom_bytes: 0 };

    let lmdb_dump = apply_sample_and_dump(open_lmdb(dir.path(), &options));
    let sim_dump = apply_sample_and_dump(Arc::new(SimBackend::new()));

    assert_eq!(sim_dump, lmdb_dump);
    golden::assert_released_file(FORMAT_2_DUMP, &lmdb_dump, ADVICE);
}

#[test]
fn transfer_messages_match_the_released_format() {
    let sim = SimBackend::new();
    apply_sample_and_dump(Arc::new(sim.clone()));
    let mut store = StoreFixture::on_sim(&sim, Options::default()).store;

    let base = store.pin_transfer(TransferId(1)).unwrap();
    let slice = store.transfer_slice(KeyRev::default(), 1 << 20).unwrap();
    let tail = store.transfer_tail().unwrap();

    let dump =
        format!("base {}\nslice {}\ntail {}\n", encode(&base), encode(&slice), encode(&tail));
    golden::assert_released_file(TRANSFER_DUMP, &dump, ADVICE);
}

#[test]
fn formats_1_and_2_differ_only_in_the_keys_table() {
    let other_lines = |path: &str| -> Vec<String> {
        let dump = fs::read_to_string(repo_path(path)).unwrap();
        dump.lines().filter(|line| !line.starts_with("keys ")).map(String::from).collect()
    };

    assert_eq!(other_lines(FORMAT_1_DUMP), other_lines(FORMAT_2_DUMP));
}

#[test]
fn format_1_database_accepts_new_writes() {
    let dump = fs::read_to_string(repo_path(FORMAT_1_DUMP)).unwrap();
    let sim = sim_with_rows(&parse_rows(&dump));
    let mut fixture = StoreFixture::try_open(Arc::new(sim), Options::default()).unwrap();
    assert_hashes_match(&fixture.store, &dump);

    // Add versions to two keys that have rows in the old format. The sample's alarm would reject
    // puts.
    fixture.apply_ok(&clear_alarm(ALARM_MEMBER, AlarmKind::NoSpace));
    for _ in 0..100 {
        fixture.put("a", "more");
        fixture.put("p/12345678", "more");
    }
    fixture.flush();

    assert_hashes_match(&fixture.store, &dump);
    // The sample put the second version of "a" at revision 3, and the third only at revision 6.
    let old = fixture.get_at("a", Revision(5)).unwrap();
    assert_eq!((old.version, old.value), (2, "2".into()));
    // Revoking its lease deleted "a" at the end of the sample, so the 100 puts start from version
    // 1.
    let latest = fixture.get("a").unwrap();
    assert_eq!((latest.version, latest.value), (100, "more".into()));
}

/// Commands that write to every table, with numbers that need all of their bits.
fn sample_commands() -> Vec<Command> {
    let min_lease = LeaseId(i64::MIN + 1);
    let max_lease = LeaseId(i64::MAX);
    let unknown_lease = LeaseId(77);
    vec![
        grant_lease(min_lease, 9_000_000_000),
        grant_lease(max_lease, 2),
        put_with_lease("a", "1", min_lease),
        put_with_lease("a", "2", max_lease),
        put(b"p/\x00\xff", [0x80; 300]),
        put_with_lease("p/12345678", "", min_lease),
        // `touch` writes a new version of the key, with its current value and lease.
        touch("a"),
        put_with_lease("a", "no such lease", unknown_lease),
        checkpoint_lease(min_lease, 4_000_000_000),
        delete("nothing"),
        Command::Txn(sample_txn()),
        put_with_lease([0xff; limits::KEY_BYTES_MAX], "longest", min_lease),
        compact(Revision(4)),
        put_with_lease("b", "1", max_lease),
        revoke_lease(max_lease),
        raise_alarm(ALARM_MEMBER, AlarmKind::NoSpace),
    ]
}

fn sample_txn() -> TxnRequest {
    let compare = Compare {
        range: KeyRange::single(b"a"),
        result: CompareResult::Greater,
        value: CompareValue::Version(1),
    };
    let delete_prefix = DeleteRangeRequest { range: KeyRange::prefix(b"p/"), prev_kv: false };
    TxnRequest {
        compare: vec![compare],
        success: vec![TxnOp::Put(put_request("txn", "1")), TxnOp::DeleteRange(delete_prefix)],
        failure: vec![],
    }
}

/// The sample commands, after an empty entry and before a membership change.
fn sample_payloads() -> Vec<Payload> {
    let id = ProposalId { origin: NodeId(1), number: u64::MAX };
    let mut payloads = vec![Payload::Empty];
    for command in sample_commands() {
        payloads.push(Payload::Command { id, data: command.encode() });
    }
    let change = MembershipChange::AddLearner(NodeId(1 << 63));
    payloads.push(Payload::Membership { id, change, info: b"info".into() });
    payloads
}

/// Applies the sample entries to an empty database, flushes them, and returns the dump.
fn apply_sample_and_dump(backend: Arc<dyn Backend>) -> String {
    let mut fixture = StoreFixture::try_open(backend, Options::default()).unwrap();
    let membership = Membership::from_voters([NodeId(1), NodeId(u64::MAX)]);
    fixture.store.init(ClusterId(0xc1), membership).unwrap();
    fixture.term = Term(3);

    let mut dump = String::new();
    for payload in sample_payloads() {
        fixture.apply_payload(payload);
        let store = &fixture.store;
        let index = store.applied().index;
        writeln!(
            dump,
            "entry {index} revision {} state {:08x}",
            store.revision(),
            store.state_hash()
        )
        .unwrap();
    }

    let hashes = hash_lines(&fixture.store);
    fixture.flush();
    assert_eq!(hash_lines(&fixture.store), hashes, "a flush or GC changed a hash");
    for line in hashes {
        writeln!(dump, "{line}").unwrap();
    }

    // Released versions ignore the digests and their stamps.
    remove_digests(&*fixture.backend);
    for TableRow { table, key, value } in fixture.rows() {
        // This row holds the machine's word size and page size.
        let is_layout = table == Table::Meta && key == b"layout";
        // Released versions lack this optional row.
        let is_lineage = table == Table::Meta && key == b"lineage";
        if !is_layout && !is_lineage {
            writeln!(dump, "{} {} {}", table.name(), to_hex(&key), to_hex(&value)).unwrap();
        }
    }
    dump
}

/// Returns the dump's `hash` line for each revision.
fn hash_lines(store: &Store) -> Vec<String> {
    (1..=store.revision().0).map(|revision| hash_line(store, Revision(revision))).collect()
}

fn hash_line(store: &Store, revision: Revision) -> String {
    let small_slices = SliceLimits { rows: 3, bytes: 100 };
    match hash_at(store, revision, small_slices) {
        Ok(RevisionHash { hash, revision, compact_revision }) => {
            format!("hash {hash:08x} of {revision}, compacted {compact_revision}")
        }
        Err(error) => format!("hash {error}"),
    }
}

fn assert_hashes_match(store: &Store, dump: &str) {
    let expected_lines = dump.lines().filter(|line| line.starts_with("hash "));
    for (revision, expected) in (1..).zip(expected_lines) {
        assert_eq!(hash_line(store, Revision(revision)), expected);
    }
}

/// Returns the rows in a dump, and ignores its other lines.
fn parse_rows(dump: &str) -> Vec<TableRow> {
    let mut rows = Vec::new();
    for line in dump.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        if let Some(table) = Table::ALL.into_iter().find(|table| table.name() == words[0]) {
            rows.push(TableRow { table, key: from_hex(words[1]), value: from_hex(words[2]) });
        }
    }
    rows
}

fn encode(message: &impl serde::Serialize) -> String {
    to_hex(&postcard::to_vec(message).unwrap())
}
