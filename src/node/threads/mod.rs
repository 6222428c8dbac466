//! Starts a member's WAL, store and flush threads and owns their mailboxes. Dropping `Threads`
//! stops and joins them.

pub(crate) mod defragment;
pub(crate) mod flush_thread;
pub(crate) mod group_commit;
pub(crate) mod liveness;
pub(crate) mod long_commands;
pub(crate) mod mailbox;
pub(crate) mod oneshot;
pub(crate) mod pins;
pub(crate) mod reports;
mod segment_filler;
pub(crate) mod store_thread;
pub(crate) mod token_feed;
pub(crate) mod wal_thread;
pub(crate) mod watch_feed;
pub(crate) mod watch_pins;

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use solder_core::store::{Backend, Store};

use self::flush_thread::FlushTask;
use self::liveness::ProgressClocks;
use self::mailbox::Mailbox;
use self::reports::{ReportInbox, ThreadError, ThreadReport};
use self::store_thread::{StoreJob, StoreThread};
use self::wal_thread::{WalJob, WalRunner};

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
        backend: Arc<dyn Backend>,
        run_wal: WalRunner,
        inbox: &Arc<ReportInbox>,
        clocks: &ProgressClocks,
    ) -> Threads {
        let wal = Arc::new(Mailbox::new());
        let store_jobs = Arc::new(Mailbox::new());
        let flush = Arc::new(Mailbox::new());
        let clock = clocks.store.clone();
        let store_thread = StoreThread::new(
            store,
            options,
            store_jobs.clone(),
            flush.clone(),
            inbox.clone(),
            clock,
        );
        let (wal_jobs, wal_inbox, wal_clock) = (wal.clone(), inbox.clone(), clocks.wal.clone());
        let (flush_jobs, flush_store) = (flush.clone(), store_jobs.clone());
        let handles = vec![
            spawn("wal", inbox, move || run_wal(wal_jobs, wal_inbox, wal_clock)),
            spawn("store", inbox, move || store_thread.run()),
            spawn("flush", inbox, move || flush_thread::run(&*backend, &flush_jobs, &flush_store)),
        ];
        Threads { wal, store: store_jobs, flush, handles }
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
