//! `/new`: creates a discovery token, under which the boards of a new cluster register to find each
//! other. The response is just the token's URL, or one line of text for an error.

use std::time::Instant;

use solder_base::input::{self, Rounding, Url};
use solder_base::system::is_own_address;
use solder_base::types::txn::put;
use solder_base::types::{
    Compare, CompareResult, CompareValue, Error, KeyRange, LeaseId, Revision, TxnRequest, limits,
};

use super::{
    Api, ApiError, ApiResult, Caller, Closed, Exchange, FORM_BYTES_MAX, Token, query, status,
};
use crate::codec::text::{self, bad_request, text_head};
use crate::codec::{HandlerError, HandlerResult, send_error_with};

/// The default cluster size, as in etcd's public discovery service.
const SIZE_DEFAULT: u8 = 3;

pub(super) async fn handle(api: &Api, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    // Over HTTPS a browser may send a saved password automatically, so a GET must not change
    // anything.
    let allowed = if exchange.is_tls() { &["POST"][..] } else { &["GET", "POST"] };
    if !allowed.contains(&exchange.method()) {
        return text::method_not_allowed(exchange, &allowed.join(", ")).await;
    }

    match create_token(api, exchange).await {
        Ok(url) => exchange.reply(text_head(status::OK), url.as_bytes()).await,
        Err(HandlerError::Api(error)) => {
            let text = format!("{}\n", error.message);
            send_error_with(exchange, &error, text_head(error.status()), text.as_bytes()).await
        }
        Err(HandlerError::Closed) => Err(Closed),
    }
}

/// Creates a token, and returns its URL.
async fn create_token(api: &Api, exchange: &mut Exchange<'_>) -> HandlerResult<String> {
    check_allowed(api, exchange)?;
    let request = TokenRequest::read(exchange).await?;
    check_lifetime(request.ttl_s, exchange)?;

    let _permit = api.token_limiter.try_permit().ok_or_else(ApiError::tokens_busy)?;
    let options = &api.options.discovery;
    let serializable = false;
    let token_count = api.count_keys(Token::all_markers(), serializable).await?;
    if token_count >= options.tokens_max {
        return Err(ApiError::too_many_tokens(options.tokens_max).into());
    }
    if !exchange.is_local() {
        api.token_limiter
            .try_acquire(exchange.peer(), Instant::now())
            .map_err(ApiError::token_rate_limited)?;
    }

    let token = Token::new(solder_base::secret::random_secret());
    let lease = match request.ttl_s {
        0 => LeaseId::NONE,
        ttl_s => api.grant_lease(ttl_s).await?,
    };
    if let Err(error) = store_token(api, &token, &request, lease).await {
        // If the lease cannot be revoked now, it expires.
        let _ = api.member.leases().revoke(lease).await;
        return Err(error.into());
    }

    match exchange.header("host").and_then(usable_host) {
        Some(host) => Ok(format!("http://{host}/{token}")),
        None => Ok(format!("{}/{token}", options.url.trim_end_matches('/'))),
    }
}

/// Checks that this client may create a token on this board.
fn check_allowed(api: &Api, exchange: &Exchange<'_>) -> ApiResult {
    if !api.options.discovery.public && !exchange.is_local() {
        return Err(ApiError::remote_token_denied());
    }

    // The protocol creates tokens with GET, which any website can send without a CORS preflight.
    // So reject cross-site requests.
    if !matches!(exchange.header("sec-fetch-site"), None | Some(b"none" | b"same-origin")) {
        return Err(ApiError::cross_site_token());
    }

    if api.member.rejects_clients() {
        return Err(Error::IsLearner.into());
    }
    Ok(())
}

/// Only this machine may exceed the default lifetime, on which the rate limit relies.
fn check_lifetime(ttl_s: i64, exchange: &Exchange<'_>) -> ApiResult {
    let peer = exchange.peer().to_canonical();
    let is_this_machine = exchange.is_local() || (!peer.is_loopback() && is_own_address(peer));
    if is_this_machine || (1..=limits::DISCOVERY_TTL_S).contains(&ttl_s) {
        return Ok(());
    }

    let limit = input::format_duration(limits::DISCOVERY_TTL_S.unsigned_abs(), Rounding::Down);
    Err(bad_request(format!(
        "a URL for another machine lasts at most {limit}. Run the command on the machine of the \
         discovery service"
    )))
}

struct TokenRequest {
    size: u8,
    /// 0: the token does not expire.
    ttl_s: i64,
}

impl TokenRequest {
    /// Reads the query, and the form in the body.
    async fn read(exchange: &mut Exchange<'_>) -> HandlerResult<TokenRequest> {
        let body = exchange.body(FORM_BYTES_MAX).await?;
        let form = str::from_utf8(&body).map_err(|_| ApiError::bad_escape())?;
        let pairs = format!("{}&{form}", exchange.query().unwrap_or_default());
        let query = query::parse_strict(Some(&pairs), &["size", "ttl"])?;

        let size = match query.first("size") {
            None | Some("") => SIZE_DEFAULT,
            Some(text) => parse_size(text).ok_or_else(ApiError::bad_cluster_size)?,
        };
        let ttl_s = match query.first("ttl") {
            None => limits::DISCOVERY_TTL_S,
            Some(text) => input::parse_duration(text, input::SECOND)
                .map(input::ceil_seconds)
                .map_err(|error| bad_request(format!("ttl: {error}")))?,
        };
        Ok(TokenRequest { size, ttl_s })
    }
}

fn parse_size(text: &str) -> Option<u8> {
    // `parse` alone would accept a leading `+`.
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok().filter(|size| (1..=limits::DISCOVERY_SIZE_MAX).contains(size))
}

async fn store_token(
    api: &Api,
    token: &Token,
    request: &TokenRequest,
    lease: LeaseId,
) -> ApiResult {
    let is_new = Compare {
        range: KeyRange::single(token.size_key()),
        result: CompareResult::Equal,
        value: CompareValue::Create(Revision(0)),
    };
    let mut success = vec![
        put(token.size_key(), &*request.size.to_string(), lease),
        put(token.marker_key(), "", lease),
    ];
    if request.ttl_s != limits::DISCOVERY_TTL_S {
        success.push(put(token.ttl_key(), &*request.ttl_s.to_string(), lease));
    }
    let txn = TxnRequest { compare: vec![is_new], success, failure: Vec::new() };

    let outcome = api.write_txn(&Caller::board(), txn).await?;
    assert!(outcome.succeeded, "two random 128-bit tokens collided");
    Ok(())
}

/// Returns the `Host` that the client used to reach this board, if it is a valid host without a
/// zone: `board.local`, `10.0.0.1:2379`, `[fd00::1]:2379`.
fn usable_host(host: &[u8]) -> Option<&str> {
    let host = str::from_utf8(host).ok()?;

    // A zone such as `%eth0` names an interface, which is only meaningful on one machine.
    if host.contains('%') {
        return None;
    }

    // The header may omit the default port.
    let is_valid = is_host_and_port(host) || is_host_and_port(&format!("{host}:80"));
    is_valid.then_some(host)
}

fn is_host_and_port(text: &str) -> bool {
    Url::parse(&format!("http://{text}")).is_ok_and(|url| url.port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_hosts_that_other_boards_can_use() {
        for good in ["board", "board.local:80", "10.0.0.1:2379", "[fd00::1]", "[fd00::1]:2379"] {
            assert_eq!(usable_host(good.as_bytes()), Some(good));
        }

        for bad in [
            "",
            ":80",
            "a:",
            "a:0",
            "a:+1",
            "a:65536",
            "a b",
            "a:1:2",
            "[fe80::1%eth0]:1",
            "[::1",
            "[::1]1",
            "[a]:1",
        ] {
            assert_eq!(usable_host(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn accepts_sizes_from_one_to_nine() {
        let cases =
            [("1", Some(1)), ("9", Some(9)), ("0", None), ("10", None), ("-1", None), ("+3", None)];

        for (text, size) in cases {
            assert_eq!(parse_size(text), size, "{text}");
        }
    }
}
