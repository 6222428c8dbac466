//! A memory budget for large requests and responses: a FIFO semaphore that counts bytes.
//!
//! A task that holds a share must not wait for another share, or two such tasks could deadlock.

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
        let (used, waiters, next_ticket) = Default::default();
        Rc::new(Budget { bytes_max, used, waiters, next_ticket })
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
        (self.has_capacity(bytes) && !self.has_waiters()).then(|| self.grant(bytes))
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
        first.into_iter().for_each(Waker::wake);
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
        let mut waiting = self.budget.waiters.borrow_mut();
        let is_first = waiting.front().is_none_or(|first| Some(first.ticket) == self.ticket);
        if is_first && self.budget.has_capacity(bytes) {
            return Poll::Ready(());
        }
        let waker = context.waker().clone();
        // The old waker is dropped only after the queue is released (see `wake_first`).
        let old_waker = match self.ticket {
            Some(ticket) => {
                let entry = waiting.iter_mut().find(|waiter| waiter.ticket == ticket);
                Some(mem::replace(&mut entry.expect("the waiter is queued").waker, waker))
            }
            None => {
                let ticket = self.budget.next_ticket.get();
                self.budget.next_ticket.set(ticket + 1);
                waiting.push_back(Waiter { ticket, waker });
                self.ticket = Some(ticket);
                None
            }
        };
        drop(waiting);
        drop(old_waker);
        Poll::Pending
    }
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut waiting = self.budget.waiters.borrow_mut();
        let index = waiting.iter().position(|waiter| waiter.ticket == ticket);
        let entry = index.and_then(|index| waiting.remove(index));
        drop(waiting);
        drop(entry);
        self.budget.wake_first();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::future::{block_on, poll_once};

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
            assert!(poll_once(small.as_mut()).await.is_none() && budget.has_waiters());
            drop(first);
            assert!(poll_once(small.as_mut()).await.is_none());
            let large = poll_once(large.as_mut()).await.expect("there is room");
            assert_eq!(large.bytes(), 8);
            assert!(poll_once(small.as_mut()).await.is_some() && !budget.has_waiters());
        });
    }

    #[test]
    fn more_than_everything_is_given_alone() {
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
    fn tasks_in_the_line_are_dropped_together() {
        let budget = Budget::new(10);
        let executor = smol::LocalExecutor::new();
        block_on(executor.run(async {
            let first = budget.acquire(10).await;
            for _ in 0..50 {
                let budget = budget.clone();
                executor.spawn(async move { drop(budget.acquire(10).await) }).detach();
            }
            while budget.waiters.borrow().len() < 50 {
                futures_lite::future::yield_now().await;
            }
            drop(first);
        }));
        drop(executor);
        assert_eq!((budget.used.get(), budget.waiters.borrow().len()), (0, 0));
    }

    #[test]
    fn a_task_that_gives_up_lets_the_next_one_in() {
        block_on(async {
            let budget = Budget::new(10);
            let first = budget.acquire(6).await;
            let mut gone = Box::pin(budget.acquire(10));
            assert!(poll_once(gone.as_mut()).await.is_none());
            let mut next = pin!(budget.acquire(4));
            assert!(poll_once(next.as_mut()).await.is_none());
            drop(gone);
            assert!(poll_once(next.as_mut()).await.is_some());
            drop(first);
            assert_eq!(budget.used.get(), 0);
        });
    }
}
