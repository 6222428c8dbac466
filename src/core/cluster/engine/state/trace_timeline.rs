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

use super::stages::{Span, Stage};

/// The timeline must fit in a response header, even if the request is retried through many
/// elections.
const LINES_MAX: usize = 40;

pub(super) struct Timeline {
    started_at: Instant,
    lines: Vec<String>,
    /// The time between consecutive milestones.
    spans: Vec<Span>,
}

impl Timeline {
    pub(super) fn start() -> Timeline {
        Timeline { started_at: Instant::now(), lines: Vec::new(), spans: Vec::new() }
    }

    pub(super) fn milestone(&mut self, stage: Stage, text: String) {
        let previous: Duration = self.spans.iter().map(|span| span.took).sum();
        self.spans.push(Span { stage, took: self.started_at.elapsed() - previous });
        self.note(text);
    }

    pub(super) fn note(&mut self, text: String) {
        // If the timeline is full, the newest line replaces the last one, so that the response is
        // always shown.
        self.lines.truncate(LINES_MAX - 1);

        let elapsed_ms = self.started_at.elapsed().as_secs_f64() * 1e3;
        self.lines.push(format!("{elapsed_ms:9.2} ms  {text}"));
    }

    pub(super) fn take_lines(&mut self) -> Vec<String> {
        mem::take(&mut self.lines)
    }

    pub(super) fn spans(&self) -> &[Span] {
        &self.spans
    }
}
