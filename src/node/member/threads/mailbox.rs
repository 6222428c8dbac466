//! A thread's job queue. The receiving thread takes all queued jobs in one batch.
//!
//! The queue itself is unbounded, so sending never blocks and no job is lost. The senders bound its size through their
//! limits on requests in progress and on Raft entries that are not yet durable or applied.

use std::{
    mem,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

pub(crate) struct Mailbox<T> {
    state: Mutex<State<T>>,
    arrived: Condvar,
}

struct State<T> {
    waiting: Vec<T>,
    /// The thread sleeps and has to be woken.
    sleeps: bool,
    closed: bool,
}

impl<T> Mailbox<T> {
    pub(super) fn new() -> Mailbox<T> {
        let state = State { waiting: Vec::new(), sleeps: false, closed: false };
        Mailbox { state: Mutex::new(state), arrived: Condvar::new() }
    }

    pub(crate) fn send(&self, item: T) {
        let mut state = self.lock();
        state.waiting.push(item);
        self.wake(state);
    }

    /// Sends all items with a single wakeup.
    pub(crate) fn send_all(&self, items: &mut Vec<T>) {
        if items.is_empty() {
            return;
        }
        let mut state = self.lock();
        state.waiting.append(items);
        self.wake(state);
    }

    /// Queues a job without waking the thread. The job runs when the thread next wakes.
    pub(crate) fn leave(&self, item: T) {
        self.lock().waiting.push(item);
    }

    /// Closes the mailbox. The thread exits once it has finished the queued jobs.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        self.wake(state);
    }

    /// Waits for jobs, or until the deadline. Returns false if the mailbox is closed and empty.
    pub(crate) fn take(&self, into: &mut Vec<T>, deadline: Option<Instant>) -> bool {
        let mut state = self.lock();
        while state.waiting.is_empty() && !state.closed {
            state.sleeps = true;
            state = match deadline {
                None => self.arrived.wait(state).unwrap_or_else(PoisonError::into_inner),
                Some(deadline) => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    if left.is_zero() {
                        state.sleeps = false;
                        return true;
                    }
                    let waited = self.arrived.wait_timeout(state, left);
                    waited.unwrap_or_else(PoisonError::into_inner).0
                }
            };
            state.sleeps = false;
        }
        let open = !state.closed || !state.waiting.is_empty();
        take_all(&mut state.waiting, into);
        open
    }

    /// Takes the queued jobs without waiting.
    pub(super) fn take_now(&self, into: &mut Vec<T>) {
        take_all(&mut self.lock().waiting, into);
    }

    fn wake(&self, mut state: MutexGuard<'_, State<T>>) {
        if mem::take(&mut state.sleeps) {
            drop(state);
            self.arrived.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        // The state is consistent even after a panic: the thread that panicked reports it.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The capacity that is kept after a burst.
const KEPT_CAPACITY: usize = 1024;

fn take_all<T>(waiting: &mut Vec<T>, into: &mut Vec<T>) {
    if into.is_empty() {
        mem::swap(waiting, into);
    } else {
        into.append(waiting);
    }
    if waiting.capacity() > KEPT_CAPACITY {
        *waiting = Vec::new();
    }
}
