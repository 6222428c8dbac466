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
//! Each thread takes jobs from its own `Mailbox`, and performs them with `solder_engine::storage`.
//! Results reach the engine in the `ReportInbox`.

mod flush_thread;
pub(crate) mod liveness;
pub(crate) mod mailbox;
mod segment_filler;
mod store_thread;
pub(crate) mod wal_thread;
mod write_timer;

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use solder_datadir::board::store_crashes::in_store;
use solder_engine::storage::Host;
use solder_engine::storage::flush_task::FlushTask;
use solder_engine::storage::reports::{ReportInbox, StorageError, StorageReport};
use solder_engine::storage::store_worker::{StoreJob, StoreWorker};
use solder_engine::storage::wal_worker::WalJob;
use solder_mvcc::store::Backend;

use self::liveness::ProgressClocks;
use self::mailbox::Mailbox;
use self::wal_thread::WalRunner;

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
        run_wal: WalRunner,
        store: StoreWorker,
        backend: Arc<dyn Backend>,
        host: Arc<dyn Host>,
        inbox: &Arc<ReportInbox>,
        clocks: &ProgressClocks,
    ) -> Threads {
        let wal_mailbox = Arc::new(Mailbox::new());
        let store_mailbox = Arc::new(Mailbox::new());
        let flush_mailbox = Arc::new(Mailbox::new());

        let store_main = {
            let mailbox = store_mailbox.clone();
            let flush_mailbox = flush_mailbox.clone();
            let clock = clocks.store.clone();
            move || in_store(|| store_thread::run(store, &mailbox, &flush_mailbox, &clock))
        };
        let wal_main = {
            let mailbox = wal_mailbox.clone();
            let clock = clocks.wal.clone();
            let timer = clocks.wal_write.clone();
            move || run_wal(mailbox, clock, timer)
        };
        let flush_main = {
            let mailbox = flush_mailbox.clone();
            let store_mailbox = store_mailbox.clone();
            let timer = clocks.flush_write.clone();
            move || {
                in_store(|| flush_thread::run(&*backend, &*host, &mailbox, &store_mailbox, &timer))
            }
        };

        let handles = vec![
            spawn("wal", inbox, wal_main),
            spawn("store", inbox, store_main),
            spawn("flush", inbox, flush_main),
        ];
        Threads { wal: wal_mailbox, store: store_mailbox, flush: flush_mailbox, handles }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.wal.close();
        self.store.close();

        // The store thread may still send a last task to the flush thread. A thread that has
        // panicked has reported it already.
        let flush_thread = self.handles.pop();
        for handle in self.handles.drain(..) {
            let _ = handle.join();
        }
        self.flush.close();
        let _ = flush_thread.map(JoinHandle::join);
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
            self.inbox.send(StorageReport::Failed(StorageError::Panicked { thread: self.name }));
        }
    }
}
