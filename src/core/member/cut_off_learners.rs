//! Moves the leadership if the leader cannot reach a learner that another voter reaches, as happens
//! if both are behind NAT.
//!
//! A learner without a leader connects to every voter that it can find. So while a learner is
//! missing, the leader asks the voters for their connections. Nobody dials a board for this.
//! `autopilot::Handover` covers voters that are cut off, and spaces out both kinds of handover.
//!
//! ```text
//!   topic "links"  -->  [the IDs of the connected members]
//! ```

use std::future::ready;
use std::time::Duration;

use async_io::Timer;
use serde_json::json;
use solder_base::signal::within;
use solder_base::types::{NodeId, scaled_timeout};
use solder_engine::Control;
use solder_event_loop::EngineHandle;
use solder_replica::{PeerRequest, PeerResponse};

use crate::Member;

const TOPIC: &str = "links";

/// Two checks in a row must agree, because a board that returns may connect to a follower first.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// A voter that reaches all running voters, and a learner that the leader does not reach.
#[derive(Clone, Copy, PartialEq)]
struct Hub {
    voter: NodeId,
    learner: NodeId,
}

impl Member {
    pub(super) fn serve_links(&self) {
        let engine = self.engine.clone();
        self.board_calls().serve_topic(TOPIC, move |()| ready(Some(connected_peers(&engine))));
    }

    /// Background task that hands over to a `Hub`.
    pub(super) async fn reconnect_learners(&self) {
        let mut previous = None;
        loop {
            Timer::after(scaled_timeout(CHECK_INTERVAL)).await;

            let found = self.find_hub().await;
            if let Some(Hub { voter, learner }) = found
                && found == previous
            {
                self.engine.control(Control::HandOverForLearner { to: voter, learner });
            }
            previous = found;
        }
    }

    async fn find_hub(&self) -> Option<Hub> {
        let engine = &self.engine;
        if !engine.status().is_leader {
            return None;
        }

        let connected = connected_peers(engine);
        let is_missing = |id: &NodeId| {
            engine.status().is_learner(*id)
                && !connected.contains(id)
                && !engine.read_raft(|raft| raft.is_responsive(*id))
        };
        if !engine.membership().members().any(|id| is_missing(&id)) {
            return None;
        }

        let timeout = engine.timing().calls().board_call;
        let voters =
            Vec::from_iter(connected.iter().copied().filter(|id| engine.status().is_voter(*id)));
        let is_eligible = |id: &&NodeId| engine.read(|engine| engine.can_lead(**id));
        for &voter in voters.iter().filter(is_eligible) {
            let response = self.board_calls().call_topic(voter, TOPIC, (), timeout).await;
            let links: Vec<NodeId> = response.unwrap_or_default();

            let reaches_voters = voters.iter().all(|id| *id == voter || links.contains(id));
            if reaches_voters
                && let Some(learner) = links.into_iter().find(is_missing)
                && responds_through(engine, voter, learner, self.call_timeouts().board_call).await
            {
                return Some(Hub { voter, learner });
            }
        }
        None
    }
}

/// Has the voter forward a request, because a board that has lost power may still look connected.
pub(super) async fn responds_through(
    engine: &EngineHandle,
    voter: NodeId,
    target: NodeId,
    timeout: Duration,
) -> bool {
    let request = PeerRequest::BoardCall {
        target,
        timeout_ms: timeout.as_millis() as u32,
        body: json!({ "topic": TOPIC, "request": null }).to_string(),
    };

    let response = within(timeout, engine.peer_calls().call_without_timeout(voter, request)).await;
    matches!(response, Some(PeerResponse::BoardCall(Ok(_))))
}

/// The members that are connected to this member, and respond.
fn connected_peers(engine: &EngineHandle) -> Vec<NodeId> {
    let links = engine.connections.links();
    links.iter().filter(|link| link.disconnected_for.is_none()).map(|link| link.id).collect()
}
