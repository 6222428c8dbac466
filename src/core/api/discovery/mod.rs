//! The discovery service, where boards that share only a URL find each other before a cluster
//! exists. It implements the part of etcd's v2 protocol that etcd members use
//! (`etcd --discovery URL`, up to 3.6).
//!
//! ```text
//!   request                            module     result
//!   POST /new?size=3&ttl=30d           tokens     a URL, http://HOST/<token>
//!   GET  /<token>/_config/size         document   3
//!   GET  /<token>                      document   the registered boards, in order
//!   PUT  /<token>/<id>                 register   registers a board
//!   GET  /<token>?wait=true&waitIndex  poll       waits for the next board
//! ```
//!
//! `solder_join::registry` has the paths and the contents of a token.
//!
//! A token is stored as a few ordinary keys, named as in etcd's v3 discovery. They share one lease,
//! so they expire together. Each token has its own sequence of v2 indexes: the size has index 1,
//! and the n-th member to register has index 1 + n. `X-Etcd-Index` is the newest index.
//!
//! - A token's members are never changed or removed. So an index always refers to the same entry,
//!   and a client that waits for an old index gets an immediate response.
//! - A waiting client receives only new members, each exactly once, because etcd counts every event
//!   as another member.
//! - The first member has index 2, and a directory listing always includes an index. With index 0
//!   or no index, etcd would wait only for future changes.
//!
//! This module does not decide which boards form the cluster and which registered too late. The
//! boards derive that from the order of registration.

mod document;
mod error;
mod poll;
mod rate_limit;
mod register;
mod tokens;

use std::time::Duration;

use solder_auth::Need;
use solder_base::types::{Error, limits};
use solder_event_loop::Authority;
use solder_http::{BodyError, Closed, Exchange, ResponseHead, decode_query};
use solder_join::registry::{DiscoveryPath, Registry, RegistryNode, Token};

use self::error::{DiscoveryError, DiscoveryResult, V2Error, V2ErrorKind};
use self::poll::WaitFilter;
pub(super) use self::rate_limit::TokenRateLimiter;
use self::register::{read_registry, register};
use crate::Api;
use crate::auth::Caller;
use crate::codec::query::{self, Query};
use crate::codec::{ApiError, ApiResult, send_error, status};

/// The long-poll timeout. As with etcd's public service, the client then gets an empty response and
/// polls again.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum size of a form body. Every byte of the value may be percent-encoded.
const FORM_BYTES_MAX: usize = 4 * limits::DISCOVERY_VALUE_BYTES_MAX;

#[derive(Clone, Debug)]
pub struct Options {
    /// Whether remote clients may also create tokens.
    pub public: bool,
    /// Whether to serve only discovery and the monitoring endpoints.
    pub standalone: bool,
    /// The base of token URLs if a request has no usable `Host` header.
    pub url: String,
    /// The maximum number of tokens that can exist at a time.
    pub tokens_max: u64,
    /// The long-poll timeout.
    pub poll_timeout: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            public: false,
            standalone: false,
            url: "http://localhost:2379".to_owned(),
            tokens_max: limits::DISCOVERY_TOKENS_MAX,
            poll_timeout: POLL_TIMEOUT,
        }
    }
}

/// Handles a discovery request.
///
/// A client that has to show a credential needs full permissions, because discovery is meant for
/// boards, which have no credential. If authentication is enabled, a board can use an existing
/// token over plain HTTP without logging in: knowing the token is enough.
pub(super) async fn handle(
    api: &Api,
    caller: &Caller,
    path: DiscoveryPath,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let is_open_path = matches!(path, DiscoveryPath::Token(..)) || api.options.discovery.public;
    let is_plain_anonymous =
        caller.is_unauthenticated() && !exchange.requester().is_restricted_tls();
    if is_open_path && is_plain_anonymous {
        api.member.set_authority(Authority::Board);
    } else if let Err(error) = api.require(caller, Need::Admin).await {
        return send_error(exchange, &error).await;
    }

    let DiscoveryPath::Token(token, name) = path else {
        return tokens::handle(api, exchange).await;
    };
    match handle_token(api, &token, &name, exchange).await {
        Err(DiscoveryError::Rejected(error)) => error.reply(exchange).await,
        Err(DiscoveryError::Closed(closed)) => Err(closed),
        Ok(()) => Ok(()),
    }
}

/// Handles a request for `/<token>/<name>`. An empty `name` means the token itself.
async fn handle_token(
    api: &Api,
    token: &Token,
    name: &str,
    exchange: &mut Exchange<'_>,
) -> DiscoveryResult {
    if api.member.rejects_clients() {
        return Err(Error::IsLearner.into());
    }

    match exchange.method() {
        "GET" | "HEAD" => get(api, token, name, exchange).await,
        "PUT" => put(api, token, name, exchange).await,
        "DELETE" => {
            let cause = "members cannot be removed from a token. Create a new token";
            Err(V2ErrorKind::READ_ONLY.with_cause(cause).into())
        }
        _ => Err(V2ErrorKind::METHOD.with_cause("only GET and PUT are supported").into()),
    }
}

async fn get(api: &Api, token: &Token, name: &str, exchange: &mut Exchange<'_>) -> DiscoveryResult {
    let query = query::parse_lenient(exchange.query());
    if parse_flag(&query, "wait")? {
        let filter = WaitFilter { name, min_index: wait_index(&query)? };
        return poll::wait(api, token, filter, exchange).await;
    }

    let registry = read_registry(api, token).await?;
    let index = registry.index();
    let body = if name.is_empty() {
        document::directory(token, &registry)
    } else {
        let node = registry.node(name).ok_or_else(|| V2Error::key_not_found(token, name, index))?;
        document::found(token, &node)
    };
    Ok(reply(exchange, status::OK, index, &body).await?)
}

async fn put(api: &Api, token: &Token, id: &str, exchange: &mut Exchange<'_>) -> DiscoveryResult {
    let query = query::parse_lenient(exchange.query());
    if query.first("prevExist").is_some_and(|value| value != "false") {
        let cause = "a registration can be created but not changed. Use prevExist=false";
        return Err(V2ErrorKind::INVALID_FIELD.with_cause(cause).into());
    }

    let form = read_form(exchange).await?;
    let value = match &form[..] {
        [(name, value)] if name == "value" => value,
        _ => {
            let cause = "expected exactly one field: value=NAME=URL";
            return Err(V2ErrorKind::INVALID_FORM.with_cause(cause).into());
        }
    };

    let node = register(api, token, id, value).await?;
    let body = document::created(token, &node);
    Ok(reply(exchange, status::CREATED, node.index, &body).await?)
}

/// Reads the body as a form, as browsers and etcd send it.
async fn read_form(exchange: &mut Exchange<'_>) -> DiscoveryResult<Vec<(String, String)>> {
    let body = match exchange.body(FORM_BYTES_MAX).await {
        Ok(body) => body,
        Err(BodyError::Closed) => return Err(Closed.into()),
        Err(BodyError::Busy) => return Err(ApiError::busy().into()),
        Err(error) => return Err(V2ErrorKind::INVALID_FORM.with_cause(error.to_string()).into()),
    };

    if let Ok(text) = str::from_utf8(&body)
        && let Ok(fields) = decode_query(text)
    {
        return Ok(fields);
    }
    Err(V2ErrorKind::INVALID_FORM.with_cause("the form is not correctly URL-encoded").into())
}

/// Sends a response. `index` is the token's current index.
async fn reply(
    exchange: &mut Exchange<'_>,
    status: u16,
    index: u64,
    body: &[u8],
) -> Result<(), Closed> {
    let index = index.to_string();
    let headers = &[("X-Etcd-Index", index.as_str())];
    exchange.reply(ResponseHead { status, content_type: "application/json", headers }, body).await
}

fn parse_flag(query: &Query, name: &str) -> Result<bool, V2Error> {
    match query.first(name) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => {
            Err(V2ErrorKind::INVALID_FIELD.with_cause(format!("invalid value for {name:?}")))
        }
    }
}

/// Parses `waitIndex`. 0 means to wait for the next change.
fn wait_index(query: &Query) -> Result<u64, V2Error> {
    match query.first("waitIndex") {
        None | Some("") => Ok(0),
        Some(text) => text
            .parse()
            .map_err(|_| V2ErrorKind::INVALID_INDEX.with_cause("invalid value for \"waitIndex\"")),
    }
}
