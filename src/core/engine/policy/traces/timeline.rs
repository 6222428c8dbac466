//! The timeline of a traced request: what happened when, and what the request was waiting for.
//!
//! A *milestone* is a line that the request had to wait for. All the time since the previous
//! milestone counts towards one `Stage`. A *note* is a line that takes no time from any stage.
//!
//! ```text
//!   0.00 ms  received by hall, the leader     note
//!   0.05 ms  proposed as entry 42             milestone: 0.05 ms in Queue
//!   4.10 ms  written to the WAL and synced    note
//!   9.30 ms  acknowledged by attic            note
//!   9.31 ms  committed                        milestone: 9.26 ms in Member(attic)
//!   9.50 ms  applied                          milestone: 0.19 ms in Apply
//!   9.60 ms  answered                         milestone: 0.10 ms in Respond
//! ```

use std::mem;
use std::time::{Duration, Instant};

use solder_base::types::NodeId;
use solder_replica::Event;

use crate::view::View;

/// The timeline must fit in a response header, even if the request is retried through many
/// elections.
const LINES_MAX: usize = 40;

/// What a request waits for. A stage is named after the event that ends it: if a follower's message
/// lets the leader commit an entry, then the entry was waiting for that follower.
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
    pub(crate) fn ended_by(event: &Event) -> Stage {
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
struct Span {
    stage: Stage,
    took: Duration,
}

pub(super) struct Timeline {
    started_at: Instant,
    /// The time of the lines that are added now.
    elapsed: Duration,
    lines: Vec<String>,
    /// The time between consecutive milestones.
    spans: Vec<Span>,
}

impl Timeline {
    pub(super) fn start(now: Instant) -> Timeline {
        Timeline { started_at: now, elapsed: Duration::ZERO, lines: Vec::new(), spans: Vec::new() }
    }

    pub(super) fn advance(&mut self, now: Instant) {
        self.elapsed = now - self.started_at;
    }

    pub(super) fn milestone(&mut self, stage: Stage, text: String) {
        let previous: Duration = self.spans.iter().map(|span| span.took).sum();
        self.spans.push(Span { stage, took: self.elapsed - previous });
        self.note(text);
    }

    pub(super) fn note(&mut self, text: String) {
        // If the timeline is full, the newest line replaces the last one, so that the response is
        // always shown.
        self.lines.truncate(LINES_MAX - 1);

        let elapsed_ms = self.elapsed.as_secs_f64() * 1e3;
        self.lines.push(format!("{elapsed_ms:9.2} ms  {text}"));
    }

    pub(super) fn take_lines(&mut self) -> Vec<String> {
        mem::take(&mut self.lines)
    }

    /// Names the stage with the longest total time. `quorum` describes the quorum, if
    /// that is the stage.
    pub(super) fn describe_slowest(&self, view: &View, quorum: &str) -> String {
        let spans = &self.spans;
        let total_time = |stage: &Stage| -> Duration {
            spans.iter().filter(|span| span.stage == *stage).map(|span| span.took).sum()
        };
        let slowest =
            spans.iter().map(|span| span.stage).max_by_key(total_time).unwrap_or_default();
        let total_ms = total_time(&slowest).as_secs_f64() * 1e3;

        let me = view.label(view.id());
        let activity = match slowest {
            Stage::Queue => format!("queueing on {me}"),
            Stage::Election => "waiting for a leader".to_owned(),
            Stage::Sync => format!("syncing the WAL on {me}"),
            Stage::Member(id) => format!("waiting for {}", view.label(id)),
            Stage::Quorum => format!("waiting for {quorum}"),
            Stage::Apply => format!("applying changes on {me}"),
            Stage::Respond => format!("preparing the response on {me}"),
        };
        format!("Slowest stage: {activity}, {total_ms:.2} ms")
    }
}
