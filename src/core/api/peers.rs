//! Polls the other boards for their `BoardReport`s, and the leader for a `VoterCheck`.
//!
//! Polling runs only while a client is viewing the boards, and all clients share the responses.
//! Requests go over the peer connections (see `board_calls`).
//!
//! Only `post_to_all` uses the client URLs, with this board's own board-to-board access token.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_lite::future::zip;
use serde_json::Value;
use solder_auth::AccessUrl;
use solder_base::input::Url;
use solder_base::signal::{Job, join_all};
use solder_base::tls::Trust;
use solder_base::types::{Error, NodeId};
use solder_client::client::{Endpoint, Security};
use solder_client::internal::{PlainRequest, send_plain};
use solder_engine::MemberInfo;
use solder_member::{CheckMode, Member, VoterCheck};
use solder_replica::BoardCallError;

use super::board_calls::{self, CallFailure, STATUS};
use super::codec::status;
use super::status::BoardReport;

/// The poll interval. It grows with the number of boards, because each request takes a small
/// board milliseconds.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_PER_BOARD: Duration = Duration::from_millis(200);

/// The number of boards that are asked concurrently at their client URLs.
const CONCURRENT_MAX: usize = 8;

/// The number of addresses to try for each board. A board lists its best addresses first.
const URLS_MAX: usize = 3;

/// Why a board's status is not available.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum PollError {
    #[error("status not received yet")]
    NotPolled,
    /// The board should have responded, but the request timed out.
    #[error("it did not respond to a request for its status")]
    Timeout,
    #[error(transparent)]
    Call(Rc<CallFailure>),
}

/// Why a request to another board has failed.
#[derive(Debug, thiserror::Error)]
pub enum BoardRequestError {
    #[error(transparent)]
    MemberList(#[from] Error),
    #[error("this cluster has no board named {board}")]
    UnknownBoard { board: String },
    #[error("cannot ask {board}: {source}")]
    Call { board: String, source: CallFailure },
}

/// A successful response from another board.
pub struct BoardResponse {
    pub board: String,
    /// The address at which the board has responded.
    pub endpoint: Endpoint,
    pub json: Value,
}

pub(super) type PollResult = Result<Rc<BoardReport>, PollError>;

type PollResults = BTreeMap<NodeId, PollResult>;

/// The latest status of every other board.
#[derive(Default)]
pub struct BoardPoller {
    results: RefCell<PollResults>,
    voter_check: RefCell<Option<VoterCheck>>,
    /// The boards that timed out in the last poll.
    timed_out: RefCell<BTreeSet<NodeId>>,
    polled_at: Cell<Option<Instant>>,
    /// Alive while a poll is running. One client polls for all. If it disconnects, the next client
    /// starts over.
    in_flight: RefCell<Weak<()>>,
}

impl BoardPoller {
    pub(super) fn status(&self, id: NodeId) -> PollResult {
        self.results.borrow().get(&id).cloned().unwrap_or(Err(PollError::NotPolled))
    }

    pub(super) fn voter_check(&self) -> Option<VoterCheck> {
        self.voter_check.borrow().clone()
    }

    /// Returns the reports of the boards that have responded to the last poll.
    pub(super) fn current_reports(&self) -> Vec<(NodeId, Rc<BoardReport>)> {
        let timed_out = self.timed_out.borrow();
        let results = self.results.borrow();
        let current = results.iter().filter(|(id, _)| !timed_out.contains(id));
        current.filter_map(|(id, result)| Some((*id, result.clone().ok()?))).collect()
    }

    /// Returns a job that polls the boards, if a poll is due and no other client is running one.
    pub fn poll(self: &Rc<BoardPoller>, member: &Member) -> Option<Job<()>> {
        if !self.is_poll_due() {
            return None;
        }

        let in_flight = Rc::new(());
        self.in_flight.replace(Rc::downgrade(&in_flight));

        let poller = self.clone();
        let member = member.clone();
        Some(Box::pin(async move {
            poller.poll_now(&member).await;
            drop(in_flight);
        }))
    }

    /// Polls all other boards. Stores each result on arrival, so that a caller that stops waiting
    /// for a slow board still gets the other results.
    pub(super) async fn poll_now(&self, member: &Member) {
        // An error here comes from this board's own store, and the web UI already shows it.
        let mut others = known_members(member).await.unwrap_or_default();
        others.retain(|info| info.id != member.id());

        let is_member = |id: &NodeId| others.iter().any(|info| info.id == *id);
        self.results.borrow_mut().retain(|id, _| is_member(id));
        self.timed_out.borrow_mut().retain(is_member);

        let timeout = member.call_timeouts().quorum;
        let poll = async |info: &MemberInfo| {
            let call = board_calls::send(member, info.id, STATUS, (), timeout);
            let result = match call.await {
                Ok(json) => Ok(Rc::new(BoardReport::from_json(&json))),
                Err(CallFailure::Undelivered(BoardCallError::Timeout)) => Err(PollError::Timeout),
                Err(failure) => Err(PollError::Call(Rc::new(failure))),
            };
            self.store(info.id, result);
        };
        let check = async { self.voter_check.replace(member.check_voters(CheckMode::Plain).await) };

        zip(join_all(others.iter().map(&poll)), Box::pin(check)).await;
        self.polled_at.set(Some(Instant::now()));
    }

    fn is_poll_due(&self) -> bool {
        let is_running = self.in_flight.borrow().strong_count() > 0;
        if is_running {
            return false;
        }

        let board_count = u32::try_from(self.results.borrow().len()).unwrap_or(u32::MAX);
        let interval = POLL_INTERVAL + INTERVAL_PER_BOARD * board_count;
        self.polled_at.get().is_none_or(|polled_at| polled_at.elapsed() >= interval)
    }

    /// Stores a board's result. A small board may just be busy, so after a single timeout it keeps
    /// its previous result.
    fn store(&self, id: NodeId, result: PollResult) {
        let mut timed_out = self.timed_out.borrow_mut();
        if !is_timeout(&result) {
            timed_out.remove(&id);
        } else if timed_out.insert(id) {
            return;
        }
        self.results.borrow_mut().insert(id, result);
    }
}

fn is_timeout(result: &PollResult) -> bool {
    matches!(result, Err(PollError::Timeout))
}

/// Returns the TLS settings and the token for requests to other boards, or `None` if the boards do
/// not use HTTPS yet.
fn own_security(member: &Member) -> Option<Security> {
    let own_url = AccessUrl::parse(&member.auth().own_token_url()?).ok()?;
    let authorization = format!("Bearer {}", own_url.credential.to_token());
    Security::new(&Trust::Pinned(own_url.pin), None, Some(authorization)).ok()
}

/// Lists the members as this board knows them, which works without a quorum.
async fn known_members(member: &Member) -> Result<Vec<MemberInfo>, Error> {
    let linearizable = false;
    member.membership().list(linearizable).await
}

/// Sends a request to one board, which handles it in [`serve_topic`](crate::serve_topic).
pub async fn get_from_board(
    member: &Member,
    board: &str,
    topic: &str,
    request: impl serde::Serialize,
) -> Result<Value, BoardRequestError> {
    let members = known_members(member).await?;
    let Some(info) = members.into_iter().find(|info| info.name == board) else {
        return Err(BoardRequestError::UnknownBoard { board: board.to_owned() });
    };

    let timeout = member.call_timeouts().query;
    let response = board_calls::send(member, info.id, topic, request, timeout).await;
    response.map_err(|source| BoardRequestError::Call { board: board.to_owned(), source })
}

/// Sends a POST request to up to `CONCURRENT_MAX` other boards concurrently. It uses only HTTPS,
/// because `body` may contain a secret. Returns the successful responses.
pub async fn post_to_all(member: &Member, path: &str, body: &str) -> Vec<BoardResponse> {
    let Some(security) = own_security(member).map(Arc::new) else { return Vec::new() };
    let members = known_members(member).await.unwrap_or_default();
    let peers = members.into_iter().filter(|info| info.id != member.id()).take(CONCURRENT_MAX);

    let request = PlainRequest { method: "POST", path, content_type: "application/json", body };
    let timeout = member.call_timeouts().query;
    let responses =
        join_all(peers.map(|info| request_json(info, &security, request, timeout))).await;
    responses.into_iter().flatten().collect()
}

/// Tries a board's client URLs in order, and returns the first successful response.
async fn request_json(
    info: MemberInfo,
    security: &Arc<Security>,
    request: PlainRequest<'_>,
    timeout: Duration,
) -> Option<BoardResponse> {
    let endpoints = info.client_urls.iter().filter_map(|url| https_endpoint(url, security));
    for endpoint in endpoints.take(URLS_MAX) {
        if let Ok(response) = send_plain(&endpoint, request, timeout).await
            && response.status == status::OK
            && let Ok(json) = serde_json::from_slice(&response.body)
        {
            return Some(BoardResponse { board: info.name, endpoint, json });
        }
    }
    None
}

/// A board's HTTP addresses also accept HTTPS.
fn https_endpoint(url: &str, security: &Arc<Security>) -> Option<Endpoint> {
    let endpoint: Endpoint = format!("https://{}", Url::https_host(url)?).parse().ok()?;
    Some(endpoint.secured(security))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_the_second_timeout_in_a_row() {
        let poller = BoardPoller::default();
        let id = NodeId(2);
        let status_after = |result: PollResult| {
            poller.store(id, result);
            poller.status(id)
        };

        assert!(matches!(status_after(Err(PollError::Timeout)), Err(PollError::NotPolled)));
        assert!(status_after(Ok(Rc::default())).is_ok());
        assert!(status_after(Err(PollError::Timeout)).is_ok(), "the previous status");
        assert!(is_timeout(&status_after(Err(PollError::Timeout))));
        assert!(status_after(Ok(Rc::default())).is_ok());
    }
}
