//! Data of released versions can be read. `tests/storage/wal_files` reads the samples of the log.
//! This file tests the store's database, which only boards with the same word and page size can
//! open; others must refuse it.
//!
//! `UPDATE_GOLDENFILES=1` writes the sample of a version without one. Existing samples are never
//! rewritten.

use std::path::Path;
use std::sync::Arc;
use std::{env, fs};

use solder_base::types::*;
use solder_core::store::*;
use tempfile::TempDir;
use test_support::skip;

/// Samples by the word size of the board that wrote them. The page size is 4096 bytes.
const SAMPLES: [(u32, &str); 2] =
    [(64, "../../tests/data/0.1.0/db"), (32, "../../tests/data/0.1.0/db-32")];

fn sample(fits: impl Fn(u32) -> bool) -> &'static Path {
    let (_, sample) =
        SAMPLES.into_iter().find(|(word_bits, _)| fits(*word_bits)).expect("32 or 64 bits");
    Path::new(sample)
}

/// The sample for this board's word size.
fn ours() -> &'static Path {
    sample(|word_bits| word_bits == usize::BITS)
}

fn can_be_read_here() -> bool {
    let fits = rustix::param::page_size() == 4096 && cfg!(target_endian = "little");
    if !fits {
        skip::unsupported("the sample database needs 4 KiB pages and little-endian numbers");
    }
    fits
}

fn options() -> Options {
    Options { pending_bytes_max: 1 << 20, flush_pages_max: 64, bugs: Bugs::default() }
}

fn open(directory: &Path) -> Store {
    let options = LmdbOptions { map_bytes: 1 << 20, headroom_bytes: 0, ..LmdbOptions::default() };
    let lmdb = Lmdb::open(directory, &options).expect("a sample opens");
    Store::open(Arc::new(lmdb), self::options()).expect("a sample is a store")
}

/// Makes a store with every kind of row.
fn write_sample() {
    let scratch = TempDir::new().expect("a temporary directory");
    let options = LmdbOptions { map_bytes: 1 << 20, headroom_bytes: 0, ..LmdbOptions::default() };
    let lmdb: Arc<dyn Backend> =
        Arc::new(Lmdb::open(scratch.path(), &options).expect("a new database"));
    let mut store = Store::open(lmdb.clone(), self::options()).expect("a new store");
    store.init(ClusterId(0x50_1d), Membership::from_voters([NodeId(1)])).expect("room");
    for (index, payload) in (1..).zip(payloads()) {
        let entry = Entry { id: EntryId::new(3, index), payload };
        store.apply_fully(&entry).expect("it is well-formed");
    }
    while let Some(job) = store.start_flush(Index(u64::MAX)) {
        store.finish_flush(job.run(&*lmdb)).expect("room");
    }
    fs::create_dir_all(ours()).expect("tests/data can be written");
    fs::copy(scratch.path().join("data.mdb"), ours().join("data.mdb")).expect("room");
}

fn payloads() -> Vec<Payload> {
    let put = |key: &str, value: &str, lease| {
        Command::Put(PutRequest {
            key: key.into(),
            value: value.into(),
            lease: LeaseId(lease),
            ..PutRequest::default()
        })
    };
    let commands = [
        Command::LeaseGrant { id: LeaseId(7), ttl_s: 60 },
        put("boards/a", "1", 0),
        put("boards/a", "2", 7),
        put("boards/b", "on", 7),
        put("gone", "x", 0),
        Command::DeleteRange(DeleteRangeRequest {
            range: KeyRange::single(b"gone"),
            prev_kv: false,
        }),
        Command::Compact { revision: Revision(2) },
        Command::Alarm(AlarmRequest {
            action: AlarmAction::Activate,
            member: NodeId(1),
            kind: AlarmKind::NoSpace,
        }),
    ];
    let id = ProposalId { origin: NodeId(1), number: 1 };
    let change = MembershipChange::AddLearner(NodeId(2));
    let mut payloads: Vec<Payload> =
        commands.iter().map(|command| Payload::Command { id, data: command.encode() }).collect();
    payloads.push(Payload::Membership { id, change, info: b"board b".into() });
    payloads
}

#[test]
fn the_database_of_0_1_0_opens() {
    if !can_be_read_here() {
        return;
    }
    if env::var_os("UPDATE_GOLDENFILES").is_some() && !ours().exists() {
        write_sample();
    }
    let copy = TempDir::new().expect("a temporary directory");
    fs::copy(ours().join("data.mdb"), copy.path().join("data.mdb")).expect("the sample is there");
    let store = open(copy.path());

    assert_eq!((store.cluster(), store.applied()), (ClusterId(0x50_1d), EntryId::new(3, 9)));
    assert_eq!((store.revision(), store.compacted()), (Revision(6), Revision(2)));
    assert!(
        store.membership().voters.contains(&NodeId(1))
            && store.membership().learners.contains(&NodeId(2))
    );
    assert_eq!(store.members().expect("it reads"), [(NodeId(2), Bytes::from(b"board b"))]);
    assert_eq!(store.alarms().collect::<Vec<_>>(), [(NodeId(1), AlarmKind::NoSpace)]);
    assert_eq!(store.lease(LeaseId(7)).expect("it reads").expect("granted").ttl_s, 60);
    let held = store.lease_keys(LeaseId(7), None, 10).expect("it reads");
    assert_eq!(held, [Bytes::from("boards/a"), Bytes::from("boards/b")]);

    let limits = SliceLimits { rows: 100, bytes: 1 << 20 };
    let history =
        store.history(KeyRev::new(2, 0), &KeyRange::all(), limits).expect("it is not compacted");
    let told: Vec<String> = history
        .events
        .iter()
        .map(|event| match event.tombstone {
            true => format!("{} {:?} deleted", event.rev, event.key),
            false => format!("{} {:?} = {:?}", event.rev, event.key, event.value),
        })
        .collect();
    assert_eq!(
        told,
        [
            r#"2.0 "boards/a" = "1""#,
            r#"3.0 "boards/a" = "2""#,
            r#"4.0 "boards/b" = "on""#,
            r#"5.0 "gone" = "x""#,
            r#"6.0 "gone" deleted"#,
        ]
    );
}

/// A store of format 1 gets many more versions, is compacted, and opens again.
#[test]
fn the_database_of_0_1_0_goes_on() {
    if !can_be_read_here() {
        return;
    }
    let copy = TempDir::new().expect("a temporary directory");
    fs::copy(ours().join("data.mdb"), copy.path().join("data.mdb")).expect("the sample is there");
    let options = LmdbOptions { map_bytes: 1 << 20, headroom_bytes: 0, ..LmdbOptions::default() };
    let lmdb: Arc<dyn Backend> =
        Arc::new(Lmdb::open(copy.path(), &options).expect("a sample opens"));
    let mut store = Store::open(lmdb.clone(), self::options()).expect("a sample is a store");
    let mut index = store.applied().index;
    let mut write = |store: &mut Store, command: Command| {
        index = index.next();
        let payload = Payload::Command { id: ProposalId::default(), data: command.encode() };
        store
            .apply_fully(&Entry { id: EntryId { term: Term(3), index }, payload })
            .expect("applied");
        while let Some(job) = store.start_flush(Index(u64::MAX)) {
            store.finish_flush(job.run(&*lmdb)).expect("room");
        }
    };
    let value = |store: &Store, revision| {
        let found =
            store.get(b"boards/a", KeyRev::end_of(Revision(revision))).expect("not compacted");
        found.map(|found| (found.version, String::from_utf8_lossy(&found.value).into_owned()))
    };
    let room = AlarmRequest {
        action: AlarmAction::Deactivate,
        member: NodeId(1),
        kind: AlarmKind::NoSpace,
    };
    write(&mut store, Command::Alarm(room));
    for number in 3..300 {
        let put = PutRequest {
            key: "boards/a".into(),
            value: number.to_string().into_bytes().into(),
            ..Default::default()
        };
        write(&mut store, Command::Put(put));
    }
    let expected = |version: i64| Some((version, version.to_string()));
    for (revision, version) in [(2, 1), (3, 2), (6, 2), (7, 3), (150, 146), (303, 299)] {
        assert_eq!(value(&store, revision), expected(version), "at {revision}");
    }
    write(&mut store, Command::Compact { revision: Revision(200) });
    assert!(store.is_gc_done(Revision(200)));
    drop(store);
    let store = Store::open(lmdb, self::options()).expect("it was written above");
    for (revision, version) in [(200, 196), (201, 197), (303, 299)] {
        assert_eq!(value(&store, revision), expected(version), "at {revision}");
    }
}

/// LMDB's file depends on the word size. A card from a board with another one must not be misread.
#[test]
fn a_database_with_another_word_size_is_refused() {
    let theirs = sample(|word_bits| word_bits != usize::BITS);
    let copy = TempDir::new().expect("a temporary directory");
    let path = copy.path().join("data.mdb");
    fs::copy(theirs.join("data.mdb"), &path).expect("the sample is there");
    let before = fs::read(&path).expect("it was copied");
    let options = LmdbOptions { map_bytes: 1 << 20, headroom_bytes: 0, ..LmdbOptions::default() };
    let Err(error) = Lmdb::open(copy.path(), &options) else {
        panic!("{} was opened", theirs.display())
    };
    let error = error.to_string();
    assert!(error.contains("another word size"), "{error}");
    assert!(fs::read(&path).expect("it is there") == before, "what is refused is not touched");
}
