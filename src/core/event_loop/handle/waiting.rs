//! Lets tasks on the main thread wait until a condition holds.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

use solder_base::signal::within;
use solder_base::types::{Error, NodeId};

use super::block_on::SleepMode;
use super::{EngineHandle, OnDrop};

/// The tasks that wait for a change of some state, like a condition variable. The owner of the
/// state calls `wake_all` after each change.
#[derive(Default)]
pub struct Waiters {
    /// Each wait has one entry, however often it is polled, and removes it when it ends.
    wakers: RefCell<BTreeMap<u64, Waker>>,
    next_id: Cell<u64>,
}

impl Waiters {
    pub fn wake_all(&self) {
        for waker in self.wakers.take().into_values() {
            waker.wake();
        }
    }

    /// Checks `condition` now and after each `wake_all`, until it holds. Cancel-safe.
    pub async fn wait_until(&self, mut condition: impl FnMut() -> bool) {
        self.wait_for(|| condition().then_some(())).await;
    }

    /// Like `wait_until`, but waits until `find` returns a value.
    pub async fn wait_for<T>(&self, mut find: impl FnMut() -> Option<T>) -> T {
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        let _guard = OnDrop(|| {
            self.wakers.borrow_mut().remove(&id);
        });

        poll_fn(|context| {
            if let Some(found) = find() {
                return Poll::Ready(found);
            }

            self.wakers.borrow_mut().insert(id, context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

/// How the event loop and the other tasks wake each other.
pub(super) struct Wakeups {
    /// Wakes the event loop when a request arrives.
    pub(super) event_loop: RefCell<Waker>,
    pub(super) sleep_mode: Cell<SleepMode>,
    /// Woken after each turn that had a tick, or input from a thread or a peer.
    pub(super) on_input: Waiters,
    pub(super) on_tick: Waiters,
}

impl Wakeups {
    pub(super) fn new() -> Wakeups {
        Wakeups {
            event_loop: RefCell::new(Waker::noop().clone()),
            sleep_mode: Cell::new(SleepMode::Busy),
            on_input: Waiters::default(),
            on_tick: Waiters::default(),
        }
    }
}

impl EngineHandle {
    /// Waits until a condition holds. It may depend on the engine's state and on its events.
    pub async fn wait_until(&self, condition: impl FnMut() -> bool) {
        self.wakeups.on_input.wait_until(condition).await;
    }

    /// Lets the callers of [EngineHandle::wait_until] see a change that a background task has made.
    pub fn wake_waiters(&self) {
        self.wakeups.on_input.wake_all();
    }

    /// Like [EngineHandle::wait_until], but waits for at most `limit`. Returns whether the condition was
    /// met.
    pub async fn wait_with_timeout(
        &self,
        limit: Duration,
        condition: impl FnMut() -> bool,
    ) -> bool {
        within(limit, self.wait_until(condition)).await.is_some()
    }

    /// Waits until a leader is known.
    pub async fn wait_for_leader(&self) -> NodeId {
        self.wakeups.on_input.wait_for(|| self.status().leader).await
    }

    /// Like [EngineHandle::wait_until], but checks only after each tick. Use it for long-lived waits,
    /// which would otherwise slow down every request.
    pub async fn wait_on_ticks(&self, condition: impl FnMut() -> bool) {
        self.wakeups.on_tick.wait_until(condition).await;
    }

    /// Calls `find` now and after each tick, until it returns a value.
    pub async fn find_on_ticks<T>(&self, find: impl FnMut() -> Option<T>) -> T {
        self.wakeups.on_tick.wait_for(find).await
    }

    /// Waits until all entries that were known to be committed before this member started are
    /// applied. Reads wait for this automatically.
    pub async fn wait_replayed(&self) {
        if self.status().storage.replay_progress.is_some() {
            self.wait_until(|| self.status().storage.replay_progress.is_none()).await;
        }
    }

    /// Waits for `work`, for at most the request timeout.
    pub(super) async fn with_request_timeout(
        &self,
        work: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        within(self.timing().request_timeout, work).await.ok_or(Error::Timeout)
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn a_wait_holds_one_waker_until_it_is_dropped() {
        let waiters = Waiters::default();
        let mut wait = Box::pin(waiters.wait_until(|| false));

        for _ in 0..3 {
            assert_eq!(block_on(poll_once(&mut wait)), None);
        }
        assert_eq!(waiters.wakers.borrow().len(), 1);

        drop(wait);
        assert!(waiters.wakers.borrow().is_empty());
    }
}
