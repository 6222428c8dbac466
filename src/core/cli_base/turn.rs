//! Gives up a place in the line for a lock or a job queue.

use std::time::Duration;

use async_io::Timer;
use async_signal::Signals;
use futures_lite::StreamExt as _;
use futures_lite::future::or;
use solder_client::internal::Turn;

use crate::{CliError, CliResult, ErrorCode};

/// How long a release ignores stop signals. They often arrive twice, and that must not leave the
/// lock held.
const RELEASE_GRACE: Duration = Duration::from_secs(3);

/// Ends the turn. If no board responds, that takes a whole TTL, so a stop signal cuts it short.
/// The error then has the code `Interrupted`.
pub async fn release(turn: &Turn<'_>, mut signals: &Signals) -> CliResult {
    let interrupted = async {
        Timer::after(RELEASE_GRACE).await;
        signals.next().await;
        Err(CliError::other("the cluster has not responded").with_code(ErrorCode::Interrupted))
    };
    or(async { Ok(turn.end().await?) }, interrupted).await
}
