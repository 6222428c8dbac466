//! Polls the other boards for what only they know: their disk usage, version and problems.
//!
//! Polling runs only while a client is viewing the boards, and all clients share the responses.
//! This board authenticates with its own board-to-board access token.
//!
//! `get_from_board` and `post_to_all` send other requests to the boards' client APIs, with the same
//! token.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use solder_base::input::Url;
use solder_base::signal::{Job, join_all};
use solder_base::tls::Trust;
use solder_base::types::{Error, NodeId};
use solder_client::client::{Endpoint, PlainError, PlainRequest, Security, send_plain};
use solder_node::access::AccessUrl;
use solder_node::member::{Member, MemberInfo};

use super::codec::status;

/// The poll interval. It grows with the number of boards, because a TLS handshake takes a small
/// board milliseconds.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_PER_BOARD: Duration = Duration::from_millis(200);

/// The number of boards that are polled concurrently.
const CONCURRENT_MAX: usize = 8;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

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
        "disk usage and version are shown only on that board. Run `solder access new NAME` to let \
         boards share them"
    )]
    LocalOnly,
    /// The board should have responded, but the request timed out.
    #[error(transparent)]
    Timeout(Rc<PlainError>),
    #[error(transparent)]
    Unreachable(Rc<PlainError>),
    #[error(
        "{url} did not report its disk usage and version. It may run an older version of Solder"
    )]
    Unsupported { url: String },
}

/// Why a request to another board has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BoardRequestError {
    #[error(transparent)]
    MemberList(#[from] Error),
    #[error("this cluster has no board named {board}")]
    UnknownBoard { board: String },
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

type PollResult = Result<Value, PollError>;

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
            let results = poll_other_boards(&member).await;
            poller.store(results);
            poller.polled_at.set(Some(Instant::now()));
            drop(in_flight);
        }))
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

    /// Stores the results of a poll. A small board may just be busy, so only a second timeout in a
    /// row is reported.
    fn store(&self, mut results: PollResults) {
        let timed_out =
            results.iter().filter(|(_, result)| is_timeout(result)).map(|(id, _)| *id).collect();
        let timed_out_before = self.timed_out.replace(timed_out);

        // A board that has timed out for the first time keeps its previous result.
        for id in self.timed_out.borrow().difference(&timed_out_before) {
            results.insert(*id, self.status(*id));
        }
        self.results.replace(results);
    }
}

fn is_timeout(result: &PollResult) -> bool {
    matches!(result, Err(PollError::Timeout(_)))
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

/// Sends a GET request to one board, trying its addresses in order.
pub(crate) async fn get_from_board(
    member: &Member,
    board: &str,
    path: &str,
) -> Result<Value, BoardRequestError> {
    let members = known_members(member).await?;
    let Some(info) = members.into_iter().find(|info| info.name == board) else {
        return Err(BoardRequestError::UnknownBoard { board: board.to_owned() });
    };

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

async fn poll_other_boards(member: &Member) -> PollResults {
    // An error here comes from this board's own store, and the web UI already shows it.
    let mut others = known_members(member).await.unwrap_or_default();
    others.retain(|info| info.id != member.id());
    let security = own_security(member).map(Arc::new);

    let mut results = BTreeMap::new();
    for group in others.chunks(CONCURRENT_MAX) {
        let polls = group.iter().map(|info| poll_board(info, security.as_ref()));
        results.extend(join_all(polls).await);
    }
    results
}

/// Tries a board's endpoints in order. Returns the first status, or else the last error.
async fn poll_board(info: &MemberInfo, security: Option<&Arc<Security>>) -> (NodeId, PollResult) {
    let mut result = Err(PollError::NoClientUrl);
    for endpoint in endpoints(info, security).into_iter().take(URLS_MAX) {
        result = fetch_status(&endpoint, info).await;
        if result.is_ok() {
            break;
        }
    }
    (info.id, result)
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
        Err(error) if started.elapsed() >= REQUEST_TIMEOUT => {
            return Err(PollError::Timeout(Rc::new(error)));
        }
        Err(error) => return Err(PollError::Unreachable(Rc::new(error))),
    };

    let board = match serde_json::from_slice::<Value>(&response.body) {
        Ok(board) if response.status == status::OK => board,
        _ => return Err(PollError::Unsupported { url: endpoint.to_string() }),
    };
    if board["id"] != info.id.to_string() {
        // A different board has responded at this address.
        return Err(PollError::LocalOnly);
    }
    Ok(board)
}

fn is_loopback_host(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn is_loopback_url(url: &str) -> bool {
    url.parse::<Endpoint>().is_ok_and(|endpoint| is_loopback_host(endpoint.name()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Returns the result of polling a server that never responds.
    fn timed_out() -> PollResult {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let endpoint: Endpoint = url.parse().expect("a URL");

        let request = PlainRequest { method: "GET", path: "/", content_type: "", body: "" };
        let result = smol::block_on(send_plain(&endpoint, request, Duration::from_millis(1)));
        Err(PollError::Timeout(Rc::new(result.expect_err("no response"))))
    }

    #[test]
    fn reports_only_the_second_timeout_in_a_row() {
        let poller = BoardPoller::default();
        let id = NodeId(2);
        let status_after = |result: PollResult| {
            poller.store(BTreeMap::from([(id, result)]));
            poller.status(id)
        };

        assert!(matches!(status_after(timed_out()), Err(PollError::NotPolled)));
        assert!(status_after(Ok(Value::Null)).is_ok());
        assert_eq!(status_after(timed_out()).ok(), Some(Value::Null), "the previous status");
        assert!(is_timeout(&status_after(timed_out())));
        assert!(status_after(Ok(Value::Null)).is_ok());
    }
}
