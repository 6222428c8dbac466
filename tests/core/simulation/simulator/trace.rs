//! Prints every event of a run if the environment variable `TRACE` is set. Use it with `SEED`,
//! because the output of parallel runs is interleaved.
//!
//! With `TRACE=hash`, each run prints only its seed and a hash of that output. A change that is
//! meant to keep Raft's behaviour must keep every hash.
//!
//! In the output, `<-` marks an input of a node's engine, and `->` marks an output. Solder's own
//! log lines are printed too.

use std::cell::{Cell, RefCell};
use std::env;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use solder_base::types::NodeId;
use solder_engine::storage::reports::StorageReport;
use solder_engine::storage::store_worker::StoreJob;
use solder_engine::storage::wal_worker::WalJob;
use solder_engine::{Outputs, Request};
use solder_raft as raft;

use super::{Micros, SECOND};

static IS_PRINTED: LazyLock<bool> = LazyLock::new(|| env::var("TRACE").is_ok_and(|v| v != "hash"));
static IS_HASHED: LazyLock<bool> = LazyLock::new(|| env::var("TRACE").is_ok_and(|v| v == "hash"));

thread_local! {
    /// The lines of the run on this thread, if they are hashed.
    static HASHER: RefCell<Option<DefaultHasher>> = const { RefCell::new(None) };
    static NOW: Cell<Micros> = const { Cell::new(0) };
}

/// Lines are truncated, because entries can contain large values.
const LINE_CHARS_MAX: usize = 400;

pub fn is_enabled() -> bool {
    *IS_PRINTED || HASHER.with_borrow(Option::is_some)
}

/// Prints a line with a timestamp. `line` is only called if tracing is enabled.
pub fn log(now: Micros, line: impl FnOnce() -> String) {
    if *IS_PRINTED {
        eprintln!("{:.6} {:.LINE_CHARS_MAX$}", now as f64 / SECOND as f64, line());
    } else {
        HASHER.with_borrow_mut(|hasher| hasher.as_mut().map(|hasher| (now, line()).hash(hasher)));
    }
}

pub fn set_time(now: Micros) {
    NOW.set(now);
}

pub fn begin_run() {
    if *IS_PRINTED && log::set_logger(&Logger).is_ok() {
        log::set_max_level(log::LevelFilter::Debug);
    }
    if *IS_HASHED {
        HASHER.set(Some(DefaultHasher::new()));
    }
}

/// Prints the hash of the run that has just ended on this thread, if `TRACE=hash`.
pub fn finish_run(seed: u64) {
    if *IS_HASHED {
        let hash = HASHER.with_borrow(|hasher| hasher.as_ref().map_or(0, Hasher::finish));
        println!("seed {seed} hash {hash:016x}");
    }
}

/// Returns the result of `run`, and the hash of its trace.
pub fn hash_of<T>(run: impl FnOnce() -> T) -> (T, u64) {
    HASHER.set(Some(DefaultHasher::new()));
    let result = run();
    (result, HASHER.take().map_or(0, |hasher| hasher.finish()))
}

struct Logger;

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        log(NOW.get(), || format!("    {}: {}", record.level(), record.args()));
    }

    fn flush(&self) {}
}

/// Summarizes a node's Raft state in one line.
pub fn describe(raft: &raft::Node) -> String {
    let vote = match raft.status().vote {
        None => "-".to_string(),
        // A placeholder for a vote that a rollback may have erased.
        Some(NodeId(u64::MAX)) => "unknown".to_string(),
        Some(id) => id.to_string(),
    };
    let leader = raft.leader().map_or_else(|| "-".to_string(), |id| id.to_string());
    let rolled_back = if raft.is_rolled_back() { ", rolled back" } else { "" };
    let catching_up = if raft.is_catching_up() { ", catching up" } else { "" };
    let unconfirmed = if raft.is_leader_confirmed() { "" } else { ", leader unconfirmed" };
    format!(
        "{:?} in term {}, vote {vote}, leader {leader}, last {}, durable {}, commit {}, \
         applied {}{catching_up}{rolled_back}{unconfirmed}",
        raft.role(),
        raft.term(),
        raft.last(),
        raft.durable(),
        raft.commit(),
        raft.applied_index(),
    )
}

/// Prints how a turn has changed a node, and what it has output.
pub fn log_turn(now: Micros, raft: &raft::Node, state_before: &str, outputs: &Outputs) {
    let id = raft.id();
    let state = describe(raft);
    if state != state_before {
        log(now, || format!("    {id} {state}"));
    }

    for message in &outputs.to_peers {
        log(now, || format!("    {id} -> {message:?}"));
    }
    for job in &outputs.to_wal {
        if let WalJob::Append(append) = job {
            log(now, || format!("    {id} -> {append:?}"));
        }
    }
    for job in &outputs.to_store {
        match job {
            StoreJob::Apply { entries, .. } => {
                log(now, || format!("    {id} -> Apply({entries:?})"))
            }
            StoreJob::Transfer(job) => log(now, || format!("    {id} -> {job:?}")),
            StoreJob::Recheck(scope) => log(now, || format!("    {id} -> {scope:?}")),
            StoreJob::Diverged(reason) => log(now, || format!("    {id} -> Diverged({reason})")),
            _ => {}
        }
    }
    for call in &outputs.calls {
        log(now, || format!("    {id} -> {call:?}"));
    }
}

pub fn describe_request(request: &Request) -> String {
    match request {
        Request::Propose(data, _) => format!("Propose({data:?})"),
        Request::ChangeMembers(change, ..) => format!("{change:?}"),
        Request::TransferLeader(to, _) => format!("TransferLeader({to:?})"),
        Request::Read(_) | Request::Barrier(_) => "a linearizable read".to_owned(),
        _ => "another request".to_owned(),
    }
}

pub fn describe_report(report: &StorageReport) -> String {
    match report {
        StorageReport::Persisted { ticket, .. } => format!("Persisted({ticket:?})"),
        StorageReport::Applied(report) => {
            format!("Applied({}, {:?})", report.index, report.outcomes)
        }
        StorageReport::Flushed { index, .. } => format!("Flushed({index})"),
        StorageReport::Transfer(done) => format!("{done:?}"),
        StorageReport::WalSpace(has_space) => format!("WalSpace({has_space})"),
        StorageReport::StoreSpace(has_space) => format!("StoreSpace({has_space})"),
        StorageReport::DatabaseSpace(space) => format!("DatabaseSpace({space:?})"),
        StorageReport::StoreDamaged => "StoreDamaged".to_owned(),
        StorageReport::StoreResumed { at, .. } => format!("StoreResumed({at})"),
        StorageReport::Failed(error) => format!("Failed({error})"),
        _ => "another report".to_owned(),
    }
}
