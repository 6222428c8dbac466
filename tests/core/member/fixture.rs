//! Runs a member in the test's process, and sends it common requests.
//!
//! A new store is at revision 1, so the first write of a test creates revision 2. The member has no
//! network: it never connects to the peer URLs that a test gives it.

use std::path::Path;
use std::sync::Arc;

use futures_lite::future;
use smol::Task;
use solder_base::types::{
    Command, DeleteRangeRequest, Error, KeyRange, NodeId, Outcome, PutRequest, RangeRequest,
    Revision,
};
use solder_datadir::board::Options;
use solder_engine::FatalError;
use solder_event_loop::OpenedMember;
use solder_member::RunningMember;
use solder_mvcc::store::RevRecord;
use solder_peer::Peers;
use tempfile::{TempDir, tempdir};
use test_support::runtime::{eventually, run, sleep_ms, spawn};
use test_support::sim_disk::SimDisk;
use test_support::store::SimBackend;

/// The argument of `solder_member::start` for a member without peer connections.
pub(crate) const NO_NETWORK: Option<Peers> = None;

/// Returns the default options, but with small WAL segments, which are faster to create.
pub(crate) fn options(dir: impl AsRef<Path>) -> Options {
    let mut options = Options::new(dir.as_ref());
    options.storage.wal_segment_bytes = 2 << 20;
    options
}

/// Like [`with_member`], with an empty data directory and the default options.
pub(crate) fn with_new_member<T>(test: impl AsyncFnOnce(RunningMember) -> T) -> T {
    let dir = tempdir().unwrap();
    with_member(options(&dir), test)
}

/// Starts a member, and runs `test` when the member is ready. Afterwards, drops the member without
/// a clean shutdown, as in a crash.
pub(crate) fn with_member<T>(options: Options, test: impl AsyncFnOnce(RunningMember) -> T) -> T {
    with_opened_member(solder_member::open(options).unwrap(), test)
}

/// Like [`with_member`], for a member whose storage is already open.
pub(crate) fn with_opened_member<T>(
    opened: OpenedMember,
    test: impl AsyncFnOnce(RunningMember) -> T,
) -> T {
    // `engine` is the member's main loop, which must be polled first.
    let (member, engine) = solder_member::start(opened, NO_NETWORK);
    // `future::or` polls its first argument first, and drops the other future when one ends.
    let engine = async { panic!("the member exited: {:?}", engine.await) };
    let test = async {
        member.ready().await;
        test(member.clone()).await
    };
    run(future::or(engine, test))
}

/// Runs `test` when the member is ready, and keeps running the member until it exits.
pub(crate) fn run_until_exit(
    opened: OpenedMember,
    test: impl AsyncFnOnce(RunningMember),
) -> Result<(), FatalError> {
    // `test` never ends the race, so the result is that of `engine`.
    let (member, engine) = solder_member::start(opened, NO_NETWORK);
    let test = async {
        member.ready().await;
        test(member).await;
        future::pending().await
    };
    run(future::or(engine, test))
}

/// In-memory storage for a member, into which a test can inject faults.
pub(crate) struct SimStorage {
    pub(crate) options: Options,
    /// Shared with the opened member, like `database`, so a test can set faults while it runs.
    pub(crate) wal_disk: SimDisk,
    pub(crate) database: Arc<SimBackend>,
    /// Holds the member's other files.
    _dir: TempDir,
}

impl SimStorage {
    pub(crate) fn new() -> SimStorage {
        let dir = tempdir().unwrap();
        SimStorage {
            options: options(&dir),
            wal_disk: SimDisk::new(),
            database: Arc::new(SimBackend::new()),
            _dir: dir,
        }
    }

    pub(crate) fn open(&self) -> OpenedMember {
        solder_member::open_on(self.options.clone(), self.database.clone(), self.wal_disk.clone())
            .unwrap()
    }
}

/// Waits until the member has finished its own writes after startup, such as publishing its name.
/// Use this before counting proposals or syncs.
pub(crate) async fn wait_for_startup_writes(member: &RunningMember) {
    eventually("the member has published its attributes and is idle", async || {
        let committed_before = proposals_committed(member);
        sleep_ms(400).await;

        let is_linearizable = false;
        let members = member.membership().list(is_linearizable).await;
        let has_name = members.is_ok_and(|members| !members[0].name.is_empty());
        // The feature level says which commands all members support. It is 0 until it is first
        // written.
        let has_level = member.membership().cluster_level() > 0;
        has_name && has_level && proposals_committed(member) == committed_before
    })
    .await;
}

pub(crate) fn proposals_committed(member: &RunningMember) -> u64 {
    member.health().metrics().proposals_committed
}

pub(crate) fn put_request(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

pub(crate) fn range_request(range: KeyRange) -> RangeRequest {
    RangeRequest { range, ..RangeRequest::default() }
}

pub(crate) fn delete_all() -> Command {
    Command::DeleteRange(DeleteRangeRequest { range: KeyRange::all(), prev_kv: false })
}

pub(crate) async fn put(member: &RunningMember, key: &str, value: &str) -> Result<Revision, Error> {
    let applied = member.propose(Command::Put(put_request(key, value))).await?;
    match applied.outcome {
        Outcome::Put(put) => Ok(put.revision),
        outcome => panic!("unexpected outcome of a put: {outcome:?}"),
    }
}

/// Starts a put as a concurrent task.
pub(crate) fn spawn_put(
    member: &RunningMember,
    key: &str,
    value: &str,
) -> Task<Result<Revision, Error>> {
    let member = member.clone();
    let key = key.to_owned();
    let value = value.to_owned();
    spawn(async move { put(&member, &key, &value).await })
}

pub(crate) async fn get(member: &RunningMember, key: &str) -> Option<String> {
    let rows = read_range(member, KeyRange::single(key)).await;
    rows.first().map(|row| String::from_utf8_lossy(&row.value).into_owned())
}

pub(crate) async fn read_range(member: &RunningMember, range: KeyRange) -> Vec<RevRecord> {
    let is_serializable = false;
    let mut reader = member.range(range_request(range), is_serializable).await.unwrap();

    // The reader returns the rows in slices.
    let mut rows = Vec::new();
    loop {
        let slice = reader.next().await.unwrap();
        rows.extend(slice.rows.iter().map(RevRecord::from));
        if slice.end.is_some() {
            return rows;
        }
    }
}

/// Compacts the history up to `revision`. Does not wait until the database has deleted it.
pub(crate) async fn compact(member: &RunningMember, revision: Revision) -> Result<(), Error> {
    let is_physical = false;
    member.compact(revision, is_physical).await.map(drop)
}

/// Compacts the whole history, and waits until the database has deleted it.
pub(crate) async fn compact_physically(member: &RunningMember) {
    let is_physical = true;
    member.compact(member.header().revision, is_physical).await.unwrap();
}

/// Adds a member that never starts. As a voter, it costs a single member its quorum.
pub(crate) async fn add_absent_member(member: &RunningMember, role: Role) -> NodeId {
    let peer_urls = vec!["http://10.0.0.2:2380".into()];
    let is_learner = matches!(role, Role::Learner);
    let (added, _) = member.membership().add(peer_urls, is_learner).await.unwrap();
    added.id
}

pub(crate) enum Role {
    Voter,
    Learner,
}
