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
use solder_base::types::NodeId;
use solder_client::client::{Endpoint, PlainRequest, Security, ask_plain};
use solder_node::member::{AccessUrl, Member, MemberInfo};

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
#[derive(Clone, Debug)]
pub(super) struct PollError {
    pub(super) reason: String,
    /// The board should have responded, but the request timed out.
    pub(super) is_timeout: bool,
}

type PollResult = Result<Value, PollError>;

type PollResults = BTreeMap<NodeId, PollResult>;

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
        self.results
            .borrow()
            .get(&id)
            .cloned()
            .unwrap_or_else(|| unavailable("status not received yet"))
    }

    /// Returns a job that polls the boards, if a poll is due and no other client is running one.
    pub(super) fn poll(self: &Rc<BoardPoller>, member: &Member) -> Option<Job<()>> {
        let interval = POLL_INTERVAL
            + INTERVAL_PER_BOARD * u32::try_from(self.results.borrow().len()).unwrap_or(u32::MAX);
        if self.in_flight.borrow().strong_count() > 0
            || self.polled_at.get().is_some_and(|asked| asked.elapsed() < interval)
        {
            return None;
        }
        let in_flight = Rc::new(());
        self.in_flight.replace(Rc::downgrade(&in_flight));
        let (peers, member) = (self.clone(), member.clone());
        Some(Box::pin(async move {
            // An error here comes from this board's own store, and the web UI already shows it.
            let linearizable = false;
            let members = member.membership().list(linearizable).await.unwrap_or_default();
            let infos: Vec<MemberInfo> =
                members.into_iter().filter(|info| info.id != member.id()).collect();
            let security = own_security(&member).map(Arc::new);
            let mut results = BTreeMap::new();
            for group in infos.chunks(CONCURRENT_MAX) {
                results.extend(
                    join_all(group.iter().map(|info| poll_board(info, security.as_ref()))).await,
                );
            }
            peers.store(results);
            peers.polled_at.set(Some(Instant::now()));
            drop(in_flight);
        }))
    }

    /// Stores the results of a poll. A small board may just be busy, so only a second timeout in a
    /// row is reported.
    fn store(&self, mut results: PollResults) {
        let is_timeout =
            |response: &PollResult| response.as_ref().is_err_and(|unknown| unknown.is_timeout);
        let timed_out =
            results.iter().filter(|(_, result)| is_timeout(result)).map(|(id, _)| *id).collect();
        let before = self.timed_out.replace(timed_out);
        // A board that has timed out for the first time keeps its previous result.
        for id in self.timed_out.borrow().difference(&before) {
            results.insert(*id, self.status(*id));
        }
        self.results.replace(results);
    }
}

fn unavailable(reason: impl Into<String>) -> PollResult {
    Err(PollError { reason: reason.into(), is_timeout: false })
}

/// Returns the TLS settings and the token for requests to other boards, or `None` if the boards do
/// not use HTTPS yet.
fn own_security(member: &Member) -> Option<Security> {
    let access = AccessUrl::parse(&member.auth().own_token_url()?).ok()?;
    Security::new(
        &Trust::Pinned(access.pin),
        None,
        Some(format!("Bearer {}", access.credential.to_token())),
    )
    .ok()
}

/// Sends a GET request to one board, trying its addresses in order. The error is a message for the
/// user.
pub(crate) async fn get_from_board(
    member: &Member,
    board: &str,
    path: &str,
) -> Result<Value, String> {
    let members = member.membership().list(false).await.map_err(|error| error.to_string())?;
    let info = members.into_iter().find(|info| info.name == board);
    let info = info.ok_or_else(|| format!("this cluster has no board named {board}"))?;
    let request = PlainRequest { method: "GET", path, content_type: "", body: "" };
    let security = own_security(member).map(Arc::new);
    request_json(board, endpoints(&info, security.as_ref()), request)
        .await
        .map(|(_, response)| response)
}

/// Sends a POST request to up to `CONCURRENT_MAX` other boards concurrently. It uses only HTTPS,
/// because `body` may contain a secret. Returns each board's name, the address at which it
/// responded, and its response.
pub(crate) async fn post_to_all(
    member: &Member,
    path: &str,
    body: &str,
) -> Vec<(String, String, Result<Value, String>)> {
    let security = own_security(member).map(Arc::new);
    let members = member.membership().list(false).await.unwrap_or_default();
    let peers = members.into_iter().filter(|info| info.id != member.id()).take(CONCURRENT_MAX);
    let ask = async |info: MemberInfo| {
        let request = PlainRequest { method: "POST", path, content_type: "application/json", body };
        let endpoints = endpoints(&info, security.as_ref()).into_iter().filter(Endpoint::is_tls);
        match request_json(&info.name, endpoints.collect(), request).await {
            Ok((endpoint, response)) => (info.name, endpoint, Ok(response)),
            Err(reason) => (info.name, String::new(), Err(reason)),
        }
    };
    join_all(peers.map(&ask)).await
}

/// Tries the endpoints in order. Returns the first that responds with JSON, and that JSON, or else
/// the last error.
async fn request_json(
    board: &str,
    endpoints: Vec<Endpoint>,
    request: PlainRequest<'_>,
) -> Result<(String, Value), String> {
    let mut last = format!("{board} advertises no client URL");
    for endpoint in endpoints.into_iter().take(URLS_MAX) {
        last = match ask_plain(&endpoint, request, REQUEST_TIMEOUT).await {
            Ok(response) if response.status == 200 => {
                match serde_json::from_slice(&response.body) {
                    Ok(json) => return Ok((endpoint.to_string(), json)),
                    Err(error) => format!("{board} sent an invalid response: {error}"),
                }
            }
            Ok(response) if response.status == 404 => {
                format!(
                    "{board} runs an older version of Solder, which does not support this request"
                )
            }
            Ok(response) => String::from_utf8_lossy(&response.body).trim().to_owned(),
            Err(reason) => reason,
        };
    }
    Err(last)
}

async fn poll_board(info: &MemberInfo, security: Option<&Arc<Security>>) -> (NodeId, PollResult) {
    let mut last = unavailable("the board advertises no client URL");
    for endpoint in endpoints(info, security).into_iter().take(URLS_MAX) {
        last = fetch_status(&endpoint, info).await;
        if last.is_ok() {
            break;
        }
    }
    (info.id, last)
}

/// Returns a board's endpoints. They use HTTPS if this board has an access token: HTTP addresses
/// also accept HTTPS.
fn endpoints(info: &MemberInfo, security: Option<&Arc<Security>>) -> Vec<Endpoint> {
    let endpoint = |url: &String| match (Url::https_host(url), security) {
        (Some(host), Some(security)) => {
            Some(format!("https://{host}").parse::<Endpoint>().ok()?.secured(security))
        }
        _ => url.parse().ok().filter(|endpoint: &Endpoint| !endpoint.is_tls()),
    };
    info.client_urls.iter().filter_map(endpoint).collect()
}

async fn fetch_status(endpoint: &Endpoint, info: &MemberInfo) -> PollResult {
    const LOCAL_ONLY_TEXT: &str = "disk usage and version are shown only on that board. Run `solder access \
        new NAME` to let boards share them";
    // A `localhost` URL reaches this board instead of the other one, unless both run on the same
    // machine.
    let is_misdirected =
        is_loopback_host(endpoint.name()) && !info.peer_urls.iter().any(|url| is_loopback_url(url));
    let request = PlainRequest { method: "GET", path: "/page/board", content_type: "", body: "" };
    let started = Instant::now();
    let response = match ask_plain(endpoint, request, REQUEST_TIMEOUT).await {
        Ok(response) => response,
        Err(_) if is_misdirected => return unavailable(LOCAL_ONLY_TEXT),
        Err(reason) if started.elapsed() >= REQUEST_TIMEOUT => {
            return Err(PollError { reason, is_timeout: true });
        }
        Err(reason) => return unavailable(reason),
    };
    let board =
        serde_json::from_slice::<Value>(&response.body).ok().filter(|_| response.status == 200);
    match board {
        Some(board) if board["id"] == info.id.to_string() => Ok(board),
        // A different board has responded at this address.
        Some(_) => unavailable(LOCAL_ONLY_TEXT),
        None => unavailable(format!(
            "{endpoint} did not report its disk usage and version. It may run an older version of Solder"
        )),
    }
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
    fn one_late_answer_is_no_trouble() {
        let (peers, id) = (BoardPoller::default(), NodeId(2));
        let timed_out = || Err(PollError { reason: "timed out".into(), is_timeout: true });
        let is_timeout = |response: PollResult| {
            peers.store(BTreeMap::from([(id, response)]));
            peers.status(id).is_err_and(|unknown| unknown.is_timeout)
        };
        assert!(!is_timeout(timed_out()), "the first answer of all");
        assert!(!is_timeout(Ok(Value::Null)));
        assert!(!is_timeout(timed_out()));
        assert_eq!(peers.status(id).ok(), Some(Value::Null), "what it said before");
        assert!(is_timeout(timed_out()));
        assert!(!is_timeout(Ok(Value::Null)));
    }
}
