//! Starts a member's WAL, store and flush threads and owns their mailboxes. Dropping `Threads`
//! stops and joins them.
//!
//! The engine runs on the main thread, which must not wait for the WAL or the database. These
//! threads do that I/O:
//!
//! - `wal_thread` appends entries to the write-ahead log (WAL) and syncs them.
//! - `store_thread` applies committed entries in memory and runs queries.
//! - `flush_thread` writes the applied changes to the database.
//!
//! Each thread takes jobs from its own `Mailbox`. Results reach the engine in the `ReportInbox`.

pub(crate) mod defragment;
pub(crate) mod flush_scheduler;
pub(crate) mod flush_thread;
pub(crate) mod group_commit;
pub(crate) mod liveness;
pub(crate) mod long_commands;
pub(crate) mod mailbox;
pub(crate) mod oneshot;
pub(crate) mod operation_counts;
pub(crate) mod pins;
pub(crate) mod reports;
pub(crate) mod saved_access;
mod segment_filler;
pub(crate) mod store_thread;
pub(crate) mod token_feed;
pub(crate) mod wal_scrub;
pub(crate) mod wal_thread;
pub(crate) mod watch_feed;
pub(crate) mod watch_pins;
pub(crate) mod write_timer;

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use solder_mvcc::store::{Backend, Store};

use self::flush_thread::FlushTask;
use self::liveness::ProgressClocks;
use self::mailbox::Mailbox;
use self::reports::{ReportInbox, ThreadError, ThreadReport};
use self::saved_access::SavedAccess;
use self::store_thread::{StoreJob, StoreThread};
use self::wal_thread::{WalJob, WalRunner};
use crate::board::store_crashes::in_store;

/// Enough for the deepest nested transaction that is allowed. Memory is only used for the part of
/// the stack that is touched.
const STACK_BYTES: usize = 1 << 20;

pub(super) struct Threads {
    pub(super) wal: Arc<Mailbox<WalJob>>,
    pub(super) store: Arc<Mailbox<StoreJob>>,
    flush: Arc<Mailbox<FlushTask>>,
    handles: Vec<JoinHandle<()>>,
}

impl Threads {
    pub(super) fn start(
        options: store_thread::Options,
        store: Store,
        access: SavedAccess,
        backend: Arc<dyn Backend>,
        run_wal: WalRunner,
        inbox: &Arc<ReportInbox>,
        clocks: &ProgressClocks,
    ) -> Threads {
        let wal_mailbox = Arc::new(Mailbox::new());
        let store_mailbox = Arc::new(Mailbox::new());
        let flush_mailbox = Arc::new(Mailbox::new());

        let store_thread = StoreThread::new(
            store,
            access,
            options,
            store_mailbox.clone(),
            flush_mailbox.clone(),
            inbox.clone(),
            clocks.store.clone(),
        );
        let wal_main = {
            let mailbox = wal_mailbox.clone();
            let inbox = inbox.clone();
            let clock = clocks.wal.clone();
            let timer = clocks.wal_write.clone();
            move || run_wal(mailbox, inbox, clock, timer)
        };
        let flush_main = {
            let mailbox = flush_mailbox.clone();
            let store_mailbox = store_mailbox.clone();
            let timer = clocks.flush_write.clone();
            move || in_store(|| flush_thread::run(&*backend, &mailbox, &store_mailbox, &timer))
        };

        let handles = vec![
            spawn("wal", inbox, wal_main),
            spawn("store", inbox, move || in_store(|| store_thread.run())),
            spawn("flush", inbox, flush_main),
        ];
        Threads { wal: wal_mailbox, store: store_mailbox, flush: flush_mailbox, handles }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.wal.close();
        self.store.close();
        self.flush.close();

        for handle in self.handles.drain(..) {
            // A thread that has panicked has reported it already.
            let _ = handle.join();
        }
    }
}

fn spawn(
    name: &'static str,
    inbox: &Arc<ReportInbox>,
    work: impl FnOnce() + Send + 'static,
) -> JoinHandle<()> {
    let guard = PanicGuard { name, inbox: inbox.clone() };
    thread::Builder::new()
        .name(name.into())
        .stack_size(STACK_BYTES)
        .spawn(move || {
            let _guard = guard;
            work();
        })
        .unwrap_or_else(|error| panic!("cannot start the {name} thread: {error}"))
}

/// A guard that stops the member if its thread panics. It matters in builds where a panic does not
/// abort the process.
struct PanicGuard {
    name: &'static str,
    inbox: Arc<ReportInbox>,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            self.inbox.send(ThreadReport::Failed(ThreadError::Panicked { thread: self.name }));
        }
    }
}
