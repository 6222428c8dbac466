//! Snapshots: a saved one is a single state, whatever happens meanwhile; restoring it gives that
//! state; and a damaged one is refused.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use sha2::{Digest, Sha256};
use solder_base::types::*;
use solder_core::snapshot::*;
use solder_core::store::{self, *};
use solder_core::wal::{self, Record, StoreCheckpoint, Wal, WalDirectory};
use tempfile::TempDir;

const LIMITS: SliceLimits = SliceLimits { rows: 1000, bytes: 1 << 20 };
const SAMPLE: &str = "../../tests/data/0.1.0/snapshot";
const ROOMY: LmdbOptions =
    LmdbOptions { map_bytes: 1 << 20, map_bytes_max: 1 << 30, headroom_bytes: 64 << 10 };

fn dir() -> TempDir {
    let memory = Path::new("/dev/shm");
    let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    dir.expect("a directory")
}

struct Board {
    backend: Arc<dyn Backend>,
    store: Store,
}

impl Board {
    fn new() -> Board {
        Board::over(Arc::new(SimBackend::new()))
    }

    fn over(backend: Arc<dyn Backend>) -> Board {
        // So small that removal takes many flushes.
        let options = store::Options { flush_pages_max: 64, ..store::Options::default() };
        let mut store = Store::open(backend.clone(), options).expect("it opens");
        if !store.is_initialised() {
            store.init(ClusterId(0xc1), Membership::from_voters([NodeId(1)])).expect("room");
        }
        Board { backend, store }
    }

    fn lmdb(dir: &Path) -> Board {
        Board::over(Arc::new(Lmdb::open(dir, &ROOMY).expect("LMDB opens")))
    }

    fn payload(&mut self, payload: Payload) -> Entry {
        let id = EntryId { term: Term(3), index: self.store.applied().index.next() };
        let entry = Entry { id, payload };
        self.store.apply_fully(&entry).expect("applied");
        entry
    }

    fn apply(&mut self, command: &Command) -> Entry {
        self.payload(Payload::Command { id: ProposalId::default(), data: command.encode() })
    }

    fn put(&mut self, key: &str, value: impl Into<Bytes>, lease: i64) -> Entry {
        let lease = LeaseId(lease);
        self.apply(&Command::Put(PutRequest {
            key: key.into(),
            value: value.into(),
            lease,
            ..PutRequest::default()
        }))
    }

    fn delete(&mut self, range: KeyRange) {
        self.apply(&Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));
    }

    fn compact(&mut self, revision: i64) {
        self.apply(&Command::Compact { revision: Revision(revision) });
    }

    /// Runs one job, if there is one.
    fn flush_once(&mut self) -> bool {
        let Some(job) = self.store.start_flush(Index(u64::MAX)) else { return false };
        self.store.finish_flush(job.run(&*self.backend)).expect("room");
        true
    }

    fn flush(&mut self) {
        while self.flush_once() {}
    }
}

/// Makes every kind of content: history, tombstones, leases, keys that left their lease, and a
/// compaction in between.
fn story(board: &mut Board) {
    for (id, ttl_s) in [(i64::MIN + 1, 9_000_000_000), (7, 60), (i64::MAX, 2)] {
        board.apply(&Command::LeaseGrant { id: LeaseId(id), ttl_s });
    }
    board.put("a", "1", 7);
    board.put("a", "2", i64::MAX);
    board.put("gone/early", "x", 7);
    board.delete(KeyRange::single("gone/early"));
    board.put("kept/old", vec![0x80; 300], i64::MIN + 1);
    board.put("gone/late", "x", 0);
    board.compact(7);
    board.put("a", "3", 7);
    board.delete(KeyRange::single("gone/late"));
    board.put("gone/late", "again", i64::MAX);
    board.apply(&Command::LeaseRevoke { id: LeaseId(i64::MAX), only_in: None });
    let remaining = LeaseRemaining { id: LeaseId(i64::MIN + 1), remaining_s: 4_000_000_000 };
    board.apply(&Command::LeaseCheckpoint { leases: vec![remaining], only_in: None });
    alarm(board, AlarmAction::Activate);
    let change = MembershipChange::AddLearner(NodeId(1 << 63));
    board.payload(Payload::Membership { id: ProposalId::default(), change, info: b"info".into() });
}

/// While the alarm is active, puts are refused.
fn alarm(board: &mut Board, action: AlarmAction) {
    let (member, kind) = (NodeId(u64::MAX), AlarmKind::NoSpace);
    board.apply(&Command::Alarm(AlarmRequest { action, member, kind }));
}

fn told() -> Board {
    let mut board = Board::new();
    story(&mut board);
    board
}

/// The same store without the alarm, so that it accepts puts.
fn told_and_disarmed() -> Board {
    let mut board = told();
    alarm(&mut board, AlarmAction::Deactivate);
    board
}

fn take(
    store: &Store,
    cursor: &mut SnapshotCursor,
    pieces: usize,
    bytes: usize,
) -> (Vec<u8>, bool) {
    let mut stream = Vec::new();
    for _ in 0..pieces {
        match next_chunk(store, cursor, bytes).expect("readable") {
            Some(piece) => {
                assert!(piece.len() <= bytes);
                stream.extend(piece);
            }
            None => return (stream, true),
        }
    }
    (stream, false)
}

/// The snapshot file of a store's current state.
fn file_of(store: &Store) -> Vec<u8> {
    let mut cursor = SnapshotCursor::begin(store, SnapshotScope::Full).expect("readable");
    let (stream, ended) = take(store, &mut cursor, usize::MAX, 1 << 20);
    assert!(ended);
    with_sha(stream)
}

fn with_sha(mut stream: Vec<u8>) -> Vec<u8> {
    let sha = Sha256::digest(&stream);
    stream.extend(sha);
    stream
}

fn options(member: u64) -> RestoreOptions {
    RestoreOptions {
        cluster: ClusterId(0xc2),
        membership: Membership::from_voters([NodeId(member)]),
        members: vec![(NodeId(member), b"the new one".into())],
        member: NodeId(member),
        bump_revision: 0,
        mark_compacted: false,
        quota_bytes: None,
        source_cluster: None,
        internal_keys: None,
        users: None,
        lmdb: ROOMY,
        wal_segment_bytes: wal::Options::SEGMENT_BYTES_MIN,
    }
}

/// A snapshot file, and a place for a data directory.
struct Scene {
    dir: TempDir,
    file: PathBuf,
}

impl Scene {
    fn new(bytes: &[u8]) -> Scene {
        let dir = dir();
        let file = dir.path().join("snapshot");
        fs::write(&file, bytes).expect("room");
        Scene { dir, file }
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn blocks(&self) -> Result<BlockReader, SnapshotError> {
        BlockReader::open(&self.file, false)
    }

    fn restore(&self, options: &RestoreOptions) -> Result<RestoreReport, SnapshotError> {
        let rng = fastrand::Rng::with_seed(1);
        restore(&mut self.blocks()?, &self.data(), options, rng, |dir| {
            assert_eq!(fs::read_dir(dir)?.count(), 0, "it is empty still");
            fs::write(dir.join("member.toml"), "me")
        })
    }

    fn nothing_is_left(&self) -> bool {
        !self.data().exists() && !self.dir.path().join("data.partial").exists()
    }
}

fn told_hash(store: &Store, revision: i64) -> RevisionHash {
    let mut cursor = store.hash_at(Revision(revision)).expect("not compacted");
    loop {
        if let Some(hash) = store.hash(&mut cursor, LIMITS).expect("readable") {
            return hash;
        }
    }
}

/// Everything that clients can see of a store.
fn seen(store: &Store) -> String {
    let (compacted, revision) = (store.compacted().0.max(1), store.revision().0);
    let hashes: Vec<RevisionHash> = (compacted..=revision).map(|at| told_hash(store, at)).collect();
    let history =
        store.history(KeyRev::new(compacted, 0), &KeyRange::all(), LIMITS).expect("readable");
    let leases: BTreeMap<LeaseId, (Lease, Vec<Bytes>)> = store
        .leases()
        .expect("readable")
        .into_iter()
        .map(|(id, lease)| (id, (lease, store.lease_keys(id, None, 100).expect("readable"))))
        .collect();
    format!("{hashes:?}\n{:?}\n{leases:?}\n{}", history.events, store.state_hash())
}

#[test]
fn a_restored_store_equals_the_saved_one() {
    let mut board = told();
    let scene = Scene::new(&file_of(&board.store));
    let restored = scene.restore(&options(9)).expect("it is whole");
    assert_eq!(restored.applied, board.store.applied());
    assert_eq!(restored.revision, board.store.revision());
    assert_eq!(fs::read_to_string(scene.data().join("member.toml")).expect("there"), "me");
    assert!(!scene.dir.path().join("data.partial").exists());

    let mut other = Board::lmdb(&scene.data().join("db"));
    assert_eq!(seen(&other.store), seen(&board.store));
    assert_eq!(other.store.cluster(), ClusterId(0xc2));
    assert_eq!(*other.store.membership(), Membership::from_voters([NodeId(9)]));
    assert_eq!(other.store.members().expect("readable"), [(NodeId(9), b"the new one".into())]);
    assert_eq!(other.store.alarms().count(), 0);
    assert_eq!(other.store.receive_mark(), None);

    // Both stores continue in the same way, and remove the same compacted records.
    for board in [&mut board, &mut other] {
        alarm(board, AlarmAction::Deactivate);
        board.put("a", "4", 7);
        board.delete(KeyRange::all());
        board.compact(board.store.revision().0);
        board.apply(&Command::LeaseRevoke { id: LeaseId(7), only_in: None });
        board.flush();
    }
    assert_eq!(seen(&other.store), seen(&board.store));
}

/// With the same CA, boards of the old cluster have valid certificates. They would be accepted like
/// members that a table does not have yet.
#[test]
fn users_are_restored_and_members_are_not() {
    let mut board = told();
    board.apply(&Command::Auth(AuthChange::AddUser { name: "alice".into(), password: None }));
    let scene = Scene::new(&file_of(&board.store));
    scene.restore(&options(5)).expect("it is whole");
    let rows = Board::lmdb(&scene.data().join("db")).store.members().expect("readable");
    let ids: Vec<NodeId> = rows.iter().map(|(id, _)| *id).collect();
    assert_eq!(ids.last(), Some(&USERS_ROW));
    assert!(ids.len() == 1 + options(5).members.len(), "{ids:?}");
    let users = AuthState::decode(&rows[ids.len() - 1].1).expect("a row of users");
    assert_eq!((users.revision, users.users.contains_key("alice")), (2, true));
}

#[test]
fn with_the_ca_members_of_the_old_cluster_are_excluded() {
    let mut board = told();
    let change = MembershipChange::AddLearner(NodeId(5));
    board.payload(Payload::Membership { id: ProposalId::default(), change, info: Bytes::new() });
    let change = MembershipChange::Remove(NodeId(5));
    board.payload(Payload::Membership { id: ProposalId::default(), change, info: Bytes::new() });
    let scene = Scene::new(&file_of(&board.store));
    let of = |cluster| RestoreOptions { source_cluster: Some(ClusterId(cluster)), ..options(9) };
    let error = scene.restore(&of(0xc5)).expect_err("of another cluster").to_string();
    assert!(
        error.contains("is a snapshot of cluster c1, but the CA belongs to cluster c5"),
        "{error}"
    );
    assert!(scene.nothing_is_left());
    scene.restore(&of(0xc1)).expect("it is whole");
    let store = Board::lmdb(&scene.data().join("db")).store;
    let removed = [NodeId(1), NodeId(5), NodeId(1 << 63)].into();
    assert_eq!(*store.membership(), Membership { removed, ..Membership::from_voters([NodeId(9)]) });
}

/// An access that was revoked since the backup stays revoked.
#[test]
fn the_clusters_own_keys_can_be_those_of_the_store_before() {
    let mut board = told_and_disarmed();
    let lease = |id| Command::LeaseGrant { id: LeaseId(id), ttl_s: 100 };
    board.apply(&lease(50));
    board.put("/_solder/access/lost", "1", 50);
    board.put("/_solder/access/phone", "1", 0);
    let (file, saved) = (file_of(&board.store), board.store.revision());
    board.delete(KeyRange::single("/_solder/access/lost"));
    board.apply(&lease(51));
    board.put("/_solder/access/new", "2", 51);
    let own = InternalKeys::from_store(&board.store).expect("readable");
    assert_eq!((own.rows.len(), own.leases.len()), (2, 1));
    for (own, added) in [(own, 1), (InternalKeys::default(), 0)] {
        let scene = Scene::new(&file);
        let options = RestoreOptions { internal_keys: Some(own.clone()), ..options(9) };
        let restored = scene.restore(&options).expect("it is whole");
        assert_eq!(restored.revision, Revision(saved.0 + added));
        let store = Board::lmdb(&scene.data().join("db")).store;
        assert_eq!(InternalKeys::from_store(&store).expect("readable"), own);
        let leases = store.leases().expect("readable");
        assert!(!leases.iter().any(|(id, _)| *id == LeaseId(50)), "{leases:?}");
        assert!(leases.iter().any(|(id, _)| *id == LeaseId(7)), "a client's: {leases:?}");
        drop(store);
        // `a`, `kept/old`; the last lease of `gone/late` was revoked.
        assert_eq!(count_keys(&scene.data()).expect("readable"), 2);
    }
}

/// Log and store of a restored directory fit together, and a member of another cluster is refused.
#[test]
fn the_restored_log_begins_where_the_store_ends() {
    let board = told();
    let scene = Scene::new(&file_of(&board.store));
    let RestoreReport { applied, .. } = scene.restore(&options(9)).expect("it is whole");
    let members = Membership::from_voters([NodeId(9)]);
    let known = StoreCheckpoint { applied: applied.index, catching_up: false, members: &members };
    let open = |cluster, member| {
        let wal = wal::Options {
            segment_bytes: wal::Options::SEGMENT_BYTES_MIN,
            cluster: ClusterId(cluster),
            member: NodeId(member),
            bugs: Bugs::default(),
        };
        let disk = WalDirectory::open(scene.data().join("wal")).expect("it is there");
        Wal::open(disk, wal, known, fastrand::Rng::with_seed(2))
    };
    assert!(matches!(open(0xc1, 9), Err(wal::WalError::Foreign { .. })));
    assert!(matches!(open(0xc2, 1), Err(wal::WalError::Foreign { .. })));
    let (mut wal, recovered) = open(0xc2, 9).expect("whole");
    assert_eq!((recovered.start, recovered.entries.len(), recovered.warning), (applied, 0, None));
    assert_eq!(recovered.hard_state, HardState { term: Term(3), vote: None });
    let next = Entry {
        id: EntryId { term: Term(4), index: applied.index.next() },
        payload: Payload::Empty,
    };
    wal.write(&[Record::Entry(next.clone())], &members).expect("room");
    wal.sync().expect("a disk");
    drop(wal);
    let (_, recovered) = open(0xc2, 9).expect("whole");
    assert_eq!((recovered.start, recovered.entries), (applied, vec![next]));

    let log = solder_core::replica::boot::RecoveredLog {
        hard_state: recovered.hard_state,
        start: recovered.start,
        entries: Vec::new(),
        committed: None,
    };
    let store = Board::lmdb(&scene.data().join("db")).store;
    let boot = solder_core::replica::boot::reconcile(&store, log).expect("no gap");
    assert_eq!((boot.log_start, boot.restored.applied), (None, applied));
}

#[test]
fn a_snapshot_is_one_state_whatever_happens_meanwhile() {
    for (bytes, flush) in [(64, true), (100, false), (1000, true)] {
        let mut board = told_and_disarmed();
        for n in 0..300 {
            board.put(&format!("many/{}", n % 100), vec![n as u8; 40], 0);
        }
        board.compact(60);
        let expected = file_of(&board.store);
        let mut cursor =
            SnapshotCursor::begin(&board.store, SnapshotScope::Full).expect("readable");
        let pin = board.store.pin(cursor.pinned());
        let mut stream = Vec::new();
        for n in 0.. {
            let (some, ended) = take(&board.store, &mut cursor, 5, bytes);
            stream.extend(some);
            if ended {
                break;
            }
            if cursor.remaining_bytes() == 0 {
                assert!(next_chunk(&board.store, &mut cursor, bytes).expect("readable").is_none());
            }
            board.put("a", vec![n as u8; 10], 7);
            board.delete(KeyRange::single(format!("many/{n}").as_bytes()));
            board.put(&format!("new/{n}"), "x", 0);
            if n == 10 {
                board.apply(&Command::LeaseRevoke { id: LeaseId(7), only_in: None });
                board.apply(&Command::LeaseGrant { id: LeaseId(7), ttl_s: 5 });
            }
            board.compact(board.store.revision().0 - 1);
            if flush {
                board.flush();
            }
        }
        board.store.unpin(pin);
        assert_eq!(cursor.remaining_bytes(), 0);
        assert!(with_sha(stream) == expected, "{bytes} bytes a piece");
    }
}

/// Compacted records are left out, whether they were removed already or not.
#[test]
fn removal_does_not_change_a_snapshot() {
    let mut board = told_and_disarmed();
    for n in 0..2000 {
        board.put(&format!("many/{}", n % 700), vec![n as u8; 40], 0);
        if n % 3 == 0 {
            board.delete(KeyRange::single(format!("many/{}", n % 500).as_bytes()));
        }
    }
    board.compact(board.store.revision().0 - 100);
    let expected = file_of(&board.store);
    let mut flushes = 0;
    while board.flush_once() {
        flushes += 1;
        assert!(file_of(&board.store) == expected, "after {flushes} flushes");
    }
    assert!(flushes > 3, "removal took {flushes}");
    let summary = verify(&Scene::new(&expected).file, false).expect("it is whole");
    assert!(summary.total_keys < 900, "{summary:?}");
}

/// Without the pin removal goes on, and the stream ends with an error instead of omitting records.
#[test]
fn a_stream_that_was_not_pinned_ends_with_an_error() {
    let mut board = told_and_disarmed();
    for n in 0..50 {
        board.put("a", vec![n; 100], 0);
    }
    let mut cursor = SnapshotCursor::begin(&board.store, SnapshotScope::Full).expect("readable");
    take(&board.store, &mut cursor, 3, 64);
    board.compact(board.store.revision().0);
    board.flush();
    let error = loop {
        match next_chunk(&board.store, &mut cursor, 64) {
            Ok(piece) => assert!(piece.is_some(), "it ended as if it were whole"),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, ReadError::Refused(Error::Compacted(_))), "{error}");
}

#[test]
fn every_wrong_byte_is_detected() {
    let whole = file_of(&told().store);
    let scene = Scene::new(&whole);
    verify(&scene.file, false).expect("it is whole");
    let refused = |bytes: &[u8], skip: bool, what: &str| {
        fs::write(&scene.file, bytes).expect("room");
        match verify(&scene.file, skip) {
            Err(SnapshotError::Corrupt { .. } | SnapshotError::Version { .. }) => {}
            other => panic!("{what}: {other:?}"),
        }
    };
    for at in 0..whole.len() {
        refused(&whole[..at], false, &format!("cut at {at}"));
        for flip in [0x01, 0x80, 0xff] {
            let mut bytes = whole.clone();
            bytes[at] ^= flip;
            refused(&bytes, false, &format!("byte {at} ^ {flip:02x}"));
            if at < whole.len() - 32 {
                refused(
                    &bytes,
                    true,
                    &format!("byte {at} ^ {flip:02x}, though its sha256 is not looked at"),
                );
            }
        }
    }
    let end =
        whole[..whole.len() - 32].iter().rposition(|byte| *byte != 0).expect("it is not empty") + 1;
    for at in 0..end {
        refused(&whole[..at], true, &format!("cut at {at}, though its sha256 is not looked at"));
    }
    assert_eq!(whole.len() % 512, 32);
    // As older builds have saved it.
    let bare = &whole[..end];
    fs::write(&scene.file, [bare, &Sha256::digest(bare)].concat()).expect("room");
    verify(&scene.file, false).expect("it is whole without the zeros, too");
    refused(&[&whole[..], b"x"].concat(), false, "one byte more");
    refused(&[&whole[..], &whole[..]].concat(), false, "twice");
    // The final sha256 is the only part that may be ignored, for a stream without its last message.
    for skipped in [&whole[..whole.len() - 32], &[&whole[..whole.len() - 32], &[7; 32]].concat()] {
        refused(skipped, false, "without its sha256");
        fs::write(&scene.file, skipped).expect("room");
        verify(&scene.file, true).expect("nothing else is wrong");
    }
}

/// A snapshot of `etcdctl snapshot save` is a bbolt database: the header of page 0, then a magic
/// number.
#[test]
fn a_snapshot_of_etcd_is_recognized() {
    let mut page = vec![0; 4096];
    page[8] = 4;
    page[16..20].copy_from_slice(&0xed0c_daed_u32.to_le_bytes());
    let scene = Scene::new(&page);
    let error = scene.restore(&options(9)).expect_err("another format").to_string();
    assert!(
        error.contains("an etcd snapshot") && error.contains("solder snapshot restore"),
        "{error}"
    );
    assert!(scene.nothing_is_left());
}

#[test]
fn a_damaged_snapshot_leaves_no_directory() {
    let whole = file_of(&told().store);
    for at in (0..whole.len()).step_by(7) {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x10;
        let scene = Scene::new(&bytes);
        assert!(scene.restore(&options(9)).is_err(), "byte {at}");
        assert!(scene.nothing_is_left(), "byte {at}");
    }
    let scene = Scene::new(&whole[..whole.len() - 1]);
    let error = scene.restore(&options(9)).expect_err("cut").to_string();
    assert!(
        error.contains("not a valid snapshot") && error.contains("Save the snapshot again"),
        "{error}"
    );
    assert!(scene.nothing_is_left());
    // The same if the caller's part of the restore fails.
    let scene = Scene::new(&whole);
    let failed = restore(
        &mut scene.blocks().expect("a snapshot"),
        &scene.data(),
        &options(9),
        fastrand::Rng::with_seed(1),
        |_| Err(io::Error::other("no")),
    );
    assert!(failed.is_err() && scene.nothing_is_left());
}

#[test]
fn existing_files_are_not_overwritten() {
    let scene = Scene::new(&file_of(&told().store));
    fs::create_dir(scene.data()).expect("room");
    scene.restore(&options(9)).expect("an empty directory is taken");
    let error = scene.restore(&options(9)).expect_err("it is not empty any more");
    assert!(matches!(error, SnapshotError::Exists { .. }), "{error}");
    assert_eq!(
        Board::lmdb(&scene.data().join("db")).store.cluster(),
        ClusterId(0xc2),
        "and it is whole"
    );

    // The remains of an interrupted attempt are removed, but other files are not.
    let scene = Scene::new(&file_of(&told().store));
    let partial = scene.dir.path().join("data.partial");
    fs::create_dir(&partial).expect("room");
    fs::write(partial.join("mine"), "x").expect("room");
    let error = scene.restore(&options(9)).expect_err("there is something");
    assert!(matches!(&error, SnapshotError::Exists { path } if *path == partial), "{error}");
    fs::write(partial.join("RESTORING"), "").expect("room");
    scene.restore(&options(9)).expect("it was begun before");
    assert!(!partial.exists());
    fs::write(scene.dir.path().join("file"), "x").expect("room");
    let error = restore(
        &mut scene.blocks().expect("a snapshot"),
        &scene.dir.path().join("file"),
        &options(9),
        fastrand::Rng::new(),
        |_| Ok(()),
    );
    assert!(matches!(error, Err(SnapshotError::Exists { .. })));
}

/// A mount point cannot be replaced by renaming, and contains lost+found.
#[test]
fn an_existing_empty_directory_is_used() {
    let scene = Scene::new(&file_of(&told().store));
    let data = scene.data();
    fs::create_dir_all(data.join("lost+found")).expect("room");
    let inode = || fs::metadata(&data).expect("it is there").ino();
    let before = inode();
    scene.restore(&options(9)).expect("lost+found is no data");
    assert_eq!(inode(), before, "it is the same directory");
    assert_eq!(names(&data), ["db", "lost+found", "member.toml", "wal"]);
    assert_eq!(Board::lmdb(&data.join("db")).store.cluster(), ClusterId(0xc2));

    // A failed attempt leaves it as it was.
    let scene = Scene::new(&file_of(&told().store)[..500]);
    let data = scene.data();
    fs::create_dir_all(data.join("lost+found")).expect("room");
    scene.restore(&options(9)).expect_err("it is cut off");
    assert_eq!(names(&data), ["lost+found"]);
}

/// The power fails while the files are moved to their final place.
#[test]
fn an_interrupted_restore_starts_again() {
    let scene = Scene::new(&file_of(&told().store));
    let data = scene.data();
    let partial = data.join("restore.partial");
    fs::create_dir_all(partial.join("made/wal")).expect("room");
    fs::create_dir_all(data.join("db")).expect("room");
    fs::write(partial.join("RESTORING"), "db\nwal\nmember.toml\n").expect("room");
    assert!(!clean_up_unfinished(&data, false), "it is not whole");
    fs::write(data.join("mine"), "x").expect("room");
    let error = scene.restore(&options(9)).expect_err("that was not there before");
    assert!(matches!(error, SnapshotError::Exists { .. }), "{error}");
    fs::remove_file(data.join("mine")).expect("it is there");
    scene.restore(&options(9)).expect("it begins anew");
    assert_eq!(names(&data), ["db", "member.toml", "wal"]);

    // Only the last step was missing.
    fs::create_dir_all(partial.join("made")).expect("room");
    fs::write(partial.join("RESTORING"), "db\nwal\nmember.toml\n").expect("room");
    assert!(clean_up_unfinished(&data, true) && !partial.exists());
}

fn names(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir).expect("it can be listed");
    let mut names: Vec<String> = files
        .map(|file| file.expect("a file").file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

/// `--bump-revision --mark-compacted`: no client sees a revision twice, and all watches start anew.
#[test]
fn revisions_can_be_bumped() {
    let board = told();
    let scene = Scene::new(&file_of(&board.store));
    let bumped = RestoreOptions { bump_revision: 1_000_000, mark_compacted: true, ..options(9) };
    let revision = Revision(board.store.revision().0 + 1_000_000);
    assert_eq!(scene.restore(&bumped).expect("whole").revision, revision);
    let mut other = Board::lmdb(&scene.data().join("db"));
    assert_eq!((other.store.revision(), other.store.compacted()), (revision, revision));
    let watched = other.store.history(KeyRev::new(20, 0), &KeyRange::all(), LIMITS);
    assert!(matches!(watched, Err(ReadError::Refused(Error::Compacted(at))) if at == revision));
    other.flush();
    let now = KeyRev::end_of(revision);
    let a = other.store.get(b"a", now).expect("readable").expect("it is there");
    assert_eq!((&a.value[..], a.rev), (&b"3"[..], KeyRev::new(8, 0)));
    other.put("a", "4", 0);
    let a =
        other.store.get(b"a", KeyRev::end_of(revision.next())).expect("readable").expect("there");
    assert_eq!((a.rev.main, a.version), (revision.next(), 4));
    // The restored store can be saved again.
    let again = Scene::new(&file_of(&other.store));
    assert_eq!(again.restore(&options(9)).expect("whole").revision, revision.next());

    let scene = Scene::new(&file_of(&board.store));
    let beyond = RestoreOptions { bump_revision: u64::MAX, ..options(9) };
    assert!(scene.restore(&beyond).is_err() && scene.nothing_is_left());
}

/// A store without any writes has a snapshot, too.
#[test]
fn a_snapshot_of_an_empty_store() {
    let board = Board::new();
    let scene = Scene::new(&file_of(&board.store));
    let summary = verify(&scene.file, false).expect("whole");
    assert_eq!(
        (summary.revision, summary.compacted, summary.total_keys),
        (Revision(1), Revision(-1), 0)
    );
    scene.restore(&options(9)).expect("whole");
    let mut other = Board::lmdb(&scene.data().join("db"));
    other.put("a", "1", 0);
    assert_eq!(other.store.revision(), Revision(2));
}

#[test]
fn a_store_that_catches_up_has_no_snapshot() {
    let mut board = told();
    let request = RangeRequest { range: KeyRange::all(), ..RangeRequest::default() };
    let mut range = RangeCursor::new(board.store.range_at(&request).expect("now"));
    let mut hash = board.store.hash_at(Revision(0)).expect("now");
    let mut snapshot = SnapshotCursor::begin(&board.store, SnapshotScope::Full).expect("now");
    board.flush();
    let applied = EntryId::new(3, 1000);
    let base = TransferBase { done: KeyRev::default(), reach: KeyRev::default(), applied };
    board.store.receive_begin(base).expect("room");

    fn refused<T>(result: Result<T, impl Into<ReadError>>) -> bool {
        matches!(result.map_err(Into::into), Err(ReadError::Refused(Error::NotReady)))
    }
    let (store, now) = (&board.store, KeyRev::end_of(board.store.revision()));
    assert!(refused(store.range_at(&request)) && refused(store.range(&mut range, LIMITS)));
    assert!(refused(store.get(b"a", now)) && refused(store.record(KeyRev::new(8, 0))));
    assert!(refused(store.history(now, &KeyRange::all(), LIMITS)));
    assert!(refused(store.hash_at(Revision(0))) && refused(store.hash(&mut hash, LIMITS)));
    assert!(refused(SnapshotCursor::begin(store, SnapshotScope::Full)));
    while !refused(next_chunk(store, &mut snapshot, 1 << 20)) {
        assert!(snapshot.remaining_bytes() > 0, "it ended as if it were whole");
    }
    assert!(board.store.start_defragment().is_none());
}

/// A data directory after a power cut: some entries are only in the log.
struct Left {
    scene: Scene,
    expected: Vec<u8>,
}

impl Left {
    fn new(members: &[u64]) -> Left {
        let scene = Scene::new(b"");
        let data = scene.data();
        fs::create_dir(&data).expect("room");
        let mut board = Board::lmdb(&data.join("db"));
        for id in members {
            let change = MembershipChange::AddVoter(NodeId(*id));
            board.payload(Payload::Membership {
                id: ProposalId::default(),
                change,
                info: Bytes::new(),
            });
        }
        story(&mut board);
        alarm(&mut board, AlarmAction::Deactivate);
        board.flush();
        let flushed = file_of(&board.store);
        let begins = board.store.applied();
        let entries: Vec<Entry> =
            (0..50).map(|n| board.put(&format!("late/{n}"), "x", 7)).collect();
        let expected = if members.is_empty() { file_of(&board.store) } else { flushed };
        Left::log(&data.join("wal"), begins, &entries);
        Left { scene, expected }
    }

    fn log(dir: &Path, begins: EntryId, entries: &[Entry]) {
        let options = wal::Options {
            segment_bytes: wal::Options::SEGMENT_BYTES_MIN,
            cluster: ClusterId(0xc1),
            member: NodeId(1),
            bugs: Bugs::default(),
        };
        let members = Membership::from_voters([NodeId(1)]);
        let known = StoreCheckpoint { applied: Index(0), catching_up: false, members: &members };
        let disk = WalDirectory::open(dir).expect("room");
        let (mut wal, _) =
            Wal::open(disk, options, known, fastrand::Rng::with_seed(1)).expect("a new log");
        let state = HardState { term: begins.term, vote: Some(NodeId(1)) };
        let mut records = vec![Record::HardState(state), Record::LogStart(begins)];
        records.extend(entries.iter().cloned().map(Record::Entry));
        wal.write(&records, &members).expect("room");
        wal.sync().expect("a disk");
    }

    /// All files except locks, with their content.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        for folder in ["db", "wal"] {
            for file in fs::read_dir(self.scene.data().join(folder)).expect("it is there") {
                let path = file.expect("it can be listed").path();
                let name = path.file_name().expect("a name").to_string_lossy().to_lowercase();
                if !name.contains("lock") {
                    files.insert(path.clone(), fs::read(&path).expect("readable"));
                }
            }
        }
        files
    }
}

#[test]
fn a_snapshot_without_a_server() {
    // With a sole voter, the whole log is committed. With several, one log does not show that, so
    // only the content of the database is saved.
    for members in [&[][..], &[5, 6]] {
        let left = Left::new(members);
        let (before, out) = (left.files(), left.scene.dir.path().join("out"));
        let summary =
            save_offline(&left.scene.data(), &out, SnapshotScope::Full).expect("it can be read");
        assert!(fs::read(&out).expect("there") == left.expected, "{members:?}");
        assert_eq!(verify(&out, false).expect("whole"), summary);
        assert!(left.files() == before, "{members:?}: nothing was changed");
        assert!(matches!(
            save_offline(&left.scene.data(), &out, SnapshotScope::Full),
            Err(SnapshotError::Exists { .. })
        ));
    }
}

#[test]
fn a_directory_that_cannot_be_saved_is_not_changed() {
    let left = Left::new(&[]);
    let (data, out) = (left.scene.data(), left.scene.dir.path().join("out"));
    let board = Board::lmdb(&data.join("db"));
    let error = save_offline(&data, &out, SnapshotScope::Full).expect_err("it is in use");
    assert!(matches!(error, SnapshotError::Store(StoreError::InUse { .. })), "{error}");
    drop(board);
    let nowhere = left.scene.dir.path().join("nowhere");
    let error = save_offline(&nowhere, &out, SnapshotScope::Full)
        .expect_err("there is nothing")
        .to_string();
    assert!(error.contains("no store found") && !nowhere.exists(), "{error}");
    assert!(!out.exists());

    let mut board = Board::lmdb(&data.join("db"));
    let base = TransferBase { applied: EntryId::new(3, 1000), ..TransferBase::default() };
    board.store.receive_begin(base).expect("room");
    drop(board);
    let error =
        save_offline(&data, &out, SnapshotScope::Full).expect_err("it is catching up").to_string();
    assert!(error.contains("catching up") && !out.exists(), "{error}");
}

/// Every board writes exactly these bytes for this state, whatever its word size, byte order and
/// page size, and every later build must read them.
#[test]
fn the_bytes_of_a_snapshot() {
    let bytes = file_of(&told().store);
    assert!(
        fs::read(SAMPLE).expect("the sample is there") == bytes,
        "{SAMPLE} differs: a released format never changes: raise VERSION in src/core/snapshot/format.rs, and \
         read both"
    );
    let summary = verify(Path::new(SAMPLE), false).expect("it is whole");
    let SnapshotSummary { cluster, applied, revision, compacted, total_keys, leases, .. } = summary;
    assert_eq!((cluster, applied), (ClusterId(0xc1), EntryId::new(3, 17)));
    assert_eq!((revision, compacted, total_keys, leases), (Revision(11), Revision(7), 7, 2));
    let mut reader = BlockReader::open(Path::new(SAMPLE), false).expect("it is there");
    let Some(Block::Head(head)) = reader.next_block().expect("whole") else {
        panic!("the head comes first")
    };
    assert_eq!(head.alarms, [(NodeId(u64::MAX), AlarmKind::NoSpace)]);
    assert_eq!(head.membership.learners, [NodeId(1 << 63)].into());
    let members = vec![(NodeId(1 << 63), Bytes::from(b"info"))];
    assert_eq!(reader.next_block().expect("whole"), Some(Block::Members(members)));
}

#[test]
fn a_newer_format_is_recognized() {
    let mut bytes = file_of(&told().store);
    bytes[8] = 2;
    let error = verify(&Scene::new(&bytes).file, false).expect_err("it is newer").to_string();
    assert!(error.contains("Upgrade Solder"), "{error}");
}

/// More than fits into one piece, block or transaction.
#[test]
fn a_large_store() {
    let mut board = Board::new();
    for n in 0..3000u32 {
        board.put(&format!("key-{:08x}", n.wrapping_mul(0x9e37_79b9)), vec![n as u8; 900], 0);
        if n % 500 == 0 {
            board.put("huge", vec![n as u8; 1 << 20], 0);
        }
        if board.store.pending_full() {
            board.flush();
        }
    }
    let mut cursor = SnapshotCursor::begin(&board.store, SnapshotScope::Full).expect("readable");
    let (stream, ended) = take(&board.store, &mut cursor, usize::MAX, 32 << 10);
    assert!(ended);
    let scene = Scene::new(&with_sha(stream));
    assert_eq!(scene.restore(&options(9)).expect("whole").records, 3006);
    let other = Board::lmdb(&scene.data().join("db"));
    assert_eq!(told_hash(&other.store, 0), told_hash(&board.store, 0));
}
