//! One-shot channels that deliver a result to a task on the main thread: `StoreReply` from the
//! store thread, and `Slot` from the engine.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use solder_base::types::Error;
use solder_mvcc::store::ReadError;

use super::store_worker::StoreWorker;

/// Work for the store worker. The result goes into a `StoreReply`.
pub trait Query: Send {
    /// Runs the query, and returns a handle that wakes the waiting task. Returns `None` if no task
    /// is waiting any more.
    fn run(self: Box<Self>, store_worker: &mut StoreWorker) -> Option<Arc<dyn Deliver>>;

    /// Fails the query without running it. Called on the main thread.
    fn fail(self: Box<Self>, error: Error);
}

/// A result that is ready for delivery.
pub trait Deliver: Send + Sync {
    /// Hands the result to its task. Called on the main thread, because tasks are woken there.
    fn deliver(&self);
}

/// A result that may not have arrived yet, and the task that is waiting for it.
struct OneshotState<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

impl<T> OneshotState<T> {
    const EMPTY: OneshotState<T> = OneshotState { value: None, waker: None };

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<T> {
        match self.value.take() {
            Some(value) => Poll::Ready(value),
            None => self.wait(context),
        }
    }

    fn wait(&mut self, context: &mut Context<'_>) -> Poll<T> {
        self.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Holds a result from the store worker. The task sees the result only after the engine has
/// delivered it, even if the task is polled earlier. By then the engine has processed all earlier
/// reports from the store worker, such as the size of a defragmented database.
pub struct StoreReply<T> {
    state: Mutex<OneshotState<Result<T, Error>>>,
    /// Used by the main thread only.
    is_delivered: AtomicBool,
}

impl<T> StoreReply<T> {
    pub fn new() -> Arc<StoreReply<T>> {
        Arc::new(StoreReply {
            state: Mutex::new(OneshotState::EMPTY),
            is_delivered: AtomicBool::new(false),
        })
    }

    fn lock(&self) -> MutexGuard<'_, OneshotState<Result<T, Error>>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn put(&self, value: Result<T, Error>) {
        self.lock().value = Some(value);
    }

    pub async fn get(&self) -> Result<T, Error> {
        poll_fn(|context| {
            let mut state = self.lock();
            if self.is_delivered.load(Ordering::Relaxed) {
                state.poll(context)
            } else {
                state.wait(context)
            }
        })
        .await
    }
}

impl<T: Send> Deliver for StoreReply<T> {
    fn deliver(&self) {
        self.is_delivered.store(true, Ordering::Relaxed);

        let waker = self.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

struct ClosureQuery<T, F> {
    work: F,
    reply: Arc<StoreReply<T>>,
}

/// Creates a query for the store worker, and the `StoreReply` that will receive its result.
pub fn query<T, F>(work: F) -> (Box<dyn Query>, Arc<StoreReply<T>>)
where
    T: Send + 'static,
    F: FnOnce(&mut StoreWorker) -> Result<T, ReadError> + Send + 'static,
{
    let reply = StoreReply::new();
    let query = Box::new(ClosureQuery { work, reply: reply.clone() });
    (query, reply)
}

impl<T, F> Query for ClosureQuery<T, F>
where
    T: Send + 'static,
    F: FnOnce(&mut StoreWorker) -> Result<T, ReadError> + Send,
{
    fn run(self: Box<Self>, store_worker: &mut StoreWorker) -> Option<Arc<dyn Deliver>> {
        let ClosureQuery { work, reply } = *self;
        let is_abandoned = Arc::strong_count(&reply) == 1;
        if is_abandoned {
            return None;
        }

        if !store_worker.is_readable() {
            reply.put(Err(Error::NotReady));
            return Some(reply);
        }

        match work(store_worker) {
            Ok(value) => reply.put(Ok(value)),
            Err(ReadError::Refused(error)) => reply.put(Err(error)),
            Err(ReadError::Store(error)) => {
                store_worker.fail(error);
                reply.put(Err(Error::NotReady));
            }
        }
        Some(reply)
    }

    fn fail(self: Box<Self>, error: Error) {
        self.reply.put(Err(error));
        self.reply.deliver();
    }
}

/// Holds a result from the engine, which runs on the same thread as the waiting task.
pub struct Slot<T>(RefCell<OneshotState<T>>);

pub type ResultSlot<T> = Rc<Slot<Result<T, Error>>>;

impl<T> Slot<T> {
    pub fn new() -> Rc<Slot<T>> {
        Rc::new(Slot(RefCell::new(OneshotState::EMPTY)))
    }

    pub fn put(&self, value: T) {
        let waker = {
            let mut state = self.0.borrow_mut();
            state.value = Some(value);
            state.waker.take()
        };

        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Takes the result without waiting.
    pub fn try_take(&self) -> Option<T> {
        self.0.borrow_mut().value.take()
    }

    pub async fn get(&self) -> T {
        poll_fn(|context| self.0.borrow_mut().poll(context)).await
    }
}
