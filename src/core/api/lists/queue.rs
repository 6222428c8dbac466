//! Builds lists one at a time, because a build needs several times the memory of its result.
//!
//! Equal requests that wait together form a *batch*, for which one of them builds the list. A
//! connection has at most one request waiting, so the connection limit bounds the queue.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::time::Duration;

use async_io::Timer;
use futures_lite::FutureExt as _;
use futures_lite::future::yield_now;
use smol::lock::OnceCell;
use solder_base::budget::{Budget, BudgetPermit};
use solder_base::signal::Boxed;

use super::memory::{ListMemory, SharedList};
use super::{List, ListKey};
use crate::codec::ApiResult;
use crate::pacer::Pacer;

/// A build that has waited this long, such as for an offline board, lets the next build start. The
/// pauses of a [`Pacer`] are shorter.
const IDLE_TIMEOUT: Duration = Duration::from_millis(250);

/// The most unfinished builds. Each may hold a copy of the catalog while it waits.
const BUILDS_MAX: usize = 3;

type Build<'a> = Boxed<'a, ApiResult<List>>;
type BuildResult = ApiResult<Rc<SharedList>>;

pub(super) struct BuildQueue {
    batches: RefCell<Vec<Weak<Batch>>>,
    turn: Rc<Budget>,
    slots: Rc<Budget>,
    memory: ListMemory,
}

struct Batch {
    key: ListKey,
    /// The batches of one path queue here first, so that many different queries for that path do
    /// not delay the other paths.
    path_turn: Rc<Budget>,
    has_started: Cell<bool>,
    result: OnceCell<BuildResult>,
}

/// The permission to start a build.
struct Admission {
    turn: Option<BudgetPermit>,
    _slot: BudgetPermit,
}

impl Default for BuildQueue {
    fn default() -> BuildQueue {
        BuildQueue {
            batches: RefCell::default(),
            turn: Budget::new(1),
            slots: Budget::new(BUILDS_MAX),
            memory: ListMemory::default(),
        }
    }
}

impl BuildQueue {
    /// Returns the list of this request's batch. If the request that builds it is cancelled, another
    /// request of the batch starts again.
    pub(super) async fn share(
        &self,
        key: ListKey,
        pacer: Option<&Pacer>,
        build: Build<'_>,
    ) -> BuildResult {
        let batch = self.join_batch(key);
        let build_for_batch = || async {
            let path_turn = batch.path_turn.acquire(1).await;
            let admission = self.admit().await;
            drop(path_turn);

            batch.has_started.set(true);
            self.run(admission, pacer, build).await
        };
        batch.result.get_or_init(build_for_batch).await.clone()
    }

    /// Builds a list for one client.
    pub(super) async fn build(&self, pacer: Option<&Pacer>, build: Build<'_>) -> BuildResult {
        let admission = self.admit().await;
        self.run(admission, pacer, build).await
    }

    fn join_batch(&self, key: ListKey) -> Rc<Batch> {
        let waiting = self.waiting_batches();
        if let Some(equal) = waiting.iter().find(|batch| batch.key == key) {
            return equal.clone();
        }
        let path_turn = match waiting.iter().find(|batch| batch.key.path == key.path) {
            Some(batch) => batch.path_turn.clone(),
            None => Budget::new(1),
        };

        let has_started = Cell::new(false);
        let batch = Rc::new(Batch { key, path_turn, has_started, result: OnceCell::new() });
        self.batches.borrow_mut().push(Rc::downgrade(&batch));
        batch
    }

    fn waiting_batches(&self) -> Vec<Rc<Batch>> {
        let mut batches = self.batches.borrow_mut();
        batches.retain(|batch| batch.upgrade().is_some_and(|batch| !batch.has_started.get()));
        batches.iter().filter_map(Weak::upgrade).collect()
    }

    async fn admit(&self) -> Admission {
        let turn = self.turn.acquire(1).await;
        let slot = self.slots.acquire(1).await;
        self.memory.make_space().await;

        // Let the requests that have already arrived join the batch.
        yield_now().await;
        if !self.turn.has_waiters() && self.waiting_batches().len() <= 1 {
            self.memory.reset_timeouts();
        }
        Admission { turn: Some(turn), _slot: slot }
    }

    async fn run(
        &self,
        mut admission: Admission,
        pacer: Option<&Pacer>,
        build: Build<'_>,
    ) -> BuildResult {
        let mut build: Build<'_> = match pacer {
            Some(pacer) => Box::pin(pacer.run(build)),
            None => build,
        };

        let mut idle = Timer::after(IDLE_TIMEOUT);
        let building = poll_fn(|context| {
            if idle.poll(context).is_ready() {
                admission.turn = None;
            }
            let polled = build.poll(context);
            idle.set_after(IDLE_TIMEOUT);
            polled
        });
        Ok(self.memory.hold(building.await?))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_lite::future::{block_on, or, poll_once, zip};

    use super::*;
    use crate::lists::Audience;

    /// Requests a list as `user`. The list is `text` if this request builds it.
    async fn request(
        queue: &BuildQueue,
        user: &str,
        text: impl Future<Output = &'static str>,
    ) -> Rc<SharedList> {
        let audience = Audience::User { name: user.to_owned() };
        let key = ListKey { audience, path: "/services".to_owned(), query: None, accept: None };
        let build = async { Ok(List::json_line(text.await.to_owned())) };
        queue.share(key, None, Box::pin(build)).await.unwrap()
    }

    #[test]
    fn only_clients_with_the_same_permissions_share_a_build() {
        for (second_user, is_shared) in [("ann", true), ("bob", false)] {
            let queue = BuildQueue::default();
            let first = request(&queue, "ann", async { "1" });
            let second = request(&queue, second_user, async { "2" });

            let (first, second) = block_on(zip(first, second));

            assert_eq!(Rc::ptr_eq(&first, &second), is_shared);
        }
    }

    #[test]
    fn a_request_neither_joins_nor_waits_for_a_stuck_build() {
        let queue = BuildQueue::default();
        let has_started = Cell::new(false);
        let mut stuck = Box::pin(request(&queue, "ann", async {
            has_started.set(true);
            pending().await
        }));
        while !has_started.get() {
            block_on(poll_once(&mut stuck));
        }

        block_on(or(stuck, request(&queue, "ann", async { "2" })));
    }

    #[test]
    fn a_batch_survives_the_cancellation_of_its_builder() {
        let queue = BuildQueue::default();
        let mut builder = Box::pin(request(&queue, "ann", pending()));
        let mut follower = Box::pin(request(&queue, "ann", async { "2" }));
        assert!(block_on(poll_once(zip(&mut builder, &mut follower))).is_none());

        drop(builder);

        block_on(follower);
    }
}
