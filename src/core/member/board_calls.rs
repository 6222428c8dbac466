//! Carries requests between two boards over the peer connections. That works
//! even if the boards serve clients only on loopback.
//!
//! Most pairs of boards have no connection, but the leader has one to every member. So the leader
//! forwards a request, unless the two boards are connected anyway. The sender connects to the
//! target itself only if there is no leader.
//!
//! This module does not interpret requests. The sender checks its client's permissions, and the
//! target trusts the sender as it trusts every member.
//!
//! Each request belongs to a *topic*, which any part of a board can serve. A new topic needs no
//! change to the protocol, because a member that does not know it responds with
//! `BoardCallError::Unsupported`.
//!
//! ```text
//!   {"topic":"reports","request":...}  -->  {"response":...}
//! ```

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use solder_base::signal::{Job, returning, within};
use solder_base::types::NodeId;
use solder_event_loop::EngineHandle;
use solder_replica::{BoardCallError, PeerRequest, PeerResponse};

use crate::{Member, previous_version};

/// How often a waiting request checks its connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

type CallResult = Result<String, BoardCallError>;

/// Returns the future that serves a request, or `None` for an invalid request.
type TopicHandler = Box<dyn Fn(Value) -> Option<Job<Option<Value>>>>;

/// The functions that serve the other boards' requests.
#[derive(Default)]
pub(super) struct BoardCallHandler {
    topics: RefCell<BTreeMap<&'static str, TopicHandler>>,
    has_started: Cell<bool>,
}

#[derive(Deserialize)]
struct TopicRequest {
    topic: String,
    request: Value,
}

#[derive(Deserialize)]
struct TopicResponse<T> {
    response: T,
}

/// Requests to other boards.
#[derive(Clone, Copy)]
pub struct BoardCallHandle<'a> {
    pub(super) member: &'a Member,
}

impl BoardCallHandle<'_> {
    /// Records that the server has started. Until then, an unknown topic may still be added, so it
    /// gets `BoardCallError::NotServing`.
    pub fn mark_started(self) {
        self.member.modules.board_calls.has_started.set(true);
    }

    /// Serves a topic with `handler`, which must not own a `Member`. It returns `None` if it cannot
    /// respond at present.
    pub fn serve_topic<Request, Response, F>(
        self,
        topic: &'static str,
        handler: impl Fn(Request) -> F + 'static,
    ) where
        Request: DeserializeOwned,
        Response: Serialize,
        F: Future<Output = Option<Response>> + 'static,
    {
        let serve: TopicHandler = Box::new(move |request| {
            let pending = handler(serde_json::from_value(request).ok()?);
            Some(Box::pin(async move { Some(json!(pending.await?)) }))
        });
        self.member.modules.board_calls.topics.borrow_mut().insert(topic, serve);
    }

    /// Sends a request to a member, which may be this board, and returns its response. The request
    /// must be safe to repeat.
    pub async fn call_topic<Response: DeserializeOwned>(
        self,
        target: NodeId,
        topic: &str,
        request: impl Serialize,
        timeout: Duration,
    ) -> Result<Response, BoardCallError> {
        let request = json!(request);
        let body = json!({ "topic": topic, "request": request }).to_string();
        let mut result = self.call(target, body, timeout).await;

        if result == Err(BoardCallError::Unsupported)
            && let Some(body) = previous_version::encode_request(topic, request)
        {
            result = self.call(target, body, timeout).await.map(previous_version::wrap_response);
        }

        match serde_json::from_str(&result?) {
            Ok(TopicResponse { response }) => Ok(response),
            Err(_) => Err(BoardCallError::Unsupported),
        }
    }

    async fn call(self, target: NodeId, body: String, timeout: Duration) -> CallResult {
        let engine = &self.member.engine;
        let started = Instant::now();
        let remaining = || timeout.saturating_sub(started.elapsed());

        while let Some(leader) = forwarder(engine, target) {
            // The leader gives up earlier than the sender, so that its error still arrives.
            let margin = engine.timing().calls().round_trip;
            let forward_timeout = remaining().saturating_sub(margin).max(remaining() / 2);
            let request = request(target, body.clone(), forward_timeout);
            let response =
                async { Some(engine.peer_calls().call_without_timeout(leader, request).await) };
            let replaced =
                returning(engine.wait_until(|| engine.status().leader != Some(leader)), None);

            match within(remaining(), or(response, replaced)).await {
                Some(Some(PeerResponse::BoardCall(result))) => return result,
                Some(Some(_)) => return Err(BoardCallError::Unsupported),
                // The leader has changed, and may never respond.
                Some(None) => {}
                None => return Err(BoardCallError::LeaderTimeout),
            }
        }
        self.call_directly(target, body, remaining()).await
    }

    /// Serves a request if this board is its target, and otherwise sends it straight to the target.
    pub(super) async fn call_directly(
        self,
        target: NodeId,
        body: String,
        timeout: Duration,
    ) -> CallResult {
        let engine = &self.member.engine;
        if target == engine.id() {
            return self.serve(body).await;
        }

        let response = async {
            let request = request(target, body, timeout);
            match engine.peer_calls().call_without_timeout(target, request).await {
                PeerResponse::BoardCall(result) => result,
                _ => Err(BoardCallError::Unsupported),
            }
        };
        let unreachable = async { Err(wait_unreachable(engine, target).await) };
        within(timeout, or(response, unreachable)).await.unwrap_or(Err(BoardCallError::Timeout))
    }

    async fn serve(self, body: String) -> CallResult {
        if let Ok(TopicRequest { topic, request }) = serde_json::from_str(&body) {
            let response = self.respond(&topic, request).await?;
            return Ok(json!({ "response": response }).to_string());
        }

        let (topic, request) =
            previous_version::decode_request(&body).ok_or(BoardCallError::Unsupported)?;
        Ok(self.respond(topic, request).await?.to_string())
    }

    async fn respond(self, topic: &str, request: Value) -> Result<Value, BoardCallError> {
        let handlers = &self.member.modules.board_calls;
        let job = match handlers.topics.borrow().get(topic) {
            Some(handler) => handler(request).ok_or(BoardCallError::Unsupported)?,
            None if handlers.has_started.get() => return Err(BoardCallError::Unsupported),
            None => return Err(BoardCallError::NotServing),
        };
        job.await.ok_or(BoardCallError::NotServing)
    }
}

fn request(target: NodeId, body: String, timeout: Duration) -> PeerRequest {
    let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    PeerRequest::BoardCall { target, timeout_ms, body }
}

/// Returns the leader if it should forward requests to `target`.
fn forwarder(engine: &EngineHandle, target: NodeId) -> Option<NodeId> {
    if target == engine.id() || engine.connections.is_reachable(target) {
        return None;
    }
    engine.status().leader.filter(|&leader| leader != engine.id() && leader != target)
}

/// Waits until the connection to `target` has been down or unresponsive for too long. That
/// may have begun before the request, if this board keeps the connection open.
async fn wait_unreachable(engine: &EngineHandle, target: NodeId) -> BoardCallError {
    let started = Instant::now();
    loop {
        Timer::after(CHECK_INTERVAL).await;
        if engine.status().storage.has_failed {
            let reason = format!("from {}, whose storage has failed", engine.status().name());
            return BoardCallError::Unreachable(reason);
        }
        let Some(link) = engine.connections.links().into_iter().find(|link| link.id == target)
        else {
            return BoardCallError::UnknownMember;
        };
        let Some(disconnected_for) = link.disconnected_for else { continue };

        let tried_for = link.tried_for.unwrap_or(disconnected_for.min(started.elapsed()));
        if tried_for >= engine.timing().calls().connect {
            return BoardCallError::Unreachable(engine.status().describe_unreachable(&link));
        }
    }
}
