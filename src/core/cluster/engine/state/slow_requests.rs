//! Warns about a slow request, and estimates which `Stage` was the slowest.
//!
//! Nothing is allocated for a request. The engine only remembers its latest events in
//! `RequestTimings`, and cuts a slow request's time at those events. For a put:
//!
//! ```text
//!   proposed        leader elected      attic's message commits       applied
//!      |--- Election ---|------- Member(attic) -------|---- Apply ----|
//! ```
//!
//! A read has two parts: Raft's confirmation, and preparing the response. If many requests overlap,
//! the latest events may belong to another request. `trace` follows one request exactly.

use std::time::{Duration, Instant};

use solder_base::logging::{RateLimit, Suppressed};

use super::EngineState;
use super::stages::{Span, Stage};

/// The latest events of the engine.
#[derive(Default)]
pub(super) struct RequestTimings {
    /// The stage that ends with the event that Raft is handling right now.
    pub(super) event_stage: Stage,
    /// What the latest commit had waited for.
    pub(super) commit_stage: Stage,
    /// When all writes last stopped waiting for an election or a flush.
    resumed: Option<StageEnd>,
    /// When the latest applied batch was handed to the store.
    pub(super) committed_at: Option<Instant>,
    /// The longest recent WAL sync.
    long_sync: Option<WalSync>,
    /// The latest read that Raft was slow to confirm.
    slow_read: Option<ReadWait>,
    log_limit: RateLimit,
}

/// The moment at which a stage ended.
#[derive(Clone, Copy)]
struct StageEnd {
    stage: Stage,
    at: Instant,
}

#[derive(Clone, Copy)]
struct WalSync {
    ended_at: Instant,
    took: Duration,
}

/// A read's wait for its confirmation by Raft.
#[derive(Clone, Copy)]
struct ReadWait {
    started_at: Instant,
    span: Span,
}

impl EngineState {
    /// Warns if a write that has just ended was slow.
    pub(super) fn log_if_slow(
        &mut self,
        command: &'static str,
        proposed_at: Instant,
        is_applied: bool,
    ) {
        let took = proposed_at.elapsed();
        let Some(suppressed) = self.record_if_slow(took) else { return };

        let spans = self.estimate_write_spans(proposed_at, is_applied);
        let slowest = self.describe_slowest(&spans, "a quorum");
        log::warn!("slow request: {command} took {} ms. {slowest}{suppressed}", took.as_millis());
    }

    /// Counts the request if it was slow. Returns `Some` if it should be logged, which is subject
    /// to a rate limit.
    pub(crate) fn record_if_slow(&mut self, took: Duration) -> Option<Suppressed> {
        if took < self.options.timing.slow_request {
            return None;
        }

        self.metrics.slow_requests += 1;
        self.requests.timings.log_limit.try_acquire(Instant::now())
    }

    /// Splits the time of a write that has just ended into three parts: blocked by an election or a
    /// flush, waiting for the commit, and being applied.
    fn estimate_write_spans(&self, proposed_at: Instant, is_applied: bool) -> [Span; 3] {
        let timings = &self.requests.timings;

        // A write that was not applied has waited for its commit until now.
        let commit = match timings.committed_at {
            Some(at) if is_applied => StageEnd { stage: timings.commit_stage, at },
            _ => StageEnd { stage: self.blocking_stage(), at: Instant::now() },
        };

        // The blocked time is zero if the last election or flush ended before the proposal.
        let resumed = timings.resumed.unwrap_or(StageEnd { stage: Stage::Queue, at: proposed_at });
        let blocked_time = resumed.at.min(commit.at).saturating_duration_since(proposed_at);
        let commit_time = commit.at.saturating_duration_since(proposed_at) - blocked_time;

        // A follower learns of every commit from the leader, so it would always blame the leader.
        // If its own sync took most of the time, the leader was probably waiting for that sync.
        let sync_time = timings.sync_time_between(proposed_at, commit.at);
        let waited_for_sync = !self.is_leader() && sync_time > commit_time / 2;
        let commit_stage = if waited_for_sync { Stage::Sync } else { commit.stage };

        [
            Span { stage: resumed.stage, took: blocked_time },
            Span { stage: commit_stage, took: commit_time },
            Span { stage: Stage::Apply, took: commit.at.elapsed() },
        ]
    }

    /// Remembers a read's wait for Raft, if that wait could be most of a slow request.
    pub(super) fn record_read_wait(&mut self, started_at: Instant, is_confirmed: bool) {
        let took = started_at.elapsed();
        if took < self.options.timing.slow_request / 2 {
            return;
        }

        // If an election or a flush ended late in the wait, that was the cause, and not the member
        // that responded.
        let timings = &self.requests.timings;
        let stage = match timings.resumed {
            Some(resumed) if resumed.at > started_at + took / 2 => resumed.stage,
            _ if is_confirmed => timings.event_stage,
            _ => self.blocking_stage(),
        };

        self.requests.timings.slow_read = Some(ReadWait { started_at, span: Span { stage, took } });
    }

    /// Names the slowest stage of a read that has just ended.
    pub(crate) fn slowest_read_stage(&self, started_at: Instant) -> String {
        let confirmation = match self.requests.timings.slow_read {
            Some(wait) if wait.started_at >= started_at => wait.span,
            _ => Span::default(),
        };
        let response =
            Span { stage: Stage::Respond, took: started_at.elapsed() - confirmation.took };

        self.describe_slowest(&[confirmation, response], "a quorum")
    }
}

impl RequestTimings {
    /// Remembers the sync that best explains a slow request.
    ///
    /// A request can queue behind a long sync and then have a short sync of its own, so the latest
    /// sync would hide the cause. The earlier sync is therefore kept, but its weight falls with its
    /// age: a sync of 500 ms yields to a sync of 10 ms after 490 ms.
    pub(super) fn record_sync(&mut self, took: Duration) {
        let keeps_earlier =
            self.long_sync.is_some_and(|sync| sync.took > took + sync.ended_at.elapsed());
        if !keeps_earlier {
            self.long_sync = Some(WalSync { ended_at: Instant::now(), took });
        }
    }

    /// Records that `stage`, which has blocked all writes, is over.
    pub(super) fn record_resumed(&mut self, stage: Stage) {
        self.resumed = Some(StageEnd { stage, at: Instant::now() });
    }

    /// How much of the longest recent sync came after `start`, if that sync was over by `end`.
    fn sync_time_between(&self, start: Instant, end: Instant) -> Duration {
        match self.long_sync {
            Some(sync) if sync.ended_at <= end => {
                sync.took.min(sync.ended_at.saturating_duration_since(start))
            }
            _ => Duration::ZERO,
        }
    }
}
