//! The client: chooses endpoints, and handles timeouts and retries.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    future::Future,
    time::{Duration, Instant},
};

use async_io::Timer;
use futures_lite::FutureExt as _;

use super::{
    ClientError, Endpoint, Keepalive, Stream,
    connection::{Connection, JSON, Request},
};
use crate::{
    rpc::{self, Call, Failure, Kind, Message, Target, Value},
    types::{AuthError, Error, explained},
};

#[derive(Clone, Debug)]
pub struct Options {
    /// At least one.
    pub endpoints: Vec<Endpoint>,
    /// For connecting to one endpoint.
    pub dial_timeout: Duration,
    /// For a whole response, once connected. Streams have no timeout.
    pub command_timeout: Duration,
    pub keepalive: Keepalive,
    /// The header `Authorization`, in place of those of the endpoints.
    pub authorization: Option<String>,
    /// The largest response, or line of a stream.
    pub answer_bytes_max: usize,
}

impl Options {
    /// etcdctl's timeouts. The largest response fits into the free memory of a small board, even while it is decoded.
    pub fn new(endpoints: Vec<Endpoint>) -> Options {
        Options {
            endpoints,
            dial_timeout: Duration::from_secs(2),
            command_timeout: Duration::from_secs(5),
            keepalive: Keepalive { time: Duration::from_secs(2), timeout: Duration::from_secs(6) },
            authorization: None,
            answer_bytes_max: 128 * 1024 * 1024,
        }
    }
}

/// etcd's metadata for calls that fail at once if there is no leader.
const WANTS_LEADER: (&str, &str) = ("Grpc-Metadata-hasleader", "true");

/// The slowest link on which a bulk transfer does not time out.
const BULK_BYTES_PER_SECOND: u64 = 16 << 10;

/// A client of one cluster, for one thread. Simultaneous calls each have a connection of their own.
pub struct Client {
    options: Options,
    /// Calls fail at once if there is no leader, instead of waiting for one.
    wants_leader: bool,
    /// The timeout of a call grows with the bytes that it transfers.
    is_bulk: bool,
    state: RefCell<State>,
}

struct State {
    /// The endpoint to ask first: the one that has answered last.
    current: usize,
    /// How often that has changed.
    moves: u64,
    /// A connection that is kept open between calls.
    idle: Option<Connection>,
}

impl State {
    fn ask_first(&mut self, place: usize) {
        self.moves += u64::from(place != self.current);
        self.current = place;
    }
}

impl Client {
    pub fn new(options: Options) -> Client {
        assert!(!options.endpoints.is_empty(), "a client without endpoints");
        let state = RefCell::new(State { current: 0, moves: 0, idle: None });
        Client { options, wants_leader: false, is_bulk: false, state }
    }

    /// A client with the same options whose calls fail at once if the asked member knows no leader.
    pub fn impatient(&self) -> Client {
        Client { wants_leader: true, ..Client::new(self.options.clone()) }
    }

    /// Allows extra time for large requests and responses, so that they also get through a slow link.
    pub(crate) fn for_bulk_transfers(self) -> Client {
        Client { is_bulk: true, ..self }
    }

    /// A client of this endpoint only, with the same options.
    pub fn of(&self, endpoint: &Endpoint) -> Client {
        let options = Options { endpoints: vec![endpoint.clone()], ..self.options.clone() };
        Client { wants_leader: self.wants_leader, ..Client::new(options) }
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// How often another endpoint has become the one to ask first.
    pub(crate) fn moves(&self) -> u64 {
        self.state.borrow().moves
    }

    /// Asks the next endpoint next time, after one has failed that was asked when there were this many moves. Simultaneous calls fail
    /// at the same endpoint, so only the first of them moves: the second would move back to it if there are two.
    pub(super) fn move_on(&self, moves: u64) {
        let mut state = self.state.borrow_mut();
        if state.moves == moves {
            let next = (state.current + 1) % self.options.endpoints.len();
            state.ask_first(next);
            state.idle = None;
        }
    }

    /// Makes any call, and returns its response.
    pub async fn call<C: Call>(&self, request: &C) -> Result<C::Response, ClientError> {
        self.ask(C::TARGET, request).await
    }

    pub(super) async fn ask<A: Message + Value>(
        &self,
        Target { path, kind, .. }: Target,
        message: &impl Value,
    ) -> Result<A, ClientError> {
        let (body, time) = (rpc::encode(message), self.options.command_timeout);
        let headers: &[_] = if self.wants_leader { &[WANTS_LEADER] } else { &[] };
        let request = Request { method: "POST", path, headers, content_type: JSON, body: &body };
        let goes_on = |error: &ClientError| match error {
            // The write was rejected, so it is safe to repeat. The other boards may have space.
            ClientError::Refused { message, .. } if *message == Error::NoSpace.to_string() => true,
            error => kind == Kind::Read && error.is_transient(),
        };
        let (connection, moves, answer) = self.ask_in_turn(&request, kind, time, goes_on).await?;
        let decoded = rpc::decode(&answer).map_err(|error| not_understood(&connection, &error));
        // The connection is kept for the next call, unless another endpoint is to be asked first by now.
        let mut state = self.state.borrow_mut();
        if state.moves == moves {
            state.idle = Some(connection);
        }
        decoded
    }

    /// Asks one endpoint after the other, as long as `goes_on` permits that for the error of the last one. Waits this long for each
    /// answer. Returns it with its connection, and how many moves there were before.
    async fn ask_in_turn(
        &self,
        request: &Request<'_>,
        kind: Kind,
        time: Duration,
        goes_on: impl Fn(&ClientError) -> bool,
    ) -> Result<(Connection, u64, Vec<u8>), ClientError> {
        let (mut asked, mut failed) = (BTreeSet::new(), None);
        loop {
            let mut connection = match self.connect_but(&mut asked).await {
                Ok(connection) => connection,
                // The error of an endpoint that has answered says more than that the others are unreachable.
                Err(error) => return Err(failed.unwrap_or(error)),
            };
            let moves = self.moves();
            let (begun, received) = (Instant::now(), Cell::new(0));
            let late = async {
                let bulk_bytes = || if self.is_bulk { request.body.len() + received.get() } else { 0 };
                let extra = || Duration::from_secs(bulk_bytes() as u64 / BULK_BYTES_PER_SECOND);
                while let Some(rest) = time.saturating_add(extra()).checked_sub(begun.elapsed()) {
                    Timer::after(rest).await;
                }
                Err(ClientError::DeadlineExceeded)
            };
            match self.exchange(&mut connection, request, kind, &received).or(late).await {
                Ok(answer) => return Ok((connection, moves, answer)),
                Err(error) if goes_on(&error) && asked.len() < self.options.endpoints.len() => {
                    failed = Some(error)
                }
                Err(error) => return Err(error),
            }
            self.move_on(moves);
        }
    }

    /// Requests a page from the first reachable endpoint. It is asked only once, because the request may change something.
    pub async fn page(&self, method: &str, path: &str) -> Result<String, ClientError> {
        self.page_in_turn(method, path, self.options.command_timeout, |_| false).await
    }

    /// Requests a page, of the next endpoint if one has no leader, and waits this long for each. A request that may change something is
    /// sent again only after such a refusal.
    pub async fn page_of_led(&self, method: &str, path: &str, time: Duration) -> Result<String, ClientError> {
        let goes_on = |error: &ClientError| match error {
            _ if method == "GET" => error.is_transient(),
            // A timeout has the same code, but the request may have taken effect.
            ClientError::Refused { code: ClientError::UNAVAILABLE, message } => {
                !message.starts_with(&Error::Timeout.to_string())
            }
            _ => false,
        };
        self.page_in_turn(method, path, time, goes_on).await
    }

    async fn page_in_turn(
        &self,
        method: &str,
        path: &str,
        time: Duration,
        goes_on: impl Fn(&ClientError) -> bool,
    ) -> Result<String, ClientError> {
        let request = Request { method, path, headers: &[], content_type: JSON, body: b"" };
        let (_, _, page) = self.ask_in_turn(&request, Kind::Write, time, goes_on).await?;
        Ok(String::from_utf8_lossy(&page).into_owned())
    }

    /// The certificates that the first reachable endpoint shows, DER.
    pub async fn certificates(&self) -> Result<Vec<Vec<u8>>, ClientError> {
        Ok(self.connect().await?.shown())
    }

    /// Opens a stream at the first endpoint that answers.
    pub async fn stream(&self, path: &str, body: &[u8]) -> Result<Stream, ClientError> {
        self.stream_with(path, &[], body).await
    }

    /// A stream that ends when its member loses its leader, so that the caller can continue elsewhere.
    pub async fn led_stream(&self, path: &str, body: &[u8]) -> Result<Stream, ClientError> {
        self.stream_with(path, &[WANTS_LEADER], body).await
    }

    async fn stream_with(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Stream, ClientError> {
        let mut connection = self.connect().await?;
        let request = Request { method: "POST", path, headers, content_type: JSON, body };
        // etcd sends the head of a response with its first message, which may take long.
        let status =
            connection.ask(&request).await.map_err(|error| broken(&connection, &error, Kind::Read))?;
        if status == 200 {
            return Ok(Stream::new(connection, self.options.answer_bytes_max));
        }
        let received = Cell::new(0);
        let read = read_body(&mut connection, self.options.answer_bytes_max, Kind::Read, &received);
        let body = within(self.options.command_timeout, read).await?;
        Err(refusal(status, connection.retry_after_s, &body))
    }

    async fn exchange(
        &self,
        connection: &mut Connection,
        request: &Request<'_>,
        kind: Kind,
        received: &Cell<usize>,
    ) -> Result<Vec<u8>, ClientError> {
        let status = connection.ask(request).await.map_err(|error| broken(connection, &error, kind))?;
        let answer = read_body(connection, self.options.answer_bytes_max, kind, received).await?;
        match status {
            200 => Ok(answer),
            _ => Err(refusal(status, connection.retry_after_s, &answer)),
        }
    }

    /// The idle connection if it can still be used, or a new one to the first endpoint that accepts it.
    async fn connect(&self) -> Result<Connection, ClientError> {
        self.connect_but(&mut BTreeSet::new()).await
    }

    /// The same, without the endpoints in `asked`, to which the tried ones are added: so a call waits for no endpoint twice.
    async fn connect_but(&self, asked: &mut BTreeSet<usize>) -> Result<Connection, ClientError> {
        let idle = self.state.borrow_mut().idle.take();
        let first = self.state.borrow().current;
        if let Some(connection) = idle.and_then(|mut idle| idle.is_fresh().then_some(idle)) {
            asked.insert(first);
            return Ok(connection);
        }
        let mut tried = Vec::new();
        for turn in 0..self.options.endpoints.len() {
            let place = (first + turn) % self.options.endpoints.len();
            if !asked.insert(place) {
                continue;
            }
            let endpoint = &self.options.endpoints[place];
            match Connection::open(endpoint, self.options.dial_timeout, self.options.keepalive).await {
                Ok(mut connection) => {
                    self.state.borrow_mut().ask_first(place);
                    connection.authorization.clone_from(&self.options.authorization);
                    return Ok(connection);
                }
                Err(error) => tried.push((endpoint.to_string(), reason(&error))),
            }
        }
        Err(ClientError::Unreachable(tried))
    }
}

/// Without Rust's `(os error 111)`.
pub(crate) fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((system, _)) => system.to_lowercase(),
        None => text,
    }
}

async fn read_body(
    connection: &mut Connection,
    bytes_max: usize,
    kind: Kind,
    received: &Cell<usize>,
) -> Result<Vec<u8>, ClientError> {
    let mut body = Vec::new();
    while connection.body(&mut body).await.map_err(|error| broken(connection, &error, kind))? {
        received.set(body.len());
        if body.len() > bytes_max {
            return Err(ClientError::TooLarge { bytes_max });
        }
    }
    Ok(body)
}

pub(crate) async fn within<T>(
    time: Duration,
    work: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    crate::signal::within(time, work).await.ok_or(ClientError::DeadlineExceeded)?
}

fn broken(connection: &Connection, error: &std::io::Error, kind: Kind) -> ClientError {
    let endpoint = connection.endpoint.to_string();
    ClientError::Broken { endpoint, what: reason(error), unknown: kind == Kind::Write }
}

fn not_understood(connection: &Connection, error: &rpc::ParseError) -> ClientError {
    let what = format!("its answer is not understood: {error}");
    ClientError::Broken { endpoint: connection.endpoint.to_string(), what, unknown: false }
}

/// The server's error, with its own text if there is one, and the time to wait if the server gives it.
fn refusal(status: u16, retry_after_s: Option<u32>, body: &[u8]) -> ClientError {
    let mut failure = match rpc::decode::<rpc::StreamMessage<Failure>>(body) {
        Ok(rpc::StreamMessage { error: Some(failure), .. }) => failure,
        _ => rpc::decode(body).unwrap_or_default(),
    };
    // What to do about missing rights and too many wrong passwords is known to the server alone. Other explanations are asked for when they are needed.
    let lacks_login = failure.message == AuthError::UserNameEmpty.to_string();
    let wait = retry_after_s.map(|seconds| format!("try again in {seconds} s"));
    if failure.message.is_empty() {
        let text = String::from_utf8_lossy(&body[..body.len().min(200)]);
        let wait = wait.map(|wait| format!(" ({wait})")).unwrap_or_default();
        let message = format!("the server answered {status}{wait}: {}", text.trim());
        return ClientError::Refused { code: 2, message };
    }
    let told = if lacks_login || matches!(status, 401 | 403 | 429) { explanation(body) } else { None };
    if let Some(why) = told.or(wait) {
        failure.message = explained(&failure.message, &why);
    }
    failed(failure)
}

fn explanation(body: &[u8]) -> Option<String> {
    let answer: serde_json::Value = serde_json::from_slice(body).ok()?;
    let why = answer["explanation"].as_str().or(answer["error"]["explanation"].as_str());
    why.map(str::to_owned)
}

pub(super) fn failed(failure: Failure) -> ClientError {
    ClientError::Refused { code: failure.code.unsigned_abs(), message: failure.message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_to_wait_is_told_once() {
        let told = |status, wait, body: &str| refusal(status, wait, body.as_bytes()).to_string();
        let text = "etcdserver: too many requests";
        let json = |more: &str| format!(r#"{{"error":"{text}","code":8,"message":"{text}"{more}}}"#);
        let why = "too many wrong passwords from 10.0.0.7: try again in 12 s";
        let explained = json(&format!(r#","explanation":"{why}""#));
        assert_eq!(told(429, Some(12), &explained), format!("{text}: {why}"));
        assert_eq!(told(429, Some(12), &json("")), format!("{text}: try again in 12 s"));
        assert_eq!(told(429, None, &json("")), text);
        assert_eq!(
            told(503, Some(3), "down for a moment\n"),
            "the server answered 503 (try again in 3 s): down for a moment"
        );
    }
}
