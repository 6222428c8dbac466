//! A memory budget for large requests and responses: a FIFO semaphore that counts bytes.
//!
//! A *share* is a number of bytes that a task has reserved, and holds as a `BudgetPermit`. A task
//! that holds a share must not wait for another share, or two such tasks could deadlock.
//!
//! Some budgets count other things, such as concurrent queries. Each then counts as one byte.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

pub struct Budget {
    bytes_max: usize,
    used: Cell<usize>,
    waiters: RefCell<VecDeque<Waiter>>,
    next_ticket: Cell<u64>,
}

struct Waiter {
    /// Identifies the waiter, whose index in the queue changes.
    ticket: u64,
    waker: Waker,
}

/// A reservation of bytes from a budget. Dropping it releases them.
pub struct BudgetPermit {
    budget: Rc<Budget>,
    bytes: usize,
}

impl Budget {
    pub fn new(bytes_max: usize) -> Rc<Budget> {
        Rc::new(Budget {
            bytes_max,
            used: Cell::new(0),
            waiters: RefCell::default(),
            next_ticket: Cell::new(0),
        })
    }

    /// Waits for a share of `bytes`. A request larger than the whole budget is granted once nothing
    /// else is in use.
    pub async fn acquire(self: &Rc<Budget>, bytes: usize) -> BudgetPermit {
        let mut guard = QueueGuard { budget: self, ticket: None };
        poll_fn(|context| guard.poll(bytes, context)).await;
        self.grant(bytes)
    }

    fn grant(self: &Rc<Budget>, bytes: usize) -> BudgetPermit {
        self.used.set(self.used() + bytes);
        BudgetPermit { budget: self.clone(), bytes }
    }

    /// Returns a share only if it is available without waiting.
    pub fn try_acquire(self: &Rc<Budget>, bytes: usize) -> Option<BudgetPermit> {
        if !self.has_capacity(bytes) || self.has_waiters() {
            return None;
        }
        Some(self.grant(bytes))
    }

    #[cfg(feature = "grpc")]
    pub fn capacity(&self) -> usize {
        self.bytes_max
    }

    pub fn used(&self) -> usize {
        self.used.get()
    }

    /// Returns true if any task is waiting for a share.
    pub fn has_waiters(&self) -> bool {
        !self.waiters.borrow().is_empty()
    }

    fn has_capacity(&self, bytes: usize) -> bool {
        let used = self.used.get();
        used == 0 || used + bytes <= self.bytes_max
    }

    /// Wakes the first waiter. The queue must not be borrowed while a waker is woken or dropped,
    /// because during shutdown that can drop another waiting task.
    fn wake_first(&self) {
        let first = self.waiters.borrow().front().map(|first| first.waker.clone());
        if let Some(waker) = first {
            waker.wake();
        }
    }
}

impl BudgetPermit {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns true if any task is waiting for memory from this share's budget.
    pub fn has_waiters(&self) -> bool {
        self.budget.has_waiters()
    }

    /// Releases all but `bytes` of the share.
    pub fn shrink_to(&mut self, bytes: usize) {
        let freed = self.bytes.saturating_sub(bytes);
        self.bytes -= freed;
        self.budget.used.set(self.budget.used() - freed);
        self.budget.wake_first();
    }
}

impl Drop for BudgetPermit {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// A task's position in the wait queue. Dropping it removes the task from the queue.
struct QueueGuard<'a> {
    budget: &'a Budget,
    ticket: Option<u64>,
}

impl QueueGuard<'_> {
    /// Ready once no other task is ahead in the queue and `bytes` fit. Otherwise joins the queue,
    /// or updates this task's waker there.
    fn poll(&mut self, bytes: usize, context: &mut Context<'_>) -> Poll<()> {
        if self.is_first() && self.budget.has_capacity(bytes) {
            return Poll::Ready(());
        }

        let waker = context.waker().clone();
        match self.ticket {
            Some(ticket) => self.replace_waker(ticket, waker),
            None => self.join_queue(waker),
        }
        Poll::Pending
    }

    fn is_first(&self) -> bool {
        let waiters = self.budget.waiters.borrow();
        waiters.front().is_none_or(|first| Some(first.ticket) == self.ticket)
    }

    fn join_queue(&mut self, waker: Waker) {
        let ticket = self.budget.next_ticket.get();
        self.budget.next_ticket.set(ticket + 1);

        self.budget.waiters.borrow_mut().push_back(Waiter { ticket, waker });
        self.ticket = Some(ticket);
    }

    fn replace_waker(&self, ticket: u64, waker: Waker) {
        let mut waiters = self.budget.waiters.borrow_mut();
        let waiter = waiters
            .iter_mut()
            .find(|waiter| waiter.ticket == ticket)
            .expect("the waiter is queued");
        let old_waker = mem::replace(&mut waiter.waker, waker);

        // Release the queue before dropping a waker (see `wake_first`).
        drop(waiters);
        drop(old_waker);
    }
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };

        let mut waiters = self.budget.waiters.borrow_mut();
        let index = waiters.iter().position(|waiter| waiter.ticket == ticket);
        let removed = index.and_then(|index| waiters.remove(index));

        // Release the queue before dropping a waker (see `wake_first`).
        drop(waiters);
        drop(removed);
        self.budget.wake_first();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::future::{block_on, poll_once, yield_now};

    use super::*;

    #[test]
    fn shares_are_given_in_order() {
        block_on(async {
            let budget = Budget::new(10);
            let first = budget.acquire(6).await;
            let mut large = pin!(budget.acquire(8));
            assert!(poll_once(large.as_mut()).await.is_none());

            // The small share would fit, but the large one came first.
            let mut small = pin!(budget.acquire(1));
            assert!(poll_once(small.as_mut()).await.is_none());
            assert!(budget.has_waiters());

            drop(first);
            assert!(poll_once(small.as_mut()).await.is_none());
            let large = poll_once(large.as_mut()).await.expect("the share fits");
            assert_eq!(large.bytes(), 8);
            assert!(poll_once(small.as_mut()).await.is_some());
            assert!(!budget.has_waiters());
        });
    }

    #[test]
    fn an_oversized_share_is_granted_once_the_budget_is_unused() {
        block_on(async {
            let budget = Budget::new(10);
            let first = budget.acquire(1).await;
            let mut huge = pin!(budget.acquire(100));
            assert!(poll_once(huge.as_mut()).await.is_none());

            drop(first);
            assert!(poll_once(huge.as_mut()).await.is_some());
        });
    }

    /// When a server stops, its executor drops all tasks, and a task may live only in the waker of
    /// another one.
    #[test]
    fn queued_tasks_can_be_dropped_together() {
        let budget = Budget::new(10);
        let executor = smol::LocalExecutor::new();

        block_on(executor.run(async {
            let first = budget.acquire(10).await;
            for _ in 0..50 {
                let budget = budget.clone();
                executor.spawn(async move { drop(budget.acquire(10).await) }).detach();
            }
            while budget.waiters.borrow().len() < 50 {
                yield_now().await;
            }
            drop(first);
        }));

        drop(executor);

        assert_eq!(budget.used(), 0);
        assert!(!budget.has_waiters());
    }

    #[test]
    fn a_task_that_gives_up_lets_the_next_one_in() {
        block_on(async {
            let budget = Budget::new(10);
            let first = budget.acquire(6).await;
            let mut cancelled = Box::pin(budget.acquire(10));
            assert!(poll_once(cancelled.as_mut()).await.is_none());
            let mut next = pin!(budget.acquire(4));
            assert!(poll_once(next.as_mut()).await.is_none());

            drop(cancelled);
            assert!(poll_once(next.as_mut()).await.is_some());

            drop(first);
            assert_eq!(budget.used.get(), 0);
        });
    }
}
