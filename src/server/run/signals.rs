//! Waits for a termination signal, and tells tasks to stop.

use async_signal::{Signal, Signals};
use futures_lite::StreamExt as _;
use smol::channel::{Receiver, Sender, bounded};

/// Returns when the process is asked to end: SIGTERM, or SIGINT from a terminal.
pub(super) async fn wait_for_termination() {
    let signal = match Signals::new([Signal::Term, Signal::Int]) {
        Ok(mut signals) => signals.next().await,
        Err(error) => {
            log::warn!(
                "cannot listen for signals: {error}. SIGTERM will end the process without a clean shutdown"
            );
            std::future::pending().await
        }
    };
    if let Some(Ok(signal)) = signal {
        log::debug!("signal {signal:?}");
    }
}

/// Tells several tasks to stop.
#[derive(Clone)]
pub(super) struct StopSignal(Sender<()>, Receiver<()>);

impl StopSignal {
    pub(super) fn new() -> StopSignal {
        let (sender, receiver) = bounded(1);
        StopSignal(sender, receiver)
    }

    pub(super) fn trigger(&self) {
        self.0.close();
    }

    /// Returns once `trigger` has closed the channel. Nothing is ever sent on it.
    pub(super) async fn triggered(self) {
        let _ = self.1.recv().await;
    }
}
