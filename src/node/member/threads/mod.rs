//! Starts a member's WAL, store and flush threads and owns their mailboxes. Dropping `Threads` stops and joins them.

pub(super) mod access_feed;
pub(super) mod flush_thread;
pub(super) mod group_commit;
pub(super) mod liveness;
pub(super) mod long_commands;
pub(super) mod mailbox;
pub(super) mod pins;
pub(super) mod reply;
pub(super) mod reports;
mod segment_filler;
pub(super) mod store_thread;
pub(super) mod wal_thread;
pub(super) mod watch_feed;
pub(super) mod watch_pins;

use std::{
    sync::Arc,
    thread::{self, JoinHandle},
};

use solder_core::store::{Backend, Store};

use self::{
    flush_thread::Flush,
    liveness::Beats,
    mailbox::Mailbox,
    reports::{Inbox, Report},
    store_thread::{StoreJob, StoreThread},
    wal_thread::{Log, LogJob},
};

/// Enough for the deepest nested transaction that is allowed. Memory is only used for the part of the stack that is touched.
const STACK_BYTES: usize = 1 << 20;

pub(super) struct Threads {
    pub(super) log: Arc<Mailbox<LogJob>>,
    pub(super) store: Arc<Mailbox<StoreJob>>,
    flush: Arc<Mailbox<Flush>>,
    handles: Vec<JoinHandle<()>>,
}

impl Threads {
    pub(super) fn start(
        options: store_thread::Options,
        store: Store,
        backend: Arc<dyn Backend>,
        log: Log,
        inbox: &Arc<Inbox>,
        beats: &Beats,
    ) -> Threads {
        let log_box = Arc::new(Mailbox::new());
        let store_box = Arc::new(Mailbox::new());
        let flush_box = Arc::new(Mailbox::new());
        let beat = beats.store.clone();
        let store_thread =
            StoreThread::new(store, options, store_box.clone(), flush_box.clone(), inbox.clone(), beat);
        let (log_mail, log_inbox, log_beat) = (log_box.clone(), inbox.clone(), beats.log.clone());
        let (flush_mail, flush_store) = (flush_box.clone(), store_box.clone());
        let handles = vec![
            spawn("wal", inbox, move || log(log_mail, log_inbox, log_beat)),
            spawn("store", inbox, move || store_thread.run()),
            spawn("flush", inbox, move || flush_thread::run(&*backend, &flush_mail, &flush_store)),
        ];
        Threads { log: log_box, store: store_box, flush: flush_box, handles }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.log.close();
        self.store.close();
        self.flush.close();
        for handle in self.handles.drain(..) {
            // A thread that has panicked has reported it already.
            let _ = handle.join();
        }
    }
}

fn spawn(name: &'static str, inbox: &Arc<Inbox>, work: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    let last_words = LastWords { name, inbox: inbox.clone() };
    thread::Builder::new()
        .name(name.into())
        .stack_size(STACK_BYTES)
        .spawn(move || {
            let _last_words = last_words;
            work();
        })
        .unwrap_or_else(|error| panic!("cannot start the {name} thread: {error}"))
}

/// A guard that stops the member if its thread panics. It matters in builds where a panic does not abort the process.
struct LastWords {
    name: &'static str,
    inbox: Arc<Inbox>,
}

impl Drop for LastWords {
    fn drop(&mut self) {
        if thread::panicking() {
            self.inbox.send(Report::Failed(format!("the {} thread has panicked: this is a bug", self.name)));
        }
    }
}
