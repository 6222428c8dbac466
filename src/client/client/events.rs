//! What the followers of keys, devices and services have in common.

use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use futures_lite::future::poll_fn;
use futures_lite::stream::{self, Boxed, StreamExt as _};

use super::{Error, Health};

/// The state machine of a follower.
pub(super) trait EventSource<T>: Send + 'static {
    fn next(&mut self) -> impl Future<Output = Result<T, Error>> + Send;
}

/// The events of a source. It keeps a request in progress when `next` is canceled. Otherwise a
/// `select!` with a short timer would never let a request finish.
pub(super) struct Events<T> {
    /// The mutex only makes this type `Sync`.
    results: Mutex<Boxed<Result<T, Error>>>,
    pub(super) health: Health,
    /// The last result was an error that retrying cannot fix.
    has_ended: bool,
}

impl<T: Send + 'static> Events<T> {
    pub(super) fn new(source: impl EventSource<T>, health: Health) -> Events<T> {
        let results = stream::unfold(source, |mut source| async {
            let result = source.next().await;
            Some((result, source))
        });
        Events { results: Mutex::new(results.boxed()), health, has_ended: false }
    }

    pub(super) async fn next(&mut self) -> Result<T, Error> {
        poll_fn(|context| self.poll_result(context)).await
    }

    /// Implements `Stream`. A stream that repeated its last error would make a loop spin.
    pub(super) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<T, Error>>> {
        if self.has_ended { Poll::Ready(None) } else { self.poll_result(context).map(Some) }
    }

    fn poll_result(&mut self, context: &mut Context<'_>) -> Poll<Result<T, Error>> {
        let results = self.results.get_mut().unwrap_or_else(PoisonError::into_inner);
        let result = ready!(results.poll_next(context)).expect("the stream never ends");

        self.has_ended = result.as_ref().is_err_and(|error| !error.is_transient());
        if let Err(error) = &result {
            self.health.fail(error.clone());
        }
        Poll::Ready(result)
    }
}
