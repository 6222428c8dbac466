//! The client for a discovery service. It implements the subset of etcd's v2 protocol that a
//! joining board needs.
//!
//! ```text
//!   GET /TOKEN/_config/size   how many boards form the cluster
//!   GET /TOKEN/_config/ttl    the URL's lifetime in seconds, if it is not the default
//!   GET /TOKEN                the registered boards, with their registration order
//!   PUT /TOKEN/ID             registers this board, once, as name=https://10.0.0.1:2380
//! ```
//!
//! The token identifies one planned cluster. The ID is derived from the board's key and the URL's
//! secret, so boards can recognize registrations made without that secret (`registration_id`).

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::slice;
use std::time::Duration;

use serde::Deserialize;
use solder_base::input::percent_encode;
use solder_base::types::limits;
use solder_client::client::Endpoint;
use solder_client::internal::{PlainAnswer, PlainRequest, send_plain};
use solder_peer::token_label;

use super::decision::{RegisteredBoard, Registrations};
use super::url::{Discovery, JoinUrl};

/// The timeout for one host, after which the next host is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The cluster sizes that etcd's protocol allows and Solder's service creates.
const SIZES: RangeInclusive<u32> = 1..=9;

/// Error codes of etcd's v2 API.
const KEY_NOT_FOUND: u32 = 100;
const NODE_EXISTS: u32 = 105;

/// The code of a response whose body is not an etcd error.
const NO_ERROR_CODE: u32 = 0;

/// A client for one discovery token. Any of the hosts may serve the token.
pub(super) struct DiscoveryClient<'a> {
    pub(super) hosts: &'a [Endpoint],
    url: &'a JoinUrl,
    /// The index of the host that responded last, so that a dead host costs its timeout only once.
    last_host: Cell<usize>,
}

/// A failed request to the discovery service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DiscoveryError {
    /// `reasons` has one line for each host that failed.
    #[error(
        "cannot reach the discovery service: {}. Check that its host is running and on this \
         network",
        reasons.join("; ")
    )]
    Unreachable { reasons: Vec<String> },
    #[error(
        "discovery token {token} has the cluster size {size:?}, but the size must be {} to {}. \
         Create a new token with `solder discovery new --size N`",
        SIZES.start(),
        SIZES.end()
    )]
    InvalidSize { token: String, size: String },
    #[error(
        "the discovery token has the invalid lifetime {text:?}. Create a new token with `solder \
         discovery new`"
    )]
    InvalidTtl { text: String },
    #[error(
        "the discovery service at {hosts} does not know the token {token}. The token has expired, \
         or the URL belongs to another service. Create a new URL with `solder discovery new`, or \
         with `solder invite` on a member of the cluster"
    )]
    UnknownToken { hosts: String, token: String },
    #[error(
        "{hosts} is not a discovery service (it returned status {status}). Check the --discovery \
         URL"
    )]
    NotAService { hosts: String, status: u16 },
    /// Any other error of etcd's v2 API.
    #[error("the discovery service at {hosts} rejected the request: {message} ({code}) {cause}")]
    Rejected { hosts: String, code: u32, message: String, cause: String },
}

impl DiscoveryError {
    /// Returns whether a retry would fail in the same way.
    pub(super) fn is_permanent(&self) -> bool {
        !matches!(self, DiscoveryError::Unreachable { .. })
    }
}

#[derive(Deserialize)]
struct NodeResponse {
    node: EtcdNode,
}

/// A key or a directory in etcd's v2 API.
#[derive(Default, Deserialize)]
#[serde(default)]
struct EtcdNode {
    key: String,
    value: String,
    nodes: Vec<EtcdNode>,
    #[serde(rename = "createdIndex")]
    created_index: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ErrorResponse {
    #[serde(rename = "errorCode")]
    code: u32,
    message: String,
    cause: String,
}

impl<'a> DiscoveryClient<'a> {
    /// Creates a client for the token of `url` at these hosts.
    pub(super) fn new(hosts: &'a [Endpoint], url: &'a JoinUrl) -> DiscoveryClient<'a> {
        DiscoveryClient { hosts, url, last_host: Cell::new(0) }
    }

    pub(super) async fn registrations(&self) -> Result<Registrations, DiscoveryError> {
        let size = self.size().await?;

        let response = self.request("GET", "", "").await?;
        let listed = sorted_registrations(self.parse_node(&response)?);
        Ok(Registrations::new(size, listed, self.url.secret.expose(), &self.url.token))
    }

    async fn size(&self) -> Result<u32, DiscoveryError> {
        let response = self.request("GET", "/_config/size", "").await?;
        let text = self.parse_node(&response)?.value;

        match text.parse() {
            Ok(size) if SIZES.contains(&size) => Ok(size),
            _ => {
                Err(DiscoveryError::InvalidSize { token: token_label(&self.url.token), size: text })
            }
        }
    }

    /// Returns how long the cluster is to accept the URL. 0 means forever.
    pub(super) async fn ttl_s(&self) -> Result<i64, DiscoveryError> {
        // The request goes to the host that has just listed the registrations, because another
        // host's "not found" would say nothing about this token.
        let host = slice::from_ref(&self.hosts[self.last_host.get()]);
        let service = DiscoveryClient::new(host, self.url);
        let response = service.request("GET", "/_config/ttl", "").await?;

        let text = match service.parse_node(&response) {
            Ok(node) => node.value,
            Err(DiscoveryError::UnknownToken { .. }) => {
                // The key is also missing if a short-lived token has just expired.
                service.size().await?;
                return Ok(limits::DISCOVERY_TTL_S);
            }
            Err(error) => return Err(error),
        };

        match text.parse() {
            Ok(ttl_s @ 0..=limits::LEASE_TTL_MAX_S) => Ok(ttl_s),
            _ => Err(DiscoveryError::InvalidTtl { text }),
        }
    }

    /// Registers this board. Returns false if the id is registered already.
    pub(super) async fn register(
        &self,
        id: &str,
        name: &str,
        urls: &[String],
    ) -> Result<bool, DiscoveryError> {
        let pairs: Vec<String> = urls.iter().map(|url| format!("{name}={url}")).collect();
        let body = format!("value={}", percent_encode(&pairs.join(","), b""));

        let response = self.request("PUT", &format!("/{id}?prevExist=false"), &body).await?;
        match self.parse_node(&response) {
            Ok(_) => Ok(true),
            Err(DiscoveryError::Rejected { code: NODE_EXISTS, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Sends the request to each host in turn. A host that does not know the token may be a
    /// different service, so the next host is tried too.
    ///
    /// Returns the first response that is neither a 5xx nor "unknown token". If there is none,
    /// returns an "unknown token" response only if every host gave one, and `Unreachable`
    /// otherwise. `path` is relative to the token.
    async fn request(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<PlainAnswer, DiscoveryError> {
        let path = format!("/{}{path}", self.url.token);
        let http_request = PlainRequest {
            method,
            path: &path,
            content_type: "application/x-www-form-urlencoded",
            body,
        };

        let mut errors = Vec::new();
        let mut unknown_token = None;
        let first = self.last_host.get();
        for offset in 0..self.hosts.len() {
            let index = (first + offset) % self.hosts.len();
            let host = &self.hosts[index];
            match send_plain(host, http_request, REQUEST_TIMEOUT).await {
                Ok(response) if response.status >= 500 => {
                    errors.push(format!("{host} returned status {}", response.status));
                }
                Ok(response) if is_token_unknown(&response) => {
                    // Prefer "unknown token" to the response of a host that is not a discovery
                    // service: it is more informative.
                    let is_preferred = parse_error(&response).code == KEY_NOT_FOUND;
                    if is_preferred || unknown_token.is_none() {
                        unknown_token = Some(response);
                    }
                }
                Ok(response) => {
                    self.last_host.set(index);
                    return Ok(response);
                }
                Err(error) => errors.push(error.to_string()),
            }
        }

        match unknown_token {
            Some(response) if errors.is_empty() => Ok(response),
            // An unreachable host may know the token, so the error is not permanent.
            _ => Err(DiscoveryError::Unreachable { reasons: errors }),
        }
    }

    /// Returns the node of a successful response. Turns any other response into a permanent error.
    fn parse_node(&self, response: &PlainAnswer) -> Result<EtcdNode, DiscoveryError> {
        if matches!(response.status, 200 | 201)
            && let Ok(parsed) = serde_json::from_slice::<NodeResponse>(&response.body)
        {
            return Ok(parsed.node);
        }

        let ErrorResponse { code, message, cause } = parse_error(response);
        let hosts = self.hosts.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        Err(match code {
            KEY_NOT_FOUND => {
                DiscoveryError::UnknownToken { hosts, token: token_label(&self.url.token) }
            }
            NO_ERROR_CODE => DiscoveryError::NotAService { hosts, status: response.status },
            code => {
                let cause = cause.replace(&self.url.token, &token_label(&self.url.token));
                DiscoveryError::Rejected { hosts, code, message, cause }
            }
        })
    }
}

/// Lists the boards that have registered with a discovery URL. Returns `None` if the service is
/// unreachable or no longer knows the URL.
pub async fn registered_boards(url: &JoinUrl) -> Option<Vec<RegisteredBoard>> {
    let Discovery::Service { hosts } = &url.discovery else { return None };
    let registrations = DiscoveryClient::new(hosts, url).registrations().await.ok()?;
    Some(registrations.boards)
}

/// Whether the response shows that the host does not know the token, or is not a discovery service.
fn is_token_unknown(response: &PlainAnswer) -> bool {
    match response.status {
        200 | 201 => serde_json::from_slice::<NodeResponse>(&response.body).is_err(),
        _ => matches!(parse_error(response).code, NO_ERROR_CODE | KEY_NOT_FOUND),
    }
}

/// Parses an etcd error. Any other body results in `NO_ERROR_CODE`.
fn parse_error(response: &PlainAnswer) -> ErrorResponse {
    serde_json::from_slice(&response.body).unwrap_or_default()
}

/// Returns the boards in registration order, whatever order the service lists them in. All boards
/// must agree on the first.
fn sorted_registrations(token: EtcdNode) -> Vec<RegisteredBoard> {
    let mut nodes = token.nodes;
    nodes.sort_by_key(|node| node.created_index);
    nodes.iter().filter_map(parse_registration).collect()
}

/// `None` if the node is not a board.
fn parse_registration(node: &EtcdNode) -> Option<RegisteredBoard> {
    let id = node.key.rsplit('/').next()?;
    if id.is_empty() || id == "_config" {
        return None;
    }
    Some(RegisteredBoard::parse(id.to_owned(), &node.value))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    /// Starts a server that sends this response to every request. With `None`, it closes the
    /// connection instead.
    fn host(response: Option<(&'static str, &'static str)>) -> Endpoint {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it listens");
        let text = match response {
            Some((status, body)) => format!(
                "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            ),
            None => String::new(),
        };

        thread::spawn(move || {
            for socket in listener.incoming() {
                let mut reader = BufReader::new(socket.expect("a connection"));
                let mut line = String::new();
                // Skip the request up to the empty line.
                while reader.read_line(&mut line).is_ok_and(|bytes| bytes > 2) {
                    line.clear();
                }
                let _ = reader.get_mut().write_all(text.as_bytes());
            }
        });
        address.to_string().parse().expect("an endpoint")
    }

    /// The order of the hosts does not matter. "Unknown token" is reported only if no other host
    /// may know the token.
    #[test]
    fn the_host_that_knows_the_token_is_used() {
        let knows = host(Some(("200 OK", r#"{"action":"get","node":{"key":"/T","value":"3"}}"#)));
        let unknown =
            host(Some(("404 Not Found", r#"{"errorCode":100,"message":"Key not found"}"#)));
        let page = host(Some(("200 OK", "hello")));
        let missing = host(Some(("404 Not Found", "hello")));
        let dead = host(None);
        let size = |hosts: &[Endpoint]| {
            let url = JoinUrl::parse(&format!("http://h/{TOKEN}")).expect("a URL");
            async_io::block_on(DiscoveryClient::new(hosts, &url).size())
        };

        for other in [&unknown, &page, &missing, &dead] {
            assert_eq!(size(&[other.clone(), knows.clone()]), Ok(3), "{other} first");
            assert_eq!(size(&[knows.clone(), other.clone()]), Ok(3), "{other} last");
        }

        let fails = |first: &Endpoint, second: &Endpoint| {
            size(&[first.clone(), second.clone()]).expect_err("no host knows the token")
        };
        for (first, second) in [(&unknown, &page), (&page, &unknown), (&unknown, &missing)] {
            let error = fails(first, second);
            assert!(matches!(error, DiscoveryError::UnknownToken { .. }), "{error:?}");
        }

        let error = fails(&page, &missing);
        assert!(matches!(error, DiscoveryError::NotAService { .. }), "{error:?}");

        for (first, second) in [(&unknown, &dead), (&dead, &page)] {
            let error = fails(first, second);
            assert!(!error.is_permanent(), "one host is unreachable: {error:?}");
        }
    }

    #[test]
    fn forms_are_escaped() {
        assert_eq!(percent_encode("b1=http://h:1", b""), "b1%3Dhttp%3A%2F%2Fh%3A1");
        assert_eq!(percent_encode("\u{fc} a", b""), "%C3%BC%20a");
    }

    #[test]
    fn registrations_are_sorted() {
        let text = br#"{"action":"get","node":{"key":"/T","dir":true,"nodes":[
            {"key":"/T/b","value":"b=https://h:2","createdIndex":3,"modifiedIndex":3},
            {"key":"/T/_config","dir":true,"createdIndex":1},
            {"key":"/T/a","value":"a=https://g:1,a=https://[::1]:1","createdIndex":2,"extra":[1]}
        ]}}"#;
        let response: NodeResponse = serde_json::from_slice(text).expect("a valid response");

        let sorted = sorted_registrations(response.node);

        assert_eq!(sorted.iter().map(|entry| entry.id.as_str()).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(sorted[0].name, "a");
        assert_eq!(sorted[0].urls.len(), 2);
        assert!(sorted[1].has_any_url(&["https://g:1".into(), "https://h:2".into()]));
        assert!(!sorted[1].has_any_url(&["https://g:1".into()]));
    }

    #[test]
    fn error_responses_are_explained() {
        let hosts = ["h:1".parse().expect("an endpoint")];
        let url = JoinUrl::parse(&format!("http://h/{TOKEN}")).expect("a URL");
        let service = DiscoveryClient::new(&hosts, &url);
        let error_of = |status, body: &str| {
            let response = PlainAnswer { status, body: body.into() };
            let Err(error) = service.parse_node(&response) else { panic!("accepted {body}") };
            assert!(error.is_permanent(), "{error}");
            error.to_string()
        };

        let unknown = error_of(404, r#"{"errorCode":100,"message":"Key not found"}"#);
        let shown_digits = &TOKEN[..8];
        assert!(unknown.contains(&format!("does not know the token {shown_digits}")), "{unknown}");
        assert!(!unknown.contains(TOKEN), "{unknown}");

        let other = error_of(404, "404 page not found");
        assert!(other.contains("is not a discovery service"), "{other}");
    }
}
