//! Polls the other boards for their [`BoardReport`]s.
//!
//! Polling runs only while a client is viewing the boards, and all clients share the responses.
//! Requests go over the peer connections (see `board_calls`).
//!
//! A board with an older version is asked at its client URLs instead, with this board's own
//! board-to-board access token. `post_to_all` always uses the client URLs.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use smol::lock::Semaphore;
use solder_base::input::Url;
use solder_base::signal::{Job, join_all};
use solder_base::tls::Trust;
use solder_base::types::{Error, NodeId};
use solder_client::client::{Endpoint, PlainError, PlainRequest, Security, send_plain};
use solder_cluster::access::AccessUrl;
use solder_cluster::member::{Member, MemberInfo};
use solder_raft_store::replica::BoardCallError;

use super::board_calls::{self, BoardCall, CallFailure};
use super::codec::status;
use super::status::BoardReport;

/// The poll interval. It grows with the number of boards, because each request takes a small
/// board milliseconds.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_PER_BOARD: Duration = Duration::from_millis(200);

/// The number of boards that are asked concurrently at their client URLs.
const CONCURRENT_MAX: usize = 8;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for a board's status over the peer connections, which need no handshake. It leaves
/// `solder status` enough time for the rest of the overview.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of addresses to try for each board. A board lists its best addresses first.
const URLS_MAX: usize = 3;

/// Why a board's status is not available.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum PollError {
    #[error("status not received yet")]
    NotPolled,
    #[error("the board advertises no client URL")]
    NoClientUrl,
    /// The board's client URLs work only on the board itself.
    #[error(
        "it runs an older version of Solder, which shows its disk usage and version only on that \
         board. Upgrade it"
    )]
    LocalOnly,
    /// The board should have responded, but the request timed out.
    #[error("it did not respond to a request for its status")]
    Timeout,
    #[error(transparent)]
    Call(Rc<CallFailure>),
    #[error(transparent)]
    Unreachable(Rc<PlainError>),
    #[error(
        "{url} did not report its disk usage and version. It may run an older version of Solder"
    )]
    Unsupported { url: String },
}

/// Why a request to another board has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum BoardRequestError {
    #[error(transparent)]
    MemberList(#[from] Error),
    #[error("this cluster has no board named {board}")]
    UnknownBoard { board: String },
    #[error("cannot ask {board}: {source}")]
    Call { board: String, source: CallFailure },
    #[error("{board} advertises no client URL")]
    NoClientUrl { board: String },
    #[error(transparent)]
    Unreachable(#[from] PlainError),
    #[error("{board} runs an older version of Solder, which does not support this request")]
    Unsupported { board: String },
    #[error("{board} sent an invalid response: {source}")]
    InvalidResponse { board: String, source: serde_json::Error },
    /// The other board has responded with this error message.
    #[error("{0}")]
    Rejected(String),
}

/// A successful response from another board.
pub(crate) struct BoardResponse {
    pub(crate) board: String,
    /// The address at which the board has responded.
    pub(crate) endpoint: Endpoint,
    pub(crate) json: Value,
}

pub(super) type PollResult = Result<Rc<BoardReport>, PollError>;

type PollResults = BTreeMap<NodeId, PollResult>;

/// The latest status of every other board.
#[derive(Default)]
pub(super) struct BoardPoller {
    results: RefCell<PollResults>,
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

    /// Returns a job that polls the boards, if a poll is due and no other client is running one.
    pub(super) fn poll(self: &Rc<BoardPoller>, member: &Member) -> Option<Job<()>> {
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

        let security = own_security(member).map(Arc::new);
        let client_url_slots = Semaphore::new(CONCURRENT_MAX);
        let poll = async |info: &MemberInfo| {
            let call = board_calls::send(member, info.id, &BoardCall::OwnStatus, STATUS_TIMEOUT);
            let result = match call.await {
                Ok(json) => Ok(Rc::new(BoardReport::from_json(&json))),
                Err(failure) if failure.is_unsupported() => {
                    let _slot = client_url_slots.acquire().await;
                    poll_client_urls(info, security.as_ref()).await
                }
                Err(CallFailure::Undelivered(BoardCallError::Timeout)) => Err(PollError::Timeout),
                Err(failure) => Err(PollError::Call(Rc::new(failure))),
            };
            self.store(info.id, result);
        };

        join_all(others.iter().map(&poll)).await;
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
    let access = AccessUrl::parse(&member.auth().own_token_url()?).ok()?;
    let authorization = format!("Bearer {}", access.credential.to_token());
    Security::new(&Trust::Pinned(access.pin), None, Some(authorization)).ok()
}

/// Lists the members as this board knows them, which works without a quorum.
async fn known_members(member: &Member) -> Result<Vec<MemberInfo>, Error> {
    let linearizable = false;
    member.membership().list(linearizable).await
}

/// Sends `call` to one board. If its version does not support that, requests `path` from its client
/// URLs.
pub(super) async fn get_from_board(
    member: &Member,
    board: &str,
    call: &BoardCall,
    path: &str,
) -> Result<Value, BoardRequestError> {
    let members = known_members(member).await?;
    let Some(info) = members.into_iter().find(|info| info.name == board) else {
        return Err(BoardRequestError::UnknownBoard { board: board.to_owned() });
    };

    match board_calls::send(member, info.id, call, REQUEST_TIMEOUT).await {
        Ok(json) => return Ok(json),
        Err(failure) if failure.is_unsupported() => {}
        Err(source) => return Err(BoardRequestError::Call { board: board.to_owned(), source }),
    }

    let request = PlainRequest { method: "GET", path, content_type: "", body: "" };
    let security = own_security(member).map(Arc::new);
    let response = request_json(board, endpoints(&info, security.as_ref()), request).await?;
    Ok(response.json)
}

/// Sends a POST request to up to `CONCURRENT_MAX` other boards concurrently. It uses only HTTPS,
/// because `body` may contain a secret. Returns the successful responses.
pub(crate) async fn post_to_all(member: &Member, path: &str, body: &str) -> Vec<BoardResponse> {
    let security = own_security(member).map(Arc::new);
    let members = known_members(member).await.unwrap_or_default();
    let peers = members.into_iter().filter(|info| info.id != member.id()).take(CONCURRENT_MAX);

    let post = async |info: MemberInfo| {
        let request = PlainRequest { method: "POST", path, content_type: "application/json", body };
        let endpoints = endpoints(&info, security.as_ref()).into_iter().filter(Endpoint::is_tls);
        request_json(&info.name, endpoints.collect(), request).await
    };
    let results = join_all(peers.map(&post)).await;
    results.into_iter().filter_map(Result::ok).collect()
}

/// Tries the endpoints in order. Returns the first successful response, or else the last error.
async fn request_json(
    board: &str,
    endpoints: Vec<Endpoint>,
    request: PlainRequest<'_>,
) -> Result<BoardResponse, BoardRequestError> {
    let mut last_error = BoardRequestError::NoClientUrl { board: board.to_owned() };
    for endpoint in endpoints.into_iter().take(URLS_MAX) {
        match request_endpoint(board.to_owned(), endpoint, request).await {
            Ok(response) => return Ok(response),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn request_endpoint(
    board: String,
    endpoint: Endpoint,
    request: PlainRequest<'_>,
) -> Result<BoardResponse, BoardRequestError> {
    let response = send_plain(&endpoint, request, REQUEST_TIMEOUT).await?;
    match response.status {
        status::OK => match serde_json::from_slice(&response.body) {
            Ok(json) => Ok(BoardResponse { board, endpoint, json }),
            Err(source) => Err(BoardRequestError::InvalidResponse { board, source }),
        },
        status::NOT_FOUND => Err(BoardRequestError::Unsupported { board }),
        _ => {
            let message = String::from_utf8_lossy(&response.body);
            Err(BoardRequestError::Rejected(message.trim().to_owned()))
        }
    }
}

/// Tries a board's endpoints in order. Returns the first status, or else the last error.
async fn poll_client_urls(info: &MemberInfo, security: Option<&Arc<Security>>) -> PollResult {
    let mut result = Err(PollError::NoClientUrl);
    for endpoint in endpoints(info, security).into_iter().take(URLS_MAX) {
        result = fetch_status(&endpoint, info).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Returns a board's endpoints. They use HTTPS if this board has an access token: HTTP addresses
/// also accept HTTPS.
fn endpoints(info: &MemberInfo, security: Option<&Arc<Security>>) -> Vec<Endpoint> {
    info.client_urls.iter().filter_map(|url| endpoint_for(url, security)).collect()
}

fn endpoint_for(url: &str, security: Option<&Arc<Security>>) -> Option<Endpoint> {
    if let Some(host) = Url::https_host(url)
        && let Some(security) = security
    {
        let endpoint: Endpoint = format!("https://{host}").parse().ok()?;
        return Some(endpoint.secured(security));
    }

    // Without the TLS settings, only plain HTTP can work.
    url.parse::<Endpoint>().ok().filter(|endpoint| !endpoint.is_tls())
}

async fn fetch_status(endpoint: &Endpoint, info: &MemberInfo) -> PollResult {
    // A `localhost` URL reaches this board instead of the other one, unless both run on the same
    // machine.
    let is_misdirected =
        is_loopback_host(endpoint.name()) && !info.peer_urls.iter().any(|url| is_loopback_url(url));

    let request = PlainRequest { method: "GET", path: "/page/board", content_type: "", body: "" };
    let started = Instant::now();
    let response = match send_plain(endpoint, request, REQUEST_TIMEOUT).await {
        Ok(response) => response,
        Err(_) if is_misdirected => return Err(PollError::LocalOnly),
        Err(_) if started.elapsed() >= REQUEST_TIMEOUT => return Err(PollError::Timeout),
        Err(error) => return Err(PollError::Unreachable(Rc::new(error))),
    };

    let report = match serde_json::from_slice::<Value>(&response.body) {
        Ok(json) if response.status == status::OK => BoardReport::from_json(&json),
        _ => return Err(PollError::Unsupported { url: endpoint.to_string() }),
    };
    if report.id != info.id.to_string() {
        // A different board has responded at this address.
        return Err(PollError::LocalOnly);
    }
    Ok(Rc::new(report))
}

fn is_loopback_host(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn is_loopback_url(url: &str) -> bool {
    url.parse::<Endpoint>().is_ok_and(|endpoint| is_loopback_host(endpoint.name()))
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
