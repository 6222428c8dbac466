//! The stages in which a request can spend its time, and the slow request warning, which names the
//! slowest stage.
//!
//! A stage is named after the event that ends it. If a follower's message lets the leader commit an
//! entry, then the entry was waiting for that follower. So the engine only remembers its latest
//! events, and allocates nothing for a request. The warning is therefore an estimate if many
//! requests overlap. `trace` follows one request exactly.

use std::time::{Duration, Instant};

use solder_base::logging::{RateLimit, Suppressed};
use solder_base::types::NodeId;
use solder_core::replica::Event;

use super::Core;

/// What a request waits for.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Stage {
    /// The main thread is busy, or the store accepts no changes until it has flushed.
    #[default]
    Queue,
    Election,
    Sync,
    Member(NodeId),
    Quorum,
    Apply,
    /// Reading the store, and encoding the response.
    Respond,
}

impl Stage {
    pub(super) fn ended_by(event: &Event) -> Stage {
        match event {
            Event::Received(message) => Stage::Member(message.endpoints().0),
            Event::Persisted(_) => Stage::Sync,
            Event::Applied { .. } => Stage::Apply,
            _ => Stage::Queue,
        }
    }
}

/// A read's wait for its confirmation by Raft.
#[derive(Clone, Copy)]
struct ReadWait {
    started_at: Instant,
    stage: Stage,
    waited: Duration,
}

/// The latest events of the engine.
#[derive(Default)]
pub(super) struct RequestTimings {
    /// The stage that the event in progress ends.
    pub(super) ending: Stage,
    /// The stage that the latest commit ended.
    pub(super) commit: Stage,
    /// When all writes last stopped waiting for an election or a flush.
    pub(super) resumed: Option<(Instant, Stage)>,
    /// When the latest applied batch was handed to the store.
    pub(super) committed_at: Option<Instant>,
    /// The longest recent WAL sync: when it ended, and how long it took.
    long_sync: Option<(Instant, Duration)>,
    /// The latest read that Raft was slow to confirm.
    slow_read: Option<ReadWait>,
    log_limit: RateLimit,
}

impl RequestTimings {
    /// A request may wait for an earlier sync as well as its own, so a long sync outlasts the short
    /// ones after it.
    pub(super) fn record_sync(&mut self, took: Duration) {
        let longer = self.long_sync.filter(|(ended_at, long)| *long > took + ended_at.elapsed());
        self.long_sync = longer.or(Some((Instant::now(), took)));
    }
}

impl Core {
    /// A member's name, or its ID if it has not published a name.
    pub(super) fn label(&self, id: NodeId) -> String {
        Some(self.member_table.name(id))
            .filter(|name| !name.is_empty())
            .map_or(id.to_string(), str::to_owned)
    }

    /// Names the stage with the longest total time in `spans`. `quorum` describes the quorum, if
    /// that is the stage.
    pub(super) fn describe_slowest(&self, spans: &[(Stage, Duration)], quorum: &str) -> String {
        let total = |stage| {
            spans.iter().filter(|span| span.0 == stage).map(|span| span.1).sum::<Duration>()
        };
        let stage =
            spans.iter().map(|span| span.0).max_by_key(|stage| total(*stage)).unwrap_or_default();
        let (what, whom) = match stage {
            Stage::Queue => ("queueing on", self.label(self.id())),
            Stage::Election => ("waiting for", "a leader".to_owned()),
            Stage::Sync => ("syncing the WAL on", self.label(self.id())),
            Stage::Member(id) => ("waiting for", self.label(id)),
            Stage::Quorum => ("waiting for", quorum.to_owned()),
            Stage::Apply => ("applying changes on", self.label(self.id())),
            Stage::Respond => ("preparing the response on", self.label(self.id())),
        };
        format!("Slowest stage: {what} {whom}, {:.2} ms", total(stage).as_secs_f64() * 1e3)
    }

    /// What a request that Raft has not completed is waiting for.
    pub(super) fn blocking_stage(&self) -> Stage {
        if self.is_leader() {
            Stage::Quorum
        } else {
            self.leader().map_or(Stage::Election, Stage::Member)
        }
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

    pub(super) fn log_if_slow(
        &mut self,
        command: &'static str,
        proposed_at: Instant,
        is_applied: bool,
    ) {
        let took = proposed_at.elapsed();
        let Some(suppressed) = self.record_if_slow(took) else { return };
        let RequestTimings { commit, resumed, committed_at, long_sync, .. } = self.requests.timings;
        let applied = committed_at.filter(|_| is_applied).map(|at| (at, commit));
        let (at, commit) = applied.unwrap_or_else(|| (Instant::now(), self.blocking_stage()));
        let (resumed_at, blocker) = resumed.unwrap_or((proposed_at, Stage::Queue));
        let blocked = resumed_at.min(at).saturating_duration_since(proposed_at);
        let to_commit = at.saturating_duration_since(proposed_at) - blocked;
        // Only the leader's message commits on a follower, but the leader may have waited for this
        // disk.
        let sync = long_sync.filter(|(ended_at, _)| *ended_at <= at && !self.is_leader());
        let synced = sync.map(|(end, took)| took.min(end.saturating_duration_since(proposed_at)));
        let commit = if synced > Some(to_commit / 2) { Stage::Sync } else { commit };
        let spans = [(blocker, blocked), (commit, to_commit), (Stage::Apply, at.elapsed())];
        let slowest = self.describe_slowest(&spans, "a quorum");
        log::warn!("slow request: {command} took {} ms. {slowest}{suppressed}", took.as_millis());
    }

    /// Remembers a read's wait for Raft, if that wait could be most of a slow request.
    pub(super) fn record_read_wait(&mut self, started_at: Instant, is_confirmed: bool) {
        let (timings, waited) = (&self.requests.timings, started_at.elapsed());
        // If an election or a flush ended late in the wait, that was the cause, and not the member
        // that responded.
        let late =
            timings.resumed.filter(|(at, _)| *at > started_at + waited / 2).map(|(_, stage)| stage);
        let stage =
            late.unwrap_or(if is_confirmed { timings.ending } else { self.blocking_stage() });

        if waited >= self.options.timing.slow_request / 2 {
            self.requests.timings.slow_read = Some(ReadWait { started_at, stage, waited });
        }
    }

    /// Names the slowest stage of a read that has just ended.
    pub(crate) fn slowest_read_stage(&self, started_at: Instant) -> String {
        let wait = self.requests.timings.slow_read.filter(|wait| wait.started_at >= started_at);
        let (stage, waited) = wait.map(|wait| (wait.stage, wait.waited)).unwrap_or_default();
        self.describe_slowest(
            &[(stage, waited), (Stage::Respond, started_at.elapsed() - waited)],
            "a quorum",
        )
    }
}
