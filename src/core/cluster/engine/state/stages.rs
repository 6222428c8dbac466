//! The stages in which a request can spend its time.
//!
//! A stage is named after the event that ends it. If a follower's message lets the leader commit an
//! entry, then the entry was waiting for that follower.
//!
//! `trace` measures the stages of one request. `slow_requests` estimates them for any request.

use std::time::Duration;

use solder_base::types::NodeId;
use solder_replica::Event;

use super::EngineState;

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

impl EngineState {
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

    /// A member's name, or its ID if it has not published a name.
    pub(super) fn label(&self, id: NodeId) -> String {
        match self.member_table.name(id) {
            "" => id.to_string(),
            name => name.to_owned(),
        }
    }
}
