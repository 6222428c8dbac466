//! The stages in which a request can spend its time, and the slow request warning, which names the
//! slowest stage.
//!
//! A stage is named after the event that ends it. If a follower's message lets the leader commit an
//! entry, then the entry was waiting for that follower. So the engine only remembers its latest
//! events, and allocates nothing for a request. The warning is therefore an estimate if many
//! requests overlap. `trace` follows one request exactly.
//!
//! For example, the estimate for a put uses the times of the latest election and commit:
//!
//! ```text
//!   proposed        leader elected      attic's message commits       applied
//!      |--- Election ---|------- Member(attic) -------|---- Apply ----|
//! ```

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
    /// This member's WAL sync.
    Sync,
    /// A message from the given peer.
    Member(NodeId),
    /// Acknowledgements from a majority, which the leader has not received.
    Quorum,
    Apply,
    /// Reading the store, and encoding the response.
    Respond,
}

impl Stage {
    pub(super) fn ended_by(event: &Event) -> Stage {
        match event {
            Event::Received(message) => {
                let (sender, _) = message.endpoints();
                Stage::Member(sender)
            }
            Event::Persisted(_) => Stage::Sync,
            Event::Applied { .. } => Stage::Apply,
            _ => Stage::Queue,
        }
    }
}

/// A period that a request has spent in one stage.
#[derive(Clone, Copy, Default)]
pub(super) struct Span {
    pub(super) stage: Stage,
    pub(super) took: Duration,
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

/// The latest events of the engine.
#[derive(Default)]
pub(super) struct RequestTimings {
    /// The stage that ends with the event that Raft is handling right now.
    pub(super) ending: Stage,
    /// What the latest commit had waited for.
    pub(super) commit: Stage,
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

impl Core {
    /// A member's name, or its ID if it has not published a name.
    pub(super) fn label(&self, id: NodeId) -> String {
        match self.member_table.name(id) {
            "" => id.to_string(),
            name => name.to_owned(),
        }
    }

    /// Names the stage with the longest total time in `spans`. `quorum` describes the quorum, if
    /// that is the stage.
    pub(super) fn describe_slowest(&self, spans: &[Span], quorum: &str) -> String {
        let total_time = |stage: &Stage| -> Duration {
            spans.iter().filter(|span| span.stage == *stage).map(|span| span.took).sum()
        };
        let slowest =
            spans.iter().map(|span| span.stage).max_by_key(total_time).unwrap_or_default();
        let total_ms = total_time(&slowest).as_secs_f64() * 1e3;

        let me = self.label(self.id());
        let activity = match slowest {
            Stage::Queue => format!("queueing on {me}"),
            Stage::Election => "waiting for a leader".to_owned(),
            Stage::Sync => format!("syncing the WAL on {me}"),
            Stage::Member(id) => format!("waiting for {}", self.label(id)),
            Stage::Quorum => format!("waiting for {quorum}"),
            Stage::Apply => format!("applying changes on {me}"),
            Stage::Respond => format!("preparing the response on {me}"),
        };
        format!("Slowest stage: {activity}, {total_ms:.2} ms")
    }

    /// What a request that Raft has not completed is waiting for.
    pub(super) fn blocking_stage(&self) -> Stage {
        if self.is_leader() {
            return Stage::Quorum;
        }

        match self.leader() {
            Some(leader) => Stage::Member(leader),
            None => Stage::Election,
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

        let spans = self.estimate_write_spans(proposed_at, is_applied);
        let slowest = self.describe_slowest(&spans, "a quorum");
        log::warn!("slow request: {command} took {} ms. {slowest}{suppressed}", took.as_millis());
    }

    /// Splits the time of a write that has just ended into three parts: blocked by an election or a
    /// flush, waiting for the commit, and being applied.
    fn estimate_write_spans(&self, proposed_at: Instant, is_applied: bool) -> [Span; 3] {
        let timings = &self.requests.timings;

        // A write that was not applied has waited for its commit until now.
        let commit = match timings.committed_at {
            Some(at) if is_applied => StageEnd { stage: timings.commit, at },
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
            _ if is_confirmed => timings.ending,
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
