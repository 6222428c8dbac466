//! A fixed sequence of commands must give fixed numbers: the hash of the state, hashes at
//! revisions, and every row of the database, byte by byte. They must be equal on every board,
//! whatever its word size, byte order and page size, because members compare them.

use std::fmt::Write;
use std::sync::Arc;

use solder_base::types::*;
use solder_core::store::*;
use test_support::golden;

const LIMITS: SliceLimits = SliceLimits { rows: 3, bytes: 100 };

fn put(key: &[u8], value: &[u8], lease: i64) -> Command {
    let lease = LeaseId(lease);
    Command::Put(PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        ..PutRequest::default()
    })
}

fn delete(range: KeyRange) -> Command {
    Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
}

/// Commands for every table and every kind of change, with numbers that need all their bits.
fn story() -> Vec<Command> {
    let far = LeaseId(i64::MIN + 1);
    let keep = PutRequest {
        key: b"a".into(),
        ignore_value: true,
        ignore_lease: true,
        ..PutRequest::default()
    };
    let within = PutRequest { key: b"txn".into(), value: b"1".into(), ..PutRequest::default() };
    let gone = DeleteRangeRequest { range: KeyRange::prefix(b"p/"), prev_kv: false };
    let compare = Compare {
        range: KeyRange::single(b"a"),
        result: CompareResult::Greater,
        value: CompareValue::Version(1),
    };
    let txn = TxnRequest {
        compare: vec![compare],
        success: vec![TxnOp::Put(within), TxnOp::DeleteRange(gone)],
        failure: vec![],
    };
    let alarm = AlarmRequest {
        action: AlarmAction::Activate,
        member: NodeId(0xfedc_ba98_7654_3210),
        kind: AlarmKind::NoSpace,
    };
    let remaining = LeaseRemaining { id: far, remaining_s: 4_000_000_000 };
    let refused = put(b"a", b"no such lease", 77);
    vec![
        Command::LeaseGrant { id: far, ttl_s: 9_000_000_000 },
        Command::LeaseGrant { id: LeaseId(i64::MAX), ttl_s: 2 },
        put(b"a", b"1", far.0),
        put(b"a", b"2", i64::MAX),
        put(b"p/\x00\xff", &[0x80; 300], 0),
        put(b"p/12345678", b"", far.0),
        Command::Put(keep),
        refused,
        Command::LeaseCheckpoint { leases: vec![remaining], only_in: None },
        delete(KeyRange::single(b"nothing")),
        Command::Txn(txn),
        put(&[0xff; limits::KEY_BYTES_MAX], b"longest", far.0),
        Command::Compact { revision: Revision(4) },
        put(b"b", b"1", i64::MAX),
        Command::LeaseRevoke { id: LeaseId(i64::MAX), only_in: None },
        Command::Alarm(alarm),
    ]
}

fn entries() -> Vec<Payload> {
    let id = ProposalId { origin: NodeId(1), number: u64::MAX };
    let change = MembershipChange::AddLearner(NodeId(1 << 63));
    let mut payloads: Vec<Payload> =
        story().iter().map(|command| Payload::Command { id, data: command.encode() }).collect();
    payloads.insert(0, Payload::Empty);
    payloads.push(Payload::Membership { id, change, info: b"info".into() });
    payloads
}

fn hash(store: &Store, revision: i64) -> String {
    let mut cursor = match store.hash_at(Revision(revision)) {
        Ok(cursor) => cursor,
        Err(error) => return error.to_string(),
    };
    loop {
        if let Some(RevisionHash { hash, revision, compact_revision }) =
            store.hash(&mut cursor, LIMITS).expect("readable")
        {
            return format!("{hash:08x} of {revision}, compacted {compact_revision}");
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// All rows except the one that describes the board itself.
fn rows(backend: &dyn Backend, told: &mut String) {
    let snapshot = backend.read().expect("readable");
    for table in Table::ALL {
        for row in snapshot.scan(table, &[]).expect("readable") {
            let (key, value) = row.expect("readable");
            if (table, key) != (Table::Meta, &b"layout"[..]) {
                writeln!(told, "{} {} {}", table.name(), hex(key), hex(value)).expect("memory");
            }
        }
    }
}

fn tell(backend: Arc<dyn Backend>) -> String {
    let mut store = Store::open(backend.clone(), Options::default()).expect("a fresh database");
    store
        .init(ClusterId(0xc1), Membership::from_voters([NodeId(1), NodeId(u64::MAX)]))
        .expect("room");
    let mut told = String::new();
    for (payload, index) in entries().into_iter().zip(1..) {
        store.apply_fully(&Entry { id: EntryId::new(3, index), payload }).expect("applied");
        writeln!(
            told,
            "entry {index} revision {} state {:08x}",
            store.revision(),
            store.state_hash()
        )
        .expect("memory");
    }
    let hashes = |store: &Store| -> String {
        (1..=store.revision().0)
            .map(|revision| format!("hash {}\n", hash(store, revision)))
            .collect()
    };
    let pending = hashes(&store);
    while let Some(job) = store.start_flush(Index(u64::MAX)) {
        store.finish_flush(job.run(&*backend)).expect("room");
    }
    assert_eq!(hashes(&store), pending, "flushing and removing change no hash");
    told += &pending;
    rows(&*backend, &mut told);
    told
}

const ADVICE: &str = "members of different builds compare these numbers, and a released format never changes: make a \
                      new version in store/state.rs, and a new file beside this one";

#[test]
fn the_bytes_of_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let options = LmdbOptions { map_bytes: 1 << 20, map_bytes_max: 1 << 24, headroom_bytes: 0 };
    let lmdb = tell(Arc::new(Lmdb::open(dir.path(), &options).expect("LMDB opens")));
    assert_eq!(tell(Arc::new(SimBackend::new())), lmdb, "the twin is as the real one");
    golden::assert_released_file("../../tests/data/0.1.0/store-2.golden", &lmdb, ADVICE);
}

/// In format 1, only the rows of `keys` were different, and a store goes on with them.
#[test]
fn the_bytes_of_format_1() {
    let path = test_support::repo_path("tests/data/0.1.0/store").display().to_string();
    let read =
        |format: &str| std::fs::read_to_string(format!("{path}{format}.golden")).expect("a sample");
    let (one, two) = (read(""), read("-2"));
    let others = |told: &str| -> Vec<String> {
        told.lines().filter(|line| !line.starts_with("keys ")).map(String::from).collect()
    };
    assert_eq!(others(&one), others(&two));

    let twin: Arc<dyn Backend> = Arc::new(SimBackend::new());
    put_rows(&*twin, &one);
    let mut store = Store::open(twin.clone(), Options::default()).expect("a store of format 1");
    let hashes = |store: &Store, told: &str| {
        let told = told.lines().filter_map(|line| line.strip_prefix("hash "));
        told.zip(1..).for_each(|(told, revision)| assert_eq!(hash(store, revision), told));
    };
    hashes(&store, &one);
    let room = AlarmRequest {
        action: AlarmAction::Deactivate,
        member: NodeId(0xfedc_ba98_7654_3210),
        kind: AlarmKind::NoSpace,
    };
    let more = (0..200).map(|number| put([&b"a"[..], b"p/12345678"][number % 2], b"more", 0));
    for command in [Command::Alarm(room)].into_iter().chain(more) {
        let data = command.encode();
        let id = EntryId { index: store.applied().index.next(), ..store.applied() };
        let payload = Payload::Command { id: ProposalId::default(), data };
        store.apply_fully(&Entry { id, payload }).expect("applied");
    }
    while let Some(job) = store.start_flush(Index(u64::MAX)) {
        store.finish_flush(job.run(&*twin)).expect("room");
    }
    hashes(&store, &one);
    let old = store.get(b"a", KeyRev::end_of(Revision(5))).expect("readable").expect("it was put");
    assert_eq!((old.version, &old.value[..]), (2, &b"2"[..]));
    let newest =
        store.get(b"a", KeyRev::end_of(store.revision())).expect("readable").expect("it was put");
    assert_eq!((newest.version, &newest.value[..]), (100, &b"more"[..]));
}

/// Puts the rows of a sample into a database.
fn put_rows(backend: &dyn Backend, told: &str) {
    let bytes = |hex: &str| -> Vec<u8> {
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex"))
            .collect()
    };
    let write = |txn: &mut dyn Transaction| {
        for line in told.lines() {
            let mut words = line.split(' ');
            let name = words.next();
            let Some(table) = Table::ALL.into_iter().find(|table| Some(table.name()) == name)
            else {
                continue;
            };
            let mut next = || bytes(words.next().unwrap_or_default());
            txn.put(table, &next(), &next())?;
        }
        Ok(())
    };
    backend.write(&mut |txn| write(txn)).expect("room");
}

/// The messages of boards when one catches up.
#[test]
fn the_bytes_of_a_transfer() {
    let twin: Arc<dyn Backend> = Arc::new(SimBackend::new());
    tell(twin.clone());
    let mut store = Store::open(twin, Options::default()).expect("it was written above");
    let base = store.pin_transfer(TransferId(1)).expect("no flush is under way");
    let slice = store.transfer_slice(KeyRev::default(), 1 << 20).expect("readable");
    let tail = store.transfer_tail().expect("readable");
    let mut told = String::new();
    let mut say =
        |name: &str, bytes: Vec<u8>| writeln!(told, "{name} {}", hex(&bytes)).expect("memory");
    say("base", postcard::to_stdvec(&base).expect("memory"));
    say("slice", postcard::to_stdvec(&slice).expect("memory"));
    say("tail", postcard::to_stdvec(&tail).expect("memory"));
    golden::assert_released_file("../../tests/data/0.1.0/transfer.golden", &told, ADVICE);
}
