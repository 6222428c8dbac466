//! Polls the other boards for what only they know: their disk usage, version and problems.
//!
//! Polling runs only while a client is viewing the boards, and all clients share the responses. This board
//! authenticates with its own board-to-board access token.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    rc::{Rc, Weak},
    sync::Arc,
    time::{Duration, Instant},
};

use serde_json::Value;
use solder_base::{
    input::Url,
    signal::{Job, join_all},
    tls::Trust,
    types::NodeId,
};
use solder_client::client::{Endpoint, PlainRequest, Security, ask_plain};
use solder_node::member::{AccessUrl, Member, MemberInfo};

/// The poll interval. It grows with the number of boards, because a TLS handshake takes a small board milliseconds.
const ASK_EVERY: Duration = Duration::from_secs(10);
const MORE_FOR_EACH: Duration = Duration::from_millis(200);

/// The number of boards that are polled concurrently.
const AT_ONCE: usize = 8;

const ANSWER: Duration = Duration::from_secs(3);

/// The number of addresses to try for each board. A board lists its best addresses first.
const URLS_MAX: usize = 3;

/// Why a board's status is not available.
#[derive(Clone, Debug)]
pub(super) struct Unknown {
    pub(super) why: String,
    /// The board should have responded, but the request timed out.
    pub(super) is_trouble: bool,
}

type Answer = Result<Value, Unknown>;

type Answers = BTreeMap<NodeId, Answer>;

#[derive(Default)]
pub(super) struct Others {
    known: RefCell<Answers>,
    /// The boards that timed out in the last poll.
    late: RefCell<BTreeSet<NodeId>>,
    asked: Cell<Option<Instant>>,
    /// Alive while a poll is running. One client polls for all. If it disconnects, the next client starts over.
    asking: RefCell<Weak<()>>,
}

impl Others {
    pub(super) fn of(&self, id: NodeId) -> Answer {
        self.known.borrow().get(&id).cloned().unwrap_or_else(|| unavailable("this board is being asked"))
    }

    /// Returns a job that polls the boards, if a poll is due and no other client is running one.
    pub(super) fn ask(self: &Rc<Others>, member: &Member) -> Option<Job<()>> {
        let pause = ASK_EVERY + MORE_FOR_EACH * u32::try_from(self.known.borrow().len()).unwrap_or(u32::MAX);
        if self.asking.borrow().strong_count() > 0
            || self.asked.get().is_some_and(|asked| asked.elapsed() < pause)
        {
            return None;
        }
        let asking = Rc::new(());
        self.asking.replace(Rc::downgrade(&asking));
        let (others, member) = (self.clone(), member.clone());
        Some(Box::pin(async move {
            // An error here comes from this board's own store, and the web UI already shows it.
            let members = member.membership().members(false).await.unwrap_or_default();
            let infos: Vec<MemberInfo> = members.into_iter().filter(|info| info.id != member.id()).collect();
            let security = own_access(&member).map(Arc::new);
            let mut known = BTreeMap::new();
            for group in infos.chunks(AT_ONCE) {
                known.extend(join_all(group.iter().map(|info| poll_board(info, security.as_ref()))).await);
            }
            others.settle(known);
            others.asked.set(Some(Instant::now()));
            drop(asking);
        }))
    }

    /// Stores the results of a poll. A small board may just be busy, so only a second timeout in a row is reported.
    fn settle(&self, mut answers: Answers) {
        let is_late = |answer: &Answer| answer.as_ref().is_err_and(|unknown| unknown.is_trouble);
        let late = answers.iter().filter(|(_, answer)| is_late(answer)).map(|(id, _)| *id).collect();
        let before = self.late.replace(late);
        for id in self.late.borrow().difference(&before) {
            answers.insert(*id, self.of(*id));
        }
        self.known.replace(answers);
    }
}

fn unavailable(why: impl Into<String>) -> Answer {
    Err(Unknown { why: why.into(), is_trouble: false })
}

/// Returns the TLS settings and the token for requests to other boards, or `None` if the boards do not use HTTPS yet.
fn own_access(member: &Member) -> Option<Security> {
    let access = AccessUrl::parse(&member.auth().own_access()?).ok()?;
    Security::new(&Trust::Pinned(access.pin), None, Some(format!("Bearer {}", access.credential.token())))
        .ok()
}

/// Sends a GET request to one board, trying its addresses in order. The error is a message for the user.
pub(crate) async fn of_board(member: &Member, board: &str, path: &str) -> Result<Value, String> {
    let members = member.membership().members(false).await.map_err(|error| error.to_string())?;
    let info = members.into_iter().find(|info| info.name == board);
    let info = info.ok_or_else(|| format!("{board} is no board of this cluster"))?;
    let request = PlainRequest { method: "GET", path, content_type: "", body: "" };
    let security = own_access(member).map(Arc::new);
    answer_of(board, endpoints(&info, security.as_ref()), request).await.map(|(_, answer)| answer)
}

/// Sends a POST request to up to `AT_ONCE` other boards concurrently. It uses only HTTPS, because `body` may contain a
/// secret. Returns each board's name, the address at which it responded, and its response.
pub(crate) async fn ask_all(
    member: &Member,
    path: &str,
    body: &str,
) -> Vec<(String, String, Result<Value, String>)> {
    let security = own_access(member).map(Arc::new);
    let members = member.membership().members(false).await.unwrap_or_default();
    let others = members.into_iter().filter(|info| info.id != member.id()).take(AT_ONCE);
    let ask = async |info: MemberInfo| {
        let request = PlainRequest { method: "POST", path, content_type: "application/json", body };
        let endpoints = endpoints(&info, security.as_ref()).into_iter().filter(Endpoint::is_tls);
        match answer_of(&info.name, endpoints.collect(), request).await {
            Ok((endpoint, answer)) => (info.name, endpoint, Ok(answer)),
            Err(why) => (info.name, String::new(), Err(why)),
        }
    };
    join_all(others.map(&ask)).await
}

async fn answer_of(
    board: &str,
    endpoints: Vec<Endpoint>,
    request: PlainRequest<'_>,
) -> Result<(String, Value), String> {
    let mut last = format!("{board} publishes no address for clients");
    for endpoint in endpoints.into_iter().take(URLS_MAX) {
        last = match ask_plain(&endpoint, request, ANSWER).await {
            Ok(answer) if answer.status == 200 => match serde_json::from_slice(&answer.body) {
                Ok(told) => return Ok((endpoint.to_string(), told)),
                Err(error) => format!("{board} answers what is not understood: {error}"),
            },
            Ok(answer) if answer.status == 404 => {
                format!("{board} cannot tell: its build of Solder is older")
            }
            Ok(answer) => String::from_utf8_lossy(&answer.body).trim().to_owned(),
            Err(why) => why,
        };
    }
    Err(last)
}

async fn poll_board(info: &MemberInfo, security: Option<&Arc<Security>>) -> (NodeId, Answer) {
    let mut last = unavailable("it publishes no address for clients");
    for endpoint in endpoints(info, security).into_iter().take(URLS_MAX) {
        last = fetch_status(&endpoint, info).await;
        if last.is_ok() {
            break;
        }
    }
    (info.id, last)
}

/// Returns a board's endpoints. They use HTTPS if this board has an access token: HTTP addresses also accept HTTPS.
fn endpoints(info: &MemberInfo, security: Option<&Arc<Security>>) -> Vec<Endpoint> {
    let endpoint = |url: &String| match (Url::https_host(url), security) {
        (Some(host), Some(security)) => {
            Some(format!("https://{host}").parse::<Endpoint>().ok()?.secured(security))
        }
        _ => url.parse().ok().filter(|endpoint: &Endpoint| !endpoint.is_tls()),
    };
    info.client_urls.iter().filter_map(endpoint).collect()
}

async fn fetch_status(endpoint: &Endpoint, info: &MemberInfo) -> Answer {
    const ONLY_ITSELF: &str = "its disk and version are known only on that board: after `solder access new NAME`, boards tell each other";
    // A `localhost` URL reaches this board instead of the other one, unless both run on the same machine.
    let is_elsewhere = is_of_this_machine(endpoint.name()) && !info.peer_urls.iter().any(|url| is_here(url));
    let request = PlainRequest { method: "GET", path: "/page/board", content_type: "", body: "" };
    let begun = Instant::now();
    let answer = match ask_plain(endpoint, request, ANSWER).await {
        Ok(answer) => answer,
        Err(_) if is_elsewhere => return unavailable(ONLY_ITSELF),
        Err(why) if begun.elapsed() >= ANSWER => return Err(Unknown { why, is_trouble: true }),
        Err(why) => return unavailable(why),
    };
    let board = serde_json::from_slice::<Value>(&answer.body).ok().filter(|_| answer.status == 200);
    match board {
        Some(board) if board["id"] == info.id.to_string() => Ok(board),
        Some(_) => unavailable(ONLY_ITSELF),
        None => unavailable(format!(
            "{endpoint} does not tell its disk and version: its build of Solder may be older"
        )),
    }
}

fn is_of_this_machine(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn is_here(url: &str) -> bool {
    url.parse::<Endpoint>().is_ok_and(|endpoint| is_of_this_machine(endpoint.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_late_answer_is_no_trouble() {
        let (others, id) = (Others::default(), NodeId(2));
        let late = || Err(Unknown { why: "timed out".into(), is_trouble: true });
        let is_trouble = |answer: Answer| {
            others.settle(BTreeMap::from([(id, answer)]));
            others.of(id).is_err_and(|unknown| unknown.is_trouble)
        };
        assert!(!is_trouble(late()), "the first answer of all");
        assert!(!is_trouble(Ok(Value::Null)));
        assert!(!is_trouble(late()));
        assert_eq!(others.of(id).ok(), Some(Value::Null), "what it said before");
        assert!(is_trouble(late()));
        assert!(!is_trouble(Ok(Value::Null)));
    }
}
