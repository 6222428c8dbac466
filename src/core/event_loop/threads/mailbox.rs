//! A thread's job queue. The receiving thread takes all queued jobs in one batch.
//!
//! The queue itself is unbounded, so sending never blocks and no job is lost. The senders bound its
//! size through their limits on requests in progress and on Raft entries that are not yet durable
//! or applied.

use std::mem;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The largest capacity, in jobs, that the queue keeps. The memory of a larger burst is freed.
const KEPT_CAPACITY: usize = 1024;

pub struct Mailbox<T> {
    state: Mutex<MailboxState<T>>,
    arrived: Condvar,
}

struct MailboxState<T> {
    jobs: Vec<T>,
    /// The thread sleeps and has to be woken.
    is_sleeping: bool,
    closed: bool,
}

impl<T> Mailbox<T> {
    pub(crate) fn new() -> Mailbox<T> {
        let state = MailboxState { jobs: Vec::new(), is_sleeping: false, closed: false };
        Mailbox { state: Mutex::new(state), arrived: Condvar::new() }
    }

    pub(crate) fn send(&self, item: T) {
        let mut state = self.lock();
        state.jobs.push(item);
        self.wake(state);
    }

    /// Sends all items with a single wakeup.
    pub(crate) fn send_all(&self, items: &mut Vec<T>) {
        if items.is_empty() {
            return;
        }

        let mut state = self.lock();
        state.jobs.append(items);
        self.wake(state);
    }

    /// Closes the mailbox. The thread exits once it has finished the queued jobs.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        self.wake(state);
    }

    /// Waits for jobs, or until the deadline. Returns false if the mailbox is closed and empty.
    pub(crate) fn receive(&self, into: &mut Vec<T>, deadline: Option<Instant>) -> bool {
        let mut state = self.lock();
        while state.jobs.is_empty() && !state.closed {
            let timeout = deadline.map(|at| at.saturating_duration_since(Instant::now()));
            if timeout == Some(Duration::ZERO) {
                return true;
            }

            state.is_sleeping = true;
            state = self.wait(state, timeout);
            state.is_sleeping = false;
        }

        let is_finished = state.closed && state.jobs.is_empty();
        take_all(&mut state.jobs, into);
        !is_finished
    }

    /// Takes the queued jobs without waiting.
    pub(super) fn try_receive(&self, into: &mut Vec<T>) {
        take_all(&mut self.lock().jobs, into);
    }

    /// Releases the lock until the thread is woken or the timeout expires.
    fn wait<'a>(
        &self,
        state: MutexGuard<'a, MailboxState<T>>,
        timeout: Option<Duration>,
    ) -> MutexGuard<'a, MailboxState<T>> {
        let Some(timeout) = timeout else {
            return self.arrived.wait(state).unwrap_or_else(PoisonError::into_inner);
        };

        let (state, _timed_out) =
            self.arrived.wait_timeout(state, timeout).unwrap_or_else(PoisonError::into_inner);
        state
    }

    fn wake(&self, mut state: MutexGuard<'_, MailboxState<T>>) {
        if state.is_sleeping {
            state.is_sleeping = false;
            drop(state);
            self.arrived.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, MailboxState<T>> {
        // The state is consistent even after a panic: the thread that panicked reports it.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Moves all jobs to `into`. Swaps the buffers if possible, so that both allocations are reused.
fn take_all<T>(jobs: &mut Vec<T>, into: &mut Vec<T>) {
    if into.is_empty() {
        mem::swap(jobs, into);
    } else {
        into.append(jobs);
    }

    if jobs.capacity() > KEPT_CAPACITY {
        *jobs = Vec::new();
    }
}
