//! Pauses: growing ones between attempts, and random ones that spread boards out.

use std::time::Duration;

#[derive(Clone, Copy)]
pub(super) struct Backoff {
    next: Duration,
    longest: Duration,
}

impl Backoff {
    /// For a cluster that does not answer: asking costs little.
    pub(super) const CONNECTION: Backoff =
        Backoff { next: Duration::from_millis(100), longest: Duration::from_secs(3) };

    /// For a user's command that fails: each attempt may write to the card, or disturb a program.
    pub(super) const COMMAND: Backoff =
        Backoff { next: Duration::from_secs(1), longest: Duration::from_secs(300) };

    pub(super) fn pause(&mut self) -> Duration {
        let longer = (self.next * 2).min(self.longest);
        std::mem::replace(&mut self.next, longer)
    }
}

/// A random part of `--splay`.
pub(super) fn chance(splay: Option<Duration>) -> Duration {
    splay.unwrap_or_default().mul_f64(fastrand::f64())
}
